// The queue of spans to export to a collector. The queue batches spans, counts drops and schedules retries, but does no I/O.

import Primitives
import SidecarProtocol

package struct SpanQueue: Sendable {
    /// The outcome of a request.
    package enum ExportOutcome: Hashable, Sendable {
        case taken
        /// The collector is busy or unreachable, so the same spans must be sent again later.
        case later
        /// The collector will never accept these spans.
        case refused
    }

    private var waiting: [FlowRecord] = []
    /// The spans of the request that has been sent and not yet answered.
    private var sending: [FlowRecord] = []
    private var failures: UInt64 = 0
    /// The earliest time of the next attempt.
    private var retryAt: MonotonicTime?
    private var firstAt: MonotonicTime?

    package private(set) var sentCount: UInt64 = 0
    /// The number of spans dropped because the queue was full or the collector rejected them.
    package private(set) var droppedCount: UInt64 = 0

    package init() {}

    package var isEmpty: Bool { waiting.isEmpty && sending.isEmpty }
    package var isSending: Bool { !sending.isEmpty }

    /// Queues a record for export, ignoring records that aren't spans. Returns false if the queue is full.
    @discardableResult
    package mutating func append(_ record: FlowRecord, at now: MonotonicTime) -> Bool {
        guard FlowSpanEncoder.isExportedAsSpan(record) else { return true }
        guard waiting.count + sending.count < Limits.spanQueueMaximum else {
            droppedCount &+= 1
            return false
        }
        if waiting.isEmpty { firstAt = now }
        waiting.append(record)
        return true
    }

    /// The time at which the next request is due. Nil while a request is in flight or the queue is empty.
    package var deadline: MonotonicTime? {
        guard sending.isEmpty, !waiting.isEmpty else { return nil }
        if let retryAt { return retryAt }
        guard waiting.count < Limits.spanBatchMaximum else { return firstAt }
        return firstAt.map { $0 + Limits.spanGathering }
    }

    /// Returns the spans for the next request, or an empty array if no request may be sent now.
    ///
    /// - Parameter isLast: whether to send immediately instead of waiting for the deadline.
    package mutating func takeNextBatch(at now: MonotonicTime, ignoringDeadline isLast: Bool = false)
        -> [FlowRecord]
    {
        guard sending.isEmpty, let deadline, isLast || deadline <= now else { return [] }
        sending = Array(waiting.prefix(Limits.spanBatchMaximum))
        waiting.removeFirst(sending.count)
        firstAt = now
        retryAt = nil
        return sending
    }

    /// Handles the outcome of the request in flight.
    ///
    /// - Parameters:
    ///   - rejected: the number of spans that the collector rejected from an otherwise accepted request.
    ///   - wait: the retry delay that a busy collector has requested.
    ///   - jitter: a random number that spreads out the retries of a host's sidecars.
    package mutating func handleExportOutcome(
        _ reply: ExportOutcome, at now: MonotonicTime, rejectedCount rejected: UInt64 = 0,
        retryAfter wait: MonotonicTime.Duration? = nil,
        jitter: UInt8 = 0
    ) {
        defer { sending = [] }
        switch reply {
        case .taken:
            let rejected = min(rejected, UInt64(sending.count))
            sentCount &+= UInt64(sending.count) - rejected
            droppedCount &+= rejected
            failures = 0
        case .refused:
            droppedCount &+= UInt64(sending.count)
            failures = 0
        case .later:
            waiting = sending + waiting
            failures &+= 1
            let usual = min(Limits.spanGathering * (1 << min(failures, 5)), Limits.spanRetryMaximum)
            let pause = wait.map { min(max($0, Limits.spanGathering), Limits.spanWaitMaximum) } ?? usual
            // Add up to 25 % of jitter to the delay.
            let more = pause.nanoseconds / 1024 * UInt64(jitter)
            retryAt = now + pause + MonotonicTime.Duration(nanoseconds: more)
        }
    }

    /// Returns the outcome that an HTTP status code represents (OTLP specification, "OTLP/HTTP Response").
    package static func outcome(forHTTPStatus status: Int) -> ExportOutcome {
        switch status {
        case 200..<300: .taken
        case 429, 502, 503, 504: .later
        default: .refused
        }
    }
}

extension Limits {
    /// The maximum number of spans queued for the collector, including those of an unanswered request.
    package static let spanQueueMaximum = 2_048
    package static let spanBatchMaximum = 256
    /// How long spans are collected into a batch before they are sent.
    package static let spanGathering = MonotonicTime.Duration.seconds(1)
    package static let spanRetryMaximum = MonotonicTime.Duration.seconds(30)
    /// The longest retry delay that a collector may request.
    package static let spanWaitMaximum = MonotonicTime.Duration.seconds(3600)
    /// The timeout for connecting to a collector, and for its response.
    package static let spanTimeout = MonotonicTime.Duration.seconds(10)
}
