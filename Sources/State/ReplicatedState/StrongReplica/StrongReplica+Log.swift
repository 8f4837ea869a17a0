// Handles the effects of Raft and of the disk: entries, snapshots, and reloading the keyspace.

import Primitives

extension StrongReplica {
    // MARK: Raft effects

    mutating func carryOut(_ effect: RaftEffect, at now: Now) {
        switch effect {
        case .persist(let record):
            guard isServing else { return lateRecords.append(record) }
            storing(at: now) { storage, found in storage.append(record, &found) }
        case .send(let node, let message):
            if !withholds(message, from: node) { send(message, to: node, at: now) }
        case .committed(let index, let entry, let isRepeated):
            guard index > position, !hasDiverged else { return }
            if !isRepeated { apply(entry, index, at: now) }
            position = index
        case .becameLeader(let term): lead(term, at: now)
        case .becameFollower(let leader):
            waiting = []
            facts.leader = leader
            effects.append(.leads(false))
        case .truncated(let index):
            guard index <= position else { return }
            hasDiverged = true
            server.disown(from: index, now: clock.now(now))
        case .execute(let tag, let payload): execute(tag, payload, at: now)
        case .answered(let number, let answer): answered(number, answer, at: now)
        case .readable(let ids): readable(ids, at: now)
        case .snapshotWanted: isSnapshotWanted = true
        case .install(let snapshot):
            installing = snapshot
            storage.install(snapshot)
        case .fault(let text):
            effects.append(.log(.error, "another replica sent an invalid message: \(text)"))
        }
    }

    private mutating func apply(_ entry: RaftEntry, _ index: UInt64, at now: Now) {
        guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { return }
        do {
            let changes = try GroupChanges(encoded: bytes)
            noteSummaries(in: changes.mutations, at: index)
            server.apply(changes.mutations, now: clock.now(now))
        } catch {
            // Fail, because skipping the entry would make this replica diverge from the others.
            effects.append(.failed("cannot read a log entry: \(error); update mesh"))
        }
    }

    /// Takes over as leader, and applies the whole log, committed or not, because the leader runs requests on that state.
    private mutating func lead(_ term: UInt64, at now: Now) {
        waiting = []
        facts.leader = core?.id
        catchUp(to: core?.last.index ?? 0, at: now)
        effects.append(.leads(true))
        effects.append(.log(.info, "this replica became the leader in term \(term)"))
    }

    /// Applies the log entries that the keyspace doesn't have yet.
    private mutating func catchUp(to index: UInt64, at now: Now) {
        for entry in core?.entries(after: position) ?? [] where position < index {
            // Advance `position` first, because clients that are served during `apply` see this entry.
            position += 1
            apply(entry, position, at: now)
        }
    }

    // MARK: Storage effects

    mutating func storing(
        at now: Now, _ input: (inout RaftStorage, inout [RaftStorage.Effect]) -> Void
    ) {
        var found: [RaftStorage.Effect] = []
        input(&storage, &found)
        for effect in found { carryOut(effect, at: now) }
    }

    private mutating func carryOut(_ effect: RaftStorage.Effect, at now: Now) {
        switch effect {
        case .perform(let job):
            jobs += 1
            effects.append(.perform(job))
        case .opened(let persistentState, let records): opened(persistentState, records, at: now)
        case .refused(let refusal):
            effects.append(.failed(refusal.description(in: .strong, other: settings.otherFiles)))
        case .gapped: effects.append(.failed("the log's records are inconsistent: run `mesh state verify`"))
        case .persisted(let record): core?.persisted(through: record, at: now.monotonic)
        case .saveWanted: isSaveWanted = true
        case .saved(let index):
            core?.compact(through: index)
            summaries.saved = index
            summaries.isSaving = false
            facts.lastSnapshot = now.wall
        case .installed:
            guard let snapshot = installing else { return }
            installing = nil
            guard load(snapshot, at: now) else { return }
            core?.installed(at: now.monotonic)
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
            // Transfer the leadership, because another replica may have disk space.
            if isFull { core?.transferLeadership(at: now.monotonic) }
        case .crash(let why): effects.append(.failed(why))
        }
    }

    private mutating func opened(_ persistentState: PersistentState, _ records: UInt64, at now: Now) {
        if case .reopening = phase { return reopened(persistentState, at: now) }
        guard load(persistentState.snapshot, at: now) else { return }
        core = RaftCore(
            settings.core, persistentState: persistentState, records: records,
            forming: settings.founds.map { _ in RaftMembership(voters: [settings.core.id]) },
            group: settings.founds ?? 0, at: now.monotonic, randomState: settings.seed)
        phase = .serving
        effects.append(.ready)
        sendHelloEarly(at: now)
    }

    /// Replaces the keyspace's contents with a snapshot. Returns false if the snapshot can't be decoded.
    private mutating func load(_ snapshot: RaftSnapshot, at now: Now) -> Bool {
        server.forgetAll(now: clock.now(now))
        position = snapshot.lastIncluded.index
        guard !snapshot.state.isEmpty else { return true }
        do {
            server.apply(try GroupChanges(encoded: snapshot.state).mutations, now: clock.now(now))
            return true
        } catch {
            effects.append(.failed("cannot read the snapshot: \(error); update mesh"))
            return false
        }
    }

    // MARK: Snapshots

    /// Creates the requested snapshots once the keyspace holds exactly the committed state, and then runs the requests that
    /// waited. Returns whether it did so.
    mutating func makeSnapshots(at now: Now) -> Bool {
        if facts.wantsSnapshot {
            facts.wantsSnapshot = false
            isSaveWanted = true
        }
        guard isSaveWanted || isSnapshotWanted || !waiting.isEmpty else { return false }
        guard let core, core.commitIndex == position, installing == nil, !hasDiverged else { return false }
        if isSaveWanted || isSnapshotWanted {
            let time = WallTime(milliseconds: server.keyspace.now)
            let state = GroupChanges.snapshot(of: server.keyspace, at: time)
            if isSaveWanted { storage.save(core.persistentState(state: state)) }
            if isSnapshotWanted { self.core?.provideSnapshot(state: state) }
            isSaveWanted = false
            isSnapshotWanted = false
        }
        let requests = waiting
        waiting = []
        for (tag, payload) in requests { run(tag, payload, at: now) }
        return true
    }

    // MARK: Reloading a diverged keyspace

    /// Returns whether the log may be reloaded now. A leader that has rejected a request after running it first commits the
    /// rejection and transfers the leadership, so that the group doesn't wait for the reload.
    mutating func mayReopen(at now: Now) -> Bool {
        guard let core, core.isLeader else { return true }
        guard core.commitIndex == core.last.index else { return false }
        if !isReplaced { self.core?.transferLeadership(at: now.monotonic) }
        isReplaced = true
        return self.core?.isTransferringLeadership != true
    }

    /// Closes the log in order to reload the keyspace from it. Messages from peers are ignored meanwhile.
    mutating func reopen(at now: Now) {
        phase = .reopening
        endPulse()
        effects.append(
            .log(.notice, "this replica ran requests that its group never received: reloading the log"))
        storing(at: now) { storage, found in storage.close(at: now.monotonic, &found) }
    }

    /// Opens the log again once all disk jobs of the closed log have finished, so that the new log doesn't receive their outcomes.
    mutating func openAgain(at now: Now) {
        guard isClosed, jobs == 0 else { return }
        isClosed = false
        storage = RaftStorage(group: settings.files, segmentBytes: settings.segmentBytes)
        storing(at: now) { storage, found in storage.open(&found) }
    }

    private mutating func reopened(_ persistentState: PersistentState, at now: Now) {
        guard let core, load(persistentState.snapshot, at: now) else { return }
        catchUp(to: core.isLeader ? core.last.index : core.commitIndex, at: now)
        hasDiverged = false
        isReplaced = false
        phase = .serving
        let records = lateRecords
        lateRecords = []
        for record in records { carryOut(.persist(record), at: now) }
        for id in lateReads { self.core?.read(id) }
        lateReads = []
        self.core?.retry(at: now.monotonic)
    }
}
