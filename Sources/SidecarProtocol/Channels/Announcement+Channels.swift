// A subscriber's announcement carries a digest of its pub/sub channels. The digest reveals no channel names, and lets a publisher
// skip subscribers with which it shares no channel.

import Identity
import Primitives
import Workloads

extension Announcement {
    /// The key of the announcement extension that lists the subscribed patterns, each as a 4-byte digest of the pattern's first
    /// part. The extension is omitted if a first part is a wildcard, or if there are too many digests.
    private static let channelsKey = "channels"

    package mutating func setSubscriptionDigests(for rules: [ChannelRule], key: DiscoveryKey) {
        let parts = Set(rules.map(\.literalPrefix))
        guard !parts.contains(nil), parts.count <= Limits.announcedChannelsMaximum else { return }
        extensions[Announcement.channelsKey] = parts.compactMap { $0 }.map {
            Announcement.channelPrefixDigest($0, key)
        }
        .sorted { $0.lexicographicallyPrecedes($1) }.flatMap { $0 }
    }

    /// Returns whether the announced workload may subscribe to a channel that matches `rules`. False positives are possible.
    package func mightSubscribeToChannel(matching rules: [ChannelRule], key: DiscoveryKey) -> Bool {
        guard let mark = extensions[Announcement.channelsKey], !mark.isEmpty else { return true }
        let parts = Set(
            stride(from: 0, to: mark.count, by: 4).map { Array(mark[$0..<min($0 + 4, mark.count)]) })
        return rules.contains { rule in
            rule.literalPrefix.map { parts.contains(Announcement.channelPrefixDigest($0, key)) } ?? true
        }
    }

    private static func channelPrefixDigest(_ part: [UInt8], _ key: DiscoveryKey) -> [UInt8] {
        Array(BLAKE2b.hash(Array("mesh/1 channels\0".utf8) + part, key: key.bytes, count: 16).prefix(4))
    }
}

extension Limits {
    /// The maximum number of channel pattern digests in one announcement.
    package static let announcedChannelsMaximum = 8
}
