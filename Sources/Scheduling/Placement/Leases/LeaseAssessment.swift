// A service with automatic failover runs only while its host holds a lease. This file derives the lease's state from the live
// hosts' reports, and decides whether a new deployment order is needed. Performs no I/O.

import Workloads

package struct LeaseAssessment: Sendable {
    package enum LeaseHealth: Hashable, Sendable {
        /// The host that stores the service's volumes holds the failover lease, or is about to get it.
        case sound
        /// No host can get the failover lease, because too few of the hosts that vote on the lease are responding.
        case noMajority
        /// The lease has expired, because a majority of the voting hosts hasn't heard from the service's host for too long.
        /// Another host may take over the service.
        case lapsed
        /// The voting hosts reject the deployment order, because it was written without knowledge of a later term (period of
        /// ownership) of the lease, or names a copy that is no longer in sync. `home` is the host with the newest data.
        case stale(home: String)
    }

    /// The hosts that vote on the failover lease, according to the newest list that any responding host has.
    package let voters: LeaseVoters
    /// The hosts that vote on the failover lease and are currently responding.
    package let answering: [String]
    package let isHeld: Bool
    package let verdict: LeaseHealth
    /// The highest term number that any responding host has voted for. A term is one host's period of owning the lease; see
    /// `LeaseTerm`.
    package let epoch: UInt64

    /// Derives the state of a service's failover lease.
    ///
    /// - Parameters:
    ///   - term: the host that should hold the lease, and the number of its term, according to the deployment order.
    ///   - takeoverSession: the deployment order's `VolumeDataSettings.takeoverSession`.
    ///   - living: the lease status that each responding host reports.
    ///   - off: the hosts that an operator has confirmed to be powered off.
    package init(
        _ origin: TakeoverLeaseID, term: LeaseTerm, takeoverSession: UInt64 = 0,
        living: [String: LeaseStatus], off: Set<String>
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
        } else if !voters.admitsTakeover(by: term.holder, session: takeoverSession) {
            verdict = .stale(home: voters.term.holder.isEmpty ? origin.host : voters.term.holder)
        } else if !records.allSatisfy({ $0.mayVoteForTerm(term) }) {
            verdict = .stale(home: voters.term.equalsOrMayPrecede(term) ? term.holder : voters.term.holder)
        } else {
            let missing = Set(statuses.filter { $0.value.lapsed == term }.keys)
            verdict = !isHeld && voters.isQuorum(missing, poweredOff: off) ? .lapsed : .sound
        }
    }
}
