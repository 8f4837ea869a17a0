// Traffic to virtual addresses. A connection's SYN is held until the sidecar accepts or refuses it, and datagrams are passed to
// the sidecar as messages.

import Identity
import Primitives
import Workloads

/// A connection's SYN, which is held until the sidecar accepts or refuses the connection.
struct HeldSYN: Sendable {
    var id: UserSpaceStackConnectionID
    var frame: [UInt8]
    var packet: IPv4Packet
    var segment: TCPSegment
    var deadline: MonotonicTime
    var since: MonotonicTime
}

/// A connection to a virtual address that was admitted and is still in its TCP handshake.
struct HandshakingConnection: Sendable {
    var id: UserSpaceStackConnectionID
    var deadline: MonotonicTime
    var numbers = TCPSequenceState()
}

struct VirtualIPConnection: Sendable {
    let id: UserSpaceStackConnectionID
    var numbers: TCPSequenceState
    /// Whether the sidecar has reset the connection. A reset connection passes no data, and remains only until libslirp closes
    /// its socket.
    var isReset = false
}

extension StackPacketFilter {
    /// The timeout for an admitted connection's handshake. Slightly longer than libslirp's own timeout of 75 seconds.
    private static let openingTime = MonotonicTime.Duration.seconds(80)

    mutating func receiveSegmentForVirtualIP(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        guard configuration.datapath == .slirp, meshRange.isDialableAddress(packet.destination),
            packet.destination != configuration.own
        else { return refuseWithReset(segment, packet, effects: &effects) }
        let flow = StackFlowKey(
            .tcp, sourcePort: segment.sourcePort,
            destination: IPv4Endpoint(packet.destination, segment.destinationPort))
        guard segment.isInitialSYN else {
            return receiveNonSYNSegmentForVirtualIP(
                segment, packet, in: frame, of: flow, at: now, effects: &effects)
        }
        // Drop the SYN if an earlier copy still awaits the sidecar's decision, or if the previous connection is still being
        // reset. The kernel will retransmit the SYN.
        if held[flow] != nil || isResetting(flow) { return }
        if openings[flow] != nil { return effects.append(.input(flow)) }
        guard held.count < Limits.stackHeldMaximum, canOpenSocket,
            frame.byteCount <= Limits.stackHeldBytesMaximum
        else { return refuseWithReset(segment, packet, effects: &effects) }
        let id = UserSpaceStackConnectionID(number: nextQuestion)
        nextQuestion &+= 1
        if served.contains(flow.destination), admitConnection(flow, id, at: now, effects: &effects) {
            return effects.append(.input(flow))
        }
        held[flow] = HeldSYN(
            id: id, frame: frame.copy(0..<frame.byteCount), packet: packet, segment: segment,
            deadline: now + Limits.stackAnswerTime, since: now)
        questions[id] = flow
        effects.append(.report(.question(id, addressFourTuple(of: flow))))
    }

    private mutating func receiveNonSYNSegmentForVirtualIP(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, of flow: StackFlowKey,
        at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        if let index = connections.index(forKey: flow) {
            guard !connections.values[index].isReset else {
                return refuseWithReset(segment, packet, effects: &effects)
            }
            if connections.values[index].numbers.recordWorkloadSegment(segment) { finished.append(flow) }
            return forwardToSlirp(segment, packet, in: frame, of: flow, at: now, effects: &effects)
        }
        // Drop other segments while the SYN is held, because libslirp would reset a connection that it doesn't know.
        guard held[flow] == nil else { return }
        // Clear the FIN flag during the handshake, because at this stage the filter can't save a FIN to deliver it later. The
        // kernel will retransmit the FIN.
        guard openings[flow] == nil || !segment.flags.contains(.fin) else {
            return effects.append(
                .inject(FrameWriter.copyFrameClearingFlags(.fin, of: packet, in: frame), flow))
        }
        _ = openings[flow]?.numbers.recordWorkloadSegment(segment)
        effects.append(.input(flow))
    }

    /// Resets both ends of a connection immediately, at the sidecar's request. Does nothing if libslirp has already closed the
    /// connection.
    ///
    /// - Parameter ends: the connection's endpoints, with the virtual address as the source.
    package mutating func resetConnection(_ ends: FourTuple, effects: inout [PacketAction]) {
        guard let flow = connection(between: ends), let numbers = connections[flow]?.numbers else { return }
        connections[flow]?.isReset = true
        resetWorkloadAndSlirpSides(of: ends.reversed, sequenceState: numbers, effects: &effects)
    }

    /// Returns the TCP connection with the endpoints `ends`, or nil if it is closed or was reset. The source of `ends` is the
    /// virtual address, and the destination is the workload.
    func connection(between ends: FourTuple) -> StackFlowKey? {
        let flow = StackFlowKey(.tcp, sourcePort: ends.destination.port, destination: ends.source)
        return ends.destination.address == configuration.own && connections[flow]?.isReset == false
            ? flow : nil
    }

    /// Resets a connection left over from a previous stack process.
    ///
    /// The program may be waiting for a reply, and never send anything that would trigger a reset. This method therefore sends a
    /// SYN to provoke a challenge ACK. That ACK matches no known connection, and is answered with a RST.
    package mutating func resetOrphanedConnection(_ ends: FourTuple, effects: inout [PacketAction]) {
        let flow = StackFlowKey(.tcp, sourcePort: ends.source.port, destination: ends.destination)
        guard ends.source.address == configuration.own, connections[flow] == nil, openings[flow] == nil,
            held[flow] == nil, egress[flow] == nil
        else { return }
        effects.append(.transmit(writer.challengeSYNFrame(ends)))
    }

    /// Applies the sidecar's decision to accept, refuse or delay a new connection. Does nothing if the connection no longer
    /// awaits a decision.
    package mutating func handleSidecarAnswer(
        _ id: UserSpaceStackConnectionID, _ answer: UserSpaceStackConnectionVerdict, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        guard let flow = questions[id], let segment = held[flow] else { return }
        switch answer {
        case .wait: held[flow]?.deadline = segment.since + Limits.stackWaitTime
        case .refuse: refuseHeldConnection(flow, effects: &effects)
        case .open:
            guard admitConnection(flow, id, at: now, effects: &effects) else {
                return refuseHeldConnection(flow, effects: &effects)
            }
            questions[id] = nil
            held[flow] = nil
            effects.append(.inject(segment.frame, flow))
        }
    }

    /// Prepares libslirp to receive the connection's SYN. Returns false if the destination is new and libslirp already forwards
    /// the maximum number of destinations.
    private mutating func admitConnection(
        _ flow: StackFlowKey, _ id: UserSpaceStackConnectionID, at now: MonotonicTime,
        effects: inout [PacketAction]
    ) -> Bool {
        if !forwards.contains(flow.destination) {
            guard forwards.count < Limits.stackForwardsMaximum else { return false }
            forwards.insert(flow.destination)
            effects.append(.forward(flow.destination))
        }
        openings[flow] = HandshakingConnection(id: id, deadline: now + StackPacketFilter.openingTime)
        return true
    }

    /// Admits future connections to `endpoint` without asking the sidecar. Once the limit on such endpoints is reached, further
    /// ones still require the sidecar's decision.
    package mutating func preauthorizeConnections(to endpoint: IPv4Endpoint) {
        guard served.count < Limits.stackForwardsMaximum else { return }
        served.insert(endpoint)
    }

    package mutating func removePreauthorization(_ endpoint: IPv4Endpoint) { served.remove(endpoint) }

    private mutating func refuseHeldConnection(_ flow: StackFlowKey, effects: inout [PacketAction]) {
        guard let segment = held.removeValue(forKey: flow) else { return }
        questions[segment.id] = nil
        refuseWithReset(segment.segment, segment.packet, effects: &effects)
    }

    mutating func expireHeldConnections(at now: MonotonicTime, effects: inout [PacketAction]) {
        for (flow, segment) in held where segment.deadline <= now {
            refuseHeldConnection(flow, effects: &effects)
        }
    }

    mutating func receiveDatagramForVirtualIP(
        _ datagram: UDPDatagram, _ packet: IPv4Packet, in frame: RawSpan, effects: inout [PacketAction]
    ) {
        guard configuration.datapath == .slirp, meshRange.isDialableAddress(packet.destination),
            packet.destination != configuration.own
        else { return sendICMPUnreachable(for: packet, in: frame, code: .port, effects: &effects) }
        let tuple = FourTuple(
            source: IPv4Endpoint(packet.source, datagram.sourcePort),
            destination: IPv4Endpoint(packet.destination, datagram.destinationPort))
        effects.append(.report(.datagram(tuple, frame.copy(datagram.data))))
    }

    /// Sends a datagram to the workload. The source must be a virtual address or one of the host's DNS servers, and the
    /// destination must be the workload's own address.
    package mutating func deliverDatagramToWorkload(
        _ tuple: FourTuple, _ data: [UInt8], effects: inout [PacketAction]
    ) {
        guard meshRange.contains(tuple.source.address) || served.contains(tuple.source),
            tuple.destination.address == configuration.own
        else { return }
        for frame in writer.datagramFrames(tuple, data) { effects.append(.transmit(frame)) }
    }

    /// Sends the workload an ICMP "port unreachable" error for a datagram that had no receiver. The source of `tuple` is the workload.
    package mutating func sendPortUnreachable(_ tuple: FourTuple, effects: inout [PacketAction]) {
        guard meshRange.contains(tuple.destination.address), tuple.source.address == configuration.own
        else { return }
        effects.append(.transmit(writer.portUnreachableFrame(tuple)))
    }

    // MARK: From libslirp

    /// Decides whether to pass, drop or answer a TCP segment that libslirp sends from a virtual address.
    mutating func filterSegmentFromVirtualIP(_ segment: TCPSegment, of flow: StackFlowKey) -> FrameVerdict {
        guard let index = connections.index(forKey: flow) else {
            _ = openings[flow]?.numbers.recordSlirpSegment(segment)
            return .pass
        }
        guard !connections.values[index].isReset else { return verdictForClosedFlow(segment, flow) }
        if connections.values[index].numbers.recordSlirpSegment(segment) { finished.append(flow) }
        return .pass
    }

    /// Decides how to handle a segment that libslirp sends on a closed connection. A RST is dropped, and any other segment is
    /// answered with a RST.
    func verdictForClosedFlow(_ segment: TCPSegment, _ flow: StackFlowKey) -> FrameVerdict {
        guard !segment.flags.contains(.rst) else { return .drop }
        return .answer(
            writer.resetFrameForSlirp(addressFourTuple(of: flow), sequence: segment.acknowledgement))
    }
}
