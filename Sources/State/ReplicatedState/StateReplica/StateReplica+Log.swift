// A replica's recovery from its log, and the records and snapshots that it writes.

import Primitives

extension StateReplica {
    mutating func handleLogEffects(_ jobs: [StateLogEffect], at now: Now) {
        for job in jobs {
            switch job {
            case .perform(let job): effects.append(.perform(job))
            case .chunk(let piece): decodeRecoveredSnapshotChunk(piece)
            case .forget: snapshot = nil
            case .record(_, let type, let payload):
                restoreFromSnapshot(at: now)
                replayRecord(type: type, payload: payload, at: now)
            case .opened(let opening): beginEpoch(opening, at: now)
            case .refused(let refusal):
                effects.append(
                    .failed(
                        refusal.descriptionWithConversionAdvice(
                            configuredMode: .eventual, otherModeGroup: settings.otherFiles)))
            case .durable(let record):
                durable = record
                if case .beginning(let awaited) = phase, record >= awaited { startServing(at: now) }
                exitOnceUsedEpochIsDurable()
            case .snapshotWanted: isSnapshotWanted = true
            case .snapshotRoom: continueWritingSnapshot()
            case .snapshotDone(let record):
                facts.lastSnapshot = now.wall
                if mergeKeeping == .inSnapshot { mergeKeeping = .kept }
                effects.append(.log(.debug, "saved a snapshot of the first \(record) log records"))
            case .snapshotFailed(let why):
                server.keyspace.large.isSnapshotRunning = false
                export = nil
                if mergeKeeping == .inSnapshot { mergeKeeping = .wanted }
                isSnapshotWanted = isSnapshotWanted || mergeKeeping == .wanted
                effects.append(.log(.warning, "cannot create a snapshot: \(why)"))
            case .full:
                server.writeRefusal =
                    "MISCONF the disk is full, writes are refused until there is space again"
                effects.append(.log(.error, "the disk is full, writes are refused until there is space"))
            case .spaceReturned:
                server.writeRefusal = nil
                effects.append(.log(.notice, "disk space is available again"))
            case .closed:
                phase = .ended
                effects.append(.closed)
            case .crash(let why): effects.append(.failed(why))
            }
        }
    }

    // MARK: Opening

    private mutating func decodeRecoveredSnapshotChunk(_ piece: [UInt8]) {
        var found = snapshot ?? StateStreamDecoder()
        snapshot = nil
        do { try found.append(piece) } catch {
            // Each chunk has passed its checksum, so this is an unsupported format rather than corruption.
            return effects.append(.failed("cannot read the snapshot: \(error); update mesh"))
        }
        snapshot = found
    }

    /// Restores the store from the snapshot, if there is one. Called after the snapshot has been read completely.
    private mutating func restoreFromSnapshot(at now: Now) {
        guard let found = snapshot else { return }
        snapshot = nil
        do {
            let bound = store.absentLogBytesMaximum
            store = try ReplicatedStore(
                replica: store.replica, hash: server.keyspace.hash, restoring: found)
            store.absentLogBytesMaximum = bound
            server.apply(store.mutationsToPopulateKeyspace(), now: now)
        } catch {
            effects.append(.failed("cannot restore the snapshot: \(error)"))
        }
    }

    private mutating func replayRecord(type: UInt8, payload: [UInt8], at now: Now) {
        switch type {
        case LogRecordType.epoch where payload.count == 4:
            lastEpoch = max(lastEpoch, payload.reduce(0) { $0 << 8 | UInt32($1) })
        case LogRecordType.delta:
            do {
                let delta = try Delta(encoded: payload)
                // Restore the store's clock from the delta's timestamp. The timestamp was accepted before the delta was logged,
                // so it stays valid even if the system clock has since been set back.
                store.clock.restoreTimestamp(delta.time)
                server.apply(try store.mergeDelta(delta, at: now), now: now)
                store.joined.removeAll(keepingCapacity: true)
            } catch {
                effects.append(.log(.error, "cannot merge a log record: \(error)"))
            }
        case LogRecordType.departure where payload.count == 8: replayReplicaRemovalLogRecord(payload)
        case LogRecordType.end:
            var reader = CompactReader(payload)
            if let name = try? ReplicaID(from: &reader) { store.replayLoggedCleanShutdown(of: name) }
        default: effects.append(.log(.warning, "skipping a record of type \(type) from a later version"))
        }
    }

    /// Gives this replica a new id with a higher restart counter (epoch). Called after the whole log has been read.
    private mutating func beginEpoch(_ opening: StateLogOpenResult, at now: Now) {
        if let damage = opening.damage { effects.append(.log(.error, "discarded damaged data: \(damage)")) }
        if opening.tornBytes > 0 {
            effects.append(
                .log(.notice, "dropped \(opening.tornBytes) bytes of an interrupted write from the log"))
        }
        restoreFromSnapshot(at: now)
        store.finishRestoring()
        var epoch = max(lastEpoch, store.highestKnownEpoch(of: store.replica)) &+ 1
        if settings.takesEpochsFromClock {
            epoch = max(epoch, StateReplica.clockDerivedMinimumEpoch(at: now.wall, seed: settings.seed))
        }
        epochBegin = now
        store.adoptReplicaID(ReplicaID(hash: store.replica.hash, epoch: epoch))
        _ = server.takeMutations()
        keptDepartures = store.removed
        guard persistEpoch(epoch) else { return }
        phase = .beginning(record: lastRecord)
        // Only request the log's sync here, and leave the flush to `runEndOfLoopIterationWork`. Queued disk jobs are then
        // emitted before the flush.
        log.requestSync()
    }

    /// Appends an epoch record to the log. Returns false if the log rejects it, which is fatal for the replica.
    mutating func persistEpoch(_ epoch: UInt32) -> Bool {
        lastEpoch = max(lastEpoch, epoch)
        var record: [UInt8] = []
        record.appendBigEndian(lastEpoch)
        do {
            lastRecord = try log.appendRecord(record, type: LogRecordType.epoch, isReserved: true)
            return true
        } catch {
            effects.append(.failed("cannot save the epoch: \(error)"))
            return false
        }
    }

    private mutating func startServing(at now: Now) {
        phase = .serving
        // The previous process may have exited while it was merging other replicas' changes. Write any conflict-resolving changes
        // that were still pending then.
        if let amended = store.writePendingConflictAmendments(at: now) {
            persistDelta(store.committed)
            server.apply(amended, now: now)
        }
        facts.replica = store.replica.description
        facts.fsync = settings.fsync.name
        refreshStatistics()
        refreshReplicaList()
        effects.append(.ready)
        startGossipWithPeersSeenDuringLoad(at: now)
    }
}

// MARK: - Snapshots

extension StateReplica {
    /// The progress of saving a state transferred from another replica, which no log record contains.
    enum TransferredStateSaveStatus {
        case kept
        case wanted
        case inSnapshot
    }

    mutating func beginSnapshotIfNeeded() {
        if facts.wantsSnapshot {
            facts.wantsSnapshot = false
            isSnapshotWanted = true
        }
        continueWritingSnapshot()
        guard isSnapshotWanted, export == nil, background.job == nil, log.beginSnapshot() != nil else {
            return
        }
        isSnapshotWanted = false
        // Write the replica's restart counter (epoch) to the log again. The snapshot replaces all earlier log records, including
        // the one with that counter.
        guard persistEpoch(store.replica.epoch) else { return }
        if mergeKeeping == .wanted { mergeKeeping = .inSnapshot }
        export = SnapshotJob(store)
        server.keyspace.large.isSnapshotRunning =
            server.keyspace.footprint / Limits.largeElementBytes >= server.keyspace.large.threshold
        continueWritingSnapshot()
    }

    private mutating func continueWritingSnapshot() {
        while let job = export, job.isDone {
            while let piece = job.pieces.first {
                guard log.appendSnapshot(piece) else { return }
                job.pieces.removeFirst()
            }
            if job.isComplete {
                export = nil
                server.keyspace.large.isSnapshotRunning = false
                return log.endSnapshot()
            }
            if server.keyspace.large.isSnapshotRunning {
                job.isDone = false
                server.keyspace.large.jobs.append(job)
            } else {
                job.run()
            }
        }
    }
}

/// A job that sorts and encodes a copy of the store. Each run produces the next megabyte of the snapshot.
final class SnapshotJob: BackgroundJob, @unchecked Sendable {
    private var store: ReplicatedStore?
    private var export: StateStreamEncoder?
    var pieces: [[UInt8]] = []

    init(_ store: ReplicatedStore) {
        self.store = store
        super.init(isUrgent: false)
        isDone = true
    }

    var isComplete: Bool { store == nil && export == nil }

    override func run() {
        if let store = store.take() { export = StateStreamEncoder(store) }
        while pieces.count < Limits.stateSnapshotUnwrittenBytesMaximum / Limits.stateChunkBytesMaximum {
            guard let piece = export?.nextChunk(maximumSize: Limits.stateChunkBytesMaximum) else {
                export = nil
                return
            }
            pieces.append(piece)
        }
    }
}
