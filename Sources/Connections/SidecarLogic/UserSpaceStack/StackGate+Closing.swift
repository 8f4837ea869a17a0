// Keeps FINs and resets in order with a connection's bytes, which libslirp alone doesn't.
//
// Theory of operation
//
//   libslirp drops its buffers when a connection closes, and turns most socket errors into a FIN. The gate corrects that:
//
//   - The workload's FIN is withheld until libslirp has written everything before it.
//   - The workload's reset is withheld until the far side has those bytes.
//   - libslirp's FIN passes only if the far side has really sent one, after the bytes that the workload was given.
//   - If the socket has failed, the shell hides the error from libslirp and lets it read the rest. The gate then resets both ends.
//
//   Each wait depends on the socket's queues, which the shell reports in `review` after every round.

import Identity
import Primitives
import Workloads

/// The state of libslirp's socket for one connection.
package struct SocketQueues: Sendable {
    /// Whether libslirp holds bytes that the socket hasn't taken.
    package var hasToWrite: Bool
    package var unread = 0
    package var unacknowledged = 0
    /// All the bytes that have arrived at a TCP socket. A FIN counts as one.
    package var received: UInt64 = 0

    package init(hasToWrite: Bool) { self.hasToWrite = hasToWrite }
}

/// A connection of which at least one direction is ending.
struct ConnectionClosing: Sendable {
    enum WorkloadEnd: Equatable {
        case open
        case withheld(sequence: UInt32)
        case passed
    }

    enum Side { case workload, far }

    var workloadEnd = WorkloadEnd.open
    /// The sidecar has announced a FIN for a connection to a virtual address.
    var mayEnd = false
    /// The sequence number of a FIN of libslirp's that the workload hasn't been given.
    var withheldEnd: UInt32?
    /// When the connection is reset if the sidecar hasn't announced that FIN.
    var announcementDue: MonotonicTime?
    /// The side that has reset the connection, and the wait for its last bytes.
    var failure: (side: Side, deadline: ProgressDeadline)?
    /// Set if the gate has closed the connection of an exited workload.
    var outcome: EgressReport.End?
}

extension StackGate {
    /// libslirp sends urgent data in pieces of this size, and marks a byte of each.
    private static let urgentBytesMaximum = 2_048

    /// The numbers of a connection whose segments pass; nil for one that is unknown or was cut.
    private subscript(numbers flow: StackFlow) -> SequenceNumbers? {
        guard meshRange.contains(flow.destination.address) else {
            return egress[flow].flatMap { $0.isRevoked ? nil : $0.numbers }
        }
        return connections[flow].flatMap { $0.isReset ? nil : $0.numbers }
    }

    // MARK: From the workload

    /// Gives a segment of a known connection to libslirp, except for the parts that have to wait.
    mutating func input(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, of flow: StackFlow,
        at now: MonotonicTime,
        effects: inout [Effect]
    ) {
        guard !segment.flags.isDisjoint(with: [.fin, .rst, .urgent]), let numbers = self[numbers: flow],
            numbers.isOpen, !numbers.isFinished
        else { return effects.append(.input(flow)) }
        let failed: ConnectionClosing.Side? = closings[flow]?.failure?.side
        guard failed != .workload else { return }
        if segment.flags.contains(.rst), failed == nil { return fail(flow, at: .workload, now) }
        var cleared: TCPSegment.Flags = []
        if segment.flags.contains(.urgent), !keepsUrgency(segment, flow) { cleared.insert(.urgent) }
        if segment.flags.contains(.fin), closings[flow]?.workloadEnd != .passed {
            cleared.insert(.fin)
            closings[flow, default: ConnectionClosing()].workloadEnd = .withheld(sequence: segment.dataEnd)
            flowsUnderReview.insert(flow)
        }
        effects.append(
            cleared.isEmpty
                ? .input(flow) : .inject(FrameWriter.clearing(cleared, of: packet, in: frame), flow))
    }

    /// A stream between sidecars has no urgent mark, and libslirp corrupts a stream with a distant one.
    private func keepsUrgency(_ segment: TCPSegment, _ flow: StackFlow) -> Bool {
        !meshRange.contains(flow.destination.address)
            && Int(segment.urgentPointer) <= min(segment.dataCount, StackGate.urgentBytesMaximum)
    }

    // MARK: From libslirp

    /// Judges a segment that libslirp sends on a known connection. Nil if it passes unchanged.
    ///
    /// - Parameter isAtEnd: whether the socket has nothing more to read after so many bytes, modulo 2³², and hasn't been reset.
    mutating func withhold(
        _ segment: TCPSegment, _ packet: IPv4Packet, in frame: RawSpan, of flow: StackFlow,
        at now: MonotonicTime,
        isAtEnd: (StackFlow, UInt32) -> Bool
    ) -> FrameVerdict? {
        guard segment.flags.contains(.fin) || closings[flow] != nil else { return nil }
        guard let numbers = self[numbers: flow] else { return nil }
        let closing: ConnectionClosing? = closings[flow]
        guard closing?.failure?.side != .workload else { return .drop }
        if let end = closing?.withheldEnd {
            // libslirp may read on after a false FIN, and numbers those bytes wrongly.
            guard segment.dataCount == 0 || !end.precedes(segment.dataEnd) else { return .drop }
        } else {
            guard segment.flags.contains(.fin), !numbers.hasStackEnded, let first = numbers.firstStackByte
            else { return nil }
            let isComplete: Bool = isAtEnd(flow, segment.dataEnd &- first)
            if isComplete, closing?.mayEnd == true || !needsAnnouncedEnd(flow) { return nil }
            closings[flow, default: ConnectionClosing()].withheldEnd = segment.dataEnd
            closings[flow]?.announcementDue = now + Limits.endAnnouncementTimeout
            flowsUnderReview.insert(flow)
            if !isComplete { fail(flow, at: .far, now) }
        }
        return segment.flags.contains(.fin)
            ? .replace(FrameWriter.clearing(.fin, of: packet, in: frame)) : nil
    }

    /// The name service and the state aren't flows, and close their sockets without a message.
    private func needsAnnouncedEnd(_ flow: StackFlow) -> Bool {
        exchangesEnds && meshRange.contains(flow.destination.address)
            && ![meshRange.nameService, meshRange.state].contains(Endpoint(flow.destination))
    }

    // MARK: From the sidecar

    /// The peer has ended its direction, so the end of the connection's socket is a real FIN.
    ///
    /// - Parameter ends: the virtual address first.
    package mutating func finish(_ ends: FourTuple, effects: inout [Effect]) {
        guard let flow = connection(between: ends) else { return }
        closings[flow, default: ConnectionClosing()].mayEnd = true
        closings[flow]?.announcementDue = nil
        guard closings[flow]?.failure == nil, let sequence = closings[flow]?.withheldEnd.take() else {
            return
        }
        endStackDirection(of: flow, at: sequence, effects: &effects)
    }

    /// The peer has reset the connection, after the bytes that are in its socket.
    ///
    /// - Parameter ends: the virtual address first.
    package mutating func resetAfterData(_ ends: FourTuple, at now: MonotonicTime) {
        if let flow = connection(between: ends) { fail(flow, at: .far, now) }
    }

    // MARK: From the shell

    /// Handles an error or a hang-up of the connection's socket. A socket that is still connecting is libslirp's to refuse.
    ///
    /// - Parameter hasToWrite: whether libslirp holds bytes for the socket.
    package mutating func socketClosed(
        _ flow: StackFlow, hasError: Bool, hasToWrite: Bool, at now: MonotonicTime
    ) {
        guard let numbers = self[numbers: flow], numbers.isOpen, !numbers.isFinished else { return }
        // A TCP socket hangs up in order only after both FINs. The sidecar may close once libslirp has read everything.
        let isEarly: Bool =
            !meshRange.contains(flow.destination.address) && closings[flow]?.workloadEnd != .passed
        guard hasError || hasToWrite || isEarly else { return }
        guard closings[flow]?.failure?.side == .workload else { return fail(flow, at: .far, now) }
        closings[flow]?.failure?.deadline = ProgressDeadline(stall: .seconds(0), limit: .seconds(0), at: now)
    }

    /// Whether a reset is waiting for the connection's last bytes.
    package func isResetting(_ flow: StackFlow) -> Bool { closings[flow]?.failure != nil }

    /// Whether the connection must be reviewed even if nothing happens. Only then does `review` need the lengths of the queues.
    package func hasDeadline(_ flow: StackFlow) -> Bool {
        isResetting(flow) || closings[flow]?.announcementDue != nil
    }

    /// Whether libslirp must be kept from seeing the end or the error of the connection's socket.
    package func hasSocketFailed(_ flow: StackFlow) -> Bool { closings[flow]?.failure?.side == .far }

    /// Passes on the FIN or the reset of a connection in `flowsUnderReview`, if nothing is left before it.
    package mutating func review(
        _ flow: StackFlow, _ queues: SocketQueues, at now: MonotonicTime, effects: inout [Effect]
    ) {
        guard let numbers = self[numbers: flow], let closing = closings[flow] else {
            flowsUnderReview.remove(flow)
            return
        }
        if case .withheld(let sequence) = closing.workloadEnd, !queues.hasToWrite,
            closing.failure?.side != .far
        {
            return endWorkloadDirection(of: flow, at: sequence, numbers, effects: &effects)
        }
        switch closing.failure?.side {
        case .workload?:
            // The sidecar can still read a unix socket that was closed.
            let left: Int = meshRange.contains(flow.destination.address) ? 0 : queues.unacknowledged
            let isLate: Bool = closings[flow]?.failure?.deadline.check(queues.unacknowledged, at: now) != nil
            if isLate || left == 0 && !queues.hasToWrite {
                resetStack(tuple(of: flow), numbers, effects: &effects)
            }
        case .far?: reviewFailedSocket(flow, closing, numbers, queues, at: now, effects: &effects)
        case nil:
            if closing.announcementDue.map({ now >= $0 }) == true { fail(flow, at: .far, now) }
            leaveReviewIfDone(flow)
        }
    }

    private mutating func reviewFailedSocket(
        _ flow: StackFlow, _ closing: ConnectionClosing, _ numbers: SequenceNumbers, _ queues: SocketQueues,
        at now: MonotonicTime, effects: inout [Effect]
    ) {
        let expected: UInt32 = numbers.workloadExpects ?? 0
        let isLate: Bool = closings[flow]?.failure?.deadline.check(Int(expected), at: now) != nil
        // With everything acknowledged and room for a whole segment, libslirp would have sent whatever it held.
        let isDelivered: Bool =
            closing.withheldEnd.map { $0 == expected }
            ?? (queues.unread == 0 && numbers.stackNext == numbers.workloadExpects
                && (numbers.hasStackEnded || Int(numbers.workloadWindow) >= StackNetwork.transmissionUnit))
        guard isDelivered || isLate else { return }
        let hasEnd: Bool =
            meshRange.contains(flow.destination.address)
            ? closing.mayEnd && closing.withheldEnd == nil
            : UInt32(truncatingIfNeeded: queues.received) == expected &- (numbers.firstStackByte ?? 0) &+ 1
        if isDelivered, hasEnd, queues.unread == 0, !numbers.hasStackEnded {
            endStackDirection(of: flow, at: expected, effects: &effects)
        }
        resetBothEnds(of: tuple(of: flow), self[numbers: flow] ?? numbers, effects: &effects)
    }

    private mutating func leaveReviewIfDone(_ flow: StackFlow) {
        if case .withheld? = closings[flow]?.workloadEnd { return }
        if !hasDeadline(flow) { flowsUnderReview.remove(flow) }
    }

    private mutating func fail(_ flow: StackFlow, at side: ConnectionClosing.Side, _ now: MonotonicTime) {
        guard closings[flow]?.failure == nil else { return }
        closings[flow, default: ConnectionClosing()].failure = (side, .beforeReset(at: now))
        flowsUnderReview.insert(flow)
    }

    private mutating func endWorkloadDirection(
        of flow: StackFlow, at sequence: UInt32, _ numbers: SequenceNumbers, effects: inout [Effect]
    ) {
        closings[flow]?.workloadEnd = .passed
        leaveReviewIfDone(flow)
        if let id = connections[flow]?.id {
            if exchangesEnds { effects.append(.report(.ended(id, isClean: true))) }
        } else {
            effects.append(.closeInOrder(flow))
        }
        let frame: [UInt8] = writer.finish(
            tuple(of: flow), sequence: sequence, acknowledgement: numbers.workloadExpects ?? 0,
            window: numbers.workloadWindow, toWorkload: false)
        effects.append(.inject(frame, flow))
    }

    private mutating func endStackDirection(of flow: StackFlow, at sequence: UInt32, effects: inout [Effect])
    {
        guard let numbers = self[numbers: flow] else { return }
        connections[flow]?.numbers.stackEnded(at: sequence)
        egress[flow]?.numbers.stackEnded(at: sequence)
        let frame: [UInt8] = writer.finish(
            tuple(of: flow).reversed, sequence: sequence, acknowledgement: numbers.stackExpects ?? 0,
            window: numbers.stackWindow, toWorkload: true)
        effects.append(.transmit(frame))
    }

    // MARK: After the workload's exit

    /// The established connections that lead out of the mesh.
    package var egressConnections: [StackFlow] {
        egress.compactMap { flow, state in
            flow.flowProtocol == .tcp && !state.isRevoked && state.numbers.workloadExpects != nil ? flow : nil
        }
    }

    /// Whether libslirp has written the workload's bytes and its FIN into the socket, and neither side has reset it.
    package func hasPassedEnd(_ flow: StackFlow) -> Bool {
        closings[flow]?.workloadEnd == .passed && !isResetting(flow)
    }

    /// Has libslirp close the socket of an exited workload: in order if `outcome` is `finished`, and otherwise with a reset.
    package mutating func close(_ flow: StackFlow, as outcome: EgressReport.End, effects: inout [Effect]) {
        guard let numbers = self[numbers: flow] else { return }
        closings[flow, default: ConnectionClosing()].outcome = outcome
        resetBothEnds(of: tuple(of: flow), numbers, effects: &effects)
    }

    /// How a connection ends if libslirp closes its socket now.
    package func outcome(of flow: StackFlow) -> EgressReport.End {
        guard let numbers = self[numbers: flow] else { return .revoked }
        return closings[flow]?.outcome ?? (numbers.isFinished || !numbers.isOpen ? .finished : .reset)
    }
}
