// Stores a Raft replica's persistent state as records and snapshots in a `StateLog`.
//
// Theory of operation
//
//   Records are appended in the order in which `RaftCore` emits them, so both use the same sequence numbers. Replay follows one
//   rule: an entry replaces the entry at its index and drops all later ones. **The later record in the file wins, never the later
//   term**, because a leader may validly overwrite an entry with one of an older term, and a majority may have acknowledged that.
//
//   A snapshot replaces all records so far. So besides the state at the commit index, it holds the hard state and the uncommitted
//   entries. It is created from a copy in one step, and later records are replayed on top of it. A snapshot received from the
//   leader is written in the same way, without uncommitted entries.

import Primitives

package struct RaftStorage: Sendable {
    package enum Effect: Equatable, Sendable {
        case perform(DiskJob)
        /// The log was opened and replayed. `records` is the number of its last record.
        case opened(RaftPersistentState, records: UInt64)
        case refused(StateLogError)
        /// The log is readable, but has a gap between its entries, or a snapshot or record that can't be decoded.
        case gapped
        case persisted(through: UInt64)
        /// A snapshot is due. Call `beginSavingSnapshot` after performing all other effects of this event loop turn.
        case saveWanted
        /// A snapshot that covers the entries up to this index is on disk.
        case saved(through: UInt64)
        case installed
        case closed
        case full(Bool)
        /// The process must exit immediately, for the given reason.
        case crash(String)
    }

    private enum SnapshotPurpose {
        case own(through: UInt64)
        case install
    }

    @TestOnlyDefect package var mutant: InjectedRaftDefect
    private var log: StateLog
    private var persistentState = RaftPersistentState()
    private var stream: [UInt8] = []
    private var isGapped = false
    private var purpose: SnapshotPurpose?
    private var written = 0
    /// A snapshot that was received from the leader and hasn't been written to disk yet.
    private var awaiting: RaftSnapshot?
    /// The most recently appended hard state.
    private var hardState = RaftHardState()

    package init(group: StateGroupID, segmentBytes: Int = Limits.stateSegmentBytes) {
        log = StateLog(configuration: StateLogConfiguration(group: group, segmentBytes: segmentBytes))
    }

    package var status: StateLogStatus { log.status }
    package var nextDeadline: MonotonicTime? { log.nextDeadline }

    package mutating func open(_ effects: inout [Effect]) {
        runLogOperation(&effects) { log, out in log.open(effects: &out) }
    }

    /// Appends a record without backpressure, because `RaftCore` has already applied the record. Backpressure is applied to
    /// incoming requests instead.
    package mutating func append(_ record: RaftDiskRecord, _ effects: inout [Effect]) {
        if case .hardState(let hardState) = record { self.hardState = hardState }
        do {
            _ = try log.appendRecord(record.encoded(), type: record.type, isReserved: true)
        } catch {
            effects.append(.crash("cannot save a record: \(error)"))
        }
    }

    package mutating func flush(at now: MonotonicTime, _ effects: inout [Effect]) {
        if let awaiting, purpose == nil, log.beginSnapshot() != nil {
            var persistentState = RaftPersistentState()
            persistentState.hardState = hardState
            persistentState.snapshot = awaiting
            beginWritingSnapshot(persistentState, .install)
        }
        runLogOperation(&effects) { log, out in log.flush(at: now, effects: &out) }
    }

    package mutating func handle(_ outcome: DiskJobOutcome, at now: MonotonicTime, _ effects: inout [Effect])
    {
        runLogOperation(&effects) { log, out in log.handle(outcome, at: now, effects: &out) }
    }

    package mutating func handleDeadline(at now: MonotonicTime, _ effects: inout [Effect]) {
        runLogOperation(&effects) { log, out in log.handleDeadline(at: now, effects: &out) }
    }

    package mutating func close(at now: MonotonicTime, _ effects: inout [Effect]) {
        runLogOperation(&effects) { log, out in log.close(at: now, effects: &out) }
    }

    // MARK: Snapshots

    /// Starts writing a snapshot, unless another is in progress. All records that `persistentState` covers must already be appended.
    package mutating func beginSavingSnapshot(_ persistentState: RaftPersistentState) {
        guard purpose == nil, awaiting == nil, log.beginSnapshot() != nil else { return }
        beginWritingSnapshot(persistentState, .own(through: persistentState.snapshot.lastIncluded.index))
    }

    /// Schedules `snapshot` to replace everything on disk except Raft's hard state, such as the current term. The `installed`
    /// effect reports completion.
    package mutating func scheduleSnapshotInstallation(_ snapshot: RaftSnapshot) { awaiting = snapshot }

    private mutating func beginWritingSnapshot(
        _ persistentState: RaftPersistentState, _ purpose: SnapshotPurpose
    ) {
        self.purpose = purpose
        stream = persistentState.encoded()
        written = 0
        writeSnapshotChunks()
    }

    private mutating func writeSnapshotChunks() {
        guard purpose != nil, written < stream.count else { return }
        while written < stream.count {
            let end = min(stream.count, written + Limits.stateChunkBytesMaximum)
            guard log.appendSnapshot(Array(stream[written..<end])) else { return }
            written = end
        }
        log.endSnapshot()
        stream = []
        written = 0
    }

    // MARK: Handling the effects of the state log

    private mutating func runLogOperation(
        _ effects: inout [Effect], _ input: (inout StateLog, inout [StateLogEffect]) -> Void
    ) {
        var given: [StateLogEffect] = []
        input(&log, &given)
        for effect in given { handleLogEffect(effect, &effects) }
    }

    private mutating func handleLogEffect(_ effect: StateLogEffect, _ effects: inout [Effect]) {
        switch effect {
        case .perform(let job): effects.append(.perform(job))
        case .chunk(let bytes): stream += bytes
        case .forget:
            stream = []
            persistentState = RaftPersistentState()
        case .record(_, let type, let payload): replayRecord(type: type, payload: payload)
        case .opened(let opening):
            decodeBufferedSnapshot()
            guard !isGapped else { return effects.append(.gapped) }
            hardState = persistentState.hardState
            effects.append(.opened(persistentState, records: opening.last))
            persistentState = RaftPersistentState()
        case .refused(let refusal): effects.append(.refused(refusal))
        case .durable(let through): effects.append(.persisted(through: through))
        case .snapshotWanted: effects.append(.saveWanted)
        case .snapshotRoom: writeSnapshotChunks()
        case .snapshotDone:
            if case .own(let index) = purpose {
                effects.append(.saved(through: index))
            } else {
                awaiting = nil
                effects.append(.installed)
            }
            purpose = nil
        // Leave any snapshot from the leader in `awaiting`, so that the failed write is retried.
        case .snapshotFailed:
            purpose = nil
            stream = []
            written = 0
        case .closed: effects.append(.closed)
        case .crash(let reason): effects.append(.crash(reason))
        case .full: effects.append(.full(true))
        case .spaceReturned: effects.append(.full(false))
        }
    }

    private mutating func decodeBufferedSnapshot() {
        guard !stream.isEmpty else { return }
        if let snapshot = try? RaftPersistentState(encoded: stream) {
            persistentState = snapshot
        } else {
            isGapped = true
        }
        stream = []
    }

    private mutating func replayRecord(type: UInt8, payload: [UInt8]) {
        decodeBufferedSnapshot()
        guard !isGapped, let record = try? RaftDiskRecord(type: type, payload),
            (mutant == .recoversByTerm && persistentState.wouldOverwriteLaterTermEntry(record))
                || persistentState.replay(record)
        else {
            isGapped = true
            return
        }
    }
}
