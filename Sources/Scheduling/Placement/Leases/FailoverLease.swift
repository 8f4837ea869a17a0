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

import Primitives

package struct FailoverLease: Sendable {
    package struct LeaseInputs: Sendable {
        /// The lease's epoch and the host that should hold it, according to the deployment order that this host has.
        package var term: LeaseTerm
        /// Whether a program that depends on the lease is running on this host.
        package var isRunning = false
        /// The other hosts that are responding.
        package var living: Set<String> = []
        /// The live hosts that could become voters, because they have stored the list of voters for the current lease term.
        package var ready: Set<String> = []
        /// The hosts that an operator has declared powered off. Their votes are never needed.
        package var off: Set<String> = []
        /// Hosts that may not run the service. At most one of them votes, to break a tie.
        package var witnesses: Set<String> = []
        /// Whether the set of voters may be changed, which is false while the lease record can't be written to disk.
        package var mayChangeVoters = true

        package init(term: LeaseTerm) { self.term = term }
    }

    /// The lease's durable state. After a call changes it, it must be on disk before that call's messages are sent.
    package private(set) var record: DurableLeaseState
    private let host: String
    private let run: UInt64
    private var term = LeaseTerm.none
    private var termBegin: MonotonicTime
    private var steppedAt: MonotonicTime
    /// When this host last granted the lease to the holder named in `record.promise`, or nil once that holder has released the lease.
    private var grantedAt: MonotonicTime?
    /// The time since which the lease holder counts as silent: the time of the holder's last regular request, or the time when
    /// this host became able to receive requests.
    private var quietSince: MonotonicTime
    /// For each voter, when this host sent the last lease request that the voter has granted. Cleared when the term or the voters
    /// change.
    private var grants: [String: MonotonicTime] = [:]
    private var requestsAt: MonotonicTime
    /// The time by which this host's programs must have exited unless the lease is renewed, or nil if it holds no lease.
    package private(set) var deadline: MonotonicTime?

    /// Restores a lease from its record. `run` must differ for each start of the host's runner.
    package init(_ record: DurableLeaseState, host: String, run: UInt64, at now: MonotonicTime) {
        self.record = record
        self.host = host
        self.run = run
        // Start all timers now, because the previous runner process may have granted the lease a moment ago.
        termBegin = now
        steppedAt = now
        grantedAt = now
        quietSince = now
        requestsAt = now
    }

    /// The time at which `runLeaseTimers` must be called next.
    package var nextDeadline: MonotonicTime {
        isDesignatedHolder ? requestsAt : steppedAt + Limits.leaseRenewalInterval
    }

    package var status: LeaseStatus {
        var status = LeaseStatus(record)
        status.isHeld = deadline != nil
        status.lapsed = steppedAt - quietSince >= Limits.leaseWaitDuration ? term : nil
        return status
    }

    private var isDesignatedHolder: Bool { term.holder == host && record.mayVoteForTerm(term) }

    /// Runs the lease's timers, and returns the messages to send to all other hosts.
    package mutating func runLeaseTimers(_ facts: LeaseInputs, at now: MonotonicTime) -> [LeaseMessage] {
        updateTerm(facts, at: now)
        var requests: [LeaseMessage] = []
        // Loop, because another request can become due immediately: a sole voter grants its own request at once, and that grant
        // may change the set of voters.
        while isDesignatedHolder, requestsAt <= now {
            let isNew = now - termBegin < Limits.leaseWaitDuration * 2
            let request = LeaseMessage(
                kind: deadline != nil || isNew ? .request : .lateRequest, sender: host, origin: record.origin,
                term: term, voters: record.voters, run: run, time: now)
            // Retry quickly at the start of a term, because a workload's move is waiting for the first lease.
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
            // The previous lease holder answers even if it isn't a voter. The answer releases the old lease, so the voters
            // needn't wait for it to expire.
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
        // If this host was suspended or can't reach a majority, it can't tell whether the lease holder is working. Start
        // measuring the holder's silence again.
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
            term.holder == host || !facts.isRunning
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
        let confirmedAt: MonotonicTime = times[quorum - 1]
        let end = confirmedAt + Limits.leaseDuration
        guard end > now else { return }
        deadline = max(end, deadline ?? end)
        let granting: Set<String> = Set(grants.filter { $0.value >= confirmedAt }.keys)
        let next =
            voters == record.voters.hosts
            ? votersAfterNextMembershipChange(facts, grantingVoters: granting) : voters
        if facts.mayChangeVoters, next != record.voters.hosts { changeVoters(to: next, at: now) }
    }

    private mutating func changeVoters(to hosts: [String], at now: MonotonicTime) {
        record.voters = LeaseVoters(hosts: hosts, term: term, version: record.voters.version + 1)
        grants = [:]
        requestsAt = now
    }

    /// Returns the set of voters after the next single change towards three or five responsive voters. With fewer than three
    /// hosts, the home host votes alone, because with two voters the absence of either would stop the service. The home host also
    /// votes alone if all other live hosts are witnesses (hosts that may not run the service).
    ///
    /// - Parameter granting: the voters that granted the last lease request that reached a quorum.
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
        // Add a voter only if the voters in `granting` are also a majority of the enlarged set. Skip this check for a sole voter,
        // which could never be a majority of two.
        if let missing, present.count == 1 || grantingVotersAreMajority(present + [missing]) {
            return (present + [missing]).sorted()
        }
        // Remove unresponsive voters first. Remove a responsive voter only once no wanted voter is left to add.
        let removable: [String] = missing == nil ? runners + witnesses + silent : silent
        let surplus: String? = removable.last { present.contains($0) && !wanted.contains($0) }
        // Remove no voter while `granting` still contains an unresponsive voter. This host may be cut off by a partition, and the
        // removed voter could then confirm another host's takeover.
        guard let surplus, !silent.contains(where: granting.contains) else { return present }
        let remaining: [String] = present.filter { $0 != surplus }
        return grantingVotersAreMajority(remaining) ? remaining : present
    }
}

extension LeaseVoters {
    /// Returns the voters that an operator hasn't declared powered off. If all voters are declared powered off, returns only `holder`.
    package func votersExcluding(poweredOff off: Set<String>, orElseHolder holder: String) -> [String] {
        let left = hosts.filter { !off.contains($0) }
        return left.isEmpty ? [holder] : left
    }

    /// Returns the number of votes that a lease needs. This is a majority of all voters, capped at the number of voters that
    /// aren't declared powered off.
    ///
    /// A majority of only those remaining voters wouldn't be safe, because it could omit the only voter that knows of a later
    /// lease term.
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
