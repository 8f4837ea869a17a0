// Recovers a state from its directory when the log is opened.
//
// Theory of operation
//
//   The newest intact snapshot covers all records up to its sequence number S, and the segments hold the rest. A segment's header
//   names its first record. The previous segment must hold every record before that one, because it was synced before the header
//   was written. So only the last segment may end in a write that a crash interrupted.
//
//   In the last segment, the log ends at the first invalid frame, unless a later frame proves otherwise. Each frame states which
//   records were durable when it was written. A valid frame written after the missing record became durable proves that durable
//   data was lost, and the log doesn't open. Without such proof, the remaining frames count as a write that a crash interrupted.
//   They are overwritten with zeros, so that they can't be mistaken for the continuation of later writes.
//
//   After a clean shutdown, the marker file records where the log ends, and a shorter log is damaged. The marker is durably
//   removed before the log accepts a record.
//
//   After an unclean shutdown, the valid part of the last segment is rewritten in place and synced. If its last sync failed, the
//   kernel may show pages that never reached the disk.

import Primitives

struct StateLogRecovery {
    enum NextAction {
        case perform([DiskOperation])
        case opened(RecoveredLog, StateLogOpenResult)
        case refused(StateLogError)
    }

    /// The state from which the writer continues.
    struct RecoveredLog: Equatable {
        var segments: [StateLogSegment] = []
        /// The offset at which writing continues in the last segment, or nil if a new segment must be started.
        var end: Int?
        var next: UInt64 = 1
        var snapshot: UInt64 = 0
        var snapshotBytes = 0
        /// The snapshots that a newer one supersedes.
        var olderSnapshots: [UInt64] = []
        var highestNumber: UInt64 = 0
    }

    private enum RecoveryStep {
        case listing
        case headers([StateFileName])
        case snapshot(FrameReader, chunks: UInt64)
        case segment(FrameReader, cursor: UInt64, limit: UInt64?)
        case tail(LogTailScanner)
        case finishing
    }

    private struct SegmentFile {
        var number: UInt64
        var segment: StateLogSegment?
        var file: String { StateFileName.segment(number).name }
    }

    private let configuration: StateLogConfiguration
    private var step = RecoveryStep.listing
    private var sizes: [String: Int] = [:]
    private var unreadable: Set<String> = []
    private var marker: StateFileHeader?
    private var entries: [SegmentFile] = []
    /// The index in `entries` of the segment being read.
    private var index = 0
    /// The snapshots not yet used or rejected, with their sequence numbers and headers, oldest first.
    private var snapshots: [(sequence: UInt64, header: StateFileHeader?)] = []
    private var damagedFiles: [String] = []
    private var snapshotDamage: StateFileDamage?
    private var damage: StateFileDamage?
    private var found = RecoveredLog()
    private var tornBytes = 0
    /// The disk operations to perform before the log is opened.
    private var repairs: [DiskOperation] = []

    init(configuration: StateLogConfiguration) { self.configuration = configuration }

    mutating func initialDiskOperations() -> [DiskOperation] { [.list] }

    /// Advances recovery with the outcome of the most recently requested disk job.
    mutating func advance(_ outcome: DiskJobOutcome, _ effects: inout [StateLogEffect]) -> NextAction {
        if let failure = outcome.failure {
            return handleDiskFailure(failure, at: outcome.answers.count, &effects)
        }
        switch step {
        case .listing: return requestFileHeaderReads(directoryListing: outcome.answers)
        case .headers(let files):
            if let refusal = classifyFiles(files, outcome.answers) { return .refused(refusal) }
            return readSnapshot(&effects)
        case .snapshot(var reader, let chunks):
            _ = reader.appendAndTakeConsumedBytes(outcome.lastBytes)
            return continueReadingSnapshot(reader, chunks: chunks, &effects)
        case .segment(var reader, let cursor, let limit):
            let taken = reader.appendAndTakeConsumedBytes(outcome.lastBytes)
            var writes: [DiskOperation] = []
            if rewritesCurrentSegment, !taken.bytes.isEmpty {
                writes = [.write(file: reader.file, offset: taken.offset, taken.bytes)]
            }
            return continueReadingSegment(reader, cursor: cursor, limit: limit, writes, &effects)
        case .tail(var scan):
            scan.appendReadBytes(outcome.lastBytes)
            return continueTailScan(scan)
        case .finishing: return .opened(found, openResult)
        }
    }

    /// Whether recovery writes the current segment back to disk while reading it. Recovery does so for the last segment, unless
    /// the marker file of a clean shutdown shows that the segment was synced.
    private var rewritesCurrentSegment: Bool { marker == nil && index == entries.count - 1 }

    private var openResult: StateLogOpenResult {
        StateLogOpenResult(
            isNew: entries.isEmpty && found.snapshot == 0 && damage == nil && snapshotDamage == nil,
            isClean: marker != nil && damage == nil, last: found.next - 1, tornBytes: tornBytes,
            damage: damage)
    }
}

// MARK: - Scanning the directory

extension StateLogRecovery {
    private mutating func requestFileHeaderReads(directoryListing answers: [DiskOperationResult])
        -> NextAction
    {
        if case .files(let files)? = answers.first {
            for file in files { sizes[file.name] = file.size }
        }
        let files = sizes.keys.sorted().compactMap(StateFileName.init(name:)).filter { file in
            switch file {
            case .segment, .snapshot, .clean: !unreadable.contains(file.name)
            case .spare, .unfinishedSnapshot, .unfinishedClean, .damaged: false
            }
        }
        step = .headers(files)
        return .perform(files.map { .read(file: $0.name, offset: 0, count: StateFileHeader.bytes) })
    }

    /// Classifies the directory's files by name and header. Returns an error if a file belongs to another group of replicas.
    /// Numbers in file names have a fixed width, so sorting by name also sorts by number.
    private mutating func classifyFiles(_ files: [StateFileName], _ answers: [DiskOperationResult])
        -> StateLogError?
    {
        var headers: [String: StateFileHeader] = [:]
        for (file, answer) in zip(files, answers) {
            guard case .bytes(let bytes) = answer, let header = StateFileHeader(bytes) else { continue }
            guard header.group == configuration.group else {
                return .foreignGroup(file: file.name, header.group)
            }
            headers[file.name] = header
        }
        for name in sizes.keys.sorted() {
            let header = headers[name]
            switch StateFileName(name: name) {
            case .segment(let number)?:
                let isOwn = header?.kind == .segment && header?.number == number
                entries.append(
                    SegmentFile(number: number, segment: isOwn ? header.map(StateLogSegment.init) : nil))
                found.highestNumber = max(found.highestNumber, number)
            case .snapshot(let sequence)?:
                let isOwn = header?.kind == .snapshot && header?.sequence == sequence
                snapshots.append((sequence, isOwn ? header : nil))
            case .clean?:
                if header?.kind == .clean { marker = header }
                repairs.append(.remove(file: name))
            case .unfinishedSnapshot?, .unfinishedClean?: repairs.append(.remove(file: name))
            case .damaged(let name)?:
                if case .segment(let number)? = StateFileName(name: name) {
                    found.highestNumber = max(found.highestNumber, number)
                }
            case .spare?, nil: break
            }
        }
        return nil
    }

    /// Handles a failed disk operation. An I/O error in reading a header, a snapshot or a segment that isn't being rewritten
    /// counts as damage at that position. Any other failure prevents the log from opening.
    private mutating func handleDiskFailure(
        _ failure: DiskFailure, at operation: Int, _ effects: inout [StateLogEffect]
    ) -> NextAction {
        guard failure.kind != .barred, failure.kind != .exhausted else { return .refused(.disk(failure)) }
        switch step {
        case .headers(let files) where operation < files.count:
            unreadable.insert(files[operation].name)
            return requestFileHeaderReads(directoryListing: [])
        case .snapshot(let reader, _): return rejectSnapshot(reader.offset, failure.detail, &effects)
        case .segment(let reader, let cursor, _) where !rewritesCurrentSegment:
            return handleDamage(reader.file, reader.offset, cursor, failure.detail)
        case .listing, .headers, .segment, .tail, .finishing: return .refused(.disk(failure))
        }
    }
}

// MARK: - Snapshots

extension StateLogRecovery {
    private mutating func readSnapshot(_ effects: inout [StateLogEffect]) -> NextAction {
        guard let newest = snapshots.last else { return readLog(&effects) }
        let file = StateFileName.snapshot(newest.sequence).name
        guard let header = newest.header else {
            return rejectSnapshot(0, "invalid header", &effects)
        }
        let reader = FrameReader(
            file: file, seed: header.seed, from: StateFileHeader.bytes, to: sizes[file] ?? 0)
        return continueReadingSnapshot(reader, chunks: 0, &effects)
    }

    private mutating func continueReadingSnapshot(
        _ reader: FrameReader, chunks: UInt64, _ effects: inout [StateLogEffect]
    ) -> NextAction {
        var reader = reader
        var chunks = chunks
        while true {
            switch reader.nextFrame(expectedSequence: chunks) {
            case .frame(let frame) where frame.type == StateFileFrame.chunkType:
                effects.append(.chunk(frame.payload))
                chunks += 1
            case .frame(let frame):
                guard frame.type == StateFileFrame.endType, reader.offset == reader.end else {
                    return rejectSnapshot(reader.offset, "missing or misplaced end marker", &effects)
                }
                let sequence = snapshots.removeLast().sequence
                found.snapshot = sequence
                found.snapshotBytes = reader.end
                found.olderSnapshots = snapshots.map(\.sequence)
                found.next = sequence &+ 1
                return readLog(&effects)
            case .needsMore:
                step = .snapshot(reader, chunks: chunks)
                return .perform([reader.nextReadOperation])
            case .invalid, .end:
                return rejectSnapshot(reader.offset, "chunk \(chunks) isn't valid", &effects)
            }
        }
    }

    /// Rejects a damaged snapshot and tries the next older one, which suffices if the log still reaches back to it.
    private mutating func rejectSnapshot(
        _ offset: Int, _ reason: String, _ effects: inout [StateLogEffect]
    ) -> NextAction {
        let sequence = snapshots.removeLast().sequence
        let file = StateFileName.snapshot(sequence).name
        let damage = StateFileDamage(file: file, offset: offset, sequence: sequence, reason: reason)
        snapshotDamage = snapshotDamage ?? damage
        damagedFiles.append(file)
        effects.append(.forget)
        return readSnapshot(&effects)
    }
}

// MARK: - Reading segments

extension StateLogRecovery {
    private mutating func readLog(_ effects: inout [StateLogEffect]) -> NextAction {
        while index < entries.count {
            let following = entries[(index + 1)...].lazy.compactMap(\.segment).first?.first
            if let following, following <= found.next {
                index += 1
                continue
            }
            let entry = entries[index]
            guard let segment = entry.segment else {
                return handleDamage(entry.file, 0, found.next, "invalid header")
            }
            guard segment.first <= found.next else {
                return handleDamage(
                    entry.file, 0, found.next, "the records before \(segment.first) are missing")
            }
            return readSegment(segment, limit: following, &effects)
        }
        if let snapshotDamage, found.snapshot == 0, entries.isEmpty { return handleDamage(snapshotDamage) }
        if entries.isEmpty, found.snapshot > 0, marker?.number != 0 {
            return handleDamage(StateFileName.segmentPrefix, 0, found.next, "the log has no segments")
        }
        return finishRecovery()
    }

    private mutating func readSegment(
        _ segment: StateLogSegment, limit: UInt64?, _ effects: inout [StateLogEffect]
    ) -> NextAction {
        let isLast = index == entries.count - 1
        var end = sizes[segment.file] ?? 0
        if isLast, let marker {
            guard marker.number == segment.number, Int(clamping: marker.size) <= end else {
                return handleDamage(
                    segment.file, end, found.next, "the log previously extended to segment \(marker.number)")
            }
            end = Int(clamping: marker.size)
        }
        let reader = FrameReader(
            file: segment.file, seed: segment.seed, from: StateLogSegment.sectorBytes, to: end)
        var writes: [DiskOperation] = []
        if rewritesCurrentSegment {
            let header = StateFileHeader(
                kind: .segment, size: UInt64(segment.size), group: configuration.group,
                number: segment.number, sequence: segment.first)
            writes = [.write(file: segment.file, offset: 0, header.encoded())]
        }
        return continueReadingSegment(reader, cursor: segment.first, limit: limit, writes, &effects)
    }

    private mutating func continueReadingSegment(
        _ reader: FrameReader, cursor: UInt64, limit: UInt64?, _ writes: [DiskOperation],
        _ effects: inout [StateLogEffect]
    ) -> NextAction {
        var reader = reader
        var cursor = cursor
        while cursor != limit {
            switch reader.nextFrame(expectedSequence: cursor) {
            case .frame(let frame):
                if cursor >= found.next {
                    effects.append(.record(sequence: cursor, type: frame.type, payload: frame.payload))
                    found.next = cursor &+ 1
                }
                cursor &+= 1
            case .needsMore:
                step = .segment(reader, cursor: cursor, limit: limit)
                return .perform(writes + [reader.nextReadOperation])
            case .invalid, .end:
                return handleEndOfSegmentData(reader, cursor: cursor, writes, &effects)
            }
        }
        index += 1
        return readLog(&effects)
    }

    /// Handles a segment whose valid data ends at `reader.offset`, before the record numbered `cursor`. If a later segment
    /// exists, the log is damaged. Otherwise this may just be the end of the log.
    private mutating func handleEndOfSegmentData(
        _ reader: FrameReader, cursor: UInt64, _ writes: [DiskOperation], _ effects: inout [StateLogEffect]
    ) -> NextAction {
        guard index == entries.count - 1 else {
            if entries[index + 1].segment == nil {
                return handleDamage(entries[index + 1].file, 0, cursor, "invalid header")
            }
            return handleDamage(reader.file, reader.offset, cursor, "the record isn't valid")
        }
        found.end = cursor == found.next ? reader.offset : nil
        if let marker {
            guard marker.sequence == cursor &- 1, reader.offset == reader.end else {
                return handleDamage(
                    reader.file, reader.offset, cursor,
                    "the log was closed cleanly after record \(marker.sequence)")
            }
            return finishRecovery()
        }
        // Recovery writes the last segment back in place, and the frames from the most recent read are still unwritten. Get their
        // raw bytes by appending an empty array to the reader.
        var reader = reader
        let taken = reader.appendAndTakeConsumedBytes([])
        repairs.append(.write(file: reader.file, offset: taken.offset, taken.bytes))
        let scan = LogTailScanner(
            file: reader.file, seed: reader.seed, from: reader.offset, to: reader.end, missing: cursor)
        step = .tail(scan)
        return .perform(writes + [scan.nextReadOperation])
    }

    private mutating func continueTailScan(_ scan: LogTailScanner) -> NextAction {
        var scan = scan
        switch scan.scanBufferedBytes() {
        case .needsMore:
            step = .tail(scan)
            return .perform([scan.nextReadOperation])
        case .corrupt(let frame, let offset):
            return handleDamage(
                scan.file, scan.from, scan.missing,
                "record \(frame.sequence), at byte \(offset), was written after the"
                    + " damaged record was synced")
        case .torn(let deadEnd):
            tornBytes = deadEnd - scan.from
            // Also zero the invalid frame's header. If a read error made the frame look invalid, it could otherwise appear valid later.
            let end = min(max(deadEnd, scan.from + StateFileFrame.headBytes), sizes[scan.file] ?? 0)
            repairs += zeroFillOperations(scan.file, from: scan.from, to: end)
            repairs.append(.sync(file: scan.file))
            return finishRecovery()
        }
    }

    private func zeroFillOperations(_ file: String, from: Int, to end: Int) -> [DiskOperation] {
        stride(from: from, to: end, by: Limits.stateReadBytes).map { offset in
            let count = min(Limits.stateReadBytes, end - offset)
            return .write(file: file, offset: offset, [UInt8](repeating: 0, count: count))
        }
    }
}

// MARK: - Finishing recovery

extension StateLogRecovery {
    private mutating func handleDamage(
        _ file: String, _ offset: Int, _ sequence: UInt64, _ reason: String
    ) -> NextAction {
        handleDamage(
            snapshotDamage
                ?? StateFileDamage(
                    file: file, offset: offset, sequence: max(sequence, found.next), reason: reason))
    }

    /// Fails the recovery or, under `DamageRepairPolicy.keepPrefix`, keeps the records before the damage.
    private mutating func handleDamage(_ damage: StateFileDamage) -> NextAction {
        guard configuration.repair == .keepPrefix else { return .refused(.damaged(damage)) }
        self.damage = damage
        // Keep the segment file that is being read if it may contain log records from before the damaged position.
        let isPartlyKept = index < entries.count && (entries[index].segment?.first ?? .max) <= found.next
        let lost = index < entries.count ? entries[(index + (isPartlyKept ? 1 : 0))...].map(\.file) : []
        damagedFiles += lost
        entries.removeLast(lost.count)
        found.end = nil
        return finishRecovery()
    }

    private mutating func finishRecovery() -> NextAction {
        found.segments = entries.compactMap(\.segment)
        // Segments with unreadable headers are also renamed as damaged. Those segments aren't needed, because a newer snapshot or
        // segment supersedes them.
        damagedFiles += entries.filter { $0.segment == nil }.map(\.file)
        let renames = damagedFiles.map {
            DiskOperation.rename(from: $0, to: StateFileName.damaged($0).name)
        }
        step = .finishing
        return .perform(repairs + renames + [.syncDirectory])
    }
}

extension DiskJobOutcome {
    /// The bytes that the job's last operation has read.
    fileprivate var lastBytes: [UInt8] {
        guard case .bytes(let bytes)? = answers.last else { return [] }
        return bytes
    }
}
