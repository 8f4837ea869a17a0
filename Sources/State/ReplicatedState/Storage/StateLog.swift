// The durable log of a workload's state: records, and snapshots that replace them.
//
// Theory of operation
//
//   Records are opaque. Each gets the next sequence number, starting at 1, and is written as a frame (StateFileFrame.swift) to the
//   open segment. The owner appends the records of one event loop turn and calls `flush`. One job writes and syncs them all, and
//   records appended meanwhile go into the next job (group commit). Under `always`, the owner answers its clients once `durable`
//   has reached their records.
//
//   Segments are preallocated files, normally of a fixed size, so that a commit changes no metadata. One spare is held ready. It
//   becomes the next segment by writing a header, syncing, renaming and syncing the directory. If no spare can be created, the
//   disk counts as full: ordinary records are rejected, and the rest of the open segment is used for reserved records (see
//   `appendRecord`). Allocation is retried every second, and the log resumes automatically.
//
//   A snapshot begins at a sequence number S, and is supplied in chunks while records continue. It may include the effects of
//   records after S, so replaying those must be idempotent, as CRDT merges are. An owner whose records aren't idempotent supplies
//   chunks of a frozen copy. Once the snapshot is durable under its final name, older snapshots and the segments before S are
//   removed. If there is no spare, one of those segments becomes the spare.
//
//   A failed sync of a segment terminates the process (Disk.swift). A write of records that fails for lack of space is retried. A
//   snapshot that runs out of space is discarded.
//
//   Files: `log-NUMBER` and `snapshot-SEQUENCE`, both with 16 hexadecimal digits, `spare` and `clean`. Unfinished files end in
//   `.tmp`, and abandoned damaged files begin with `damaged-`.

import Primitives

package struct StateLog {
    package let configuration: StateLogConfiguration

    enum Phase {
        case new
        case opening(StateLogRecovery)
        case open
        case closing
        case ended
    }

    private enum DiskJobPurpose {
        case recover, commit, spare, snapshot, discardSnapshot, close
        case compact(recycles: Bool)
    }

    private var phase = Phase.new
    private var lastJob: UInt64 = 0
    /// The submitted disk jobs, oldest first. The disk completes them in this order.
    private var outstanding: [(id: DiskJobID, purpose: DiskJobPurpose)] = []
    private var writer: LogWriter
    private var snapshot: SnapshotWriter?
    private var snapshotSequence: UInt64 = 0
    private var snapshotBytes = 0
    private var wasRoomRefused = false
    private var isSnapshotAsked = false
    private var bytesAtSnapshot = 0
    private var snapshotRetryAt: MonotonicTime?
    private var isFull = false
    private var isSpareAsked = false
    private var isMarkerWritten = false
    private var retryAt: MonotonicTime?

    package init(configuration: StateLogConfiguration) {
        self.configuration = configuration
        writer = LogWriter(configuration: configuration, recovered: StateLogRecovery.RecoveredLog())
    }

    // MARK: Inputs

    package mutating func open(effects: inout [StateLogEffect]) {
        guard case .new = phase else { return }
        var recovery = StateLogRecovery(configuration: configuration)
        let operations = recovery.initialDiskOperations()
        phase = .opening(recovery)
        submitDiskJob(operations, .recover, &effects)
    }

    /// Queues a record for the next `flush`.
    ///
    /// - Parameters:
    ///   - type: a caller-defined type from 1 to 127.
    ///   - isReserved: true if the caller has already applied the change. A full or slow disk then delays the record instead of
    ///     causing its rejection. The caller must limit how many such records it appends.
    ///   - checksum: the payload's CRC32C, if another thread has already computed it.
    /// - Returns: the record's sequence number.
    package mutating func appendRecord(
        _ payload: [UInt8], type: UInt8, isReserved: Bool = false, checksum: UInt32? = nil
    ) throws(StateLogError) -> UInt64 {
        precondition(1...127 ~= type)
        if let refusal = rejectionReason(forPayloadSize: payload.count, isReserved: isReserved) {
            throw refusal
        }
        return writer.append(payload, type: type, checksum: checksum)
    }

    /// Returns why a record of this size would be rejected, or nil if it would be accepted. A command can thus fail before it
    /// changes anything.
    package func rejectionReason(forPayloadSize payloadBytes: Int, isReserved: Bool = false) -> StateLogError?
    {
        guard case .open = phase else { return .notOpen }
        guard payloadBytes <= Limits.statePayloadBytesMaximum else { return .tooLarge(bytes: payloadBytes) }
        if isReserved { return nil }
        if isFull { return .full }
        let bytes = StateFileFrame.encodedSize(payloadSize: payloadBytes)
        // The limit on unwritten bytes applies only if other records are already waiting to be written.
        let waiting = writer.unwrittenBytes == 0 ? 0 : writer.unwrittenBytes + bytes
        return waiting > Limits.stateUnwrittenBytesMaximum ? .backlog(bytes: writer.unwrittenBytes) : nil
    }

    /// The bytes that were appended and aren't written yet.
    package var unwrittenBytes: Int { writer.unwrittenBytes }

    /// Whether a job that syncs records is in progress.
    package var isSyncing: Bool { writer.isSyncing }

    /// Whether a disk job's outcome should be handled promptly. A plain write that nothing else is waiting for can be handled later.
    package var needsOutcomesNow: Bool {
        guard case .open = phase, outstanding.count == 1, case .commit = outstanding[0].purpose else {
            return true
        }
        return !writer.isOnlyWriting
    }

    /// Starts writing the records appended during this event loop turn.
    package mutating func flush(at now: MonotonicTime, effects: inout [StateLogEffect]) {
        submitPendingJobs(at: now, &effects)
    }

    /// Makes the next job sync the log, regardless of the fsync policy. Does nothing if all records are already durable.
    package mutating func requestSync() { writer.isSyncWanted = writer.durable < writer.last }

    package mutating func handle(
        _ outcome: DiskJobOutcome, at now: MonotonicTime, effects: inout [StateLogEffect]
    ) {
        // Outcomes must arrive in order, because a disk that reorders jobs could lose durable data.
        precondition(outstanding.first?.id == outcome.job, "outcomes come in the order of the jobs")
        let first = outstanding.removeFirst()
        if case .ended = phase { return }
        switch first.purpose {
        case .recover: advanceStartupRecovery(after: outcome, effects: &effects)
        case .commit: handleCommitOutcome(outcome, at: now, &effects)
        case .spare: handleSpareSegmentOutcome(outcome, at: now, &effects)
        case .snapshot: handleSnapshotOutcome(outcome, at: now, &effects)
        case .discardSnapshot: break
        case .compact(let recycles): handleCompactionOutcome(outcome, recycles: recycles, at: now, &effects)
        case .close:
            phase = .ended
            effects.append(.closed)
        }
        submitPendingJobs(at: now, &effects)
    }

    /// The time at which `handleDeadline` must be called next, or nil if no timer is pending.
    package var nextDeadline: MonotonicTime? {
        .earlier(.earlier(writer.syncDeadline, retryAt), snapshotRetryAt)
    }

    package mutating func handleDeadline(at now: MonotonicTime, effects: inout [StateLogEffect]) {
        if let retryAt, retryAt <= now {
            self.retryAt = nil
            if let operations = writer.beginRetryAfterDiskFull() {
                submitDiskJob(operations, .commit, &effects)
            }
        }
        if let snapshotRetryAt, snapshotRetryAt <= now { self.snapshotRetryAt = nil }
        submitPendingJobs(at: now, &effects)
    }

    /// Writes all pending records and a clean shutdown marker. A `closed` effect follows.
    package mutating func close(at now: MonotonicTime, effects: inout [StateLogEffect]) {
        guard case .open = phase else { return }
        phase = .closing
        snapshot = nil
        submitPendingJobs(at: now, &effects)
    }

    // MARK: Snapshots

    /// Starts a snapshot, and returns the last record that it covers. Returns nil if the log isn't open, or another snapshot is
    /// still being written or discarded.
    package mutating func beginSnapshot() -> UInt64? {
        guard case .open = phase, snapshot == nil else { return nil }
        let isBusy = outstanding.contains {
            switch $0.purpose {
            case .snapshot, .discardSnapshot: true
            case .recover, .commit, .spare, .close, .compact: false
            }
        }
        guard !isBusy else { return nil }
        snapshot = SnapshotWriter(group: configuration.group, through: writer.last)
        isSnapshotAsked = false
        bytesAtSnapshot = writer.bytesSinceSnapshot
        return writer.last
    }

    package var isSnapshotRunning: Bool { snapshot != nil }

    /// Appends a chunk to the snapshot. Returns false if no snapshot is accepting chunks, or if the buffer is full. After a full
    /// buffer, a `snapshotRoom` effect signals when to retry, unless the snapshot fails.
    ///
    /// - Parameter chunk: at most `Limits.stateChunkBytesMaximum` bytes.
    package mutating func appendSnapshot(_ chunk: [UInt8]) -> Bool {
        precondition(chunk.count <= Limits.stateChunkBytesMaximum)
        guard snapshot?.hasRoom == true else {
            wasRoomRefused = true
            return false
        }
        snapshot?.append(chunk)
        return true
    }

    package mutating func endSnapshot() {
        snapshot?.endChunks(lastRecord: writer.last)
        writer.isSyncWanted = true
    }

    package var status: StateLogStatus {
        StateLogStatus(
            last: writer.last, durable: writer.durable, segments: writer.segments.count,
            bytes: writer.segments.reduce(snapshotBytes) { $0 + $1.size }, snapshotSequence: snapshotSequence,
            snapshotBytes: snapshotBytes, isSnapshotRunning: snapshot != nil, isFull: isFull,
            syncs: writer.syncs, unwrittenBytes: writer.unwrittenBytes)
    }
}

// MARK: - Disk jobs

extension StateLog {
    private mutating func submitDiskJob(
        _ operations: [DiskOperation], _ purpose: DiskJobPurpose, _ effects: inout [StateLogEffect]
    ) {
        lastJob += 1
        let id = DiskJobID(number: lastJob)
        outstanding.append((id, purpose))
        effects.append(.perform(DiskJob(id: id, operations: operations)))
    }

    /// Submits all disk jobs that can start now.
    private mutating func submitPendingJobs(at now: MonotonicTime, _ effects: inout [StateLogEffect]) {
        switch phase {
        case .new, .opening, .ended: return
        case .open: break
        case .closing: writer.isSyncWanted = writer.durable < writer.last
        }
        if let operations = writer.nextJob(at: now) { submitDiskJob(operations, .commit, &effects) }
        if !writer.isSpareReady, !isSpareAsked, retryAt == nil, !isMarkerWritten {
            isSpareAsked = true
            let file = StateFileName.spare.name
            submitDiskJob([.preallocate(file: file, size: configuration.segmentBytes)], .spare, &effects)
        }
        if case .closing = phase { return writeCleanShutdownMarker(&effects) }
        let durable = writer.end == nil ? nil : writer.durable
        if let operations = snapshot?.startNextDiskJob(lastDurableRecord: durable) {
            submitDiskJob(operations, .snapshot, &effects)
        }
        if snapshot == nil, !isSnapshotAsked, snapshotRetryAt == nil,
            writer.bytesSinceSnapshot >= max(configuration.segmentBytes, snapshotBytes)
        {
            isSnapshotAsked = true
            effects.append(.snapshotWanted)
        }
    }

    private mutating func advanceStartupRecovery(
        after outcome: DiskJobOutcome, effects: inout [StateLogEffect]
    ) {
        guard case .opening(var recovery) = phase else { return }
        switch recovery.advance(outcome, &effects) {
        case .perform(let operations):
            phase = .opening(recovery)
            submitDiskJob(operations, .recover, &effects)
        case .refused(let refusal):
            phase = .ended
            effects.append(.refused(refusal))
        case .opened(let recovered, let opening):
            phase = .open
            writer = LogWriter(configuration: configuration, recovered: recovered)
            snapshotSequence = recovered.snapshot
            snapshotBytes = recovered.snapshotBytes
            writer.bytesSinceSnapshot = recovered.segments.dropLast().reduce(recovered.end ?? 0) {
                $0 + $1.size
            }
            effects.append(.opened(opening))
            removeObsoleteFiles(olderSnapshots: recovered.olderSnapshots, &effects)
        }
    }

    private mutating func reportFatalDiskFailure(_ failure: DiskFailure, _ effects: inout [StateLogEffect]) {
        phase = .ended
        effects.append(.crash("\(failure.detail); this disk can't be trusted any more"))
    }

    private mutating func handleCommitOutcome(
        _ outcome: DiskJobOutcome, at now: MonotonicTime, _ effects: inout [StateLogEffect]
    ) {
        let durable = writer.durable
        if let failure = writer.handleJobOutcome(outcome, at: now) {
            guard failure.kind == .noSpace else { return reportFatalDiskFailure(failure, &effects) }
            return handleDiskFull(at: now, &effects)
        }
        if writer.durable > durable { effects.append(.durable(through: writer.durable)) }
        clearDiskFullIfSpaceAvailable(&effects)
    }

    // MARK: Disk space

    private mutating func handleSpareSegmentOutcome(
        _ outcome: DiskJobOutcome, at now: MonotonicTime, _ effects: inout [StateLogEffect]
    ) {
        isSpareAsked = false
        if let failure = outcome.failure {
            guard failure.kind == .noSpace else { return reportFatalDiskFailure(failure, &effects) }
            return handleDiskFull(at: now, &effects)
        }
        writer.isSpareReady = true
        clearDiskFullIfSpaceAvailable(&effects)
    }

    private mutating func handleDiskFull(at now: MonotonicTime, _ effects: inout [StateLogEffect]) {
        retryAt = now + Limits.stateSpaceRetry
        guard !isFull else { return }
        isFull = true
        effects.append(.full)
    }

    private mutating func clearDiskFullIfSpaceAvailable(_ effects: inout [StateLogEffect]) {
        guard isFull, writer.isSpareReady, !writer.isStuck else { return }
        isFull = false
        effects.append(.spaceReturned)
    }

    // MARK: Snapshots and compaction

    private mutating func handleSnapshotOutcome(
        _ outcome: DiskJobOutcome, at now: MonotonicTime, _ effects: inout [StateLogEffect]
    ) {
        // If the log was closed meanwhile, ignore the outcome. The next start removes an unfinished snapshot file.
        guard let result = snapshot?.handleJobOutcome(outcome) else { return }
        switch result {
        case .goesOn:
            if wasRoomRefused, snapshot?.hasRoom == true {
                wasRoomRefused = false
                effects.append(.snapshotRoom)
            }
        case .done(let through, let bytes):
            let older = snapshotSequence
            snapshot = nil
            let hadOlder = snapshotBytes > 0 && older != through
            snapshotSequence = through
            snapshotBytes = bytes
            writer.bytesSinceSnapshot -= bytesAtSnapshot
            effects.append(.snapshotDone(through: through))
            removeObsoleteFiles(olderSnapshots: hadOlder ? [older] : [], &effects)
        case .failed(let failure):
            snapshot = nil
            snapshotRetryAt = now + Limits.stateSpaceRetry * 10
            effects.append(.snapshotFailed(failure.detail))
            submitDiskJob([.remove(file: StateFileName.unfinishedSnapshot.name)], .discardSnapshot, &effects)
        case .crash(let failure): reportFatalDiskFailure(failure, &effects)
        }
    }

    private mutating func removeObsoleteFiles(
        olderSnapshots older: [UInt64], _ effects: inout [StateLogEffect]
    ) {
        let isSpareMissing = !writer.isSpareReady && !isSpareAsked
        let (segments, recycles) = writer.dropSegments(
            through: snapshotSequence, recyclingOne: isSpareMissing)
        let operations = older.map { .remove(file: StateFileName.snapshot($0).name) } + segments
        guard !operations.isEmpty else { return }
        if recycles { isSpareAsked = true }
        submitDiskJob(operations + [.syncDirectory], .compact(recycles: recycles), &effects)
    }

    private mutating func handleCompactionOutcome(
        _ outcome: DiskJobOutcome, recycles: Bool, at now: MonotonicTime, _ effects: inout [StateLogEffect]
    ) {
        if recycles { isSpareAsked = false }
        if let failure = outcome.failure {
            // A lack of space isn't fatal, because leftover files are ignored at the next start.
            if failure.kind != .noSpace { reportFatalDiskFailure(failure, &effects) }
            return
        }
        if recycles {
            writer.isSpareReady = true
            retryAt = writer.isStuck ? now : nil
        }
        clearDiskFullIfSpaceAvailable(&effects)
    }

    // MARK: Clean shutdown

    private mutating func writeCleanShutdownMarker(_ effects: inout [StateLogEffect]) {
        guard writer.isFullyDurable, outstanding.isEmpty, !isMarkerWritten,
            let segment = writer.segments.last,
            let end = writer.end
        else { return }
        isMarkerWritten = true
        let header = StateFileHeader(
            kind: .clean, size: UInt64(end), group: configuration.group, number: segment.number,
            sequence: writer.last)
        let file = StateFileName.unfinishedClean.name
        submitDiskJob(
            [
                .write(file: file, offset: 0, header.encoded()), .sync(file: file),
                .rename(from: file, to: StateFileName.clean.name), .syncDirectory,
            ], .close, &effects)
    }
}
