// A host's role in the failover lease of a service with `takeover`: as a voter, and as the holder while it is the service's home
// host. Performs no I/O.
//
// Theory of operation
//
//   Deployment orders propose a home host, and may be stale or contradict each other. Only the lease decides whether a host may write.
//
//   The home host sends a request every second. It holds the lease for `leaseDuration` from the time it sent a request that a
//   majority of the voters has granted. A voter grants to another host only `leaseWaitDuration` after its last grant, or once the
//   previous holder has voted for a successor, which it does after its programs have exited. Any two majorities share a voter, so
//   two hosts never hold the lease at the same time. Each host measures durations on its own clock, and never compares clocks.
//
//   A voter's promise is on disk before its answer is sent. A voter never returns to a lower epoch, so superseded data stays unused.
//
//   The holder changes the voters by Raft's rules: one host at a time, with each change confirmed by a majority before the next.
//   It makes a change only if the voters that have just granted are also a majority afterwards, because a new voter may be dead.
//   A voter rejects a host whose list of voters is older than its own. A new holder first has the voters confirm its own term.
//
//   With `sync`, the list of voters also names the copies that are in sync, and changes by the same rules. A voter refuses an
//   automatic takeover from any other copy. Every majority includes a voter that knows the last confirmed list.

import Primitives
import Workloads

package struct FailoverLease: Sendable {
    package struct LeaseInputs: Sendable {
        /// The host that should hold the lease, and a counter that increases when the service's data gets a new host. Both come
        /// from this host's copy of the deployment order.
        package var term: LeaseTerm
        /// Whether a program that depends on the lease is running on this host.
        package var isRunning = false
        /// The other hosts that are responding.
        package var living: Set<String> = []
        /// The live hosts that may be added to those that vote on the lease. Each has stored the current term's list of voting hosts.
        package var ready: Set<String> = []
        /// The hosts whose votes are never needed, for example because an operator has declared them powered off or removed them.
        package var off: Set<String> = []
        /// The hosts that may vote on the lease but may not run the service. At most one of them votes, to break a tie.
        package var witnesses: Set<String> = []
        /// Whether hosts may be added to or removed from those that vote on the lease. False while the lease's state can't be
        /// saved to disk.
        package var mayChangeVoters = true
        /// The copies that the holder wants the voters to regard as in sync, or nil to leave the list unchanged.
        package var syncedCopies: Set<SyncedCopy>?
        /// The deployment order's `VolumeDataSettings.takeoverSession`.
        package var takeoverSession: UInt64 = 0

        package init(term: LeaseTerm) { self.term = term }
    }

    /// The lease's persistent state. If a method changes this state, the caller must save it to disk before sending the messages
    /// that the method returns.
    package private(set) var record: DurableLeaseState
    private let host: String
    private let run: UInt64
    private var term = LeaseTerm.none
    private var termBegin: MonotonicTime
    private var steppedAt: MonotonicTime
    /// When this host last voted to grant the lease to the host named in `record.promise`. Nil once that host has released the lease.
    private var grantedAt: MonotonicTime?
    /// The start of the period in which this host hasn't heard from the host with the lease. This is the time of that host's last
    /// regular lease request, or the time when this host became able to receive requests.
    private var quietSince: MonotonicTime
    /// For each voting host, the send time of the last lease request from this host that it granted. Cleared when the lease's
    /// term or the set of voting hosts changes.
    private var grants: [String: MonotonicTime] = [:]
    private var requestsAt: MonotonicTime
    /// The last list of voters that a majority has confirmed to this host.
    private var confirmed: LeaseVoters?
    /// The time by which the service's programs on this host must have exited, unless the lease is renewed. Nil if this host
    /// doesn't hold the lease.
    package private(set) var deadline: MonotonicTime?

    /// Restores a lease from its record. `run` must differ for each start of the host's runner.
    package init(_ record: DurableLeaseState, host: String, run: UInt64, at now: MonotonicTime) {
        self.record = record
        self.host = host
        self.run = run
        // Start all timers now, because this host may have voted to grant the lease just before its runner restarted.
        termBegin = now
        steppedAt = now
        grantedAt = now
        quietSince = now
        requestsAt = now
    }

    /// The time at which the lease's next timer expires. The caller must call `runLeaseTimers` then.
    package var nextDeadline: MonotonicTime {
        isDesignatedHolder ? requestsAt : steppedAt + Limits.leaseRenewalInterval
    }

    package var status: LeaseStatus {
        var status = LeaseStatus(record)
        status.isHeld = deadline != nil
        status.lapsed = steppedAt - quietSince >= Limits.leaseWaitDuration ? term : nil
        return status
    }

    /// Whether a majority knows `record.voters`, so that no earlier list of synchronous copies can allow a takeover.
    package var areVotersConfirmed: Bool { isDesignatedHolder && confirmed == record.voters }

    private var isDesignatedHolder: Bool { term.holder == host && record.mayVoteForTerm(term) }

    /// Runs the lease's timers, and returns the messages to send to all other hosts.
    package mutating func runLeaseTimers(_ facts: LeaseInputs, at now: MonotonicTime) -> [LeaseMessage] {
        updateTerm(facts, at: now)
        var requests: [LeaseMessage] = []
        // Loop, because another request can become due immediately. If this host is the only one that votes, it grants its own
        // request at once, and that grant may change the set of voting hosts.
        while isDesignatedHolder, requestsAt <= now {
            let isNew = now - termBegin < Limits.leaseWaitDuration * 2
            let request = LeaseMessage(
                kind: deadline != nil || isNew ? .request : .lateRequest, sender: host, origin: record.origin,
                term: term, voters: record.voters, run: run, time: now)
            // Retry quickly just after the lease was assigned to this host, because the workload can't move here until the first
            // request is granted.
            let isUrgent = deadline == nil && now - termBegin < Limits.leaseRenewalInterval
            requestsAt = now + Limits.leaseRenewalInterval / (isUrgent ? 20 : deadline == nil ? 2 : 1)
            requests = [request]
            if grantLeaseIfAllowed(for: request, facts, at: now) {
                recordVoteAndExtendLease(from: host, requestTime: now, facts, at: now)
            }
        }
        return requests
    }

    /// Handles a lease message, and returns the messages to send to all other hosts.
    package mutating func receive(_ message: LeaseMessage, _ facts: LeaseInputs, at now: MonotonicTime)
        -> [LeaseMessage]
    {
        guard message.origin == record.origin, message.sender != host else { return [] }
        if message.voters.isNewer(than: record.voters) {
            record.voters = message.voters
            grants = [:]
        }
        updateTerm(facts, at: now)
        switch message.kind {
        case .request, .lateRequest:
            // The host that held the lease before answers even if it has no vote. That answer releases the old lease, so the
            // voting hosts needn't wait for the lease to expire.
            guard message.voters.hosts.contains(host) || record.promise.holder == host else { return [] }
            var answer = message
            answer.kind = grantLeaseIfAllowed(for: message, facts, at: now) ? .grant : .refusal
            answer.sender = host
            answer.voters = record.voters
            return [answer]
        case .grant:
            if message.sender == record.promise.holder, message.term.holder != message.sender,
                message.term.epoch > record.promise.epoch
            {
                grantedAt = nil
            }
            guard isDesignatedHolder, message.term == term, message.voters == record.voters,
                message.run == run,
                message.time <= now
            else { return [] }
            recordVoteAndExtendLease(from: message.sender, requestTime: message.time, facts, at: now)
            return runLeaseTimers(facts, at: now)
        case .refusal: return []
        }
    }

    private mutating func updateTerm(_ facts: LeaseInputs, at now: MonotonicTime) {
        // If this host was suspended or can't reach a majority, it can't tell whether the host with the lease is working. Restart
        // the timer that measures how long that host has been silent.
        let isDeaf = !record.voters.isQuorum(facts.living.union([host]), poweredOff: facts.off)
        if isDeaf || now - steppedAt > Limits.leaseRenewalInterval * 3 { quietSince = now }
        steppedAt = now
        if facts.term != term {
            term = facts.term
            grants = [:]
            termBegin = now
            quietSince = now
            requestsAt = now
        }
        if !isDesignatedHolder || deadline.map({ $0 <= now }) == true { deadline = nil }
    }

    // MARK: Voting

    private mutating func grantLeaseIfAllowed(
        for request: LeaseMessage, _ facts: LeaseInputs, at now: MonotonicTime
    )
        -> Bool
    {
        guard request.term == term, request.sender == term.holder else { return false }
        if request.kind == .request { quietSince = now }
        guard record.mayVoteForTerm(term), !record.voters.isNewer(than: request.voters),
            term.holder == host || !facts.isRunning,
            record.voters.admitsTakeover(by: term.holder, session: facts.takeoverSession)
        else { return false }
        if !["", host, term.holder].contains(record.promise.holder), let grantedAt,
            now - grantedAt < Limits.leaseWaitDuration
        {
            return false
        }
        record.promise = term
        grantedAt = now
        return true
    }

    // MARK: Holding the lease

    private mutating func recordVoteAndExtendLease(
        from voter: String, requestTime time: MonotonicTime, _ facts: LeaseInputs, at now: MonotonicTime
    ) {
        grants[voter] = max(time, grants[voter] ?? time)
        let voters = record.voters.votersExcluding(poweredOff: facts.off, orElseHolder: host)
        let times = voters.compactMap { grants[$0] }.sorted(by: >)
        let quorum: Int = record.voters.quorumSize(poweredOff: facts.off)
        guard times.count >= quorum else { return }
        guard record.voters.term == term else { return changeVoters(to: record.voters.hosts, at: now) }
        confirmed = record.voters
        let confirmedAt: MonotonicTime = times[quorum - 1]
        let end = confirmedAt + Limits.leaseDuration
        guard end > now else { return }
        deadline = max(end, deadline ?? end)
        if facts.mayChangeVoters, let copies = facts.syncedCopies, copies != record.voters.syncedCopies {
            changeVoters(to: record.voters.hosts, at: now)
            record.voters.syncedCopies = copies
            return
        }
        let granting: Set<String> = Set(grants.filter { $0.value >= confirmedAt }.keys)
        let next =
            voters == record.voters.hosts
            ? votersAfterNextMembershipChange(facts, grantingVoters: granting) : voters
        if facts.mayChangeVoters, next != record.voters.hosts { changeVoters(to: next, at: now) }
    }

    private mutating func changeVoters(to hosts: [String], at now: MonotonicTime) {
        record.voters = LeaseVoters(
            hosts: hosts, term: term, version: record.voters.version + 1,
            syncedCopies: record.voters.term == term ? record.voters.syncedCopies : [])
        grants = [:]
        requestsAt = now
    }

    /// Returns the hosts that should vote on the lease next, after adding or removing at most one. The goal is three or five
    /// responsive voting hosts.
    ///
    /// With fewer than three hosts, the host that stores the service's data votes alone, because with two votes the absence of
    /// either host would stop the service. That host also votes alone if none of the other live hosts may run the service.
    ///
    /// - Parameter granting: the hosts that granted the last lease request that reached a quorum.
    private func votersAfterNextMembershipChange(_ facts: LeaseInputs, grantingVoters granting: Set<String>)
        -> [String]
    {
        let present = record.voters.hosts
        let others = present.filter { $0 != host }
        let living: [String] =
            others.filter(facts.living.contains)
            + facts.ready.subtracting(present).subtracting(facts.off).subtracting([host]).sorted()
        let silent: [String] = others.filter { !facts.living.contains($0) }
        let runners: [String] = [host] + living.filter { !facts.witnesses.contains($0) }
        let witnesses: [String] = living.filter(facts.witnesses.contains)
        let answering: [String] = runners + witnesses.prefix(1)
        let seated: [String] = runners.count == 1 && !witnesses.isEmpty ? runners : answering + silent
        let wanted = seated.prefix(answering.count >= 5 ? 5 : seated.count >= 3 ? 3 : 1)
        func grantingVotersAreMajority(_ hosts: [String]) -> Bool {
            hosts.count(where: granting.contains) * 2 > hosts.count
        }

        let missing: String? = wanted.first { !present.contains($0) }
        // Add a voting host only if the hosts that granted the last request would still be a majority afterwards. Skip this check
        // if just one host votes, because one host can't be a majority of two.
        if let missing, present.count == 1 || grantingVotersAreMajority(present + [missing]) {
            return (present + [missing]).sorted()
        }
        // Take the vote from unresponsive hosts first. A responsive host loses its vote only after all hosts in `wanted` were added.
        let removable: [String] = missing == nil ? runners + witnesses + silent : silent
        let surplus: String? = removable.last { present.contains($0) && !wanted.contains($0) }
        // Take away no vote while a host that granted the last request is unresponsive. This host may be cut off by a partition,
        // and the host that lost its vote could then help another host to take over the service.
        guard let surplus, !silent.contains(where: granting.contains) else { return present }
        let remaining: [String] = present.filter { $0 != surplus }
        return grantingVotersAreMajority(remaining) ? remaining : present
    }
}

extension LeaseVoters {
    /// Returns the voting hosts, except those that an administrator has marked as powered off. If none is left, returns just `holder`.
    package func votersExcluding(poweredOff off: Set<String>, orElseHolder holder: String) -> [String] {
        let left = hosts.filter { !off.contains($0) }
        return left.isEmpty ? [holder] : left
    }

    /// Returns the number of votes that a lease needs. This is a majority of all voting hosts, but at most the number of voting
    /// hosts that aren't marked as powered off.
    ///
    /// A majority of just the remaining hosts wouldn't be safe, because it could omit the only host that knows of a newer lease.
    func quorumSize(poweredOff off: Set<String>) -> Int {
        max(1, min(hosts.count / 2 + 1, hosts.count { !off.contains($0) }))
    }

    func isQuorum(_ some: Set<String>, poweredOff off: Set<String>) -> Bool {
        hosts.count { some.contains($0) && !off.contains($0) } >= quorumSize(poweredOff: off)
    }
}

extension Limits {
    package static let leaseRenewalInterval = MonotonicTime.Duration.seconds(1)
    package static let leaseDuration = MonotonicTime.Duration.milliseconds(4_500)
    /// How long a voter waits after a grant before it grants to another host. The margin over `leaseDuration` covers clock drift,
    /// and the time that killed programs take to exit.
    package static let leaseWaitDuration = MonotonicTime.Duration.seconds(8)
}
