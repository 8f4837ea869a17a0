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
    /// The same of libslirp, and the windows that each side last offered.
    private(set) var stackExpects: UInt32?
    private(set) var workloadWindow: UInt16 = 0
    private(set) var stackWindow: UInt16 = 0
    /// The number of libslirp's first byte; nil until it has answered the SYN.
    private(set) var firstStackByte: UInt32?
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
    var isOpen: Bool { firstStackByte != nil }
    var hasStackEnded: Bool { stackEnd != .open }

    /// Returns true for the segment that finishes the connection: both sides have ended, and heard of it.
    mutating func workloadSent(_ segment: TCPSegment) -> Bool {
        workloadNext = segment.sequence &+ segment.sequenceCount
        if segment.flags.contains(.ack) {
            workloadExpects = segment.acknowledgement
            workloadWindow = segment.window
        }
        guard !isFinished else { return false }
        workloadEnd.sender(sent: segment)
        stackEnd.receiver(sent: segment)
        return isFinished
    }

    /// The same for libslirp's segments.
    mutating func stackSent(_ segment: TCPSegment) -> Bool {
        stackNext = segment.sequence &+ segment.sequenceCount
        if segment.flags.contains(.syn) { firstStackByte = segment.sequence &+ 1 }
        if segment.flags.contains(.ack) {
            stackExpects = segment.acknowledgement
            stackWindow = segment.window
        }
        guard !isFinished else { return false }
        stackEnd.sender(sent: segment)
        workloadEnd.receiver(sent: segment)
        return isFinished
    }

    /// The gate has sent a FIN in libslirp's place.
    mutating func stackEnded(at sequence: UInt32) {
        stackNext = sequence &+ 1
        stackEnd = .sent(next: stackNext)
    }
}

extension UInt32 {
    /// Compares sequence numbers, which wrap around (RFC 1982).
    func precedes(_ other: UInt32) -> Bool { Int32(bitPattern: other &- self) > 0 }
}

extension StackGate {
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
        resetStack(tuple, numbers, effects: &effects)
    }

    /// With a closed window libslirp too takes a reset only at the byte that it expects.
    func resetStack(_ tuple: FourTuple, _ numbers: SequenceNumbers, effects: inout [Effect]) {
        effects.append(.inject(writer.resetStack(tuple, sequence: numbers.workloadNext), nil))
        guard let expected = numbers.stackExpects, expected != numbers.workloadNext else { return }
        effects.append(.inject(writer.resetStack(tuple, sequence: expected), nil))
    }

    /// Connections that were finished since the last call. `release` frees each.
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
