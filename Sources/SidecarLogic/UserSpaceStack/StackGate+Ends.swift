// How connections end, and what libslirp need not keep of them.
//
// The side that ends a connection first keeps it for a while after both ends are acknowledged (TIME-WAIT,
// RFC 9293 §3.6.1), lest a late segment meet the next connection of the same addresses. libslirp does so for
// ten seconds, with two buffers of 128 KiB, and takes ever longer to find the others. A TAP delivers in
// order and once, so that nothing can be late: libslirp gets a reset as from the workload, and lets go.

import Workloads

/// How far both directions of a connection have come.
struct SequenceNumbers: Sendable {
    /// After the last byte that each side sent: where a reset must stand.
    private(set) var workloadNext: UInt32 = 0
    private(set) var stackNext: UInt32 = 0
    /// The byte that the workload last said it expects.
    private(set) var workloadExpects: UInt32?
    private var workloadEnd = DirectionEnd.open
    private var stackEnd = DirectionEnd.open

    /// Whether one side's FIN was seen, and the other's acknowledgement of it.
    private enum DirectionEnd: Equatable {
        case open
        case sent(next: UInt32)
        case acknowledged

        mutating func sender(sent segment: TCPSegment) {
            guard segment.flags.contains(.fin), self == .open else { return }
            self = .sent(next: segment.sequence &+ segment.sequenceCount)
        }

        mutating func receiver(sent segment: TCPSegment) {
            guard case .sent(segment.acknowledgement) = self, segment.flags.contains(.ack) else { return }
            self = .acknowledged
        }
    }

    var isFinished: Bool { workloadEnd == .acknowledged && stackEnd == .acknowledged }

    /// Returns true for the segment that finishes the connection: both sides have ended, and heard of it.
    mutating func workloadSent(_ segment: TCPSegment) -> Bool {
        workloadNext = segment.sequence &+ segment.sequenceCount
        if segment.flags.contains(.ack) { workloadExpects = segment.acknowledgement }
        guard !isFinished else { return false }
        workloadEnd.sender(sent: segment)
        stackEnd.receiver(sent: segment)
        return isFinished
    }

    /// The same for libslirp's segments.
    mutating func stackSent(_ segment: TCPSegment) -> Bool {
        stackNext = segment.sequence &+ segment.sequenceCount
        guard !isFinished else { return false }
        stackEnd.sender(sent: segment)
        workloadEnd.receiver(sent: segment)
        return isFinished
    }
}

extension StackGate {
    /// Whether the host outside has taken the connection.
    package func isOpen(_ flow: StackFlow) -> Bool {
        egress[flow].map { !$0.isRevoked && $0.numbers.stackNext != 0 } ?? false
    }

    /// The connection outside has failed, which libslirp would take for an orderly end: both ends are reset.
    /// One that isn't open yet is libslirp's to refuse.
    package mutating func broke(_ flow: StackFlow, effects: inout [Effect]) {
        guard isOpen(flow), let state = egress[flow] else { return }
        resetBothEnds(of: tuple(of: flow), state.numbers, effects: &effects)
    }

    /// The kernel takes a reset only at the byte that it expects (RFC 5961 §3.2). With a full buffer it drops what libslirp sent last,
    /// and then a reset behind that without an answer; so a second one stands where the workload has acknowledged.
    func resetBothEnds(of tuple: FourTuple, _ numbers: SequenceNumbers, effects: inout [Effect]) {
        var sequences: [UInt32] = [numbers.stackNext]
        if let expected = numbers.workloadExpects, expected != numbers.stackNext {
            sequences.append(expected)
        }
        for sequence in sequences {
            effects.append(
                .transmit(
                    writer.resetWorkload(tuple, sequence: sequence, acknowledgement: numbers.workloadNext)))
        }
        effects.append(.inject(writer.resetStack(tuple, sequence: numbers.workloadNext), nil))
    }

    /// Connections that were finished since the last call. libslirp may still have bytes of one to write
    /// into its socket; once it has none, `release` frees it.
    package mutating func takeFinished() -> [StackFlow] {
        defer { finished.removeAll(keepingCapacity: true) }
        return finished
    }

    /// The frame that makes libslirp let go of a finished connection; nil if it has already.
    package func release(_ flow: StackFlow) -> [UInt8]? {
        let numbers =
            meshRange.contains(flow.destination.address)
            ? connections[flow]?.numbers : egress[flow]?.numbers
        // The socket may be that of a new connection of the same addresses by now.
        guard let numbers, numbers.isFinished else { return nil }
        return writer.resetStack(tuple(of: flow), sequence: numbers.workloadNext)
    }
}
