// Writes flow records to disk, one JSON line each.
//
// Theory of operation
//
//   event loop ── append ──▶ backlog ── take ──▶ the writer's thread ──▶ FlowRecordFileAppender ──▶ disk
//
//   A slow disk never slows a flow: the event loop only appends to a queue, under a lock that the thread doesn't hold while
//   writing. Failed writes are retried every second. When the backlog is full, lost records are counted and recorded as a gap.
//   `pressed` notifies the event loop when records are about to be lost and when it recovers, so that `records: required` can
//   refuse new flows meanwhile.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Accepts records on the event loop, and writes them on a dedicated thread.
///
/// `@unchecked Sendable`: `backlog` and the variables after it are accessed only under `lock`; `file` and `signer` are confined
/// to the thread.
final class FlowRecordWriter: @unchecked Sendable {
    struct Counts: Sendable {
        /// The number of records written to disk.
        var written: UInt64 = 0
        /// The number of lines written to disk, including signature lines and the lines that mark lost records.
        var lines: UInt64 = 0
        /// The number of records lost because the queue was full or the writer was closing.
        var dropped: UInt64 = 0
        /// The number of records lost because writes were still failing at shutdown.
        var failed: UInt64 = 0
        var signatures: UInt64 = 0
        var gaps: UInt64 = 0
    }

    private let lock = ThreadLock()
    private var backlog = FlowRecordWriteQueue(room: Limits.recordQueueMaximum)
    private var newCredential: Credential?
    private var isStarted = false
    private var isClosing = false
    private var isClosed = false
    private var countsSoFar = Counts()
    private var toldPressed = false

    private let path: String
    private let fileBytes: Int
    private let sweeper: FlowRecordSweeper?
    private var signer: FlowLogSigner
    private let warn: @Sendable (String) -> Void
    private let pressed: @Sendable (Bool) -> Void

    /// Creates a writer. Its thread starts on first use.
    ///
    /// - Parameters:
    ///   - path: the record file. Its parent directories are created with mode 0700.
    ///   - fileBytes: the size at which the file is rotated.
    ///   - sweeper: deletes old records of exited instances.
    ///   - signer: signs the lines, once `updateCredential` has supplied a credential.
    ///   - warn: called when writes start failing, and when they succeed again.
    ///   - pressed: called when records are about to be lost, and on recovery. Both callbacks may run on any thread, with no lock held.
    init(
        path: String, fileBytes: Int = Limits.recordFileBytesMaximum, sweeper: FlowRecordSweeper? = nil,
        signer: FlowLogSigner, warn: @escaping @Sendable (String) -> Void,
        pressed: @escaping @Sendable (Bool) -> Void = { _ in }
    ) {
        self.path = path
        self.fileBytes = fileBytes
        self.sweeper = sweeper
        self.signer = signer
        self.warn = warn
        self.pressed = pressed
    }

    var counts: Counts { lock.withLock { countsSoFar } }

    /// Sets the credential with which later lines are signed.
    func updateCredential(_ credential: Credential) {
        lock.withLock { newCredential = credential }
    }

    /// Opens and signs the file now instead of on the first record, so that a write failure is detected before any flow needs it.
    func openRecordFileNow() {
        lock.withLock { startWriterThreadIfNeeded() }
    }

    func append(_ record: FlowRecord) {
        let change = lock.withLock { () -> Bool? in
            guard !isClosing else {
                countsSoFar.dropped += 1
                return nil
            }
            guard backlog.enqueueIfNotFull(record) else {
                countsSoFar.dropped += 1
                return takeUnreportedBackpressureState()
            }
            // Only the first queued record needs to wake the thread, because the thread then takes the whole backlog.
            if backlog.count == 1 { lock.notify() }
            startWriterThreadIfNeeded()
            return takeUnreportedBackpressureState()
        }
        if let change { pressed(change) }
    }

    /// Writes the queued records and stops the thread. Returns false if that takes longer than `duration`.
    func close(atMost duration: MonotonicTime.Duration) -> Bool {
        lock.lock()
        defer { lock.unlock() }
        isClosing = true
        lock.notify()
        while isStarted, !isClosed {
            guard lock.wait(atMost: duration) else { return false }
        }
        return true
    }

    private func startWriterThreadIfNeeded() {
        guard !isStarted else { return }
        isStarted = true
        do {
            try startThread(named: "mesh-records") { self.run() }
        } catch {
            isClosed = true
            backlog.recordWriteResult(written: 0, unwrittenGap: nil, didFail: true)
        }
    }

    /// Returns whether the queue is under backpressure, if that has changed since the last report to the `pressed` callback.
    /// Otherwise returns nil.
    private func takeUnreportedBackpressureState() -> Bool? {
        guard backlog.isPressed != toldPressed else { return nil }
        toldPressed = backlog.isPressed
        return toldPressed
    }

    /// How long to collect records before writing them together. Waking the thread for each record would cost more than writing it.
    private static let gathering = MonotonicTime.Duration.milliseconds(10)
    private static let retry = MonotonicTime.Duration.seconds(1)

    // MARK: Running on the writer thread

    private func run() {
        var file = FlowRecordFileAppender(path: path, fileBytes: fileBytes)
        var sweeper = self.sweeper
        var removals: [RemovedFlowRecordsSummary] = []
        var hasRotated = false
        var batch: [FlowRecord] = []
        var gap: FlowRecordGap?
        var isRefused = false
        var isLast = false
        while !isLast {
            isLast = waitForBatch(into: &batch, gap: &gap, afterWriteFailure: isRefused)
            let wasRefused = isRefused
            let now = Now.current()
            removals += sweeper?.deleteExpiredRecords(isUrgent: hasRotated, at: now) ?? []
            let outcome = file.write(
                batch, gap: gap, removals: removals, signer: &signer, isLast: isLast, at: now)
            hasRotated = outcome.hasRotated
            if outcome.areRemovalsWritten { removals = [] }
            batch.removeFirst(outcome.written)
            if outcome.isGapWritten { gap = nil }
            isRefused = outcome.failure != nil
            handleWriteResult(outcome, unwrittenGap: gap)
            gap = nil
            if let failure = outcome.failure, !wasRefused {
                warn(
                    "cannot write records: \(failure); free disk space or fix the directory's permissions"
                )
            } else if wasRefused, !isRefused {
                warn("resumed writing records")
            }
        }
        file.close()
        lock.withLock {
            countsSoFar.failed += UInt64(batch.count)
            isClosed = true
            lock.notify()
        }
    }

    private func handleWriteResult(
        _ outcome: FlowRecordFileAppender.WriteResult, unwrittenGap gap: FlowRecordGap?
    ) {
        let change = lock.withLock { () -> Bool? in
            countsSoFar.written += UInt64(outcome.written)
            countsSoFar.lines += UInt64(outcome.lines)
            countsSoFar.signatures += UInt64(outcome.signatures)
            if outcome.isGapWritten { countsSoFar.gaps += 1 }
            backlog.recordWriteResult(
                written: outcome.written, unwrittenGap: gap, didFail: outcome.failure != nil)
            return takeUnreportedBackpressureState()
        }
        if let change { pressed(change) }
    }

    /// Waits for work, and moves it into `batch` and `gap`.
    ///
    /// - Returns: whether the writer is closing, which makes this the last batch.
    private func waitForBatch(
        into batch: inout [FlowRecord], gap: inout FlowRecordGap?, afterWriteFailure isRefused: Bool
    )
        -> Bool
    {
        lock.lock()
        defer { lock.unlock() }
        if isRefused {
            if !isClosing { _ = lock.wait(atMost: FlowRecordWriter.retry) }
        } else {
            waitForWork()
            if !isClosing, backlog.count > 0 { _ = lock.wait(atMost: FlowRecordWriter.gathering) }
        }
        if let credential = newCredential {
            signer.setSigningCredential(credential)
            newCredential = nil
        }
        let taken = backlog.takeBatch()
        if batch.isEmpty { batch = taken.records } else { batch += taken.records }
        gap = taken.gap
        return isClosing
    }

    /// Waits until there are records, or a signature is due.
    private func waitForWork() {
        while backlog.count == 0, backlog.gap == nil, !isClosing {
            if signer.dueSignature != nil || newCredential != nil && signer.certificates.isEmpty { return }
            guard let deadline = signer.deadline else {
                lock.wait()
                continue
            }
            let now = MonotonicTime.current()
            guard now < deadline, lock.wait(atMost: deadline - now) else { return }
        }
    }
}
