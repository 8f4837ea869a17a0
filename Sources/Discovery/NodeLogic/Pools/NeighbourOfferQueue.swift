// Orders the requests for a link's documents within the local pool.

import Identity
import Primitives
import SidecarProtocol

/// The documents of one link that neighbours have offered and that this host lacks.
///
/// All neighbours offer the same document at about the same time. This host asks one neighbour at a time, so that the document is
/// normally sent once, and not once for each neighbour.
struct NeighbourOfferQueue: Sendable {
    /// The next neighbour is asked after this time, so that a silent neighbour hardly delays a revocation.
    private static let timeout: MonotonicTime.Duration = .milliseconds(500)
    /// A record has fewer documents than this.
    private static let offersOfNeighbourMaximum: Int = 2_048

    private var waiting: [(neighbour: TopicTable.NeighbourConnectionID, ids: [UInt64])] = []
    private var asked: TopicTable.NeighbourConnectionID?
    /// The time at which the current request is given up; nil if no request is open.
    private(set) var due: MonotonicTime?

    mutating func add(_ ids: [UInt64], from neighbour: TopicTable.NeighbourConnectionID) {
        guard let index = waiting.firstIndex(where: { $0.neighbour == neighbour }) else {
            return waiting.append((neighbour, ids))
        }
        let known = Set(waiting[index].ids)
        waiting[index].ids += ids.filter { !known.contains($0) }
        waiting[index].ids = waiting[index].ids.suffix(Self.offersOfNeighbourMaximum)
    }

    mutating func finishRequest(to neighbour: TopicTable.NeighbourConnectionID) {
        if asked == neighbour { (asked, due) = (nil, nil) }
    }

    /// Returns the next request to send, unless an earlier request is still open.
    ///
    /// - Parameter missing: returns the IDs that are still worth requesting from a neighbour.
    mutating func nextRequest(
        at now: MonotonicTime, missing: (TopicTable.NeighbourConnectionID, [UInt64]) -> [UInt64]
    ) -> (neighbour: TopicTable.NeighbourConnectionID, ids: [UInt64])? {
        guard due ?? now <= now else { return nil }
        (asked, due) = (nil, nil)
        while !waiting.isEmpty {
            let (neighbour, offered) = waiting.removeFirst()
            let ids: [UInt64] = missing(neighbour, offered)
            guard !ids.isEmpty else { continue }
            (asked, due) = (neighbour, now + Self.timeout)
            return (neighbour, ids)
        }
        return nil
    }
}
