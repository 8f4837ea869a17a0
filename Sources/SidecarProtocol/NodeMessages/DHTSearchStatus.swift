// The status of the search for other hosts on the internet, as shown by `mesh node status` and `mesh check`, and the DHT keys
// under which a domain's hosts publish their addresses.

import Identity
import Primitives
import Workloads

package struct DHTSearchStatus: Hashable, Sendable {
    /// Why this host can't search; empty if it can.
    package var problem = ""
    /// The number of successful searches.
    package var searches: UInt64 = 0
    /// The number of DHT nodes that responded during the last successful search.
    package var answered: UInt64 = 0
    /// The number of DHT nodes that stored this host's address during the last successful search.
    package var kept: UInt64 = 0
    /// The number of addresses that were found in the DHT and are still remembered. Anyone could have published these addresses.
    package var found: UInt64 = 0
    /// The number of addresses from the DHT at which this host is now connected to another host of its domain.
    package var met: UInt64 = 0

    package init() {}

    private static let numbers: [any WritableKeyPath<Self, UInt64> & Sendable] = [
        \.searches, \.answered, \.kept, \.found, \.met,
    ]

    var item: CBOR {
        .array([.text(problem)] + DHTSearchStatus.numbers.map { .unsigned(self[keyPath: $0]) })
    }

    /// Decodes a status, or returns nil if the format is unknown, as it may be from a later version.
    init?(_ item: CBOR) {
        guard let items = item.asArray, items.count > DHTSearchStatus.numbers.count,
            let problem = items[0].asText
        else { return nil }
        self.problem = problem
        for (place, item) in zip(DHTSearchStatus.numbers, items.dropFirst()) {
            guard let number = item.asUnsigned else { return nil }
            self[keyPath: place] = number
        }
    }
}

extension DiscoveryKey {
    /// Returns the 20-byte DHT key under which this domain's hosts find each other on a given day. An outsider can neither guess
    /// it nor link the keys of two days.
    ///
    /// - Parameter day: the number of days since 1970, in UTC.
    package func dhtRendezvousKey(forDay day: Int64) -> [UInt8] {
        let number = (0..<8).map { UInt8(truncatingIfNeeded: day >> (56 - 8 * $0)) }
        return Array(
            BLAKE2b.hash(Array("mesh/1 meeting place of a day".utf8) + number, key: bytes).prefix(20))
    }

    /// Returns today's DHT key and that of the nearer adjacent day, because clocks may be wrong.
    package func dhtKeysForTodayAndAdjacentDay(at now: WallTime) -> (today: [UInt8], other: [UInt8]) {
        let halves = now.seconds / (12 * 60 * 60)
        let day = halves / 2
        return (dhtRendezvousKey(forDay: day), dhtRendezvousKey(forDay: halves % 2 == 0 ? day - 1 : day + 1))
    }
}

extension NodeConfiguration {
    /// The DHT's usual public bootstrap nodes.
    package static let usualBootstrap = [
        "router.bittorrent.com:6881", "dht.transmissionbt.com:6881", "dht.libtorrent.org:25401",
    ]
}
