// The packet filter (gate) between the workload's TAP device and libslirp.
//
// Theory of operation
//
//   Every frame from the TAP goes through `filterWorkloadFrame`, and libslirp sees only the frames that the gate forwards,
//   because libslirp would connect to any address, including loopback and the host's own network.
//
//   A connection to a virtual address needs the sidecar's decision, unless the sidecar has approved the address
//   in advance. Its SYN is held until the answer arrives. It is then either admitted, with a forwarding entry that
//   makes libslirp connect to the stack's Unix socket (`forward`), or refused with a reset that the gate builds.
//   Datagrams to virtual addresses never reach libslirp, which can't forward them in this way; they travel to the
//   sidecar and back as messages. The gate answers ARP and pings itself.
//
//   All other traffic is egress, and reaches libslirp only if the allow-list permitted its flow, or the UDP request
//   that led to the flow. For entries that name networks, the I/O shell is asked whether an address belongs to the
//   host itself (`scope`).
//
//   Every frame from libslirp goes through `filterFrameToWorkload`, which counts bytes and drops the data of revoked
//   flows and unsolicited datagrams.
//
//   The gate does no I/O: it tracks open and pending flows, and returns effects to its shell. The shell reports
//   each socket that libslirp opens or closes (`handleSocketOpened`, `handleSocketClosed`). The gate uses this to detect closed
//   flows, and to keep the socket count below the descriptor limit, because libslirp exits if it runs out.

import Identity
import Primitives
import Workloads

/// Identifies a flow of the workload by protocol, source port and destination. The source address is omitted, because it is
/// always the workload's.
package struct StackFlowKey: Hashable, Sendable {
    package let flowProtocol: FlowProtocol
    package let sourcePort: UInt16
    package let destination: IPv4Endpoint

    package init(_ flowProtocol: FlowProtocol, sourcePort: UInt16, destination: IPv4Endpoint) {
        self.flowProtocol = flowProtocol
        self.sourcePort = sourcePort
        self.destination = destination
    }

    package static func == (left: StackFlowKey, right: StackFlowKey) -> Bool {
        left.number == right.number && left.flowProtocol == right.flowProtocol
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(number) }

    private var number: UInt64 {
        UInt64(destination.address.number) << 32 | UInt64(destination.port) << 16 | UInt64(sourcePort)
    }
}

package struct StackPacketFilter: Sendable {
    package struct Configuration: Sendable {
        /// The workload's own virtual address.
        package var own: IPv4Address
        /// The MAC address of the TAP device in the workload's network namespace.
        package var hardware: HardwareAddress
        /// How the workload's traffic reaches its sidecar. With `slirp`, this stack carries traffic both to other workloads'
        /// virtual addresses and to destinations outside the mesh. With `veth`, it carries only the traffic that leaves the mesh.
        package var datapath: WorkloadConfiguration.Datapath
        /// The maximum number of sockets that libslirp may have open.
        package var flowsMaximum: Int
        /// Returns an address's scope relative to the host. The result can change when the host's network interfaces do.
        package var scope: @Sendable (IPv4Address) -> AddressScope

        package init(
            own: IPv4Address, hardware: HardwareAddress, datapath: WorkloadConfiguration.Datapath,
            flowsMaximum: Int = Limits.stackFlowsMaximum,
            scope: @escaping @Sendable (IPv4Address) -> AddressScope = { _ in .elsewhere }
        ) {
            self.own = own
            self.hardware = hardware
            self.datapath = datapath
            self.flowsMaximum = flowsMaximum
            self.scope = scope
        }
    }

    package enum PacketAction: Equatable, Sendable {
        /// Pass the frame just received to libslirp. A socket that libslirp opens while handling it belongs to this flow.
        case input(StackFlowKey)
        /// Pass a flow's first frame to libslirp, as `input` does for other frames. If libslirp opens no socket, the I/O layer
        /// must call `handleSocketOpenFailure`.
        case open(StackFlowKey)
        /// Pass these bytes to libslirp as an Ethernet frame, as if the workload had sent the frame.
        case inject([UInt8], StackFlowKey?)
        /// Configure libslirp to forward connections to this virtual address to the stack's Unix socket.
        case forward(IPv4Endpoint)
        /// Disable reset-on-close for the connection's socket, because all of the workload's bytes have been written to it. The
        /// socket then closes gracefully even if this process dies.
        case closeInOrder(StackFlowKey)
        /// Send this frame to the workload.
        case transmit([UInt8])
        case report(UserSpaceStackReport)
        /// Process the sidecar's pending commands, and submit the frame again.
        case hearSidecar
    }

    let configuration: Configuration
    let meshRange: VirtualAddressRange
    var writer: FrameWriter
    package internal(set) var counters = UserSpaceStackFrameCounters()
    /// The counters last reported to the sidecar, and the time of that report.
    private var countersReported = (
        counters: UserSpaceStackFrameCounters(), at: MonotonicTime(nanoseconds: 0)
    )
    private var tickedAt = MonotonicTime(nanoseconds: 0)
    /// The number of sockets that libslirp has open.
    package private(set) var socketCount = 0

    // The state of connections to virtual addresses. `held` has the SYNs that are waiting for the sidecar's decision.
    var held: [StackFlowKey: HeldSYN] = [:]
    var questions: [UserSpaceStackConnectionID: StackFlowKey] = [:]
    var nextQuestion: UInt64 = 1
    /// The connections that were admitted and haven't finished their handshake with libslirp.
    var openings: [StackFlowKey: HandshakingConnection] = [:]
    /// The connections to virtual addresses that libslirp has forwarded to the stack's Unix socket.
    var connections: [StackFlowKey: VirtualIPConnection] = [:]
    var forwards: Set<IPv4Endpoint> = []
    /// The endpoints that the sidecar serves: virtual endpoints to which the workload may connect without a decision each time,
    /// and external DNS servers in whose place the sidecar answers queries.
    var served: Set<IPv4Endpoint> = []
    /// The finished connections, to virtual addresses or to egress destinations, that libslirp may not have freed yet.
    var finished: [StackFlowKey] = []
    var fragments = FragmentAssembler()

    // The mesh and egress connections that are closing.
    var closings: [StackFlowKey: TCPShutdownState] = [:]
    /// The connections whose FIN or reset is held back until all earlier data has been delivered.
    package internal(set) var flowsUnderReview: Set<StackFlowKey> = []
    /// Whether the sidecar confirms each FIN that is to be passed to the workload, and understands reports of how connections
    /// closed. False for a sidecar of release 0.3.0 or earlier.
    package var exchangesEnds = false

    // Whether the current frame is being filtered a second time, after reading the sidecar's pending commands
    // (`PacketAction.hearSidecar`).
    var hasHeard = false
    var allowances: [EgressAllowListKey: EgressAllowListKey.ValidityPeriod] = [:]
    var ranges: [EgressRange: EgressAllowListKey.ValidityPeriod] = [:]
    var egress: [StackFlowKey: EgressFlowState] = [:]
    var associationCount = 0
    /// The destination ports that the workload has sent datagrams to, per source port and destination host.
    var asked: [StackFlowKey: [UInt16]] = [:]
    /// Reports for the sidecar about flows that a frame from libslirp has opened, such as a UDP reply from another port. The
    /// reports wait here until the next `tick`, or until a permission is revoked.
    var lateReports: [UserSpaceStackReport] = []
    var eviction = UDPAssociationEvictor()
    var refusals = EgressRefusalAggregator()

    package init(_ configuration: Configuration) {
        self.configuration = configuration
        meshRange = VirtualAddressRange(containing: configuration.own.number)
        writer = FrameWriter(workload: configuration.hardware, range: meshRange)
    }

    /// The gratuitous ARP frame that must be passed to libslirp first, so that it learns the workload's IP and MAC addresses.
    package var gratuitousARP: [UInt8] { writer.gratuitousARP(of: configuration.own) }

    /// Whether any admitted connection has no libslirp socket yet.
    package var hasOpeningConnections: Bool { !openings.isEmpty }

    /// Whether libslirp may open another socket. Held and admitted connections count toward the limit, because they may still need one.
    var canOpenSocket: Bool {
        socketCount + openings.count + held.count < configuration.flowsMaximum
    }

    // MARK: From the workload

    /// Filters a frame from the workload.
    ///
    /// - Parameter hasHeard: false for a new frame; true on a second attempt, after reading the sidecar's pending commands
    ///   (`PacketAction.hearSidecar`). Commands and frames arrive on different descriptors, so a command that allows the frame
    ///   may have been sent first but still be unread.
    package mutating func filterWorkloadFrame(
        _ frame: RawSpan, at now: MonotonicTime, hasReadSidecarCommands hasHeard: Bool,
        effects: inout [PacketAction]
    ) {
        self.hasHeard = hasHeard
        if !hasHeard { counters.frames &+= 1 }
        let read: EthernetFrame
        do throws(EthernetFrame.ParseError) {
            read = try EthernetFrame(frame)
        } catch {
            if error == .fragment {
                receiveFragment(frame, at: now, effects: &effects)
            } else {
                countDroppedFrame(error)
            }
            return
        }
        switch read {
        case .arp(let packet): receive(packet, effects: &effects)
        case .ipv4(let packet): filterIPv4Packet(packet, in: frame, at: now, effects: &effects)
        }
    }

    private mutating func countDroppedFrame(_ flaw: EthernetFrame.ParseError) {
        switch flaw {
        case .malformed, .options: counters.malformed &+= 1
        case .fragment: counters.fragments &+= 1
        case .etherType: counters.unserved &+= 1
        }
    }

    private mutating func receive(_ packet: ARPPacket, effects: inout [PacketAction]) {
        guard packet.source == configuration.hardware, packet.senderHardware == configuration.hardware
        else {
            counters.spoofed &+= 1
            return
        }
        guard packet.isRequest, meshRange.contains(packet.target), packet.target != configuration.own
        else { return }
        effects.append(.transmit(writer.arpReply(to: packet)))
    }

    private mutating func filterIPv4Packet(
        _ packet: IPv4Packet, in frame: RawSpan, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        // Drop frames with a spoofed source. Multicast is exempt, because a relayed datagram carries the address of its sender on
        // the local network.
        guard packet.hardwareSource == configuration.hardware,
            packet.source == configuration.own || packet.destination.number >= 0xE000_0000
        else {
            counters.spoofed &+= 1
            return
        }
        // Drop multicast and broadcast, which have a different destination MAC address or a destination in 224.0.0.0/3.
        guard packet.hardwareDestination == meshRange.gatewayMACAddress, packet.timeToLive > 0,
            packet.destination.number < 0xE000_0000
        else {
            counters.unserved &+= 1
            return
        }
        switch packet.protocol {
        case FlowProtocol.tcp.rawValue:
            guard let segment = TCPSegment(packet, in: frame) else {
                counters.malformed &+= 1
                return
            }
            if meshRange.contains(packet.destination) {
                receiveSegmentForVirtualIP(segment, packet, in: frame, at: now, effects: &effects)
            } else {
                filterOutboundEgressSegment(segment, packet, in: frame, at: now, effects: &effects)
            }
        case FlowProtocol.udp.rawValue:
            guard let datagram = UDPDatagram(packet, in: frame) else {
                counters.malformed &+= 1
                return
            }
            if meshRange.contains(packet.destination) {
                receiveDatagramForVirtualIP(datagram, packet, in: frame, effects: &effects)
            } else {
                filterOutboundEgressDatagram(datagram, packet, in: frame, at: now, effects: &effects)
            }
        case IPv4Packet.icmp: receiveICMP(packet, in: frame, effects: &effects)
        default: sendICMPUnreachable(for: packet, in: frame, code: .protocolUnreachable, effects: &effects)
        }
    }

    private mutating func receiveICMP(_ packet: IPv4Packet, in frame: RawSpan, effects: inout [PacketAction])
    {
        guard let message = ICMPMessage(packet, in: frame) else {
            counters.malformed &+= 1
            return
        }
        guard message.isRequest else {
            counters.unserved &+= 1
            return
        }
        let isOurs =
            packet.destination == meshRange.gateway
            || configuration.datapath == .slirp && meshRange.isDialableAddress(packet.destination)
        if isOurs, message.type == ICMPMessage.echoRequest {
            effects.append(.transmit(writer.echoReply(to: message, of: packet, in: frame)))
        } else {
            sendICMPUnreachable(for: packet, in: frame, code: .administrativelyProhibited, effects: &effects)
        }
    }

    /// Refuses a non-TCP packet by sending an ICMP "destination unreachable" error.
    mutating func sendICMPUnreachable(
        for packet: IPv4Packet, in frame: RawSpan, code: FrameWriter.UnreachableCode,
        effects: inout [PacketAction]
    ) {
        counters.refused &+= 1
        effects.append(
            .transmit(
                writer.unreachableFrame(code, answering: packet, in: frame, from: meshRange.gateway)))
    }

    mutating func refuseWithReset(_ segment: TCPSegment, _ packet: IPv4Packet, effects: inout [PacketAction])
    {
        counters.refused &+= 1
        if let reset = writer.resetFrame(answering: segment, of: packet) { effects.append(.transmit(reset)) }
    }

    package func addressFourTuple(of flow: StackFlowKey) -> FourTuple {
        FourTuple(
            source: IPv4Endpoint(configuration.own, flow.sourcePort), destination: flow.destination)
    }

    // MARK: Sockets that libslirp opens and closes

    /// Records that libslirp opened a socket while handling a frame of `flow`. For a connection to a virtual address, returns the
    /// ID under which it was admitted. The I/O layer must then accept the socket's other end.
    package mutating func handleSocketOpened(
        _ flow: StackFlowKey?, at now: MonotonicTime, effects: inout [PacketAction]
    ) -> UserSpaceStackConnectionID? {
        socketCount += 1
        guard let flow, flow.flowProtocol == .tcp else { return nil }
        if meshRange.contains(flow.destination.address) {
            guard let opening = openings.removeValue(forKey: flow) else { return nil }
            connections[flow] = VirtualIPConnection(id: opening.id, numbers: opening.numbers)
            return opening.id
        }
        // If libslirp has just closed an older connection with the same addresses, the entry in `egress` was removed with it.
        // Create the entry again for the new connection.
        if egress[flow] == nil { openEgressFlow(flow, at: now, effects: &effects) }
        return nil
    }

    /// Records that libslirp is closing a socket. `flow` is the value that was passed to `handleSocketOpened` for that socket.
    package mutating func handleSocketClosed(
        _ flow: StackFlowKey?, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        socketCount = max(0, socketCount - 1)
        // Ignore UDP sockets: each serves all destinations of its source port, and UDP flows close by idle timeout.
        guard let flow, flow.flowProtocol == .tcp else { return }
        let end: EgressFlowReport.CloseCause = exchangesEnds ? closeCause(of: flow) : .finished
        if let connection = connections.removeValue(forKey: flow), end == .reset {
            effects.append(.report(.ended(connection.id, isClean: false)))
        }
        closings[flow] = nil
        flowsUnderReview.remove(flow)
        closeEgressFlow(flow, end, at: now, effects: &effects)
    }

    /// Closes a flow for which libslirp received the first segment but opened no socket.
    package mutating func handleSocketOpenFailure(
        _ flow: StackFlowKey, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        closeEgressFlow(flow, .finished, at: now, effects: &effects)
    }

    // MARK: Timers

    /// The time at which `tick` must next be called, or nil if nothing is pending.
    package var nextDeadline: MonotonicTime? {
        let isTimed =
            !held.isEmpty || !openings.isEmpty || associationCount > 0 || !refusals.isEmpty
        if isTimed { return tickedAt + .seconds(1) }
        guard counters != countersReported.counters else { return nil }
        return countersReported.at + StackPacketFilter.countersInterval
    }

    private static let countersInterval = MonotonicTime.Duration.seconds(10)

    package mutating func tick(at now: MonotonicTime, effects: inout [PacketAction]) {
        tickedAt = now
        emitDeferredFlowReports(effects: &effects)
        expireHeldConnections(at: now, effects: &effects)
        openings = openings.filter { now < $0.value.deadline }
        expireUDPAssociations(at: now, effects: &effects)
        for report in refusals.takeDueReports(at: now) { effects.append(.report(.egress(report))) }
        guard counters != countersReported.counters,
            now - countersReported.at >= StackPacketFilter.countersInterval
        else { return }
        countersReported = (counters, now)
        effects.append(.report(.counters(counters)))
    }
}
