// Builds a batch of lines for a flow record file.

import Identity
import Primitives
import SidecarProtocol
import Transport
import Workloads

/// Accumulates lines with their chain hashes and any signatures that are due. `FlowRecordFileAppender` adopts `chain` and `signer` only if
/// the batch is written successfully, and otherwise discards both.
struct FlowRecordBatch {
    private var lines: JSONWriter
    private(set) var chain: [UInt8]
    private(set) var signer: FlowLogSigner
    private(set) var count = 0
    private(set) var signatures = 0
    private let now: Now

    init(chain: [UInt8], signer: FlowLogSigner, now: Now, capacity: Int) {
        self.chain = chain
        self.signer = signer
        self.now = now
        lines = JSONWriter(capacity: capacity)
    }

    var bytes: ArraySlice<UInt8> { lines.bytes }
    var byteCount: Int { lines.count }

    mutating func add(_ record: FlowRecord) {
        signIfSignerRequests()
        addLine { record.write(to: &$0) }
        signer.recordLineWritten(at: now.monotonic)
    }

    mutating func add(_ gap: FlowRecordGap) {
        signIfSignerRequests()
        let time = now.wall
        addLine { line in
            line.member("time", time)
            line.member("event", "gap")
            line.member("cause", gap.cause.rawValue)
            line.member("lost", gap.lost)
            line.member("from", gap.from)
            line.member("until", gap.until)
        }
        signer.recordLineWritten(at: now.monotonic)
    }

    /// Adds a line stating that the flow records (connection logs) of instances that have exited were deleted.
    mutating func add(_ removal: RemovedFlowRecordsSummary) {
        signIfSignerRequests()
        let time = now.wall
        addLine { line in
            line.member("time", time)
            line.member("event", "removed")
            line.member("workload", removal.workload)
            line.member("instances", UInt64(removal.instances))
            line.member("bytes", removal.bytes)
            line.member("until", removal.until)
        }
        signer.recordLineWritten(at: now.monotonic)
    }

    /// Adds a line stating that this instance's oldest file is being deleted.
    ///
    /// - Parameter end: the chain hash of that file's last line.
    mutating func addOldestFileDeletedLine(lastChainHash end: [UInt8]) {
        signIfSignerRequests()
        let time = now.wall
        addLine { line in
            line.member("time", time)
            line.member("event", "cut")
            line.member("after", hex: end)
        }
        signer.recordLineWritten(at: now.monotonic)
    }

    /// Adds a line that signs the preceding lines if the sidecar is exiting, the file is full, or a signature is due.
    mutating func addSignatureIfNeeded(isSidecarExiting isLast: Bool, isFileFull isFull: Bool) {
        if isLast { return addSignatureLine(reason: .end) }
        if isFull { return addSignatureLine(reason: .rotation) }
        signIfSignerRequests()
        if let deadline = signer.deadline, deadline <= now.monotonic { addSignatureLine(reason: .periodic) }
    }

    private mutating func signIfSignerRequests() {
        if let mark = signer.dueSignature { addSignatureLine(reason: mark) }
    }

    private mutating func addSignatureLine(reason mark: FlowLogSignedStatement.SigningReason) {
        let certificates = signer.certificates
        guard let (statement, signature) = signer.signWrittenLines(reason: mark, chainHash: chain, at: now)
        else {
            return
        }
        addLine { line in
            line.member("time", statement.time)
            line.member("event", "signature")
            line.member("mark", statement.mark.rawValue)
            line.member("instance", hex: statement.instance.bytes)
            line.member("incarnation", statement.incarnation)
            line.member("certificates", array: certificates) { $0.value(hex: $1) }
            line.member("signature", hex: signature)
        }
        signatures += 1
    }

    /// Appends a JSON line. The last member, `chain`, is the hash of the line's preceding bytes, keyed with the previous line's hash.
    private mutating func addLine(_ body: (inout JSONWriter) -> Void) {
        let start = lines.count
        lines.writeObject { line in
            body(&line)
            chain = line.bytes.withUnsafeBytes {
                BLAKE2b.hash(UnsafeRawBufferPointer(rebasing: $0[start...]), key: chain)
            }
            line.member("chain", hex: chain)
        }
        lines.endLine()
        count += 1
    }
}
