// Diagnoses why a strongly consistent state is unavailable on this replica, and how an operator can fix that.
//
// Theory of operation
//
//   A group that has lost too many replicas waits for them, because it can't know whether they will return. So each replica
//   checks once a second which members are present, and reports to `mesh status`, `check` and `why`. A lasting problem is printed
//   once at the terminal. Clients wait as well, unless the problem can't resolve itself, in which case their first request is
//   rejected with the same text.

import Primitives

package struct RaftGroupProblem: Hashable, Sendable {
    package enum Kind: String, Sendable {
        /// The state store is available, but has only two replicas, and becomes unavailable if either replica is down.
        case pair
        /// Too few voters are present for a quorum.
        case minority
        /// Enough voters for a quorum are present, but the Raft group has no leader.
        case leaderless
        /// No replica that has the data is reachable.
        case alone
        /// This replica's data directory is a copy or a backup that its Raft group doesn't know, and no member of that group is
        /// connected.
        case copied
        /// This replica's data directory holds older data than this replica has already reported to other replicas.
        case outdated
        /// The connected replicas are of the same workload, but belong to a different Raft group than this replica.
        case divided
        /// The state store's process has exited, and the replacement process hasn't opened the store's files yet.
        case ended
    }

    package var kind: Kind
    package var text: String
    package var fix: String

    package init(kind: Kind, text: String, fix: String) {
        self.kind = kind
        self.text = text
        self.fix = fix
    }

    /// Whether the problem makes the state unavailable.
    package var makesStateUnavailable: Bool { kind != .pair }
    /// Whether the problem is permanent, so that waiting won't resolve it.
    var isPermanent: Bool { kind == .copied || kind == .outdated }
    var messageWithFix: String { "\(text): \(fix)" }
}

extension RaftGroupProblem {
    fileprivate static let pair = RaftGroupProblem(
        kind: .pair, text: "the state has two replicas, and is unavailable if either is down",
        fix: "start a third replica, or a witness (--consistency witness) on a third machine")
}

extension StrongReplica {
    /// Diagnoses the Raft group at most once a second, and emits a `troubled` effect when the reported problem changes.
    mutating func diagnoseRaftGroupIfDue(at now: Now) {
        guard now.monotonic >= nextCheck, let core else { return }
        nextCheck = now.monotonic + .seconds(1)
        let found = diagnoseProblem(in: core)
        if found?.kind != suspicion?.kind {
            suspicion = found
            suspectedAt = now.monotonic
        }
        // Wait three seconds before reporting, because an election or connecting at startup takes a moment.
        let isSure = found?.makesStateUnavailable == true && suspectedAt + .seconds(3) <= now.monotonic
        // Clear the report immediately once the state is available again.
        let next =
            isSure || isProblemPersistent(at: now)
            ? found : found?.makesStateUnavailable == true ? trouble : nil
        if next != trouble {
            trouble = next
            effects.append(.troubled(next))
            if next == nil { toldTrouble = nil }
        }
        guard let trouble, trouble == found, isProblemPersistent(at: now) else { return }
        if trouble.isPermanent { failAllPendingRequests(dueTo: trouble) }
        guard !settings.isGuest, toldTrouble != trouble.kind else { return }
        toldTrouble = trouble.kind
        effects.append(.told(trouble.messageWithFix))
    }

    /// Returns whether the suspected problem has lasted for `Limits.groupTroubleTimeout`. An outdated data directory counts as
    /// persistent immediately.
    private func isProblemPersistent(at now: Now) -> Bool {
        suspicion?.kind == .outdated || suspectedAt + Limits.groupTroubleTimeout <= now.monotonic
    }

    private func diagnoseProblem(in core: RaftCore) -> RaftGroupProblem? {
        if isOutdated {
            return RaftGroupProblem(
                kind: .outdated,
                text:
                    "this replica's directory is older than the messages it has sent,"
                    + " as after a disk restore",
                fix:
                    "stop this replica, move \(settings.directory) away and restart it: it will resync"
                    + " from the other replicas")
        }
        guard core.leader == nil else { return isPairWithoutWitness(core.members) ? .pair : nil }
        let members = core.members
        let present = peers.compactMap(\.node) + [core.id]
        let electors = members.voters + (members.witness.map { [$0] } ?? [])
        let count = electors.count { present.contains($0) }
        let isKnown = present.contains { members.allMembers.contains($0) }
        let hasOthers = present.contains { $0 != core.id && members.allMembers.contains($0) }
        if !hasOthers, peers.contains(where: \.isForeign) {
            return RaftGroupProblem(
                kind: .divided,
                text: "the state is unavailable: the reachable replicas belong to another group, as"
                    + " after `mesh state recover`",
                fix:
                    "stop this replica, move \(settings.directory) away and restart it: it will join that"
                    + " group and use its data")
        }
        if members.voters.isEmpty || settings.core.isWitness && !hasOthers {
            return RaftGroupProblem(
                kind: .alone, text: "the state is unavailable: no replica with the data is reachable",
                fix: "start a replica that has the data; for a new state, run `mesh state init"
                    + " \(settings.workload)` on one host")
        }
        let recover = "stop this replica and run `mesh state recover \(settings.workload)`"
        if !isKnown {
            return RaftGroupProblem(
                kind: .copied,
                text:
                    "the state is unavailable: this replica's directory was copied or restored from a"
                    + " backup, so its group doesn't recognize it, and no other replica of that group is"
                    + " reachable",
                fix: "start another replica of that group; if all are lost, \(recover)")
        }
        let needed = electors.count / 2 + 1
        let there = "\(count) of \(electors.count) voting replicas \(count == 1 ? "is" : "are") reachable"
        guard count < needed else {
            return RaftGroupProblem(
                kind: .leaderless, text: "the state is unavailable: \(there), but there is no leader",
                fix: "see the replicas' logs (mesh status \(settings.workload) shows the directories)")
        }
        return RaftGroupProblem(
            kind: .minority, text: "the state is unavailable: \(there), but a quorum needs \(needed)",
            fix: "restart the other replicas; if they are permanently lost, \(recover)")
    }

    private func isPairWithoutWitness(_ members: RaftMembership) -> Bool {
        members.voters.count == 2 && members.witness == nil && members.learners.isEmpty
            && members.isVoter(settings.core.id) && !settings.isGuest && !peers.contains(where: \.isGuest)
    }

    /// Fails all pending requests and reads with an error that describes `trouble`.
    private mutating func failAllPendingRequests(dueTo trouble: RaftGroupProblem) {
        for (number, callers) in asked.sorted(by: { $0.key < $1.key }) {
            core?.abandonRequest(number)
            failPendingRequests(of: callers, dueTo: trouble)
        }
        for (_, readers) in reading.sorted(by: { $0.key < $1.key }) {
            failPendingRequests(of: readers, dueTo: trouble)
        }
        asked = [:]
        reading = [:]
    }

    private mutating func failPendingRequests(of clients: [ClientID], dueTo trouble: RaftGroupProblem) {
        for client in clients { server.failPendingRequests(client, "NOREPLICAS " + trouble.messageWithFix) }
    }

    /// Rejects the client requests in `askings` if the Raft group has a permanent problem, so that they can never be answered.
    /// Returns whether the requests were rejected.
    mutating func rejectRequestsIfProblemIsPermanent(_ askings: [RaftClientRequest], at now: Now) -> Bool {
        guard let trouble, trouble.isPermanent, isProblemPersistent(at: now) else { return false }
        failPendingRequests(of: askings.map(\.client), dueTo: trouble)
        return true
    }
}

extension Limits {
    /// How long a problem must last before it is reported at the terminal and, if it is permanent, waiting clients get an error.
    /// An outdated data directory is reported without this delay.
    static let groupTroubleTimeout = MonotonicTime.Duration.seconds(10)
}
