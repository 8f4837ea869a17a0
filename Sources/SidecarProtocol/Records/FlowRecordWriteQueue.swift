// The queue of flow records waiting to be written to disk, and the handling of write failures.
//
// Theory of operation
//
//   Up to `Limits.recordQueueMaximum` records are queued. Records that fail to be written stay queued and are
//   retried. Records that don't fit are dropped and counted in a gap, which is written as its own line as soon
//   as possible, so the file itself shows where it is incomplete.
//
//   `isPressed` signals that records are about to be lost, because writes fail or the queue is three quarters
//   full. A sidecar with `records: required` opens no flows meanwhile. The signal clears once writes succeed
//   and half of the queue is free.

import Primitives

/// The number of flow records that were lost in a time interval, and the cause.
package struct FlowRecordGap: Hashable, Sendable {
    package enum Cause: String, Hashable, Sendable {
        /// The queue overflowed, because records arrived faster than they could be written.
        case queue
        /// Writing to the disk failed.
        case disk
    }

    package var cause: Cause
    package var lost: UInt64
    /// `from` is the timestamp of the first lost flow record, and `until` is the timestamp of the last.
    package var from: WallTime
    package var until: WallTime

    package init(cause: Cause, lost: UInt64, from: WallTime, until: WallTime) {
        self.cause = cause
        self.lost = lost
        self.from = from
        self.until = until
    }
}

package struct FlowRecordWriteQueue: Sendable {
    private var waiting: [FlowRecord] = []
    /// The number of records that the writer has taken and not yet written.
    private var takenCount = 0
    private(set) package var gap: FlowRecordGap?
    private var isDiskRefusing = false
    private(set) package var isPressed = false
    private let room: Int

    package init(room: Int) { self.room = room }

    package var count: Int { waiting.count + takenCount }

    /// Queues a record. Returns false if the queue is full and the record was dropped.
    package mutating func enqueueIfNotFull(_ record: FlowRecord) -> Bool {
        guard count < room else {
            countLostRecords(1, from: record.time, until: record.time)
            return false
        }
        waiting.append(record)
        recomputeBackpressureState()
        return true
    }

    /// Hands the queued records to the writer, with any gap that follows them.
    package mutating func takeBatch() -> (records: [FlowRecord], gap: FlowRecordGap?) {
        defer {
            takenCount += waiting.count
            waiting = []
            gap = nil
        }
        return (waiting, gap)
    }

    /// Records the outcome of a write: `written` of the taken records reached the disk, and `isRefused` says whether the rest failed.
    ///
    /// - Parameter unwritten: a gap that wasn't written, to be retried.
    package mutating func recordWriteResult(
        written: Int, unwrittenGap unwritten: FlowRecordGap?, didFail isRefused: Bool
    ) {
        takenCount = max(0, takenCount - written)
        isDiskRefusing = isRefused
        if let unwritten { mergeGap(unwritten) }
        recomputeBackpressureState()
    }

    /// Counts `records` as lost. The writer took these records from the queue, and won't retry writing them.
    package mutating func markRecordsLost(_ records: ArraySlice<FlowRecord>) {
        guard let first = records.first, let last = records.last else { return }
        takenCount = max(0, takenCount - records.count)
        isDiskRefusing = true
        countLostRecords(UInt64(records.count), from: first.time, until: last.time)
        recomputeBackpressureState()
    }

    private mutating func countLostRecords(_ count: UInt64, from: WallTime, until: WallTime) {
        mergeGap(FlowRecordGap(cause: isDiskRefusing ? .disk : .queue, lost: count, from: from, until: until))
        recomputeBackpressureState()
    }

    private mutating func mergeGap(_ other: FlowRecordGap) {
        guard var whole = gap else {
            gap = other
            return
        }
        whole.lost &+= other.lost
        whole.from = min(whole.from, other.from)
        whole.until = max(whole.until, other.until)
        if other.cause == .disk { whole.cause = .disk }
        gap = whole
    }

    private mutating func recomputeBackpressureState() {
        isPressed = isDiskRefusing || count >= (isPressed ? room / 2 : room - room / 4)
    }
}
