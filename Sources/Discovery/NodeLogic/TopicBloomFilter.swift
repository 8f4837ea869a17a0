// The set of topics to which a host subscribes, for example for its sidecars, as announced to other hosts.
//
// The set is a Bloom filter in which each topic sets four of 1,024 bits, so any number of topics fits into a host's announcement.
// There are no false negatives, and about 1 % false positives with a hundred topics. A topic's ID is already a keyed hash, so its
// bytes select the bits directly.

import Identity
import Primitives
import SidecarProtocol

package struct TopicBloomFilter: Hashable, Sendable {
    private var words: [UInt64]

    package init() { words = [UInt64](repeating: 0, count: TopicBloomFilter.wordCount) }

    package init(_ topics: some Sequence<TopicID>) {
        self.init()
        for topic in topics {
            for position in TopicBloomFilter.bitPositions(of: topic) {
                words[position / 64] |= 1 << UInt64(position % 64)
            }
        }
    }

    package static let everything = TopicBloomFilter(words: [UInt64](repeating: .max, count: wordCount))

    private init(words: [UInt64]) { self.words = words }

    package func contains(_ topic: TopicID) -> Bool {
        TopicBloomFilter.bitPositions(of: topic).allSatisfy { words[$0 / 64] >> UInt64($0 % 64) & 1 == 1 }
    }

    package func isSuperset(of other: TopicBloomFilter) -> Bool {
        zip(words, other.words).allSatisfy { $0 & $1 == $1 }
    }

    package func union(_ other: TopicBloomFilter) -> TopicBloomFilter {
        TopicBloomFilter(words: zip(words, other.words).map { $0 | $1 })
    }

    private static let wordCount = 16

    /// Returns the four bit positions of a topic, each taken from two bytes of its ID.
    private static func bitPositions(of topic: TopicID) -> [Int] {
        (0..<4).map { (Int(topic.bytes[2 * $0]) << 8 | Int(topic.bytes[2 * $0 + 1])) % (wordCount * 64) }
    }
}

// MARK: - Encoding in a host's announcement

extension TopicBloomFilter {
    /// The key in the announcement's extensions.
    package static let key = "topics"

    package var bytes: [UInt8] {
        words.flatMap { word in (0..<8).map { UInt8(truncatingIfNeeded: word >> (8 * UInt64($0))) } }
    }

    /// Decodes a filter, or returns nil if the length is wrong.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == TopicBloomFilter.wordCount * 8 else { return nil }
        words = stride(from: 0, to: bytes.count, by: 8).map { start in
            bytes[start..<start + 8].reversed().reduce(0) { $0 << 8 | UInt64($1) }
        }
    }

    /// Reads the filter from a host's announcement. If it is missing or in an unknown format, the host is assumed to subscribe to
    /// all topics.
    package init(of host: Announcement) {
        self = host.extensions[TopicBloomFilter.key].flatMap { TopicBloomFilter($0) } ?? .everything
    }
}
