// A replica's persistent state as records and snapshots of the state's log.
//
// Theory of operation
//
//   Records are what the core gives, in its order, so that a record's sequence is its number there. The log is read by one rule:
//   an entry replaces the one at its index and drops all later ones. **The later record in the file counts, never the later
//   term**: a leader may rightly put an entry of an old term where another stood, and a majority may have acknowledged it.
//
//   A snapshot stands for all records so far. So besides the state at the commit index it holds the hard state, and the
//   entries that aren't committed yet. It is made of a copy, in one go, and what records after it say happens once more.
//   A snapshot that came from the leader is written in the same way, with nothing after it.

import Primitives

package struct RaftStorage: Sendable {
    package enum Effect: Equatable, Sendable {
        case perform(DiskJob)
        /// The number is the last record's.
        case opened(PersistentState, records: UInt64)
        case refused(StateLogRefusal)
        /// The log is readable, but has a gap between its entries.
        case gapped
        case persisted(through: UInt64)
        /// `save`, when all effects of this turn are carried out.
        case saveWanted
        /// A snapshot stands for the entries up to here.
        case saved(through: UInt64)
        case installed
        case closed
        case full(Bool)
        /// The process has to end at once.
        case crash(String)
    }

    private enum Purpose {
        case own(through: UInt64)
        case install
    }

    @PlantedDefect package var mutant: RaftMutant
    private var log: StateLog
    private var persistentState = PersistentState()
    private var stream: [UInt8] = []
    private var isGapped = false
    private var purpose: Purpose?
    private var written = 0
    /// A snapshot that isn't on the disk yet.
    private var awaiting: RaftSnapshot?
    /// The last that was appended.
    private var hardState = HardState()

    package init(group: StateGroup, segmentBytes: Int = Limits.stateSegmentBytes) {
        log = StateLog(configuration: StateLogConfiguration(group: group, segmentBytes: segmentBytes))
    }

    package var status: StateLogStatus { log.status }
    package var nextDeadline: MonotonicTime? { log.nextDeadline }

    package mutating func open(_ effects: inout [Effect]) {
        with(&effects) { log, out in log.open(effects: &out) }
    }

    /// Never refuses a record, however slow the disk is: the core already has it. Limits apply where requests come in.
    package mutating func append(_ record: RaftRecord, _ effects: inout [Effect]) {
        if case .hardState(let hardState) = record { self.hardState = hardState }
        do {
            _ = try log.append(record.encoded(), type: record.type, isReserved: true)
        } catch {
            effects.append(.crash("cannot save a record: \(error)"))
        }
    }

    package mutating func flush(at now: MonotonicTime, _ effects: inout [Effect]) {
        if let awaiting, purpose == nil, log.beginSnapshot() != nil {
            var persistentState = PersistentState()
            persistentState.hardState = hardState
            persistentState.snapshot = awaiting
            write(persistentState, .install)
        }
        with(&effects) { log, out in log.flush(at: now, effects: &out) }
    }

    package mutating func handle(_ outcome: DiskOutcome, at now: MonotonicTime, _ effects: inout [Effect]) {
        with(&effects) { log, out in log.handle(outcome, at: now, effects: &out) }
    }

    package mutating func handleDeadline(at now: MonotonicTime, _ effects: inout [Effect]) {
        with(&effects) { log, out in log.handleDeadline(at: now, effects: &out) }
    }

    package mutating func close(at now: MonotonicTime, _ effects: inout [Effect]) {
        with(&effects) { log, out in log.close(at: now, effects: &out) }
    }

    // MARK: Snapshots

    /// Begins a snapshot. All records of `persistentState` have to be appended. Where another is being written nothing happens.
    package mutating func save(_ persistentState: PersistentState) {
        guard purpose == nil, awaiting == nil, log.beginSnapshot() != nil else { return }
        write(persistentState, .own(through: persistentState.snapshot.lastIncluded.index))
    }

    /// Puts a snapshot in place of everything but the hard state. `installed` follows.
    package mutating func install(_ snapshot: RaftSnapshot) { awaiting = snapshot }

    private mutating func write(_ persistentState: PersistentState, _ purpose: Purpose) {
        self.purpose = purpose
        stream = persistentState.encoded()
        written = 0
        fill()
    }

    private mutating func fill() {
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

    // MARK: The log's effects

    private mutating func with(
        _ effects: inout [Effect], _ input: (inout StateLog, inout [StateLogEffect]) -> Void
    ) {
        var given: [StateLogEffect] = []
        input(&log, &given)
        for effect in given { carryOut(effect, &effects) }
    }

    private mutating func carryOut(_ effect: StateLogEffect, _ effects: inout [Effect]) {
        switch effect {
        case .perform(let job): effects.append(.perform(job))
        case .chunk(let bytes): stream += bytes
        case .forget:
            stream = []
            persistentState = PersistentState()
        case .record(_, let type, let payload): replay(type, payload)
        case .opened(let opening):
            readSnapshot()
            guard !isGapped else { return effects.append(.gapped) }
            hardState = persistentState.hardState
            effects.append(.opened(persistentState, records: opening.last))
            persistentState = PersistentState()
        case .refused(let refusal): effects.append(.refused(refusal))
        case .durable(let through): effects.append(.persisted(through: through))
        case .snapshotWanted: effects.append(.saveWanted)
        case .snapshotRoom: fill()
        case .snapshotDone:
            if case .own(let index) = purpose {
                effects.append(.saved(through: index))
            } else {
                awaiting = nil
                effects.append(.installed)
            }
            purpose = nil
        // A snapshot from the leader is tried again.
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

    private mutating func readSnapshot() {
        guard !stream.isEmpty else { return }
        if let snapshot = try? PersistentState(encoded: stream) {
            persistentState = snapshot
        } else {
            isGapped = true
        }
        stream = []
    }

    private mutating func replay(_ type: UInt8, _ payload: [UInt8]) {
        readSnapshot()
        guard !isGapped, let record = try? RaftRecord(type: type, payload),
            (mutant == .recoversByTerm && persistentState.hasLaterTerm(than: record))
                || persistentState.add(record)
        else {
            isGapped = true
            return
        }
    }
}
