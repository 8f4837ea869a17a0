// Writes an instance's flow record file, with its hash chain, signatures and rotation.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// An instance's flow record file, with its hash chain and rotated files.
///
/// Each line ends with `chain`: the BLAKE2b-256 of the line up to that member, keyed with the previous line's `chain` (32 zero
/// bytes for the first). Changing or removing a line invalidates all later lines.
struct FlowRecordFileAppender {
    /// The result of a write.
    struct WriteResult {
        /// The number of records, counted from the first, that were written.
        var written = 0
        /// The number of lines written, including signatures and gap markers.
        var lines = 0
        var signatures = 0
        var isGapWritten = false
        var areRemovalsWritten = false
        /// Whether the file became full and was rotated.
        var hasRotated = false
        /// The error that prevented the remaining records from being written.
        var failure: SystemError?
    }

    private let path: String
    private let fileBytes: Int
    private var descriptor: Int32 = -1
    private var size = 0
    private var chain = [UInt8](repeating: 0, count: 32)

    /// Creates a writer for the file at `path`, which is rotated when it reaches `fileBytes`.
    init(path: String, fileBytes: Int = Limits.recordFileBytesMaximum) {
        self.path = path
        self.fileBytes = fileBytes
    }

    /// Writes the records, then the marker for lost records (`gap`) and the notes about removed records, adding any signatures
    /// that are due.
    ///
    /// - Parameter isLast: whether the sidecar is exiting. The final signature then says so.
    mutating func write(
        _ records: [FlowRecord], gap: FlowRecordGap? = nil, removals: [RemovedFlowRecordsSummary] = [],
        signer: inout FlowLogSigner, isLast: Bool = false, at now: Now
    ) -> WriteResult {
        var outcome = WriteResult()
        do throws(SystemError) {
            repeat {
                try openIfNeeded()
                try writeRecordsThatFit(
                    records[outcome.written...], gap: gap, removals: removals, signer: &signer,
                    isSidecarExiting: isLast, at: now, result: &outcome)
            } while outcome.written < records.count || gap != nil && !outcome.isGapWritten
                || !outcome.areRemovalsWritten
        } catch { outcome.failure = error }
        return outcome
    }

    mutating func close() {
        if descriptor >= 0 { Glibc.close(descriptor) }
        descriptor = -1
    }

    /// Writes as many records as fit in the current file, with a single system call.
    private mutating func writeRecordsThatFit(
        _ records: ArraySlice<FlowRecord>, gap: FlowRecordGap?, removals: [RemovedFlowRecordsSummary],
        signer: inout FlowLogSigner, isSidecarExiting isLast: Bool, at now: Now,
        result outcome: inout WriteResult
    ) throws(SystemError) {
        var lines = FlowRecordBatch(
            chain: chain, signer: signer, now: now,
            capacity: (records.count + 1) * FlowRecordFileAppender.expectedLineBytes)
        var batch = WriteResult()
        for record in records {
            guard size + lines.byteCount < fileBytes else { break }
            lines.add(record)
            batch.written += 1
        }
        let isAll = batch.written == records.count
        if isAll, let gap {
            lines.add(gap)
            batch.isGapWritten = true
        }
        if isAll { for removal in removals { lines.add(removal) } }
        let isFull = size + lines.byteCount >= fileBytes
        // Record the last hash of the oldest file, which rotation is about to delete, so that the lines after it can still be verified.
        if isFull,
            let end = FlowRecordFileAppender.lastChainHash(
                inRotatedFile: "\(path).\(Limits.recordFilesMaximum - 1)")
        {
            lines.addOldestFileDeletedLine(lastChainHash: end)
        }
        lines.addSignatureIfNeeded(isSidecarExiting: isLast && isAll, isFileFull: isFull)
        if lines.count > 0 {
            try append(lines.bytes)
            chain = lines.chain
            signer = lines.signer
        }
        outcome.written += batch.written
        outcome.isGapWritten = batch.isGapWritten
        outcome.areRemovalsWritten = isAll
        outcome.lines += lines.count
        outcome.signatures += lines.signatures
        if size >= fileBytes {
            rotate()
            outcome.hasRotated = true
        }
    }

    private mutating func append(_ bytes: ArraySlice<UInt8>) throws(SystemError) {
        let written = bytes.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress, $0.count) }
        guard written == bytes.count else {
            let failure = SystemError("write(\(path))", code: written < 0 ? errno : ENOSPC)
            // Truncate the partial write, because half a line would corrupt the file for readers.
            ftruncate(descriptor, off_t(size))
            throw failure
        }
        size += written
    }

    private static let expectedLineBytes = 1024

    // MARK: Files

    private mutating func openIfNeeded() throws(SystemError) {
        guard descriptor < 0 else { return }
        try FlowRecordFileAppender.createParentDirectories(of: path)
        let file = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw SystemError("open(\(path))") }
        descriptor = file
        // Lock the file, so that other sidecars' cleanup doesn't delete it.
        flock(file, LOCK_SH | LOCK_NB)
        size = max(0, Int(lseek(file, 0, SEEK_END)))
        if size == 0 {
            chain = FlowRecordFileAppender.lastChainHash(inRotatedFile: path + ".1") ?? chain
        } else {
            let end = FlowRecordFileAppender.readLastChainHash(of: file, size: size)
            chain = end.chain ?? chain
            // Terminate a partially written line and leave it in place. The hash chain continues from the line before it.
            if end.isTorn, Glibc.write(file, "\n", 1) == 1 { size += 1 }
        }
    }

    /// Renames `PATH` to `PATH.1` and so on, overwriting the oldest file.
    private mutating func rotate() {
        close()
        for number in stride(from: Limits.recordFilesMaximum - 1, to: 0, by: -1) {
            let older = "\(path).\(number)"
            rename(number == 1 ? path : "\(path).\(number - 1)", older)
        }
    }

    static func createParentDirectories(of path: String) throws(SystemError) {
        let directory = path.split(separator: "/").dropLast()
        var prefix = ""
        for part in directory {
            prefix += "/" + part
            guard mkdir(prefix, 0o700) == 0 || errno == EEXIST || errno == EACCES || errno == EROFS else {
                throw SystemError("mkdir(\(prefix))")
            }
        }
    }

    /// Returns the last chain hash in a rotated file, or nil if the file is missing or has no valid last line.
    private static func lastChainHash(inRotatedFile path: String) -> [UInt8]? {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { Glibc.close(file) }
        return readLastChainHash(of: file, size: max(0, Int(lseek(file, 0, SEEK_END)))).chain
    }

    /// Returns the chain hash of the last complete line, and whether a partial line follows it, as after a power failure.
    private static func readLastChainHash(of file: Int32, size: Int) -> (chain: [UInt8]?, isTorn: Bool) {
        let wanted = min(size, tailBytes)
        var bytes = [UInt8](repeating: 0, count: wanted)
        guard wanted > 0, pread(file, &bytes, wanted, off_t(size - wanted)) == wanted else {
            return (nil, false)
        }
        let isTorn = bytes.last != UInt8(ascii: "\n")
        guard let newline = bytes.lastIndex(of: UInt8(ascii: "\n")) else { return (nil, isTorn) }
        let line = bytes[..<newline]
        guard line.suffix(2).elementsEqual("\"}".utf8) else { return (nil, isTorn) }
        let chain = [UInt8](hex: String(decoding: line.dropLast(2).suffix(64), as: UTF8.self))
        return (chain?.count == 32 ? chain : nil, isTorn)
    }

    /// How many bytes at a file's end are read to find its last complete line. The value exceeds the length of two lines.
    private static let tailBytes = 65_536
}
