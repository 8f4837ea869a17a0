// Handles the effects of Raft and of the disk: entries, snapshots, and reloading the keyspace.

import Primitives

extension StrongReplica {
    // MARK: Raft effects

    mutating func handleRaftEffect(_ effect: RaftEffect, at now: Now) {
        switch effect {
        case .persist(let record):
            guard isServing else { return lateRecords.append(record) }
            withStorage(at: now) { storage, found in storage.append(record, &found) }
        case .send(let node, let message):
            if !withholdIfPeerLacksSummarySupport(message, to: node) { send(message, to: node, at: now) }
        case .committed(let index, let entry, let isRepeated):
            guard index > appliedIndex, !hasDiverged else { return }
            if !isRepeated { apply(entry, index, at: now) }
            appliedIndex = index
        case .becameLeader(let term): becomeLeader(term, at: now)
        case .becameFollower(let leader):
            waiting = []
            facts.leader = leader
            effects.append(.leads(false))
        case .truncated(let index):
            guard index <= appliedIndex else { return }
            hasDiverged = true
            server.disconnectClientsOfDiscardedEntries(
                fromLogIndex: index, now: clock.leaderAlignedTime(at: now))
        case .execute(let tag, let payload): runOrQueueRequest(tag, payload, at: now)
        case .answered(let number, let answer): deliverAnswersToClients(forRequest: number, answer, at: now)
        case .readable(let ids): runReadyReads(ids, at: now)
        case .snapshotWanted: isSnapshotWanted = true
        case .install(let snapshot):
            installing = snapshot
            storage.scheduleSnapshotInstallation(snapshot)
        case .fault(let text):
            effects.append(.log(.error, "another replica sent an invalid message: \(text)"))
        }
    }

    private mutating func apply(_ entry: RaftEntry, _ index: UInt64, at now: Now) {
        guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { return }
        do {
            let changes = try TimedMutationBatch(encoded: bytes)
            recordIndexIfLargeChange(in: changes.mutations, at: index)
            server.apply(changes.mutations, now: clock.leaderAlignedTime(at: now))
        } catch {
            // Fail, because skipping the entry would make this replica diverge from the others.
            effects.append(.failed("cannot read a log entry: \(error); update mesh"))
        }
    }

    /// Takes over as leader and applies the whole log, including uncommitted entries, because new requests must see their changes.
    private mutating func becomeLeader(_ term: UInt64, at now: Now) {
        waiting = []
        facts.leader = core?.id
        applyEntries(through: core?.lastPosition.index ?? 0, at: now)
        effects.append(.leads(true))
        effects.append(.log(.info, "this replica became the leader in term \(term)"))
    }

    /// Applies the log entries that the keyspace doesn't have yet.
    private mutating func applyEntries(through index: UInt64, at now: Now) {
        for entry in core?.entries(after: appliedIndex) ?? [] where appliedIndex < index {
            // Advance `appliedIndex` before calling `apply`, because clients that are served during that call already see this
            // entry's changes.
            appliedIndex += 1
            apply(entry, appliedIndex, at: now)
        }
    }

    // MARK: Storage effects

    mutating func withStorage(
        at now: Now, _ input: (inout RaftStorage, inout [RaftStorage.Effect]) -> Void
    ) {
        var found: [RaftStorage.Effect] = []
        input(&storage, &found)
        for effect in found { handleStorageEffect(effect, at: now) }
    }

    private mutating func handleStorageEffect(_ effect: RaftStorage.Effect, at now: Now) {
        switch effect {
        case .perform(let job):
            jobs += 1
            effects.append(.perform(job))
        case .opened(let persistentState, let records):
            handleLogOpened(persistentState, recordCount: records, at: now)
        case .refused(let refusal):
            effects.append(
                .failed(
                    refusal.descriptionWithConversionAdvice(
                        configuredMode: .strong, otherModeGroup: settings.otherFiles)))
        case .gapped: effects.append(.failed("the log's records are inconsistent: run `mesh state verify`"))
        case .persisted(let record): core?.handlePersisted(throughRecord: record, at: now.monotonic)
        case .saveWanted: isSaveWanted = true
        case .saved(let index):
            core?.compactLog(through: index)
            summaries.saved = index
            summaries.isSaving = false
            facts.lastSnapshot = now.wall
        case .installed:
            guard let snapshot = installing else { return }
            installing = nil
            guard loadSnapshot(snapshot, at: now) else { return }
            core?.finishSnapshotInstall(at: now.monotonic)
        case .closed:
            if case .reopening = phase {
                isClosed = true
            } else {
                phase = .ended
                effects.append(.closed)
            }
        case .full(let isFull):
            server.writeRefusal =
                isFull ? "MISCONF the disk is full, writes are refused until there is space again" : nil
            let text =
                isFull
                ? "the disk is full, writes are refused until there is space"
                : "disk space is available again"
            effects.append(.log(isFull ? .error : .notice, text))
            // If the disk is full, hand the Raft leadership to another replica, which may have free space.
            if isFull { core?.transferLeadership(at: now.monotonic) }
        case .crash(let why): effects.append(.failed(why))
        }
    }

    private mutating func handleLogOpened(
        _ persistentState: RaftPersistentState, recordCount records: UInt64, at now: Now
    ) {
        if case .reopening = phase { return finishKeyspaceReload(persistentState, at: now) }
        guard loadSnapshot(persistentState.snapshot, at: now) else { return }
        core = RaftCore(
            settings.core, persistentState: persistentState, records: records,
            forming: settings.founds.map { _ in RaftMembership(voters: [settings.core.id]) },
            group: settings.founds ?? 0, at: now.monotonic, randomState: settings.seed)
        phase = .serving
        effects.append(.ready)
        sendHelloToAllPeers(at: now)
    }

    /// Replaces the keyspace's contents with a snapshot. Returns false if the snapshot can't be decoded.
    private mutating func loadSnapshot(_ snapshot: RaftSnapshot, at now: Now) -> Bool {
        server.clearKeyspace(now: clock.leaderAlignedTime(at: now))
        appliedIndex = snapshot.lastIncluded.index
        guard !snapshot.state.isEmpty else { return true }
        do {
            server.apply(
                try TimedMutationBatch(encoded: snapshot.state).mutations,
                now: clock.leaderAlignedTime(at: now))
            return true
        } catch {
            effects.append(.failed("cannot read the snapshot: \(error); update mesh"))
            return false
        }
    }

    // MARK: Snapshots

    /// Creates the requested snapshots, and then runs the requests that waited for them. Returns false if nothing is pending, or
    /// if the keyspace doesn't hold exactly the committed state yet.
    mutating func createSnapshotsAndResumeRequests(at now: Now) -> Bool {
        if facts.wantsSnapshot {
            facts.wantsSnapshot = false
            isSaveWanted = true
        }
        guard isSaveWanted || isSnapshotWanted || !waiting.isEmpty else { return false }
        guard let core, core.commitIndex == appliedIndex, installing == nil, !hasDiverged else {
            return false
        }
        if isSaveWanted || isSnapshotWanted {
            let time = WallTime(milliseconds: server.keyspace.now)
            let state = TimedMutationBatch.encodeSnapshot(of: server.keyspace, at: time)
            if isSaveWanted { storage.beginSavingSnapshot(core.persistentState(applicationState: state)) }
            if isSnapshotWanted { self.core?.supplyRequestedSnapshot(state: state) }
            isSaveWanted = false
            isSnapshotWanted = false
        }
        let requests = waiting
        waiting = []
        for (tag, payload) in requests { runRequest(tag, payload, at: now) }
        return true
    }

    // MARK: Reloading a diverged keyspace

    /// Returns whether the log may be reloaded now. A leader first waits for its entries to commit and then transfers the
    /// leadership, so that the group stays available during the reload.
    mutating func prepareForKeyspaceReload(at now: Now) -> Bool {
        guard let core, core.isLeader else { return true }
        guard core.commitIndex == core.lastPosition.index else { return false }
        if !isReplaced { self.core?.transferLeadership(at: now.monotonic) }
        isReplaced = true
        return self.core?.isTransferringLeadership != true
    }

    /// Closes the log in order to reload the keyspace from it. During the reload, messages from other replicas are ignored,
    /// except a hello (the first message between two replicas).
    mutating func beginKeyspaceReload(at now: Now) {
        phase = .reopening
        stopKeepalives()
        effects.append(
            .log(.notice, "this replica ran requests that its group never received: reloading the log"))
        withStorage(at: now) { storage, found in storage.close(at: now.monotonic, &found) }
    }

    /// Opens the log again once all disk jobs of the closed log have finished, so that the new log doesn't receive their outcomes.
    mutating func reopenLogIfClosed(at now: Now) {
        guard isClosed, jobs == 0 else { return }
        isClosed = false
        storage = RaftStorage(group: settings.files, segmentBytes: settings.segmentBytes)
        withStorage(at: now) { storage, found in storage.open(&found) }
    }

    private mutating func finishKeyspaceReload(_ persistentState: RaftPersistentState, at now: Now) {
        guard let core, loadSnapshot(persistentState.snapshot, at: now) else { return }
        applyEntries(through: core.isLeader ? core.lastPosition.index : core.commitIndex, at: now)
        hasDiverged = false
        isReplaced = false
        phase = .serving
        let records = lateRecords
        lateRecords = []
        for record in records { handleRaftEffect(.persist(record), at: now) }
        for id in lateReads { self.core?.queueLinearizableRead(id) }
        lateReads = []
        self.core?.retryUnansweredRequests(at: now.monotonic)
    }
}
