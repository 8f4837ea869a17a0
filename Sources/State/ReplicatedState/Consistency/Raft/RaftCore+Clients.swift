import Primitives

/// The unanswered requests of this replica's clients, ordered by request number.
struct PendingRaftRequests: Sendable {
    struct Request: Sendable {
        let number: UInt64
        let payload: [UInt8]
        var isSent = false
    }

    var list: [Request] = []
    var last: UInt64 = 0
    var retryAt: MonotonicTime?

    mutating func markAllUnsent() {
        for offset in list.indices { list[offset].isSent = false }
        retryAt = nil
    }
}

/// The reads of this replica's clients that are waiting for their read index to be known and committed.
struct PendingRaftReads: Sendable {
    struct ReadIndexAttempt: Sendable {
        let context: UInt64
        let ids: [UInt64]
        let retryAt: MonotonicTime
        var index: UInt64?
    }

    var waiting: [UInt64] = []
    var attempts: [ReadIndexAttempt] = []
    private var next: UInt64

    init(next: UInt64) { self.next = next }

    var retryAt: MonotonicTime? { attempts.first { $0.index == nil }?.retryAt }

    mutating func beginReadIndexAttempt(retryAt: MonotonicTime, usesNewContext isNew: Bool) -> UInt64 {
        if isNew { next &+= 1 }
        attempts.append(ReadIndexAttempt(context: next, ids: waiting, retryAt: retryAt))
        waiting = []
        return next
    }

    /// Requeues the reads whose read-index requests got no answer, so that the reads are sent again in a new request.
    mutating func requeueUnansweredReads(at now: MonotonicTime) {
        waiting = attempts.filter { $0.index == nil }.flatMap(\.ids) + waiting
        attempts.removeAll { $0.index == nil }
    }
}

extension RaftCore {
    // MARK: Requests of local clients

    /// Queues a request for the leader to run, and returns its number. The request is retried after failures. Unless it is
    /// abandoned, the `answered` effect reports its result once.
    package mutating func submitRequest(_ payload: [UInt8]) -> UInt64 {
        requests.last += 1
        requests.list.append(.init(number: requests.last, payload: payload))
        return requests.last
    }

    /// Stops retrying a request. The leader may still run it.
    package mutating func abandonRequest(_ number: UInt64) { requests.list.removeAll { $0.number == number } }

    func requestID(of request: PendingRaftRequests.Request) -> RaftRequestID {
        let first = requests.list.first?.number ?? request.number
        return RaftRequestID(
            node: id, incarnation: hardState.incarnation, number: request.number, settled: first - 1)
    }

    mutating func completeRequest(number: UInt64, answer: [UInt8]) {
        guard let offset = requests.list.firstIndex(where: { $0.number == number }) else { return }
        requests.list.remove(at: offset)
        if requests.list.isEmpty { requests.retryAt = nil }
        emit(.answered(number: number, answer))
    }

    mutating func sendPendingRequests(at now: MonotonicTime) {
        guard let leader, requests.list.contains(where: { !$0.isSent }) else { return }
        var bytes = 0
        for offset in requests.list.indices where !requests.list[offset].isSent {
            requests.list[offset].isSent = true
            let request = requests.list[offset]
            bytes += request.payload.count
            if leader == id {
                executeRequestIfLeader(requestID(of: request), payload: request.payload)
            } else {
                send(
                    .request(requestID(of: request), request.payload), to: leader,
                    afterDurableRecord: hardStateRecord)
            }
        }
        // Extend the retry timeout for large requests, because both the request and its log entry take time to send.
        let heartbeats = UInt64(bytes / Limits.raftBytesPerHeartbeat)
        if requests.retryAt == nil || heartbeats > 0 {
            requests.retryAt =
                now + configuration.electionTimeout + configuration.heartbeatInterval * (2 * heartbeats)
        }
    }

    // MARK: Requests at the leader

    mutating func executeRequestIfLeader(_ requestID: RaftRequestID, payload: [UInt8]) {
        guard let leaderState, leaderState.transfer == nil,
            leaderState.uncommittedBytes < Limits.raftUncommittedBytesMaximum,
            log.members.allMembers.contains(requestID.node)
        else { return }
        guard leaderState.sessions.status(of: requestID) == .next || mutant == .runsTwice else { return }
        self.leaderState?.sessions.recordRequest(requestID, answer: [])
        emit(.execute(requestID, payload))
    }

    /// Appends an entry with a request's changes and its answer.
    package mutating func proposeEntry(_ requestID: RaftRequestID, changes: [UInt8], answer: [UInt8]) {
        guard leaderState != nil else { return }
        appendEntry(.changes(requestID, changes, answer: answer))
        if let peerIndex = leaderState?.peerIndex(of: requestID.node) {
            leaderState?.peers[peerIndex].requested = log.last.index
        }
    }

    // MARK: Reads of local clients

    /// Queues a read. A `readable` effect reports `id` once the committed state includes every write acknowledged before this call.
    package mutating func queueLinearizableRead(_ id: UInt64) { reads.waiting.append(id) }

    mutating func sendPendingReads(at now: MonotonicTime) {
        if let leader, !reads.waiting.isEmpty {
            let context = reads.beginReadIndexAttempt(
                retryAt: now + configuration.electionTimeout, usesNewContext: mutant != .reusesContext)
            if leader == id {
                handleReadIndexRequest(context: context, from: id)
            } else {
                send(.readIndex(context), to: leader)
            }
        }
        assignReadIndexToNewReads()
    }

    mutating func handleReadIndexReply(context: UInt64, index: UInt64) {
        guard let offset = reads.attempts.firstIndex(where: { $0.context == context }) else { return }
        reads.attempts[offset].index = index
        emitReadsWithCommittedIndex()
    }

    mutating func emitReadsWithCommittedIndex() {
        let due = reads.attempts.filter { $0.index.map { $0 <= commitIndex } ?? false }
        guard !due.isEmpty else { return }
        reads.attempts.removeAll { $0.index.map { $0 <= commitIndex } ?? false }
        emit(.readable(due.flatMap(\.ids)))
    }

    // MARK: Reads at the leader

    mutating func handleReadIndexRequest(context: UInt64, from: RaftNodeID) {
        leaderState?.reads.append(.init(from: from, context: context))
    }

    /// Assigns a Raft read index to the reads that have none yet. These reads share one round of heartbeats, which starts after
    /// they arrived.
    private mutating func assignReadIndexToNewReads() {
        guard var leaderState, leaderState.reads.contains(where: { $0.index == nil }),
            commitIndex >= leaderState.first || mutant == .readsBeforeStart
        else { return }
        var isRoundNew = mutant == .reusesRound
        for offset in leaderState.reads.indices where leaderState.reads[offset].index == nil {
            let from = leaderState.reads[offset].from
            leaderState.reads[offset].index = commitIndex
            if let peer = leaderState.peerIndex(of: from) { leaderState.peers[peer].awaited = commitIndex }
            // A follower that asks this leader for a read index hasn't elected another leader. If the follower and the leader
            // together form a quorum, that confirms the leadership, and the read needn't wait for a round of heartbeats.
            if highestValueReachedByQuorum(by: { $0 == id || $0 == from ? 1 : 0 }) == 1 { continue }
            if !isRoundNew { leaderState.round += 1 }
            isRoundNew = true
            leaderState.reads[offset].round = leaderState.round
        }
        self.leaderState = leaderState
    }

    mutating func answerConfirmedReads() {
        guard let leaderState, leaderState.reads.contains(where: { $0.index != nil }) else { return }
        let agreed = highestValueReachedByQuorum { id in
            id == self.id ? .max : leaderState.peer(id)?.round ?? 0
        }
        let isAlone = mutant == .readsAlone
        let isSure = { (read: RaftLeaderState.PendingRead) -> Bool in
            read.index != nil && (read.round <= agreed || isAlone)
        }
        self.leaderState?.reads.removeAll(where: isSure)
        for read in leaderState.reads where isSure(read) {
            guard let index = read.index else { continue }
            if read.from == id {
                handleReadIndexReply(context: read.context, index: index)
            } else {
                send(.readIndexReply(read.context, index: index), to: read.from)
            }
        }
    }
}
