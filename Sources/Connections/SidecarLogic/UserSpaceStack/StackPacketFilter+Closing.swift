// Delivers FINs and resets in order with a connection's data, which libslirp alone doesn't do.
//
// Theory of operation
//
//   libslirp drops its buffers when a connection closes, and turns most socket errors into a FIN. The gate (the packet filter
//   between the workload and libslirp) corrects that:
//
//   - The workload's FIN is withheld until libslirp has written all earlier data.
//   - The workload's reset is withheld until the remote side has received all earlier data.
//   - libslirp's FIN passes only if the remote side really sent a FIN, after the data that the workload was given.
//   - If the socket has failed, the I/O layer hides the error, so that libslirp reads the remaining data. The gate then resets
//     both ends.
//
//   Each wait depends on the socket's queues. The I/O layer passes them to `advanceConnectionShutdown` after every event loop
//   iteration.

import Identity
import Primitives
import Workloads

/// The state of libslirp's socket for one connection.
package struct SocketQueueState: Sendable {
    /// Whether libslirp has buffered bytes that it hasn't yet written to the socket.
    package var hasToWrite: Bool
    package var unread = 0
    package var unacknowledged = 0
    /// The total number of bytes that the TCP socket has received. A FIN counts as one byte.
    package var received: UInt64 = 0

    package init(hasToWrite: Bool) { self.hasToWrite = hasToWrite }
}

/// The shutdown state of a connection in which at least one direction is closing.
struct TCPShutdownState: Sendable {
    enum WorkloadFINState: Equatable {
        case open
        case withheld(sequence: UInt32)
        case passed
    }

    enum ConnectionSide { case workload, far }

    var workloadEnd = WorkloadFINState.open
    /// Whether the sidecar has confirmed that the peer really sent a FIN. Used for connections to virtual IPs (other workloads).
    var mayEnd = false
    /// The sequence number of a FIN from libslirp that is being withheld from the workload.
    var withheldEnd: UInt32?
    /// The deadline for the sidecar to confirm that the peer really sent the FIN that is being held back. If the deadline passes,
    /// the connection is reset.
    var announcementDue: MonotonicTime?
    /// The side that has reset the connection, and the deadline for delivering its last bytes.
    var failure: (side: ConnectionSide, deadline: TransferStallTimeout)?
    /// The outcome to report if this packet filter has closed the connection because the workload exited; otherwise nil.
    var outcome: EgressFlowReport.CloseCause?
}

extension StackPacketFilter {
    /// The size of the chunks in which libslirp sends TCP urgent data. libslirp marks one byte of each chunk as urgent.
    private static let urgentBytesMaximum = 2_048

    /// The TCP sequence numbers of an open connection. Nil if the connection is unknown, has lost its permission, or was reset.
    private subscript(numbers flow: StackFlowKey) -> TCPSequenceState? {
        guard meshRange.contains(flow.destination.address) else {
            return egress[flow].flatMap { $0.isRevoked ? nil : $0.numbers }
        }
        return connections[flow].flatMap { $0.isReset ? nil : $0.numbers }
    }

    // MARK: From the workload

    /// Passes a segment of a known connection to libslirp. A FIN or RST is withheld until earlier data has been written.
    mutating func forwardToSlirp(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, of flow: StackFlowKey,
        at now: MonotonicTime,
        effects: inout [PacketAction]
    ) {
        guard !segment.flags.isDisjoint(with: [.fin, .rst, .urgent]), let numbers = self[numbers: flow],
            numbers.isOpen, !numbers.isFinished
        else { return effects.append(.input(flow)) }
        let failed: TCPShutdownState.ConnectionSide? = closings[flow]?.failure?.side
        guard failed != .workload else { return }
        if segment.flags.contains(.rst), failed == nil { return beginReset(flow, at: .workload, now) }
        var cleared: TCPSegment.Flags = []
        if segment.flags.contains(.urgent), !mayKeepTCPUrgentFlag(segment, in: flow) {
            cleared.insert(.urgent)
        }
        if segment.flags.contains(.fin), closings[flow]?.workloadEnd != .passed {
            cleared.insert(.fin)
            closings[flow, default: TCPShutdownState()].workloadEnd = .withheld(sequence: segment.dataEnd)
            flowsUnderReview.insert(flow)
        }
        effects.append(
            cleared.isEmpty
                ? .input(flow)
                : .inject(FrameWriter.copyFrameClearingFlags(cleared, of: packet, in: frame), flow))
    }

    /// Returns whether the segment may keep its URG flag. Streams between sidecars have no urgent mark, and libslirp corrupts a
    /// stream whose urgent pointer is too far ahead.
    private func mayKeepTCPUrgentFlag(_ segment: TCPSegment, in flow: StackFlowKey) -> Bool {
        !meshRange.contains(flow.destination.address)
            && Int(segment.urgentPointer) <= min(segment.dataCount, StackPacketFilter.urgentBytesMaximum)
    }

    // MARK: From libslirp

    /// Decides whether to drop a TCP segment from libslirp, or to hold back the segment's FIN. Returns nil if the segment passes
    /// unchanged.
    ///
    /// - Parameter isAtEnd: returns whether libslirp's socket has reached end of file, without a reset, after the given number of
    ///   bytes (modulo 2³²).
    mutating func filterSlirpSegmentForShutdown(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, of flow: StackFlowKey,
        at now: MonotonicTime,
        isAtEnd: (StackFlowKey, UInt32) -> Bool
    ) -> FrameVerdict? {
        guard segment.flags.contains(.fin) || closings[flow] != nil else { return nil }
        guard let numbers = self[numbers: flow] else { return nil }
        let closing: TCPShutdownState? = closings[flow]
        guard closing?.failure?.side != .workload else { return .drop }
        if let end = closing?.withheldEnd {
            // Drop data beyond the withheld FIN. libslirp may keep reading after it has wrongly sent a FIN, and gives those bytes
            // wrong sequence numbers.
            guard segment.dataCount == 0 || !end.precedesInSequenceSpace(segment.dataEnd) else {
                return .drop
            }
        } else {
            guard segment.flags.contains(.fin), !numbers.hasSlirpSentFIN, let first = numbers.firstStackByte
            else { return nil }
            let isComplete: Bool = isAtEnd(flow, segment.dataEnd &- first)
            if isComplete, closing?.mayEnd == true || !needsSidecarToConfirmFIN(flow) { return nil }
            closings[flow, default: TCPShutdownState()].withheldEnd = segment.dataEnd
            closings[flow]?.announcementDue = now + Limits.endAnnouncementTimeout
            flowsUnderReview.insert(flow)
            if !isComplete { beginReset(flow, at: .far, now) }
        }
        return segment.flags.contains(.fin)
            ? .replace(FrameWriter.copyFrameClearingFlags(.fin, of: packet, in: frame)) : nil
    }

    /// Returns whether a FIN on this connection needs the sidecar's confirmation. Connections to the DNS server and the state
    /// store don't, because those servers close their sockets without a confirmation.
    private func needsSidecarToConfirmFIN(_ flow: StackFlowKey) -> Bool {
        exchangesEnds && meshRange.contains(flow.destination.address)
            && ![meshRange.nameService, meshRange.stateEndpoint].contains(Endpoint(flow.destination))
    }

    // MARK: From the sidecar

    /// Records that the peer has closed its sending direction, so that the socket's end of file is passed to the workload as a
    /// real FIN.
    ///
    /// - Parameter ends: the connection's endpoints, with the virtual address as the source.
    package mutating func handlePeerFIN(_ ends: FourTuple, effects: inout [PacketAction]) {
        guard let flow = connection(between: ends) else { return }
        closings[flow, default: TCPShutdownState()].mayEnd = true
        closings[flow]?.announcementDue = nil
        guard closings[flow]?.failure == nil, let sequence = closings[flow]?.withheldEnd.take() else {
            return
        }
        sendFINToWorkload(of: flow, at: sequence, effects: &effects)
    }

    /// Records that the peer has reset the connection. The workload is reset after it has received the bytes still in the socket.
    ///
    /// - Parameter ends: the connection's endpoints, with the virtual address as the source.
    package mutating func scheduleResetAfterPendingData(_ ends: FourTuple, at now: MonotonicTime) {
        if let flow = connection(between: ends) { beginReset(flow, at: .far, now) }
    }

    // MARK: Socket events from the I/O shell

    /// Handles an error or hang-up on the connection's socket. Failures of a socket that is still connecting are left to libslirp.
    ///
    /// - Parameter hasToWrite: whether libslirp has buffered bytes for the socket.
    package mutating func handleSocketHangUp(
        _ flow: StackFlowKey, hasError: Bool, hasToWrite: Bool, at now: MonotonicTime
    ) {
        guard let numbers = self[numbers: flow], numbers.isOpen, !numbers.isFinished else { return }
        // On an external TCP socket, a hang-up is a clean close only if both sides have sent a FIN. A socket to the sidecar may
        // hang up earlier, as soon as libslirp has read all of its data.
        let isEarly: Bool =
            !meshRange.contains(flow.destination.address) && closings[flow]?.workloadEnd != .passed
        guard hasError || hasToWrite || isEarly else { return }
        guard closings[flow]?.failure?.side == .workload else { return beginReset(flow, at: .far, now) }
        closings[flow]?.failure?.deadline = TransferStallTimeout(
            stall: .seconds(0), limit: .seconds(0), at: now)
    }

    /// Returns whether one side has reset the connection, and the reset is being held back until the remaining data is delivered.
    package func isResetting(_ flow: StackFlowKey) -> Bool { closings[flow]?.failure != nil }

    /// Returns whether the connection has a deadline. If so, `advanceConnectionShutdown` must be called even without socket events, and
    /// needs the socket's queue lengths.
    package func hasShutdownDeadline(_ flow: StackFlowKey) -> Bool {
        isResetting(flow) || closings[flow]?.announcementDue != nil
    }

    /// Returns whether the remote side has failed, so that the socket's end of file or error must be hidden from libslirp.
    package func hasSocketFailed(_ flow: StackFlowKey) -> Bool { closings[flow]?.failure?.side == .far }

    /// Forwards a connection's withheld FIN or reset once all earlier data has been delivered. Call this for the connections in
    /// `flowsUnderReview`.
    package mutating func advanceConnectionShutdown(
        _ flow: StackFlowKey, _ queues: SocketQueueState, at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        guard let numbers = self[numbers: flow], let closing = closings[flow] else {
            flowsUnderReview.remove(flow)
            return
        }
        if case .withheld(let sequence) = closing.workloadEnd, !queues.hasToWrite,
            closing.failure?.side != .far
        {
            return forwardWorkloadFIN(of: flow, at: sequence, numbers, effects: &effects)
        }
        switch closing.failure?.side {
        case .workload?:
            // On a connection within the mesh, don't wait for the sidecar to read the remaining bytes. The sidecar can still read
            // them after libslirp has closed its Unix socket.
            let left: Int = meshRange.contains(flow.destination.address) ? 0 : queues.unacknowledged
            let isLate: Bool =
                closings[flow]?.failure?.deadline.checkExpiry(remainingWork: queues.unacknowledged, at: now)
                != nil
            if isLate || left == 0 && !queues.hasToWrite {
                resetSlirpSide(addressFourTuple(of: flow), numbers, effects: &effects)
            }
        case .far?: resetAfterDataIsDelivered(flow, closing, numbers, queues, at: now, effects: &effects)
        case nil:
            if closing.announcementDue.map({ now >= $0 }) == true { beginReset(flow, at: .far, now) }
            stopPollingIfNothingWithheld(flow)
        }
    }

    private mutating func resetAfterDataIsDelivered(
        _ flow: StackFlowKey, _ closing: TCPShutdownState, _ numbers: TCPSequenceState,
        _ queues: SocketQueueState,
        at now: MonotonicTime, effects: inout [PacketAction]
    ) {
        let expected: UInt32 = numbers.workloadExpects ?? 0
        let isLate: Bool =
            closings[flow]?.failure?.deadline.checkExpiry(remainingWork: Int(expected), at: now) != nil
        // Assume that libslirp's buffer is empty if everything is acknowledged and the window fits a whole segment, because
        // libslirp would have sent any remaining data.
        let isDelivered: Bool =
            closing.withheldEnd.map { $0 == expected }
            ?? (queues.unread == 0 && numbers.stackNext == numbers.workloadExpects
                && (numbers.hasSlirpSentFIN
                    || Int(numbers.workloadWindow) >= UserSpaceStackNetwork.transmissionUnit))
        guard isDelivered || isLate else { return }
        let hasEnd: Bool =
            meshRange.contains(flow.destination.address)
            ? closing.mayEnd && closing.withheldEnd == nil
            : UInt32(truncatingIfNeeded: queues.received) == expected &- (numbers.firstStackByte ?? 0) &+ 1
        if isDelivered, hasEnd, queues.unread == 0, !numbers.hasSlirpSentFIN {
            sendFINToWorkload(of: flow, at: expected, effects: &effects)
        }
        resetWorkloadAndSlirpSides(
            of: addressFourTuple(of: flow), sequenceState: self[numbers: flow] ?? numbers, effects: &effects)
    }

    private mutating func stopPollingIfNothingWithheld(_ flow: StackFlowKey) {
        if case .withheld? = closings[flow]?.workloadEnd { return }
        if !hasShutdownDeadline(flow) { flowsUnderReview.remove(flow) }
    }

    private mutating func beginReset(
        _ flow: StackFlowKey, at side: TCPShutdownState.ConnectionSide, _ now: MonotonicTime
    ) {
        guard closings[flow]?.failure == nil else { return }
        closings[flow, default: TCPShutdownState()].failure = (side, .forDataBeforeReset(at: now))
        flowsUnderReview.insert(flow)
    }

    private mutating func forwardWorkloadFIN(
        of flow: StackFlowKey, at sequence: UInt32, _ numbers: TCPSequenceState, effects: inout [PacketAction]
    ) {
        closings[flow]?.workloadEnd = .passed
        stopPollingIfNothingWithheld(flow)
        if let id = connections[flow]?.id {
            if exchangesEnds { effects.append(.report(.ended(id, isClean: true))) }
        } else {
            effects.append(.closeInOrder(flow))
        }
        let frame: [UInt8] = writer.finFrame(
            addressFourTuple(of: flow), sequence: sequence, acknowledgement: numbers.workloadExpects ?? 0,
            window: numbers.workloadWindow, toWorkload: false)
        effects.append(.inject(frame, flow))
    }

    private mutating func sendFINToWorkload(
        of flow: StackFlowKey, at sequence: UInt32, effects: inout [PacketAction]
    ) {
        guard let numbers = self[numbers: flow] else { return }
        connections[flow]?.numbers.recordSlirpFIN(at: sequence)
        egress[flow]?.numbers.recordSlirpFIN(at: sequence)
        let frame: [UInt8] = writer.finFrame(
            addressFourTuple(of: flow).reversed, sequence: sequence,
            acknowledgement: numbers.stackExpects ?? 0,
            window: numbers.stackWindow, toWorkload: true)
        effects.append(.transmit(frame))
    }

    // MARK: After the workload's exit

    /// The established connections that lead out of the mesh.
    package var egressConnections: [StackFlowKey] {
        egress.compactMap { flow, state in
            flow.flowProtocol == .tcp && !state.isRevoked && state.numbers.workloadExpects != nil ? flow : nil
        }
    }

    /// Returns whether libslirp has written all of the workload's data and its FIN to the socket, and neither side has reset the
    /// connection.
    package func hasForwardedFIN(_ flow: StackFlowKey) -> Bool {
        closings[flow]?.workloadEnd == .passed && !isResetting(flow)
    }

    /// Makes libslirp close the socket of a workload that has exited: gracefully if `outcome` is `finished`, and otherwise with a
    /// reset.
    package mutating func closeConnection(
        _ flow: StackFlowKey, as outcome: EgressFlowReport.CloseCause, effects: inout [PacketAction]
    ) {
        guard let numbers = self[numbers: flow] else { return }
        closings[flow, default: TCPShutdownState()].outcome = outcome
        resetWorkloadAndSlirpSides(of: addressFourTuple(of: flow), sequenceState: numbers, effects: &effects)
    }

    /// Returns the outcome to report for the connection if libslirp closes its socket now.
    package func closeCause(of flow: StackFlowKey) -> EgressFlowReport.CloseCause {
        guard let numbers = self[numbers: flow] else { return .revoked }
        return closings[flow]?.outcome ?? (numbers.isFinished || !numbers.isOpen ? .finished : .reset)
    }
}
