import Primitives

/// Writes records into log segments, one disk job at a time. Records appended while a job runs go into the next job.
struct LogWriter {
    private let configuration: StateLogConfiguration
    /// The log's segments, oldest first. The last one is open for writing, unless `end` is nil.
    private(set) var segments: [StateLogSegment]
    /// The offset of the next frame in the open segment, or nil if no segment is open.
    private(set) var end: Int?
    /// The sequence numbers of the last appended record and of the last durable record.
    private(set) var last: UInt64
    private(set) var durable: UInt64
    /// The number of bytes written to the log since the last snapshot.
    var bytesSinceSnapshot = 0
    private(set) var unwrittenBytes = 0
    private(set) var syncs: UInt64 = 0
    /// Whether a preallocated segment exists under the name `spare`.
    var isSpareReady = false
    /// Whether a write has failed for lack of space and is waiting to be retried.
    private(set) var isStuck = false
    private var isRetrying = false
    /// Whether the next job must sync the log, regardless of the fsync policy.
    var isSyncWanted = false

    private var highestNumber: UInt64
    private var pending: [(type: UInt8, payload: [UInt8], checksum: UInt32?)] = []
    private var given: UInt64
    private var flight: InFlightJob?
    private var unsyncedSince: MonotonicTime?

    /// The disk job in progress.
    private struct InFlightJob {
        var operations: [DiskOperation] = []
        var through: UInt64
        var syncs = false
        /// If this job starts a new segment file, it syncs the previous one. This is the last log record that the sync makes durable.
        var closed: UInt64 = 0
        var frameBytes = 0
        var segment: StateLogSegment?
        var end: Int?
    }

    init(configuration: StateLogConfiguration, recovered: StateLogRecovery.RecoveredLog) {
        self.configuration = configuration
        segments = recovered.segments
        end = recovered.end
        last = recovered.next - 1
        durable = last
        given = last
        highestNumber = recovered.highestNumber
    }

    /// Whether a job that syncs records is in progress.
    var isSyncing: Bool { !isStuck && flight?.syncs == true }
    /// Whether the job in progress neither syncs nor starts a segment, and no other records are waiting.
    var isOnlyWriting: Bool {
        guard let flight, pending.isEmpty, !isStuck else { return false }
        return !flight.syncs && flight.segment == nil
    }
    var isIdle: Bool { flight == nil && pending.isEmpty }
    /// Whether all appended records are durable, a segment is open, and no job is in progress.
    var isFullyDurable: Bool { isIdle && durable == last && end != nil }

    mutating func append(_ payload: [UInt8], type: UInt8, checksum: UInt32?) -> UInt64 {
        pending.append((type, payload, checksum))
        unwrittenBytes += StateFileFrame.encodedSize(payloadSize: payload.count)
        last += 1
        return last
    }

    /// The time at which the `interval` fsync policy requires the next sync, or nil if none is pending.
    var syncDeadline: MonotonicTime? {
        guard case .interval(let duration) = configuration.fsync, flight == nil else { return nil }
        return unsyncedSince.map { $0 + duration }
    }

    // MARK: Building disk jobs

    /// Returns the next batch of disk operations. Returns nil if there is nothing to do, or a batch is in progress. Also returns
    /// nil if the log needs a new segment, and the preallocated file for it isn't ready.
    mutating func nextJob(at now: MonotonicTime) -> [DiskOperation]? {
        guard flight == nil else { return nil }
        var flight = InFlightJob(through: given)
        let needed = pending.first.map { StateFileFrame.encodedSize(payloadSize: $0.payload.count) } ?? 0
        if needsNewSegment(forBytes: needed) {
            guard isSpareReady else { return nil }
            beginSegment(for: needed, &flight)
        }
        addPendingFrameWrites(to: &flight)
        if given > durable || !flight.operations.isEmpty, syncIsDue(at: now),
            let file = currentSegmentFile(flight)
        {
            flight.operations.append(.sync(file: file))
            flight.syncs = true
            isSyncWanted = false
        }
        guard !flight.operations.isEmpty else { return nil }
        self.flight = flight
        return flight.operations
    }

    private func needsNewSegment(forBytes bytes: Int) -> Bool {
        guard let end, let segment = segments.last else { return true }
        return bytes > segment.size - end
    }

    private func currentSegmentFile(_ flight: InFlightJob) -> String? {
        flight.segment?.file ?? (end == nil ? nil : segments.last?.file)
    }

    private func syncIsDue(at now: MonotonicTime) -> Bool {
        if isSyncWanted { return true }
        switch configuration.fsync {
        case .always: return true
        case .interval(let duration): return unsyncedSince.map { $0 + duration <= now } ?? false
        case .none: return false
        }
    }

    /// Turns the preallocated spare file into the log's next segment. The previous segment is synced first, because the new
    /// segment's header records where the previous one ended.
    private mutating func beginSegment(for bytes: Int, _ flight: inout InFlightJob) {
        if end != nil, let old = segments.last {
            flight.operations.append(.sync(file: old.file))
            flight.closed = given
        }
        let sector = StateLogSegment.sectorBytes
        let needed = (sector + bytes + sector - 1) / sector * sector
        let size = max(configuration.segmentBytes, needed)
        let spare = StateFileName.spare.name
        if size > configuration.segmentBytes {
            flight.operations.append(.preallocate(file: spare, size: size))
        }
        highestNumber += 1
        let header = StateFileHeader(
            kind: .segment, size: UInt64(size), group: configuration.group, number: highestNumber,
            sequence: given + 1)
        let segment = StateLogSegment(header: header)
        let rest = [UInt8](repeating: 0, count: sector - StateFileHeader.bytes)
        flight.operations += [
            .write(file: spare, offset: 0, header.encoded() + rest), .sync(file: spare),
            .rename(from: spare, to: segment.file), .syncDirectory,
        ]
        flight.segment = segment
        flight.end = sector
        isSpareReady = false
    }

    /// Adds a write of as many pending frames as fit in the segment and in one batch.
    private mutating func addPendingFrameWrites(to flight: inout InFlightJob) {
        guard let segment = flight.segment ?? segments.last, let start = flight.end ?? end else { return }
        var bytes: [UInt8] = []
        bytes.reserveCapacity(
            max(0, min(unwrittenBytes, segment.size - start, Limits.stateBatchBytesMaximum)))
        var count = 0
        for record in pending {
            let needed = StateFileFrame.encodedSize(payloadSize: record.payload.count)
            guard start + bytes.count + needed <= segment.size else { break }
            guard count == 0 || bytes.count + needed <= Limits.stateBatchBytesMaximum else { break }
            given += 1
            count += 1
            let frame = StateFileFrame(
                sequence: given, lag: UInt32(clamping: given - durable), type: record.type,
                payload: record.payload)
            if let checksum = record.checksum, needed > Limits.stateBatchBytesMaximum {
                // This log record exceeds the batch limit and has a precomputed checksum. Write it alone, without copying or
                // reading its payload.
                var offset = start
                for piece in frame.encodedPieces(seed: segment.seed, payloadChecksum: checksum)
                where !piece.isEmpty {
                    flight.operations.append(.write(file: segment.file, offset: offset, piece))
                    offset += piece.count
                }
                pending.removeFirst()
                flight.frameBytes = needed
                flight.through = given
                flight.end = offset
                return
            }
            frame.append(to: &bytes, seed: segment.seed)
        }
        guard count > 0 else { return }
        pending.removeFirst(count)
        flight.operations.append(.write(file: segment.file, offset: start, bytes))
        flight.frameBytes = bytes.count
        flight.through = given
        flight.end = start + bytes.count
    }

    // MARK: Handling the results of disk operations

    /// Handles the outcome of the job in progress.
    ///
    /// - Returns: nil on success. After a `noSpace` failure the job is retried later; any other failure is fatal.
    mutating func handleJobOutcome(_ outcome: DiskJobOutcome, at now: MonotonicTime) -> DiskFailure? {
        guard var flight else { return nil }
        if let failure = outcome.failure {
            let failed = flight.operations.dropFirst(outcome.answers.count).first
            if case .sync? = failed { return DiskFailure(.failed, detail: failure.detail) }
            guard failure.kind == .noSpace else { return failure }
            // Retry only the remaining operations, unless the job starts a new segment and hasn't renamed the spare file yet. In
            // that case retry the whole job, because the spare file may have been replaced by then.
            let done = flight.operations[..<outcome.answers.count]
            if flight.segment == nil || done.contains(where: \.isRename) {
                flight.operations.removeFirst(done.count)
            }
            self.flight = flight
            isStuck = true
            isRetrying = false
            return failure
        }
        self.flight = nil
        if let segment = flight.segment {
            segments.append(segment)
            if isRetrying { isSpareReady = false }
        }
        isStuck = false
        isRetrying = false
        if let end = flight.end { self.end = end }
        unwrittenBytes -= flight.frameBytes
        bytesSinceSnapshot += flight.frameBytes
        durable = max(durable, flight.closed)
        if flight.syncs {
            syncs += 1
            durable = flight.through
            unsyncedSince = nil
        } else if unsyncedSince == nil, durable < flight.through {
            unsyncedSince = now
        }
        return nil
    }

    /// Returns the remaining operations of the job that failed for lack of space, or nil if no retry is needed.
    mutating func beginRetryAfterDiskFull() -> [DiskOperation]? {
        guard isStuck, !isRetrying, let flight else { return nil }
        isRetrying = true
        return flight.operations
    }

    // MARK: Compaction

    /// Drops the segments that hold no record after `sequence`, oldest first.
    ///
    /// - Parameter recycles: whether one of them may become the spare segment.
    /// - Returns: the operations that remove the files, and whether one becomes the spare.
    mutating func dropSegments(through sequence: UInt64, recyclingOne recycles: Bool) -> (
        [DiskOperation], Bool
    ) {
        var operations: [DiskOperation] = []
        var isRecycled = !recycles
        while segments.count > 1, segments[1].first <= sequence &+ 1 {
            let segment = segments.removeFirst()
            if !isRecycled, segment.size == configuration.segmentBytes {
                isRecycled = true
                operations.append(.rename(from: segment.file, to: StateFileName.spare.name))
            } else {
                operations.append(.remove(file: segment.file))
            }
        }
        return (operations, recycles && isRecycled)
    }
}

extension DiskOperation {
    fileprivate var isRename: Bool {
        if case .rename = self { true } else { false }
    }
}
