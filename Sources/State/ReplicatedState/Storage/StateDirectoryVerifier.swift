// Reads and checks the log's segments and snapshots in a state's directory without changing anything, for `mesh state verify`.

package struct StateVerificationReport: Hashable, Sendable {
    package struct File: Hashable, Sendable {
        package var name: String
        package var bytes: Int
        /// The range of records in the file, or nil if it has none. For a snapshot, both bounds are the last record that it includes.
        package var records: ClosedRange<UInt64>?
        /// The number of intact frames in the file.
        package var frames: UInt64 = 0
        /// The reason why reading stopped after `frames` frames, or nil if the file is intact.
        package var fault: String?
    }

    package var group: StateGroupID?
    package var files: [File] = []
    /// The names of unrelated files, and of damaged files that are kept under another name.
    package var others: [String] = []
    package var wasClosedInOrder = false
    /// The reason why the log doesn't open. Nil if it opens, or if no segment or snapshot has a valid header.
    package var refusal: StateLogError?
    package var opening: StateLogOpenResult?
}

/// The contents of a state store's log: a snapshot, and the records that were written after the snapshot.
package struct StateLogContents: Sendable {
    package struct LogRecord: Hashable, Sendable {
        package var sequence: UInt64
        package var type: UInt8
        package var payload: [UInt8]

        package init(sequence: UInt64, type: UInt8, payload: [UInt8]) {
            self.sequence = sequence
            self.type = type
            self.payload = payload
        }
    }

    package var group: StateGroupID
    package var chunks: [[UInt8]] = []
    package var records: [LogRecord] = []

    package init(group: StateGroupID) { self.group = group }
}

package struct StateDirectoryVerifier {
    private let perform: (DiskOperation) throws(DiskFailure) -> DiskOperationResult
    private var report = StateVerificationReport()

    private init(_ perform: @escaping (DiskOperation) throws(DiskFailure) -> DiskOperationResult) {
        self.perform = perform
    }

    /// Checks the log's segments and snapshots in a state's directory. `perform` executes disk operations, and is given only
    /// lists and reads.
    package static func verifyDirectory(
        using perform: @escaping (DiskOperation) throws(DiskFailure) -> DiskOperationResult
    ) throws(DiskFailure) -> StateVerificationReport {
        var verifier = StateDirectoryVerifier(perform)
        guard case .files(let files) = try perform(.list) else { return verifier.report }
        for file in files.sorted(by: { $0.name < $1.name }) { verifier.verify(file) }
        if let group = verifier.report.group { verifier.dryRunRecovery(group) }
        return verifier.report
    }

    /// Reads the contents for an export, without changing any file.
    package static func readContents(
        using perform: @escaping (DiskOperation) throws(DiskFailure) -> DiskOperationResult
    ) throws(StateLogError) -> StateLogContents {
        let report: StateVerificationReport
        do { report = try StateDirectoryVerifier.verifyDirectory(using: perform) } catch {
            throw .disk(error)
        }
        guard let group = report.group else {
            throw .disk(DiskFailure(.failed, detail: "the directory contains no state"))
        }
        var (verifier, contents) = (StateDirectoryVerifier(perform), StateLogContents(group: group))
        verifier.dryRunRecovery(group) { effect in
            switch effect {
            case .chunk(let chunk): contents.chunks.append(chunk)
            case .forget: contents = StateLogContents(group: group)
            case .record(let sequence, let type, let payload):
                contents.records.append(.init(sequence: sequence, type: type, payload: payload))
            default: break
            }
        }
        if let refusal = verifier.report.refusal { throw refusal }
        return contents
    }

    private mutating func verify(_ file: DiskFileInfo) {
        switch StateFileName(name: file.name) {
        case .segment(let number)?:
            verifyHeaderAndFrames(in: file, from: StateLogSegment.sectorBytes) {
                $0.kind == .segment && $0.number == number
            }
        case .snapshot(let sequence)?:
            verifyHeaderAndFrames(in: file, from: StateFileHeader.bytes) {
                $0.kind == .snapshot && $0.sequence == sequence
            }
        case .clean?: report.wasClosedInOrder = readHeader(of: file.name)?.kind == .clean
        case .spare?, .unfinishedSnapshot?, .unfinishedClean?: break
        case .damaged?, nil: report.others.append(file.name)
        }
    }

    private func readHeader(of file: String) -> StateFileHeader? {
        guard
            case .bytes(let bytes)? = try? perform(
                .read(file: file, offset: 0, count: StateFileHeader.bytes))
        else { return nil }
        return StateFileHeader(bytes)
    }

    private mutating func verifyHeaderAndFrames(
        in file: DiskFileInfo, from start: Int, isExpectedHeader isOwn: (StateFileHeader) -> Bool
    ) {
        var result = StateVerificationReport.File(name: file.name, bytes: file.size)
        defer { report.files.append(result) }
        guard let header = readHeader(of: file.name), isOwn(header) else {
            result.fault = "invalid header"
            return
        }
        report.group = report.group ?? header.group
        var reader = FrameReader(file: file.name, seed: header.seed, from: start, to: file.size)
        let isSnapshot = header.kind == .snapshot
        var next = isSnapshot ? 0 : header.sequence
        var isEnded = false
        while true {
            switch reader.nextFrame(expectedSequence: next) {
            case .frame(let frame):
                result.frames += 1
                next &+= 1
                isEnded = frame.type == StateFileFrame.endType
                if isEnded, reader.offset == reader.end { break }
                continue
            case .needsMore:
                if case .bytes(let bytes)? = try? perform(reader.nextReadOperation) {
                    _ = reader.appendAndTakeConsumedBytes(bytes)
                    continue
                }
                result.fault = "read error at byte \(reader.offset)"
            case .invalid, .end: break
            }
            break
        }
        if isSnapshot {
            result.records = header.sequence...header.sequence
            if !isEnded {
                result.fault = result.fault ?? "chunk \(next) isn't valid, at byte \(reader.offset)"
            }
        } else if next > header.sequence {
            result.records = header.sequence...(next &- 1)
        }
        if !isSnapshot, result.fault == nil {
            result.fault = tailFaultDescription(after: reader, missingSequence: next)
        }
    }

    /// Checks the bytes after the last valid record of a log file, and returns a description of any fault. Zeros, and old data in
    /// a reused file, aren't faults.
    private func tailFaultDescription(after reader: FrameReader, missingSequence missing: UInt64) -> String? {
        var scan = LogTailScanner(
            file: reader.file, seed: reader.seed, from: reader.offset, to: reader.end, missing: missing)
        while true {
            switch scan.scanBufferedBytes() {
            case .needsMore:
                guard case .bytes(let bytes)? = try? perform(scan.nextReadOperation) else {
                    return "read error after byte \(reader.offset)"
                }
                scan.appendReadBytes(bytes)
            case .corrupt(let frame, let offset):
                return "record \(missing) isn't valid at byte \(reader.offset), "
                    + "and was durable when record \(frame.sequence) was written, at byte \(offset)"
            case .torn(let deadEnd):
                return deadEnd == reader.offset
                    ? nil
                    : "no valid data from byte \(reader.offset) on, consistent with an interrupted write"
            }
        }
    }

    /// Runs the sidecar's recovery as a dry run, skipping all operations that would change the disk.
    private mutating func dryRunRecovery(_ group: StateGroupID, _ visit: (StateLogEffect) -> Void = { _ in })
    {
        var recovery = StateLogRecovery(configuration: StateLogConfiguration(group: group))
        var effects: [StateLogEffect] = []
        var operations = recovery.initialDiskOperations()
        while true {
            switch recovery.advance(performOnlyReadOperations(operations), &effects) {
            case .perform(let next): operations = next
            case .opened(_, let opening):
                effects.forEach(visit)
                report.opening = opening
                return
            case .refused(let refusal):
                report.refusal = refusal
                return
            }
            effects.forEach(visit)
            effects = []
        }
    }

    private func performOnlyReadOperations(_ operations: [DiskOperation]) -> DiskJobOutcome {
        var outcome = DiskJobOutcome(job: DiskJobID(number: 0), answers: [])
        do {
            for operation in operations { outcome.answers.append(try performIfReadOnly(operation)) }
        } catch {
            outcome.failure = error
        }
        return outcome
    }

    private func performIfReadOnly(_ operation: DiskOperation) throws(DiskFailure) -> DiskOperationResult {
        switch operation {
        case .list, .read: try perform(operation)
        case .write, .preallocate, .sync, .rename, .remove, .syncDirectory: .done
        }
    }
}
