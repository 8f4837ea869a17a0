import Primitives

/// The state of a candidate during an election or the preceding pre-vote.
struct RaftCandidateState: Sendable {
    var isPreVote: Bool
    var votes: [RaftNodeID] = []
}

extension RaftCore {
    var canStartElection: Bool {
        !configuration.isWitness && installing == nil && log.members.isVoter(id)
    }

    func hasCurrentLeader(at now: MonotonicTime) -> Bool {
        if mutant == .skipsPreVote { return false }
        if leaderState != nil { return true }
        guard leader != nil, let heardAt else { return false }
        return now < heardAt + configuration.electionTimeout
    }

    mutating func becomeFollower(_ leader: RaftNodeID?, term: UInt64, at now: MonotonicTime) {
        if term > hardState.currentTerm {
            hardState.currentTerm = term
            hardState.votedFor = nil
            persistHardState()
        }
        candidacy = nil
        let wasLeader = leaderState != nil
        if wasLeader {
            leaderState = nil
            resetElectionTimer(at: now)
        }
        guard wasLeader || leader != self.leader else { return }
        self.leader = leader
        requests.markAllUnsent()
        reads.requeueUnansweredReads(at: now)
        emit(.becameFollower(leader))
    }

    /// Accepts the sender as this term's leader. Returns false if the term already has another leader.
    mutating func followLeaderUnlessConflicting(_ from: RaftNodeID, at now: MonotonicTime) -> Bool {
        guard leaderState == nil, leader == nil || leader == from else {
            emit(.fault("two leaders in term \(hardState.currentTerm)"))
            return false
        }
        becomeFollower(from, term: hardState.currentTerm, at: now)
        heardAt = now
        isLeaderless = false
        resetElectionTimer(at: now)
        return true
    }

    /// Handles the loss of the link to another replica, whose process may have exited.
    package mutating func handlePeerDisconnected(_ id: RaftNodeID, at now: MonotonicTime) {
        if !disconnected.contains(id) { disconnected.append(id) }
        guard leaderState == nil, leader == id else { return }
        heardAt = nil
        isLeaderless = true
        resetElectionTimer(at: now)
    }

    /// Handles a new link to another replica. Messages sent on the previous link may have been lost.
    package mutating func handlePeerConnected(_ id: RaftNodeID, at now: MonotonicTime) {
        disconnected.removeAll { $0 == id }
        if leader == id { retryUnansweredRequests(at: now) }
        if let peerIndex = leaderState?.peerIndex(of: id) {
            leaderState?.peers[peerIndex].isAwaitingReply = false
            leaderState?.peers[peerIndex].isMatchInDoubt = true
            if let match = leaderState?.peers[peerIndex].matchIndex,
                case .streaming = leaderState?.peers[peerIndex].mode
            {
                leaderState?.peers[peerIndex].startProbing(from: match + 1)
            }
        }
    }

    /// Marks all unanswered requests and reads to be sent to the leader again.
    package mutating func retryUnansweredRequests(at now: MonotonicTime) {
        requests.markAllUnsent()
        reads.requeueUnansweredReads(at: now)
    }

    /// Joins `group`, unless this replica already belongs to a group.
    package mutating func setRaftGroupIfUnset(_ group: UInt64) {
        guard hardState.group == 0 else { return }
        hardState.group = group
        persistHardState()
    }

    mutating func startElection(isPreVote: Bool, isLeadershipTransfer: Bool, at now: MonotonicTime) {
        becomeFollower(nil, term: hardState.currentTerm, at: now)
        // In a real election, unlike a pre-vote, clear `isLeaderless`. The timer then uses the full range of random timeouts,
        // which resolves a split vote.
        if !isPreVote { isLeaderless = false }
        resetElectionTimer(at: now)
        candidacy = RaftCandidateState(isPreVote: isPreVote)
        if !isPreVote {
            hardState.currentTerm += 1
            hardState.votedFor = id
            persistHardState()
        }
        let request = RaftMessage.RequestVote(
            last: log.last, isPreVote: isPreVote, isLeadershipTransfer: isLeadershipTransfer)
        let members = log.members
        for other in members.allMembers where other != id && !members.learners.contains(other) {
            send(.requestVote(request), to: other, afterDurableRecord: isPreVote ? 0 : written)
        }
        if isPreVote { recordVote(from: id, at: now) } else { countOwnVoteWhenDurable(at: now) }
    }

    mutating func handle(_ request: RaftMessage.RequestVote, from: RaftNodeID, at now: MonotonicTime) {
        let isCurrent = request.last >= log.last || mutant == .votesForStale
        var isGranted = isCurrent
        if request.isPreVote {
            isGranted = isCurrent && !hasCurrentLeader(at: now)
        } else if isCurrent, hardState.votedFor != from {
            isGranted = hardState.votedFor == nil && leader == nil
            if isGranted {
                hardState.votedFor = from
                persistHardState()
                resetElectionTimer(at: now)
            }
        }
        send(
            .requestVoteReply(.init(isPreVote: request.isPreVote, isGranted: isGranted)), to: from,
            afterDurableRecord: hardStateRecord)
    }

    mutating func recordVote(from voter: RaftNodeID, at now: MonotonicTime) {
        guard var candidacy, !candidacy.votes.contains(voter) else { return }
        candidacy.votes.append(voter)
        self.candidacy = candidacy
        guard highestValueReachedByQuorum(by: { candidacy.votes.contains($0) ? 1 : 0 }) == 1 else { return }
        if candidacy.isPreVote {
            startElection(isPreVote: false, isLeadershipTransfer: false, at: now)
        } else {
            becomeLeader(at: now)
        }
    }

    /// Returns the highest value that a majority of the voting members has reached.
    func highestValueReachedByQuorum(by value: (RaftNodeID) -> UInt64) -> UInt64 {
        var members = log.members
        if mutant == .ignoresOutgoing { members.outgoing = [] }
        return members.valueReachedByElectionQuorum(value)
    }

    private mutating func becomeLeader(at now: MonotonicTime) {
        candidacy = nil
        leader = id
        var state = RaftLeaderState(first: log.last.index + 1, sessions: sessions, heartbeatAt: now)
        for entry in uncommittedEntries {
            state.uncommittedBytes += entry.approximateSize
            if case .changes(let requestID, _, _) = entry.content {
                state.sessions.recordRequest(requestID, answer: [])
            }
        }
        leaderState = state
        requests.markAllUnsent()
        reads.requeueUnansweredReads(at: now)
        appendEntry(.noOp)
        syncPeersWithMembership(at: now)
        emit(.becameLeader(term: hardState.currentTerm))
    }

    // MARK: Stepping down as leader

    /// Returns whether a majority has responded within two election timeouts. If not, the others may have elected another leader.
    mutating func hasHeardFromQuorum(at now: MonotonicTime) -> Bool {
        guard let leaderState, mutant != .leadsForever else { return true }
        let heard = highestValueReachedByQuorum { id in
            id == self.id ? now.nanoseconds : leaderState.peer(id)?.heardAt.nanoseconds ?? 0
        }
        return now < MonotonicTime(nanoseconds: heard) + configuration.electionTimeout * 2
    }

    /// Transfers the leadership to the most up-to-date voter, for example before a shutdown. Requests wait meanwhile.
    package mutating func transferLeadership(at now: MonotonicTime) {
        guard let leaderState, leaderState.transfer == nil else { return }
        let members = log.members
        let voters = leaderState.peers.filter { members.voters.contains($0.id) }
        guard let best = voters.max(by: { ($0.matchIndex, $1.id) < ($1.matchIndex, $0.id) }) else { return }
        self.leaderState?.transfer = (best.id, now + configuration.electionTimeout * 2, false)
    }

    mutating func advanceLeadershipTransfer(at now: MonotonicTime) {
        guard let (target, until, isTimeoutNowSent) = leaderState?.transfer else { return }
        if until <= now {
            leaderState?.transfer = nil
        } else if !isTimeoutNowSent, leaderState?.peer(target)?.matchIndex == log.last.index {
            leaderState?.transfer?.isTimeoutNowSent = true
            send(.timeoutNow, to: target)
        }
    }
}
