// Derives the state of a service's failover lease from the statuses that the live hosts report, and decides whether the lease
// needs a new deployment order. Performs no I/O.

import Workloads

package struct LeaseAssessment: Sendable {
    package enum LeaseHealth: Hashable, Sendable {
        /// The home host, which stores the service's volumes, holds the lease or is about to get it.
        case sound
        /// Too few voters are responding for any host to get the lease.
        case noMajority
        /// The home host's lease has expired, because a majority of the voters hasn't heard from that host for too long. Another
        /// host may take over.
        case lapsed
        /// The lease has a later term that the deployment order was written without knowing, so the voters reject the order.
        /// `home` is the host with the newest data.
        case stale(home: String)
    }

    /// The newest set of the lease's voters that any responding host knows.
    package let voters: LeaseVoters
    /// The voters that are responding.
    package let answering: [String]
    package let isHeld: Bool
    package let verdict: LeaseHealth
    /// The highest epoch of a lease term (see `LeaseTerm`) that any responding host has voted for.
    package let epoch: UInt64

    /// Derives the lease's state.
    ///
    /// - Parameters:
    ///   - term: the lease's holder and epoch according to the deployment order.
    ///   - living: the lease status that each responding host reports.
    ///   - off: the hosts that an operator has declared powered off.
    package init(
        _ origin: TakeoverLeaseID, term: LeaseTerm, living: [String: LeaseStatus], off: Set<String>
    ) {
        let statuses = living.filter { $0.value.record.origin == origin }
        let records = statuses.values.map(\.record)
        voters = records.map(\.voters).max { $1.isNewer(than: $0) } ?? DurableLeaseState(origin).voters
        answering = voters.hosts.filter { statuses[$0] != nil }
        isHeld = statuses[term.holder]?.isHeld == true
        epoch = records.map { max($0.promise.epoch, $0.voters.term.epoch) }.max() ?? 0
        let counted = voters.votersExcluding(poweredOff: off, orElseHolder: term.holder)
        if !isHeld, counted.count(where: { statuses[$0] != nil }) < voters.quorumSize(poweredOff: off) {
            verdict = .noMajority
        } else if !records.allSatisfy({ $0.mayVoteForTerm(term) }) {
            verdict = .stale(home: voters.term.equalsOrMayPrecede(term) ? term.holder : voters.term.holder)
        } else {
            let missing = Set(statuses.filter { $0.value.lapsed == term }.keys)
            verdict = !isHeld && voters.isQuorum(missing, poweredOff: off) ? .lapsed : .sound
        }
    }
}
