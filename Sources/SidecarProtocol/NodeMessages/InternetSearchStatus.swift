// How the search for other hosts on the internet goes, as `mesh node status` and `mesh check` tell it; and under which
// key of the DHT the hosts of a domain leave their addresses.

import Identity
import Primitives
import Workloads

package struct InternetSearchStatus: Hashable, Sendable {
    /// Why this host can't search; empty if it can.
    package var problem = ""
    /// Searches that have ended.
    package var searches: UInt64 = 0
    /// Nodes of the DHT that have answered the last search.
    package var answered: UInt64 = 0
    /// Nodes that keep this host's address since.
    package var kept: UInt64 = 0
    /// Addresses that were found and aren't forgotten yet; anybody may have left them.
    package var found: UInt64 = 0
    /// Found addresses at which a host of the domain is connected.
    package var met: UInt64 = 0

    package init() {}

    private static let numbers: [any WritableKeyPath<Self, UInt64> & Sendable] = [
        \.searches, \.answered, \.kept, \.found, \.met,
    ]

    var item: CBOR {
        .array([.text(problem)] + InternetSearchStatus.numbers.map { .unsigned(self[keyPath: $0]) })
    }

    /// Nil for what only later versions write.
    init?(_ item: CBOR) {
        guard let items = item.asArray, items.count > InternetSearchStatus.numbers.count,
            let problem = items[0].asText
        else { return nil }
        self.problem = problem
        for (place, item) in zip(InternetSearchStatus.numbers, items.dropFirst()) {
            guard let number = item.asUnsigned else { return nil }
            self[keyPath: place] = number
        }
    }
}

extension DiscoveryKey {
    /// The 20 bytes under which the hosts of this domain find each other on a day: an outsider can neither guess them,
    /// nor tell that those of two days belong together.
    ///
    /// - Parameter day: counted from 1970, in UTC.
    package func meetingPlace(on day: Int64) -> [UInt8] {
        let number = (0..<8).map { UInt8(truncatingIfNeeded: day >> (56 - 8 * $0)) }
        return Array(
            BLAKE2b.hash(Array("mesh/1 meeting place of a day".utf8) + number, key: bytes).prefix(20))
    }

    /// Today's key, and that of the nearer adjacent day, since clocks may be wrong.
    package func meetingPlaces(at now: WallTime) -> (today: [UInt8], other: [UInt8]) {
        let halves = now.seconds / (12 * 60 * 60)
        let day = halves / 2
        return (meetingPlace(on: day), meetingPlace(on: halves % 2 == 0 ? day - 1 : day + 1))
    }
}

extension NodeConfiguration {
    /// The DHT's usual public bootstrap nodes.
    package static let usualBootstrap = [
        "router.bittorrent.com:6881", "dht.transmissionbt.com:6881", "dht.libtorrent.org:25401",
    ]
}
