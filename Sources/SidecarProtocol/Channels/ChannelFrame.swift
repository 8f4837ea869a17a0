// A frame on the dedicated stream between a publisher's and a subscriber's sidecars.
//
// Theory of operation
//
//   The publisher's sidecar opens the stream. In both directions, a frame consists of a 4-byte length of the rest,
//   a kind byte and a body.
//
//       subscriber ── interest ──▶ publisher      the subscribed patterns, which replace the previous ones
//       subscriber ◀── message ─── publisher      a published message
//       subscriber ◀── missed ──── publisher      the number of messages dropped at this point
//
//   Frames of unknown kinds are skipped.

import Identity
import Primitives
import Workloads

package enum ChannelFrame: Hashable, Sendable {
    case interest([[UInt8]])
    case message(channel: [UInt8], text: [UInt8])
    case missed(UInt64)

    package enum Kind {
        static let interest: UInt8 = 1
        static let message: UInt8 = 2
        static let missed: UInt8 = 3
    }

    package func append(to out: inout [UInt8]) {
        switch self {
        case .interest(let patterns):
            out.appendBigEndian(UInt32(1 + patterns.reduce(0) { $0 + 2 + $1.count }))
            out.append(Kind.interest)
            for pattern in patterns {
                out.appendBigEndian(UInt16(truncatingIfNeeded: pattern.count))
                out += pattern
            }
        case .message(let channel, let text):
            out.appendBigEndian(UInt32(3 + channel.count + text.count))
            out.append(Kind.message)
            out.appendBigEndian(UInt16(truncatingIfNeeded: channel.count))
            out += channel
            out += text
        case .missed(let count):
            out.appendBigEndian(UInt32(9))
            out.append(Kind.missed)
            out.appendBigEndian(count)
        }
    }
}

/// Parses frames from a stream's bytes, however they are split.
package struct ChannelFrameReader {
    private var bytes: [UInt8] = []
    /// The offset of the first unread byte.
    private var start = 0

    package init() {}

    /// Buffered bytes that wait for the rest of their frame.
    package var waitingByteCount: Int { bytes.count - start }

    package mutating func append(_ more: UnsafeRawBufferPointer) {
        if start == bytes.count {
            bytes.removeAll(keepingCapacity: bytes.capacity <= ChannelFrameReader.retainedBytes)
            start = 0
        } else if start > ChannelFrameReader.retainedBytes {
            bytes.removeFirst(start)
            start = 0
        }
        bytes.append(contentsOf: more)
    }

    /// Returns the next frame, or nil if it hasn't been received completely.
    package mutating func next() throws(ChannelFrameError) -> ChannelFrame? {
        while waitingByteCount >= 5 {
            let length = Int(bigEndianInteger(at: start, bytes: 4))
            guard (1...Limits.channelFrameBytesMaximum).contains(length) else { throw .length(length) }
            guard waitingByteCount >= 4 + length else { return nil }
            let body = start + 5..<start + 4 + length
            let kind = bytes[start + 4]
            start = body.upperBound
            switch kind {
            case ChannelFrame.Kind.interest: return .interest(try parsePatterns(in: body))
            case ChannelFrame.Kind.message:
                guard body.count >= 2 else { throw .malformed(kind) }
                let end = body.lowerBound + 2 + Int(bigEndianInteger(at: body.lowerBound, bytes: 2))
                guard end <= body.upperBound else { throw .malformed(kind) }
                return .message(
                    channel: Array(bytes[body.lowerBound + 2..<end]),
                    text: Array(bytes[end..<body.upperBound]))
            case ChannelFrame.Kind.missed:
                guard body.count >= 8 else { throw .malformed(kind) }
                return .missed(bigEndianInteger(at: body.lowerBound, bytes: 8))
            default: continue
            }
        }
        return nil
    }

    private func parsePatterns(in body: Range<Int>) throws(ChannelFrameError) -> [[UInt8]] {
        var patterns: [[UInt8]] = []
        var position = body.lowerBound
        while position < body.upperBound {
            guard position + 2 <= body.upperBound, patterns.count < Limits.configurationListMaximum else {
                throw .malformed(ChannelFrame.Kind.interest)
            }
            let end = position + 2 + Int(bigEndianInteger(at: position, bytes: 2))
            guard end <= body.upperBound, end - position - 2 <= Limits.channelPatternBytesMaximum else {
                throw .malformed(ChannelFrame.Kind.interest)
            }
            patterns.append(Array(bytes[position + 2..<end]))
            position = end
        }
        return patterns
    }

    private func bigEndianInteger(at index: Int, bytes count: Int) -> UInt64 {
        bytes[index..<index + count].reduce(0) { $0 << 8 | UInt64($1) }
    }

    private static let retainedBytes = 64 << 10
}

package enum ChannelFrameError: Error, Hashable, CustomStringConvertible {
    case length(Int)
    case malformed(UInt8)

    package var description: String {
        switch self {
        case .length(let count): "invalid channel frame length: \(count) bytes"
        case .malformed(let kind): "malformed channel frame of kind \(kind)"
        }
    }
}

extension Limits {
    /// The maximum sizes of a channel name and a message that is published to other workloads. Larger ones reach only the
    /// workload's own replicas.
    package static let channelNameBytesMaximum = 1_024
    package static let channelMessageBytesMaximum = 1 << 20
    /// The maximum length of a frame: the kind byte, the 2-byte name length, the name and the message.
    package static let channelFrameBytesMaximum = 3 + channelNameBytesMaximum + channelMessageBytesMaximum
}
