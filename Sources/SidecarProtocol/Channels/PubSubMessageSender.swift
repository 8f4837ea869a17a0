// The publisher's end of a stream to one subscriber's sidecar. It decides which messages are sent and which are dropped.
//
// Theory of operation
//
//   offered ──▶ permitted? subscribed? ──▶ queue ──▶ the stream, as flow control allows
//                                           │ full
//                                           ▼
//                                        dropped, counted, and reported at the gap
//
//   Queued messages are sent in order, so a subscriber that falls behind misses the newest messages until its queue
//   is half empty. Each subscriber has its own queue, so it delays neither the publisher nor other subscribers.

import Primitives

package struct PubSubMessageSender {
    package enum EnqueueResult: Hashable, Sendable { case unwanted, denied, queued, missed }

    /// The channel patterns that this workload's configuration permits it to publish.
    private var permitted: [GlobPattern]
    /// The subscriber's channel patterns. Nil until they arrive, in which case every permitted message is sent.
    private var wanted: [GlobPattern]?
    private var reader = ChannelFrameReader()
    private var queue: [UInt8] = []
    /// The offset of the first unsent byte.
    private var start = 0
    private var isCatchingUp = false
    /// The number of dropped messages that haven't been reported to the subscriber yet.
    private var untold: UInt64 = 0
    package private(set) var sent: UInt64 = 0
    package private(set) var missed: UInt64 = 0
    /// Messages that the domain's policy denied.
    package private(set) var denied: UInt64 = 0

    package init(permitted: [String]) {
        self.permitted = permitted.map { GlobPattern(Array($0.utf8)) }
    }

    package var waitingByteCount: Int { queue.count - start }

    /// Replaces the permitted channel patterns after a configuration change.
    package mutating func setPermittedChannelPatterns(_ patterns: [String]) {
        permitted = patterns.map { GlobPattern(Array($0.utf8)) }
    }

    /// Handles bytes from the subscriber's sidecar.
    package mutating func receiveSubscriptionFrames(_ bytes: UnsafeRawBufferPointer) throws(ChannelFrameError)
    {
        reader.append(bytes)
        while let frame = try reader.next() {
            if case .interest(let patterns) = frame { wanted = patterns.map { GlobPattern($0) } }
        }
    }

    /// Queues a pub/sub message for the subscriber. The message is queued only if this workload may publish on its channel, the
    /// subscriber wants that channel, and the message fits the size limits and the queue.
    ///
    /// - Parameter isAllowed: returns whether the domain's policy allows the channel.
    package mutating func enqueueIfPermittedAndSubscribed(
        _ text: [UInt8], to channel: [UInt8], isAllowed: ([UInt8]) -> Bool = { _ in true }
    ) -> EnqueueResult {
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
            recordDroppedMessages(count: 1)
            return .missed
        }
        enqueueDroppedCountFrame()
        ChannelFrame.message(channel: channel, text: text).append(to: &queue)
        sent += 1
        return .queued
    }

    /// Counts messages that the subscriber won't receive, so that the gap is reported to it.
    package mutating func recordDroppedMessages(count: UInt64) {
        missed += count
        untold += count
    }

    /// Removes and returns the next bytes to write to the stream, or nil if none are queued.
    package mutating func takeOutput() -> ArraySlice<UInt8>? {
        if waitingByteCount == 0 { enqueueDroppedCountFrame() }
        guard waitingByteCount > 0 else { return nil }
        let end = min(queue.count, start + PubSubMessageSender.pieceBytes)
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

    /// Returns whether a message of `count` bytes may be queued. Any single message fits into an empty queue.
    private mutating func hasRoom(for count: Int) -> Bool {
        if isCatchingUp, waitingByteCount <= Limits.channelQueueBytesMaximum / 2 { isCatchingUp = false }
        if waitingByteCount > 0, isCatchingUp || waitingByteCount + count > Limits.channelQueueBytesMaximum {
            isCatchingUp = true
        }
        return !isCatchingUp
    }

    private mutating func enqueueDroppedCountFrame() {
        guard untold > 0 else { return }
        ChannelFrame.missed(untold).append(to: &queue)
        untold = 0
    }

    private static let pieceBytes = 64 << 10
}

/// The subscriber's end of a channel stream, which filters the messages that its program may receive.
package struct PubSubMessageReceiver {
    private var patterns: [String]
    private var wanted: [GlobPattern]
    private var reader = ChannelFrameReader()
    package private(set) var received: UInt64 = 0
    /// The number of messages that the publisher's sidecar has reported as dropped.
    package private(set) var missed: UInt64 = 0
    /// Messages that the domain's policy denied.
    package private(set) var denied: UInt64 = 0

    package init(wanted patterns: [String]) {
        self.patterns = patterns
        wanted = patterns.map { GlobPattern(Array($0.utf8)) }
    }

    /// The encoded frame with the subscribed patterns. It is sent to the publisher's sidecar initially and after each change.
    package var subscriptionFrame: [UInt8] {
        var bytes: [UInt8] = []
        ChannelFrame.interest(patterns.map { Array($0.utf8) }).append(to: &bytes)
        return bytes
    }

    /// Replaces the subscribed patterns after a configuration change. Returns false if they are unchanged.
    package mutating func setSubscribedPatterns(_ patterns: [String]) -> Bool {
        guard patterns != self.patterns else { return false }
        self.patterns = patterns
        wanted = patterns.map { GlobPattern(Array($0.utf8)) }
        return true
    }

    /// Parses bytes from the stream and returns the complete messages, omitting those that aren't currently subscribed or allowed.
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
    /// The maximum number of bytes waiting to be sent to one subscriber's sidecar. Bytes that flow control has already let into
    /// the stream don't count.
    package static let channelQueueBytesMaximum = 1 << 20
}
