// The publisher's end of a stream to one subscriber's sidecar: which messages go there, and which are missed.
//
// Theory of operation
//
//   offered ──▶ permitted? wanted? ──▶ queue ──▶ the stream, as far as its credit goes
//                                       │ full
//                                       ▼
//                                    missed, counted, and told where the gap is
//
//   What is in the queue leaves in its order, so that a subscriber which falls behind misses the newest messages
//   until it has caught up to half a queue. Its queue is its own: it holds up neither the publisher nor others.

import Primitives

package struct ChannelSender {
    package enum Outcome: Hashable, Sendable { case unwanted, denied, queued, missed }

    /// The patterns that our configuration permits.
    private var permitted: [GlobPattern]
    /// The subscriber's patterns; until it states them, everything permitted is sent.
    private var wanted: [GlobPattern]?
    private var reader = ChannelFrameReader()
    private var queue: [UInt8] = []
    /// The offset of the first unsent byte.
    private var start = 0
    private var isCatchingUp = false
    /// Missed messages that haven't been reported yet.
    private var untold: UInt64 = 0
    package private(set) var sent: UInt64 = 0
    package private(set) var missed: UInt64 = 0
    /// Messages that the domain's policy denied.
    package private(set) var denied: UInt64 = 0

    package init(permitted: [String]) {
        self.permitted = permitted.map { GlobPattern(Array($0.utf8)) }
    }

    package var waitingByteCount: Int { queue.count - start }

    /// A changed configuration is in force.
    package mutating func permit(_ patterns: [String]) {
        permitted = patterns.map { GlobPattern(Array($0.utf8)) }
    }

    /// Handles bytes from the subscriber's sidecar.
    package mutating func receive(_ bytes: UnsafeRawBufferPointer) throws(ChannelFrameError) {
        reader.append(bytes)
        while let frame = try reader.next() {
            if case .interest(let patterns) = frame { wanted = patterns.map { GlobPattern($0) } }
        }
    }

    /// - Parameter isAllowed: what the domain's policy says of the channel.
    package mutating func offer(
        _ text: [UInt8], to channel: [UInt8], isAllowed: ([UInt8]) -> Bool = { _ in true }
    ) -> Outcome {
        guard permitted.contains(where: { $0.matches(channel) }),
            wanted?.contains(where: { $0.matches(channel) }) ?? true
        else { return .unwanted }
        guard isAllowed(channel) else {
            denied += 1
            return .denied
        }
        guard channel.count <= Limits.channelNameBytesMaximum,
            text.count <= Limits.channelMessageBytesMaximum,
            hasRoom(for: channel.count + text.count)
        else {
            miss(1)
            return .missed
        }
        tellMissed()
        ChannelFrame.message(channel: channel, text: text).append(to: &queue)
        sent += 1
        return .queued
    }

    /// Messages were lost before they came here.
    package mutating func miss(_ count: UInt64) {
        missed += count
        untold += count
    }

    /// The next bytes for the stream; nil where nothing waits.
    package mutating func take() -> ArraySlice<UInt8>? {
        if waitingByteCount == 0 { tellMissed() }
        guard waitingByteCount > 0 else { return nil }
        let end = min(queue.count, start + ChannelSender.pieceBytes)
        let piece = queue[start..<end]
        start = end
        if start == queue.count {
            queue = []
            start = 0
        } else if start >= Limits.channelQueueBytesMaximum {
            queue.removeFirst(start)
            start = 0
        }
        return piece
    }

    /// A single message always fits into an empty queue.
    private mutating func hasRoom(for count: Int) -> Bool {
        if isCatchingUp, waitingByteCount <= Limits.channelQueueBytesMaximum / 2 { isCatchingUp = false }
        if waitingByteCount > 0, isCatchingUp || waitingByteCount + count > Limits.channelQueueBytesMaximum {
            isCatchingUp = true
        }
        return !isCatchingUp
    }

    private mutating func tellMissed() {
        guard untold > 0 else { return }
        ChannelFrame.missed(untold).append(to: &queue)
        untold = 0
    }

    private static let pieceBytes = 64 << 10
}

/// The subscriber's end: which messages its program may hear.
package struct ChannelReceiver {
    private var patterns: [String]
    private var wanted: [GlobPattern]
    private var reader = ChannelFrameReader()
    package private(set) var received: UInt64 = 0
    /// Messages left out by the publisher's sidecar.
    package private(set) var missed: UInt64 = 0
    /// Messages that the domain's policy denied.
    package private(set) var denied: UInt64 = 0

    package init(wanted patterns: [String]) {
        self.patterns = patterns
        wanted = patterns.map { GlobPattern(Array($0.utf8)) }
    }

    /// The frame to send to the publisher's sidecar at first, and after each change.
    package var interest: [UInt8] {
        var bytes: [UInt8] = []
        ChannelFrame.interest(patterns.map { Array($0.utf8) }).append(to: &bytes)
        return bytes
    }

    /// A changed configuration is in force. Returns false if the patterns are unchanged.
    package mutating func want(_ patterns: [String]) -> Bool {
        guard patterns != self.patterns else { return false }
        self.patterns = patterns
        wanted = patterns.map { GlobPattern(Array($0.utf8)) }
        return true
    }

    /// The messages among these bytes. One that isn't wanted or allowed (any more) isn't among them.
    package mutating func receive(
        _ bytes: UnsafeRawBufferPointer, isAllowed: ([UInt8]) -> Bool = { _ in true }
    ) throws(ChannelFrameError) -> [(channel: [UInt8], text: [UInt8])] {
        reader.append(bytes)
        var messages: [(channel: [UInt8], text: [UInt8])] = []
        while let frame = try reader.next() {
            switch frame {
            case .message(let channel, let text):
                guard wanted.contains(where: { $0.matches(channel) }) else { continue }
                guard isAllowed(channel) else {
                    denied += 1
                    continue
                }
                received += 1
                messages.append((channel, text))
            case .missed(let count): missed &+= count
            case .interest: break
            }
        }
        return messages
    }
}

extension Limits {
    /// Bytes queued for one subscriber's sidecar, beyond what its stream has credit for.
    package static let channelQueueBytesMaximum = 1 << 20
}
