// Log compaction, and InstallSnapshot for a follower that needs compacted entries.
//
// Theory of operation
//
//   The leader requests the committed state from its owner once. It retains that snapshot, and the entries after it, until every
//   follower that needs it has it. The snapshot is sent in chunks. Each reply reports how many bytes have arrived, so an
//   interrupted transfer resumes as long as the leader is the same. The receiver verifies the whole snapshot, writes it to disk
//   in place of all previous data, and only then applies it. Meanwhile it accepts no entries and starts no election.

import Primitives

extension RaftCore {
    // MARK: Sending snapshots

    /// Supplies the snapshot that the `snapshotWanted` effect requested.
    ///
    /// - Parameter state: the serialized application state, with exactly the committed entries applied.
    package mutating func supplyRequestedSnapshot(state: [UInt8]) {
        guard leaderState != nil, let term = log.term(at: commitIndex) else { return }
        let last = RaftLogPosition(index: commitIndex, term: term)
        let snapshot = RaftSnapshot(
            lastIncluded: last, members: log.members(at: commitIndex),
            sessions: mutant == .dropsSessions ? RaftClientSessions() : sessions, state: state)
        let bytes = snapshot.encoded()
        let id = RaftSnapshotID(
            lastIncluded: last, bytes: UInt64(bytes.count), checksum: CRC32C.checksum(bytes))
        leaderState?.snapshot = (id, bytes)
        leaderState?.isSnapshotRequested = false
    }

    mutating func sendSnapshotChunk(to peerIndex: Int) {
        guard let leaderState, case .sendingSnapshot(let offset) = leaderState.peers[peerIndex].mode,
            !leaderState.peers[peerIndex].isAwaitingReply
        else { return }
        guard let (id, bytes) = leaderState.snapshot else {
            guard !leaderState.isSnapshotRequested else { return }
            self.leaderState?.isSnapshotRequested = true
            return emit(.snapshotWanted)
        }
        self.leaderState?.peers[peerIndex].isAwaitingReply = true
        self.leaderState?.peers[peerIndex].probeBytes = 0
        let start = min(Int(offset), bytes.count)
        let end = min(bytes.count, start + configuration.batchBytes)
        let chunk = RaftMessage.InstallSnapshot(
            snapshot: id, offset: UInt64(start), round: leaderState.round, bytes: Array(bytes[start..<end]))
        send(.installSnapshot(chunk), to: leaderState.peers[peerIndex].id)
    }

    mutating func handleInstallSnapshotReply(
        _ snapshot: RaftSnapshotID, offset: UInt64, from: RaftNodeID, at now: MonotonicTime
    ) {
        guard let peerIndex = leaderState?.peerIndex(of: from) else { return }
        leaderState?.peers[peerIndex].heardAt = now
        guard case .sendingSnapshot(let before) = leaderState?.peers[peerIndex].mode,
            leaderState?.snapshot?.id == snapshot
        else {
            return
        }
        if mutant == .renewsSnapshots, offset < snapshot.bytes {
            leaderState?.snapshot = nil
            leaderState?.peers[peerIndex].mode = .sendingSnapshot(offset: 0)
        } else {
            leaderState?.peers[peerIndex].mode = .sendingSnapshot(offset: offset)
        }
        // Don't send another chunk right away if the follower has made no progress or has all chunks. Each heartbeat resends a
        // chunk instead, until the follower has stored the snapshot.
        leaderState?.peers[peerIndex].isAwaitingReply = offset == before || offset == snapshot.bytes
    }

    /// Compacts the log up to `index`. A snapshot that covers these entries must already be saved. If `keepsEntries` is true,
    /// some recent entries stay in memory for lagging followers.
    package mutating func compactLog(through index: UInt64, keepsEntries: Bool = true) {
        var index = min(index, commitIndex)
        let largest = log.indexBeforeEntries(fittingInBytes: configuration.bytesKept, endingAt: index)
        if keepsEntries { index = max(index - min(index, configuration.entriesKept), largest) }
        if let snapshot = leaderState?.snapshot { index = min(index, snapshot.id.lastIncluded.index) }
        log.compact(through: index)
    }

    /// Returns the state that replaces all records written to disk so far. The result includes the uncommitted log entries.
    ///
    /// - Parameter state: the serialized application state, with exactly the committed entries applied.
    package func persistentState(applicationState state: [UInt8]) -> RaftPersistentState {
        var persistentState = RaftPersistentState()
        persistentState.hardState = hardState
        // A replica that votes but holds no data (a witness) commits nothing. For such a replica, use the position at which the
        // log starts instead of the commit index.
        let index = max(commitIndex, log.base.index)
        persistentState.snapshot = RaftSnapshot(
            lastIncluded: RaftLogPosition(index: index, term: log.term(at: index) ?? 0),
            members: log.members(at: index),
            sessions: sessions, state: state)
        if mutant != .savesCommitted { persistentState.entries = uncommittedEntries }
        return persistentState
    }

    // MARK: Receiving snapshots

    mutating func handleInstallSnapshot(_ chunk: RaftMessage.InstallSnapshot, from: RaftNodeID) {
        guard installing == nil, !configuration.isWitness else { return }
        let last = chunk.snapshot.lastIncluded
        if last.index <= commitIndex || log.term(at: last.index) == last.term, mutant != .installsOlder {
            incomingSnapshot = nil
            advanceCommitIndex(to: last.index)
            return acknowledgeEntriesOnceDurable(through: last.index, round: chunk.round, to: from)
        }
        if incomingSnapshot?.snapshot != chunk.snapshot { incomingSnapshot = (chunk.snapshot, []) }
        if let count = incomingSnapshot?.bytes.count, UInt64(count) == chunk.offset {
            incomingSnapshot?.bytes += chunk.bytes
        }
        let offset = UInt64(incomingSnapshot?.bytes.count ?? 0)
        if offset == chunk.snapshot.bytes { verifyReceivedSnapshot() }
        send(
            .installSnapshotReply(chunk.snapshot, offset: offset), to: from,
            afterDurableRecord: hardStateRecord)
    }

    private mutating func verifyReceivedSnapshot() {
        guard let (id, bytes) = incomingSnapshot else { return }
        incomingSnapshot = nil
        guard CRC32C.checksum(bytes) == id.checksum, let snapshot = try? RaftSnapshot(encoded: bytes),
            snapshot.lastIncluded == id.lastIncluded
        else { return emit(.fault("a snapshot doesn't match its metadata")) }
        installing = snapshot
        candidacy = nil
        emit(.install(snapshot))
    }

    /// Finishes installing a snapshot. Call this after performing the `install` effect.
    package mutating func finishSnapshotInstall(at now: MonotonicTime) {
        guard let snapshot = installing else { return }
        installing = nil
        if mutant != .keepsConflict || log.last.index <= snapshot.lastIncluded.index {
            resetLog(
                after: snapshot.lastIncluded, mutant == .keepsOldMembers ? log.members : snapshot.members)
        }
        commitIndex = snapshot.lastIncluded.index
        sessions = snapshot.sessions
        for request in requests.list {
            let requestID = requestID(of: request)
            if case .answered(let answer) = sessions.status(of: requestID) {
                completeRequest(number: request.number, answer: answer)
            }
        }
        emitReadsWithCommittedIndex()
        if let leader { acknowledgeEntriesOnceDurable(through: commitIndex, round: 0, to: leader) }
    }
}
