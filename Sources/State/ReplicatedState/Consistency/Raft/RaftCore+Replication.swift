import Primitives

// MARK: - Follower

extension RaftCore {
    /// Handles AppendEntries. An entry is written only if it conflicts with the log or extends it, because a delayed message must
    /// not truncate entries that have since been acknowledged.
    mutating func handleAppendEntries(_ append: RaftMessage.AppendEntries, from: RaftNodeID) {
        guard installing == nil else {
            return acknowledgeEntriesOnceDurable(through: 0, round: append.round, to: from)
        }
        if configuration.isWitness { return handleAppendEntriesAsWitness(append, from: from) }
        var index = append.previous.index
        var entries = append.entries[...]
        if index < log.base.index, mutant == .truncatesCompacted { truncateLog(from: log.base.index + 1) }
        if index < log.base.index {
            // Skip the entries that the snapshot includes: they are committed, so they match.
            let known = log.base.index - index
            guard UInt64(entries.count) > known else {
                return acknowledgeEntriesOnceDurable(
                    through: index + UInt64(entries.count), round: append.round, to: from)
            }
            entries = entries.dropFirst(Int(known))
            index = log.base.index
        } else if log.term(at: index) != append.previous.term,
            mutant != .skipsPrevious || index > log.last.index
        {
            let matchHint = log.lastPossiblyMatchingPosition(atOrBefore: append.previous)
            let outcome = RaftMessage.AppendEntriesReply.Outcome.differs(
                previous: index, matchHint: matchHint)
            return send(
                .appendEntriesReply(.init(round: append.round, outcome: outcome)), to: from,
                afterDurableRecord: hardStateRecord)
        }
        for entry in entries {
            index += 1
            if let term = log.term(at: index) {
                if term == entry.term { continue }
                guard index > commitIndex else {
                    return emit(.fault("entry \(index) conflicts with a committed entry"))
                }
                truncateLog(from: index)
            }
            log.append(entry)
            persist(.entry(index: index, entry))
        }
        if mutant == .truncatesAlways, index >= commitIndex { truncateLog(from: index + 1) }
        advanceCommitIndex(to: min(append.leaderCommit, mutant == .commitsUnmatched ? log.last.index : index))
        acknowledgeEntriesOnceDurable(
            through: mutant == .matchesAll ? log.last.index : index, round: append.round, to: from)
    }

    mutating func acknowledgeEntriesOnceDurable(through index: UInt64, round: UInt64, to leader: RaftNodeID) {
        let record = index <= durableIndex ? hardStateRecord : written
        send(
            .appendEntriesReply(.init(round: round, outcome: .matches(index))), to: leader,
            afterDurableRecord: record)
    }

    /// Handles AppendEntries on a replica that votes but holds no data (a witness). Such a replica stores only the latest log
    /// position, and never moves that position backwards.
    private mutating func handleAppendEntriesAsWitness(_ append: RaftMessage.AppendEntries, from: RaftNodeID)
    {
        if append.previous > log.base, mutant != .forgetsMark {
            resetLog(after: append.previous, log.members)
            persist(.begin(append.previous, log.members))
        }
        let record = append.previous.index == 0 ? hardStateRecord : written
        send(
            .appendEntriesReply(.init(round: append.round, outcome: .matches(append.previous.index))),
            to: from,
            afterDurableRecord: record)
    }

    /// Commits all entries up to `index`, and emits their effects.
    mutating func advanceCommitIndex(to index: UInt64) {
        let before = commitIndex
        while commitIndex < index, let entry = log[commitIndex + 1] {
            commitIndex += 1
            leaderState?.uncommittedBytes -= entry.approximateSize
            var isRepeated = false
            if case .changes(let requestID, _, let answer) = entry.content {
                isRepeated = !sessions.recordRequest(requestID, answer: answer) && mutant != .runsTwice
                emit(.committed(index: commitIndex, entry, isRepeated: isRepeated))
                if requestID.node == id, requestID.incarnation == hardState.incarnation {
                    completeRequest(number: requestID.number, answer: answer)
                }
                if let peerIndex = leaderState?.peerIndex(of: requestID.node) {
                    leaderState?.peers[peerIndex].awaited = commitIndex
                }
            } else {
                if case .members(let members) = entry.content, !members.isJoint {
                    sessions.removeSessions(except: members.allMembers)
                }
                emit(.committed(index: commitIndex, entry, isRepeated: false))
            }
        }
        guard commitIndex > before else { return }
        emitReadsWithCommittedIndex()
        leaveJointConsensus()
    }
}

// MARK: - Leader

extension RaftCore {
    /// Appends an entry to the leader's log. `flushOutgoingMessages` sends it to the followers.
    mutating func appendEntry(_ content: RaftEntry.Content) {
        let entry = RaftEntry(term: hardState.currentTerm, content)
        log.append(entry)
        leaderState?.uncommittedBytes += entry.approximateSize
        persist(.entry(index: log.last.index, entry))
    }

    mutating func handleAppendEntriesReply(
        _ reply: RaftMessage.AppendEntriesReply, from: RaftNodeID, at now: MonotonicTime
    ) {
        guard var peer = leaderState?.peer(from), let peerIndex = leaderState?.peerIndex(of: from) else {
            return
        }
        peer.heardAt = now
        peer.round = max(peer.round, reply.round)
        switch reply.outcome {
        case .matches(let index):
            guard index <= log.last.index else { return emit(.fault("\(from) has entries of the future")) }
            let isMet = index + 1 >= peer.nextIndex
            if index >= peer.matchIndex { peer.isMatchInDoubt = false }
            peer.advanceMatchIndex(index)
            switch peer.mode {
            case .streaming: break
            case .probing: if isMet { peer.mode = .streaming }
            case .sendingSnapshot:
                if log.term(at: peer.matchIndex) != nil, peer.matchIndex > 0 {
                    peer.startProbing(from: peer.matchIndex + 1)
                }
            }
        case .differs(let previous, let matchHint) where previous <= peer.matchIndex && peer.isMatchInDoubt:
            peer.isMatchInDoubt = false
            peer.matchIndex = 0
            peer.sentCommitIndex = 0
            peer.startProbing(
                from: min(previous, log.lastPossiblyMatchingPosition(atOrBefore: matchHint).index + 1))
        case .differs(let previous, let matchHint):
            guard previous > peer.matchIndex else { break }
            if case .sendingSnapshot = peer.mode { break }
            if case .probing = peer.mode, previous + 1 != peer.nextIndex { break }
            peer.startProbing(
                from: min(previous, log.lastPossiblyMatchingPosition(atOrBefore: matchHint).index + 1))
        }
        leaderState?.peers[peerIndex] = peer
        updateCommitIndex(at: now)
    }

    /// Commits the entries that a quorum has, and confirms reads.
    mutating func updateCommitIndex(at now: MonotonicTime) {
        guard let leaderState else { return }
        let id = id
        let mutant = mutant
        let mine = mutant == .countsUnstored ? log.last.index : durableIndex
        var members = log.members
        if mutant == .ignoresOutgoing { members.outgoing = [] }
        let witness = mutant == .countsWitness ? members.witness : nil
        let reached = { (other: RaftNodeID) -> UInt64 in
            other == id || other == witness ? mine : leaderState.peer(other)?.matchIndex ?? 0
        }
        let agreed =
            mutant == .countsWitness
            ? members.valueReachedByElectionQuorum(reached) : members.valueReachedByCommitQuorum(reached)
        // Advance the commit index only to an entry of the current term. An entry of an earlier term may be replaced even if a
        // majority has it.
        if agreed > commitIndex, log.term(at: agreed) == hardState.currentTerm || mutant == .commitsOldTerm {
            advanceCommitIndex(to: agreed)
        }
        answerConfirmedReads()
        advanceLeadershipTransfer(at: now)
    }

    mutating func sendHeartbeats(at now: MonotonicTime) {
        guard hasHeardFromQuorum(at: now) else {
            return becomeFollower(nil, term: hardState.currentTerm, at: now)
        }
        leaderState?.heartbeatAt = now + configuration.heartbeatInterval
        promoteOrDemoteMembersAsLeader(at: now)
        for peerIndex in leaderState?.peers.indices ?? 0..<0 {
            guard var peer = leaderState?.peers[peerIndex] else { break }
            if mutant != .neverRepeats, !congested.contains(peer.id) { peer.handleHeartbeatInterval() }
            leaderState?.peers[peerIndex] = peer
            sendHeartbeat(to: peerIndex)
        }
    }

    mutating func replicateToFollowers(at now: MonotonicTime) {
        let deferred = peersWithDeferredReplication(at: now)
        for peerIndex in leaderState?.peers.indices ?? 0..<0 {
            if !deferred.contains(peerIndex) { streamEntries(to: peerIndex) }
            guard let leaderState else { return }
            let peer = leaderState.peers[peerIndex]
            if peer.sentRound < leaderState.round {
                sendHeartbeat(to: peerIndex)
            } else if peer.sentCommitIndex < peer.awaited {
                sendCommitIndex(to: peerIndex)
            }
        }
        // If some followers haven't been told the new commit index, wait a moment before sending it separately. New log entries
        // may follow soon, and would carry the commit index anyway.
        let isNoticeDue =
            leaderState?.peers.contains { $0.sentCommitIndex < min(commitIndex, $0.matchIndex) } ?? false
        let commitNoticeAt = leaderState?.commitNoticeAt ?? now + Limits.raftCommitNoticeDelay
        leaderState?.commitNoticeAt = isNoticeDue ? commitNoticeAt : nil
        if let leaderState, leaderState.snapshot != nil,
            !leaderState.peers.contains(where: \.isSendingSnapshot)
        {
            self.leaderState?.snapshot = nil
        }
    }

    mutating func sendCommitIndexToAll() {
        for peerIndex in leaderState?.peers.indices ?? 0..<0 { sendCommitIndex(to: peerIndex) }
    }

    private mutating func sendCommitIndex(to peerIndex: Int) {
        guard let peer = leaderState?.peers[peerIndex] else { return }
        let index = min(commitIndex, peer.matchIndex)
        guard peer.sentCommitIndex < index else { return }
        leaderState?.peers[peerIndex].sentCommitIndex = index
        send(.committed(index), to: peer.id)
    }

    /// Sends an empty AppendEntries at a position that the receiver is known to have, so that it is answered immediately.
    private mutating func sendHeartbeat(to peerIndex: Int) {
        guard var leaderState else { return }
        var peer = leaderState.peers[peerIndex]
        var previous = RaftLogPosition()
        if peer.id == log.members.witness {
            // Send the witness (a voter without data) only a log position that is durable on the leader, so that the entries up
            // to that position survive a crash.
            if log.members.isWitnessCounted, let term = log.term(at: durableIndex) {
                previous = RaftLogPosition(index: durableIndex, term: term)
            }
        } else if let term = log.term(at: peer.matchIndex) {
            previous = RaftLogPosition(index: peer.matchIndex, term: term)
        }
        peer.sentRound = leaderState.round
        // Treat the commit index as sent even if the follower's position (`matchIndex`) has been compacted out of the log. The
        // follower then learns the commit index from the entries that are sent later.
        peer.sentCommitIndex = max(
            peer.sentCommitIndex, min(commitIndex, max(previous.index, peer.matchIndex)))
        send(
            .appendEntries(
                .init(previous: previous, leaderCommit: commitIndex, round: leaderState.round, entries: [])),
            to: peer.id
        )
        leaderState.peers[peerIndex] = peer
        self.leaderState = leaderState
    }

    /// Sends entries up to the limit of bytes in flight.
    private mutating func streamEntries(to peerIndex: Int) {
        while let peer = leaderState?.peers[peerIndex], !congested.contains(peer.id) {
            if peer.id == log.members.witness {
                guard log.members.isWitnessCounted, peer.nextIndex <= durableIndex else { return }
                leaderState?.peers[peerIndex].nextIndex = durableIndex + 1
                return sendHeartbeat(to: peerIndex)
            }
            switch peer.mode {
            case .sendingSnapshot: return sendSnapshotChunk(to: peerIndex)
            case .probing: if peer.isAwaitingReply { return }
            case .streaming:
                guard peer.nextIndex <= log.last.index,
                    peer.inFlightBytes < Limits.raftInFlightBytesMaximum
                else { return }
            }
            guard let term = log.term(at: peer.nextIndex - 1) else {
                leaderState?.peers[peerIndex].mode = .sendingSnapshot(offset: 0)
                leaderState?.peers[peerIndex].isAwaitingReply = false
                continue
            }
            sendEntryBatch(toPeer: peerIndex, after: RaftLogPosition(index: peer.nextIndex - 1, term: term))
        }
    }

    private mutating func sendEntryBatch(toPeer peerIndex: Int, after previous: RaftLogPosition) {
        guard let leaderState else { return }
        var peer = leaderState.peers[peerIndex]
        let entries = log.entries(from: previous.index + 1, bytes: configuration.batchBytes)
        let last = previous.index + UInt64(entries.count)
        let bytes = entries.reduce(0) { $0 + $1.approximateSize }
        if case .probing = peer.mode {
            peer.isAwaitingReply = true
            peer.probeBytes = bytes
        } else {
            peer.nextIndex = last + 1
            peer.inFlight.append((last, bytes))
            peer.inFlightBytes += bytes
        }
        peer.sentCommitIndex = max(peer.sentCommitIndex, min(commitIndex, last))
        self.leaderState?.peers[peerIndex] = peer
        let append = RaftMessage.AppendEntries(
            previous: previous, leaderCommit: commitIndex, round: leaderState.round, entries: entries)
        send(.appendEntries(append), to: peer.id)
    }
}

extension RaftFollowerProgress {
    var isSendingSnapshot: Bool {
        if case .sendingSnapshot = mode { true } else { false }
    }
}
