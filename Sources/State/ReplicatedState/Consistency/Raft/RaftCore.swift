// A replica's part in a replicated log (Ongaro and Ousterhout 2014, "In Search of an Understandable Consensus Algorithm";
// Ongaro's thesis of the same year).
//
// Theory of operation
//
//   A state machine without I/O: messages, outcomes of the disk, requests and the time come in, effects go out. The
//   owner hands in all that one turn brings, calls `flush`, and carries out what `takeEffects` gives, in order.
//
//   **The disk** answers late. Each record that is to be kept has a number, the log's own sequence. A message that needs a
//   durable record (a vote, an acknowledgement, a candidacy) is `held` under that number. So this replica sends the messages that
//   it would send if its disk took no time, only later; and all records of a turn, and of the time that a sync takes, share one
//   sync. A leader sends entries before its own disk has them, and counts itself when it has.
//
//   **Elections.** A follower without a leader first asks whether others would vote (a pre-vote, which changes no term), so a
//   replica that was cut off disturbs nobody when it is back. A follower with a leader votes for nobody else, and a leader
//   that a majority doesn't answer steps down.
//
//   **Entries** hold changes, never commands. The leader's owner runs a request at once on its own state
//   (`execute`), proposes what it changed together with the answer, and the replica that was asked answers when
//   the entry is committed there. So answers need no message of their own, and a retry finds its entry.
//
//   **Reads** run on any replica's committed state, once that has reached the index which the leader names. The
//   leader names its commit index, and first makes sure by a round of messages that it still leads. Each attempt to
//   read, and each round, has a number of its own, so that no late answer confirms what was asked after it. A replica that
//   asks for a read vouches for the leader by asking: whoever follows it has elected nobody else. So of three replicas
//   no other has to be heard.
//
//   Nothing here iterates over a Dictionary or a Set: the same inputs give the same effects, everywhere.

import Primitives

package struct RaftCore: Sendable {
    package let configuration: RaftConfiguration
    @PlantedDefect package var mutant: RaftMutant

    package internal(set) var hardState: HardState
    var log: RaftLog
    /// The last entry that is known to be committed; the owner was given all up to it.
    package internal(set) var commitIndex: UInt64
    var sessions: RaftSessions
    package internal(set) var leader: RaftNodeID?
    /// When the leader was last heard.
    var heardAt: MonotonicTime?
    var electionDeadline: MonotonicTime
    var candidacy: RaftCandidateState?
    var leaderState: RaftLeaderState?
    var incomingSnapshot: (snapshot: RaftSnapshotID, bytes: [UInt8])?
    var installing: RaftSnapshot?
    var requests: RaftRequests
    var reads: RaftReads
    /// Learners that aren't to vote before this.
    var learnersUntil: [RaftNodeID: MonotonicTime] = [:]
    /// Replicas whose link is down.
    var disconnected: [RaftNodeID] = []
    /// Replicas whose link is full, as the owner reports. They are sent no entries and no retries.
    package var congested: [RaftNodeID] = []
    /// No leader has been heard yet, or the one that there was is known to be gone.
    var isLeaderless = true

    /// The last record that was given to the disk, and the last that it has.
    private(set) var written: UInt64
    private(set) var durable: UInt64
    /// The last record that holds a hard state.
    private(set) var hardStateRecord: UInt64
    /// The last entry that the disk has, and the records of those that it doesn't have yet.
    private(set) var durableIndex: UInt64
    private var storing: [(record: UInt64, index: UInt64)] = []
    private var held: [Held] = []
    private var effects: [RaftEffect] = []
    private var randomState: UInt64

    private enum Held {
        case message(after: UInt64, to: RaftNodeID, RaftMessage)
        case ownVote(after: UInt64, term: UInt64)

        var after: UInt64 {
            switch self {
            case .message(let after, _, _), .ownVote(let after, _): after
            }
        }
    }

    /// - Parameters:
    ///   - persistentState: as the disk gave it; its snapshot's state is the owner's to take.
    ///   - records: the number of the log's last record.
    ///   - members: those of a group that forms, where the persistent state is empty; else they are passed over.
    ///   - group: its name.
    ///   - randomState: anything that differs from replica to replica.
    package init(
        _ configuration: RaftConfiguration, persistentState: PersistentState, records: UInt64,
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
        requests = RaftRequests()
        reads = RaftReads(next: randomState)
        if let members, log.last.index == 0, log.members.all.isEmpty {
            log = RaftLog(base: RaftPosition(), members: members)
            hardState.group = group
            persist(.begin(RaftPosition(), members))
        }
        hardState.incarnation = max(hardState.incarnation + 1, configuration.leastIncarnation)
        persistHardState()
        resetElectionTimer(at: now)
        // A sole voter needn't wait for anybody.
        if log.members.voters == [id], !log.members.isJoint, log.members.witness == nil {
            electionDeadline = now
        }
    }

    package var id: RaftNodeID { configuration.id }
    package var isLeader: Bool { leaderState != nil }
    /// Another replica is asked to become the leader.
    package var isTransferringLeadership: Bool { leaderState?.transfer != nil }
    package var last: RaftPosition { log.last }
    package var members: RaftMembership { log.members }
    /// All entries after `index`.
    package func entries(after index: UInt64) -> [RaftEntry] {
        log.entries(from: max(index, log.base.index) + 1, bytes: .max)
    }
    var uncommitted: [RaftEntry] { entries(after: commitIndex) }
    package func term(at index: UInt64) -> UInt64? { log.term(at: index) }
    package func entry(at index: UInt64) -> RaftEntry? { log[index] }

    /// Removes the pending effects, which the owner performs in order.
    package mutating func takeEffects() -> [RaftEffect] {
        defer { effects = [] }
        return effects
    }

    mutating func emit(_ effect: RaftEffect) { effects.append(effect) }

    // MARK: The disk

    mutating func persist(_ record: RaftRecord) {
        written += 1
        if case .entry(let index, _) = record { storing.append((written, index)) }
        emit(.persist(record))
    }

    mutating func persistHardState() {
        if mutant == .forgetsVotes, hardState.votedFor != nil { return }
        persist(.hardState(hardState))
        hardStateRecord = written
    }

    /// Drops `index` and all after it.
    mutating func truncate(from index: UInt64) {
        log.truncate(from: index)
        emit(.truncated(from: index))
        storing.removeAll { $0.index >= index }
        durableIndex = min(durableIndex, index - 1)
    }

    /// Empties the log. The state up to `position` is on the disk.
    mutating func resetLog(after position: RaftPosition, _ members: RaftMembership) {
        log = RaftLog(base: position, members: members)
        storing = []
        durableIndex = position.index
    }

    package mutating func persisted(through record: UInt64, at now: MonotonicTime) {
        durable = max(durable, record)
        let kept = storing.firstIndex { $0.record > record } ?? storing.count
        if kept > 0 {
            durableIndex = storing[kept - 1].index
            storing.removeFirst(kept)
        }
        let due = held.filter { $0.after <= durable }
        held.removeAll { $0.after <= durable }
        for held in due {
            switch held {
            case .message(_, let to, let message): emit(.send(to: to, message))
            case .ownVote(_, let term): if term == hardState.currentTerm { count(voteOf: id, at: now) }
            }
        }
        updateCommitIndex(at: now)
    }

    // MARK: Messages

    /// - Parameter record: has to be durable before the message is sent.
    mutating func send(_ body: RaftMessage.Body, to: RaftNodeID, after record: UInt64 = 0) {
        let message = RaftMessage(term: hardState.currentTerm, body)
        if record <= durable || mutant == .speaksBeforeDisk {
            emit(.send(to: to, message))
        } else {
            held.append(.message(after: record, to: to, message))
        }
    }

    mutating func holdOwnVote(at now: MonotonicTime) {
        guard written > durable else { return count(voteOf: id, at: now) }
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
        case .readIndex(let context): handle(readIndex: context, from: from)
        case .readIndexReply(let context, let index): handle(read: context, index: index)
        case .request(let requestID, let payload): run(requestID, payload)
        case .requestVote, .appendEntries, .committed, .installSnapshot, .timeoutNow:
            guard isCurrent else { return send(.term, to: from, after: hardStateRecord) }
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
            if vote.isGranted, vote.isPreVote == candidacy?.isPreVote { count(voteOf: from, at: now) }
        case .appendEntries(let append): if acceptLeader(from, at: now) { handle(append, from: from) }
        case .appendEntriesReply(let reply): handle(reply, from: from, at: now)
        case .committed(let index):
            if acceptLeader(from, at: now), installing == nil { advanceCommitIndex(to: index) }
        case .installSnapshot(let chunk): if acceptLeader(from, at: now) { handle(chunk, from: from) }
        case .installSnapshotReply(let snapshot, let offset):
            handle(snapshot, offset: offset, from: from, at: now)
        case .timeoutNow:
            if canStartElection { startElection(isPreVote: false, isLeadershipTransfer: true, at: now) }
        case .term, .readIndex, .readIndexReply, .request: break
        }
    }

    // MARK: Time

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
                requests.markUnsent()
            }
        }
        if let retryAt = reads.retryAt, retryAt <= now { reads.markUnsent(at: now) }
    }

    /// Starts a randomized election timeout.
    mutating func resetElectionTimer(at now: MonotonicTime) {
        randomState = randomState &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        let duration = configuration.electionTimeout.nanoseconds
        let chance = (randomState >> 33) % max(duration, 1)
        electionDeadline =
            now + MonotonicTime.Duration(nanoseconds: isLeaderless ? chance / 4 : duration + chance)
    }

    /// Sends the messages that the turn's inputs have caused.
    package mutating func flush(at now: MonotonicTime) {
        sendRequests(at: now)
        sendReads(at: now)
        replicate(at: now)
        if leaderState != nil { updateCommitIndex(at: now) }
    }
}
