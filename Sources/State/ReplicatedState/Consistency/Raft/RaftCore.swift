// The Raft state machine of a single replica (Ongaro and Ousterhout 2014, "In Search of an Understandable Consensus Algorithm";
// Ongaro's thesis of the same year).
//
// Theory of operation
//
//   The state machine performs no I/O. Its inputs are messages, disk completions, requests and the time; its outputs are effects.
//   The owner passes in all inputs of one event loop turn, calls `flushOutgoingMessages`, and performs the effects from
//   `takeEffects` in order.
//
//   **Disk writes** complete asynchronously. Each record has the log's sequence number. A message that needs a durable record (a
//   vote, an acknowledgement, a candidacy) is `held` under that number. So this replica sends the same messages as with an
//   instant disk, only later. All records of a turn, and those written during a sync, share one sync. A leader sends entries
//   before they are on its own disk, and counts itself toward the quorum once they are.
//
//   **Elections.** A follower without a leader first asks whether the others would vote for it (a pre-vote, which starts no new
//   term), so a partitioned replica causes no disruption when it returns. A follower with a leader votes for no other replica,
//   except in a leadership transfer. A leader steps down if a majority doesn't answer it.
//
//   **Entries** hold changes, never commands. The leader's owner runs a request on its own state (`execute`), and proposes the
//   resulting changes together with the answer. The replica that received the request answers when it has committed the entry. So
//   answers need no separate message, and a retry finds its entry.
//
//   **Reads** run on any replica's committed state, once it has reached the read index. The leader supplies its commit index as
//   the read index, after confirming by a round of messages that it is still the leader. Each read attempt and each round has a
//   unique number, so that a late reply can't confirm a later read. A follower that requests a read thereby confirms the leader,
//   because it has elected no other. So in a group of three, the third replica needn't reply.
//
//   This code never iterates over a Dictionary or a Set, so the same inputs always produce the same effects.

import Primitives

package struct RaftCore: Sendable {
    package let configuration: RaftConfiguration
    @TestOnlyDefect package var mutant: InjectedRaftDefect

    package internal(set) var hardState: RaftHardState
    var log: RaftLog
    /// The index of the last entry known to be committed. A `committed` effect or a snapshot has covered every entry up to it.
    package internal(set) var commitIndex: UInt64
    var sessions: RaftClientSessions
    package internal(set) var leader: RaftNodeID?
    /// When the leader's last heartbeat, entries, commit index or snapshot chunk arrived. Reset to nil if the leader disconnects.
    var heardAt: MonotonicTime?
    var electionDeadline: MonotonicTime
    var candidacy: RaftCandidateState?
    var leaderState: RaftLeaderState?
    var incomingSnapshot: (snapshot: RaftSnapshotID, bytes: [UInt8])?
    var installing: RaftSnapshot?
    var requests: PendingRaftRequests
    var reads: PendingRaftReads
    /// For each learner (non-voting member) whose promotion is delayed: the earliest time at which it may become a voter.
    var learnersUntil: [RaftNodeID: MonotonicTime] = [:]
    /// Replicas whose link is down.
    var disconnected: [RaftNodeID] = []
    /// The replicas whose connection the transport reports as congested. This replica sends them no log entries, and postpones
    /// resending requests to them.
    package var congested: [RaftNodeID] = []
    /// Whether no leader has been heard from yet, or the previous leader is known to be disconnected. Cleared when this replica
    /// starts a real election, unlike a pre-vote.
    var isLeaderless = true

    /// The numbers of the last record submitted to the disk (`written`) and of the last record synced (`durable`).
    private(set) var written: UInt64
    private(set) var durable: UInt64
    /// The sequence number of the last disk record that contains the hard state (term and vote).
    private(set) var hardStateRecord: UInt64
    /// The index of the last log entry on disk. For entries that aren't durable yet, `storing` lists the disk record numbers and
    /// log indexes.
    private(set) var durableIndex: UInt64
    private var storing: [(record: UInt64, index: UInt64)] = []
    private var held: [ActionAwaitingDiskSync] = []
    private var effects: [RaftEffect] = []
    private var randomState: UInt64

    private enum ActionAwaitingDiskSync {
        case message(after: UInt64, to: RaftNodeID, RaftMessage)
        case ownVote(after: UInt64, term: UInt64)

        var requiredRecord: UInt64 {
            switch self {
            case .message(let after, _, _), .ownVote(let after, _): after
            }
        }
    }

    /// - Parameters:
    ///   - persistentState: the state read from disk. The caller loads the application state in its snapshot.
    ///   - records: the number of the log's last record.
    ///   - members: the initial members of a new group. Ignored unless the persistent state is empty.
    ///   - group: the ID of the new group.
    ///   - randomState: a random seed, which must differ between replicas.
    package init(
        _ configuration: RaftConfiguration, persistentState: RaftPersistentState, records: UInt64,
        forming members: RaftMembership? = nil, group: UInt64 = 0, at now: MonotonicTime, randomState: UInt64
    ) {
        self.configuration = configuration
        hardState = persistentState.hardState
        log = RaftLog(
            base: persistentState.snapshot.lastIncluded, members: persistentState.snapshot.members,
            entries: persistentState.entries)
        commitIndex = persistentState.snapshot.lastIncluded.index
        sessions = persistentState.snapshot.sessions
        written = records
        durable = records
        hardStateRecord = records
        durableIndex = log.last.index
        self.randomState = randomState
        electionDeadline = now
        requests = PendingRaftRequests()
        reads = PendingRaftReads(next: randomState)
        if let members, log.last.index == 0, log.members.allMembers.isEmpty {
            log = RaftLog(base: RaftLogPosition(), members: members)
            hardState.group = group
            persist(.begin(RaftLogPosition(), members))
        }
        hardState.incarnation = max(hardState.incarnation + 1, configuration.leastIncarnation)
        persistHardState()
        resetElectionTimer(at: now)
        // A sole voter starts its election immediately.
        if log.members.voters == [id], !log.members.isJoint, log.members.witness == nil {
            electionDeadline = now
        }
    }

    package var id: RaftNodeID { configuration.id }
    package var isLeader: Bool { leaderState != nil }
    /// Whether this leader is transferring the leadership to another replica.
    package var isTransferringLeadership: Bool { leaderState?.transfer != nil }
    package var lastPosition: RaftLogPosition { log.last }
    package var members: RaftMembership { log.members }
    /// Returns all entries after `index` that are still in the log.
    package func entries(after index: UInt64) -> [RaftEntry] {
        log.entries(from: max(index, log.base.index) + 1, bytes: .max)
    }
    var uncommittedEntries: [RaftEntry] { entries(after: commitIndex) }
    package func term(at index: UInt64) -> UInt64? { log.term(at: index) }
    package func entry(at index: UInt64) -> RaftEntry? { log[index] }

    /// Removes and returns the pending effects, which the caller must perform in order.
    package mutating func takeEffects() -> [RaftEffect] {
        defer { effects = [] }
        return effects
    }

    mutating func emit(_ effect: RaftEffect) { effects.append(effect) }

    // MARK: Persistence

    mutating func persist(_ record: RaftDiskRecord) {
        written += 1
        if case .entry(let index, _) = record { storing.append((written, index)) }
        emit(.persist(record))
    }

    mutating func persistHardState() {
        if mutant == .forgetsVotes, hardState.votedFor != nil { return }
        persist(.hardState(hardState))
        hardStateRecord = written
    }

    /// Removes the entry at `index` and all later entries.
    mutating func truncateLog(from index: UInt64) {
        log.truncate(from: index)
        emit(.truncated(from: index))
        storing.removeAll { $0.index >= index }
        durableIndex = min(durableIndex, index - 1)
    }

    /// Empties the log. The state up to `position` counts as durable from now on, so the caller must have saved it or must save
    /// it next.
    mutating func resetLog(after position: RaftLogPosition, _ members: RaftMembership) {
        log = RaftLog(base: position, members: members)
        storing = []
        durableIndex = position.index
    }

    package mutating func handlePersisted(throughRecord record: UInt64, at now: MonotonicTime) {
        durable = max(durable, record)
        let kept = storing.firstIndex { $0.record > record } ?? storing.count
        if kept > 0 {
            durableIndex = storing[kept - 1].index
            storing.removeFirst(kept)
        }
        let due = held.filter { $0.requiredRecord <= durable }
        held.removeAll { $0.requiredRecord <= durable }
        for held in due {
            switch held {
            case .message(_, let to, let message): emit(.send(to: to, message))
            case .ownVote(_, let term): if term == hardState.currentTerm { recordVote(from: id, at: now) }
            }
        }
        updateCommitIndex(at: now)
    }

    // MARK: Messages

    /// Sends a message once the disk write with the sequence number `record` is durable. Until then, the message is held back.
    mutating func send(_ body: RaftMessage.Body, to: RaftNodeID, afterDurableRecord record: UInt64 = 0) {
        let message = RaftMessage(term: hardState.currentTerm, body)
        if record <= durable || mutant == .speaksBeforeDisk {
            emit(.send(to: to, message))
        } else {
            held.append(.message(after: record, to: to, message))
        }
    }

    mutating func countOwnVoteWhenDurable(at now: MonotonicTime) {
        guard written > durable else { return recordVote(from: id, at: now) }
        held.append(.ownVote(after: written, term: hardState.currentTerm))
    }

    package mutating func receive(
        _ message: RaftMessage, from: RaftNodeID, at now: MonotonicTime
    ) {
        if message.term > hardState.currentTerm {
            // A replica with a current leader ignores disruptive candidates.
            if case .requestVote(let request) = message.body, !request.isLeadershipTransfer,
                hasCurrentLeader(at: now)
            {
                return
            }
            becomeFollower(nil, term: message.term, at: now)
        }
        let isCurrent = message.term == hardState.currentTerm
        switch message.body {
        case .readIndex(let context): handleReadIndexRequest(context: context, from: from)
        case .readIndexReply(let context, let index): handleReadIndexReply(context: context, index: index)
        case .request(let requestID, let payload): executeRequestIfLeader(requestID, payload: payload)
        case .requestVote, .appendEntries, .committed, .installSnapshot, .timeoutNow:
            guard isCurrent else { return send(.term, to: from, afterDurableRecord: hardStateRecord) }
            handleInCurrentTerm(message.body, from: from, at: now)
        case .term, .requestVoteReply, .appendEntriesReply, .installSnapshotReply:
            if isCurrent { handleInCurrentTerm(message.body, from: from, at: now) }
        }
    }

    private mutating func handleInCurrentTerm(
        _ body: RaftMessage.Body, from: RaftNodeID, at now: MonotonicTime
    ) {
        switch body {
        case .requestVote(let request): handle(request, from: from, at: now)
        case .requestVoteReply(let vote):
            if vote.isGranted, vote.isPreVote == candidacy?.isPreVote { recordVote(from: from, at: now) }
        case .appendEntries(let append):
            if followLeaderUnlessConflicting(from, at: now) { handleAppendEntries(append, from: from) }
        case .appendEntriesReply(let reply): handleAppendEntriesReply(reply, from: from, at: now)
        case .committed(let index):
            if followLeaderUnlessConflicting(from, at: now), installing == nil {
                advanceCommitIndex(to: index)
            }
        case .installSnapshot(let chunk):
            if followLeaderUnlessConflicting(from, at: now) { handleInstallSnapshot(chunk, from: from) }
        case .installSnapshotReply(let snapshot, let offset):
            handleInstallSnapshotReply(snapshot, offset: offset, from: from, at: now)
        case .timeoutNow:
            if canStartElection { startElection(isPreVote: false, isLeadershipTransfer: true, at: now) }
        case .term, .readIndex, .readIndexReply, .request: break
        }
    }

    // MARK: Timers

    package var nextDeadline: MonotonicTime? {
        let own =
            leaderState.map { .earlier($0.heartbeatAt, .earlier($0.commitNoticeAt, $0.deferredUntil)) }
            ?? (canStartElection ? electionDeadline : nil)
        return .earlier(own, .earlier(requests.retryAt, reads.retryAt))
    }

    package mutating func handleDeadline(at now: MonotonicTime) {
        if let heartbeatAt = leaderState?.heartbeatAt {
            if let commitNoticeAt = leaderState?.commitNoticeAt, commitNoticeAt <= now {
                sendCommitIndexToAll()
            }
            if heartbeatAt <= now { sendHeartbeats(at: now) }
        } else if electionDeadline <= now, canStartElection {
            startElection(isPreVote: mutant != .skipsPreVote, isLeadershipTransfer: false, at: now)
        }
        if let retryAt = requests.retryAt, retryAt <= now {
            if let leader, congested.contains(leader) {
                requests.retryAt = now + configuration.electionTimeout
            } else {
                requests.markAllUnsent()
            }
        }
        if let retryAt = reads.retryAt, retryAt <= now { reads.requeueUnansweredReads(at: now) }
    }

    /// Starts a randomized election timeout.
    mutating func resetElectionTimer(at now: MonotonicTime) {
        randomState = randomState &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        let duration = configuration.electionTimeout.nanoseconds
        let chance = (randomState >> 33) % max(duration, 1)
        electionDeadline =
            now + MonotonicTime.Duration(nanoseconds: isLeaderless ? chance / 4 : duration + chance)
    }

    /// Sends the messages caused by the inputs since the last flush.
    package mutating func flushOutgoingMessages(at now: MonotonicTime) {
        sendPendingRequests(at: now)
        sendPendingReads(at: now)
        replicateToFollowers(at: now)
        if leaderState != nil { updateCommitIndex(at: now) }
    }
}
