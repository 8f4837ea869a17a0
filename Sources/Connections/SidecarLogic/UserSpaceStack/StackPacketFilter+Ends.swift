// Tracks how TCP connections close, and frees libslirp's state for finished connections.
//
// The side that closes first normally keeps the connection in TIME-WAIT (RFC 9293 §3.6.1), so that a late segment can't reach the
// next connection with the same addresses. libslirp stays in TIME-WAIT for ten seconds. Meanwhile the connection holds two
// buffers of 128 KiB, and slows the lookup of other connections. The wait is needless here, because a TAP device delivers each
// frame once and in order. `StackPacketFilter` therefore sends libslirp a reset on the workload's behalf, which frees the connection.

import Workloads

/// The TCP sequence numbers and FIN state of both directions of a connection.
struct TCPSequenceState: Sendable {
    /// The next sequence number that each side will send, which is the number that a reset from that side must carry.
    private(set) var workloadNext: UInt32 = 0
    private(set) var stackNext: UInt32 = 0
    /// The workload's latest acknowledgement number.
    private(set) var workloadExpects: UInt32?
    /// The last TCP acknowledgement number that libslirp sent. `workloadWindow` and `stackWindow` are the receive windows that
    /// the workload and libslirp last advertised.
    private(set) var stackExpects: UInt32?
    private(set) var workloadWindow: UInt16 = 0
    private(set) var stackWindow: UInt16 = 0
    /// The sequence number of libslirp's first data byte, or nil until libslirp has answered the SYN.
    private(set) var firstStackByte: UInt32?
    private var workloadEnd = FINState.open
    private var stackEnd = FINState.open

    /// The shutdown state of one direction: open, FIN sent, or FIN acknowledged.
    private enum FINState: Equatable {
        case open
        case sent(next: UInt32)
        case acknowledged

        mutating func recordFIN(in segment: TCPSegment) {
            guard segment.flags.contains(.fin), self == .open else { return }
            self = .sent(next: segment.sequence &+ segment.sequenceLength)
        }

        mutating func recordAcknowledgement(in segment: TCPSegment) {
            guard case .sent(segment.acknowledgement) = self, segment.flags.contains(.ack) else { return }
            self = .acknowledged
        }
    }

    var isFinished: Bool { workloadEnd == .acknowledged && stackEnd == .acknowledged }
    var isOpen: Bool { firstStackByte != nil }
    var hasSlirpSentFIN: Bool { stackEnd != .open }

    /// Records a segment from the workload. Returns true if the segment finishes the connection, so that both FINs are now
    /// acknowledged.
    mutating func recordWorkloadSegment(_ segment: TCPSegment) -> Bool {
        workloadNext = segment.sequence &+ segment.sequenceLength
        if segment.flags.contains(.ack) {
            workloadExpects = segment.acknowledgement
            workloadWindow = segment.window
        }
        guard !isFinished else { return false }
        workloadEnd.recordFIN(in: segment)
        stackEnd.recordAcknowledgement(in: segment)
        return isFinished
    }

    /// Records a segment from libslirp. Returns true if the segment finishes the connection, so that both FINs are now acknowledged.
    mutating func recordSlirpSegment(_ segment: TCPSegment) -> Bool {
        stackNext = segment.sequence &+ segment.sequenceLength
        if segment.flags.contains(.syn) { firstStackByte = segment.sequence &+ 1 }
        if segment.flags.contains(.ack) {
            stackExpects = segment.acknowledgement
            stackWindow = segment.window
        }
        guard !isFinished else { return false }
        stackEnd.recordFIN(in: segment)
        workloadEnd.recordAcknowledgement(in: segment)
        return isFinished
    }

    /// Records that `StackPacketFilter` has sent a FIN to the workload on libslirp's behalf.
    mutating func recordSlirpFIN(at sequence: UInt32) {
        stackNext = sequence &+ 1
        stackEnd = .sent(next: stackNext)
    }
}

extension UInt32 {
    /// Compares sequence numbers, which wrap around (RFC 1982).
    func precedesInSequenceSpace(_ other: UInt32) -> Bool { Int32(bitPattern: other &- self) > 0 }
}

extension StackPacketFilter {
    /// Resets a connection in both the workload's kernel and libslirp.
    ///
    /// The kernel accepts a RST only at the sequence number that it expects (RFC 5961 §3.2). If the kernel's buffer is full, it
    /// drops libslirp's last data, and so silently ignores a RST numbered after that data. A second RST is therefore sent at the
    /// workload's last acknowledgement number.
    func resetWorkloadAndSlirpSides(
        of tuple: FourTuple, sequenceState numbers: TCPSequenceState, effects: inout [PacketAction]
    ) {
        var sequences: [UInt32] = [numbers.stackNext]
        if let expected = numbers.workloadExpects, expected != numbers.stackNext {
            sequences.append(expected)
        }
        for sequence in sequences {
            effects.append(
                .transmit(
                    writer.resetFrameForWorkload(
                        tuple, sequence: sequence, acknowledgement: numbers.workloadNext)))
        }
        resetSlirpSide(tuple, numbers, effects: &effects)
    }

    /// Resets libslirp's side of a connection. If libslirp's last acknowledgement number differs from the first RST's sequence
    /// number, a second RST carries that number, because libslirp accepts no other while its window is zero.
    func resetSlirpSide(_ tuple: FourTuple, _ numbers: TCPSequenceState, effects: inout [PacketAction]) {
        effects.append(.inject(writer.resetFrameForSlirp(tuple, sequence: numbers.workloadNext), nil))
        guard let expected = numbers.stackExpects, expected != numbers.workloadNext else { return }
        effects.append(.inject(writer.resetFrameForSlirp(tuple, sequence: expected), nil))
    }

    /// Returns the connections that have finished since the last call. Call `makeRSTFrame` to free each of them.
    package mutating func takeFinishedTCPFlows() -> [StackFlowKey] {
        defer { finished.removeAll(keepingCapacity: true) }
        return finished
    }

    /// Returns the RST frame that makes libslirp free a finished connection, or nil if it has already been freed.
    package func makeRSTFrame(forFinishedFlow flow: StackFlowKey) -> [UInt8]? {
        let numbers =
            meshRange.contains(flow.destination.address)
            ? connections[flow]?.numbers : egress[flow]?.numbers
        // Check again that the connection is finished, because a new connection may have reused the same addresses by now.
        guard let numbers, numbers.isFinished else { return nil }
        return writer.resetFrameForSlirp(addressFourTuple(of: flow), sequence: numbers.workloadNext)
    }
}
