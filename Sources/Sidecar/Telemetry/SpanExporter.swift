// Exports finished flows as trace spans to a collector, using OTLP over HTTP. No exporter is created unless the config names a
// collector.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Posts spans from the event loop, one request at a time, without blocking traffic on the collector. Spans that don't fit in the
/// queue are dropped and counted (`SpanQueue`).
final class SpanExporter {
    let endpoint: TelemetryEndpoint
    private let source: SpanSourceInstance
    private let loop: any EventLoop
    private let warn: (String) -> Void
    private(set) var queue = SpanQueue()
    private var timer: Scheduled<Void>?
    private var isFailing = false
    /// The collector's last partial-success response, retained so that the same one isn't logged repeatedly.
    private var lastPartly: OTLPPartialSuccess?
    /// The completion handler of a pending `drain`.
    private var drained: (() -> Void)?

    /// Creates an exporter. `warn` is called when exports start failing, when they succeed again, and when spans are rejected.
    init(
        _ endpoint: TelemetryEndpoint, source: SpanSourceInstance, on loop: any EventLoop,
        warn: @escaping (String) -> Void
    ) {
        self.endpoint = endpoint
        self.source = source
        self.loop = loop
        self.warn = warn
    }

    func append(_ record: FlowRecord) {
        guard queue.append(record, at: MonotonicTime.current()), timer == nil else { return }
        scheduleSend()
    }

    /// Sends the queued spans, and calls `completion` once the queue is empty, an export has failed, or `timeout` has passed.
    func drain(atMost timeout: TimeAmount, _ completion: @escaping () -> Void) {
        guard !queue.isEmpty else { return completion() }
        drained = completion
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: timeout) { bound.value.completeDrain() }
        if !queue.isSending { sendNextBatch() }
    }

    private func completeDrain() {
        let completion = drained
        drained = nil
        completion?()
    }

    // MARK: Requests

    private func scheduleSend() {
        guard let deadline = queue.deadline else { return }
        let span = deadline - MonotonicTime.current()
        let bound = NIOLoopBound(self, eventLoop: loop)
        timer = loop.scheduleTask(in: .nanoseconds(Int64(clamping: span.nanoseconds))) {
            bound.value.timer = nil
            bound.value.sendNextBatch()
        }
    }

    private func sendNextBatch() {
        let records = queue.takeNextBatch(at: MonotonicTime.current(), ignoringDeadline: drained != nil)
        guard !records.isEmpty else {
            if timer == nil { scheduleSend() }
            return
        }
        resolveCollectorAddress { [self] address in
            guard let address else {
                return handleCollectorReply(.later, reason: "cannot resolve \(endpoint.host)")
            }
            HTTPPost(
                address: address, authority: endpoint.authority, path: endpoint.path,
                contentType: "application/x-protobuf",
                body: FlowSpanEncoder.encodeExportRequest(records, from: source)
            ).send(on: loop, timeout: Limits.spanTimeout) { [self] answer in
                guard let answer else { return handleCollectorReply(.later, reason: "no response") }
                handleCollectorReply(
                    SpanQueue.outcome(forHTTPStatus: answer.status), reason: "HTTP status \(answer.status)",
                    retryAfter: answer.retryAfter, partialSuccess: OTLPPartialSuccess(response: answer.body))
            }
        }
    }

    private func handleCollectorReply(
        _ reply: SpanQueue.ExportOutcome, reason why: String, retryAfter wait: UInt64? = nil,
        partialSuccess partly: OTLPPartialSuccess? = nil
    ) {
        queue.handleExportOutcome(
            reply, at: MonotonicTime.current(), rejectedCount: partly?.rejected ?? 0,
            retryAfter: wait.map { .seconds(min($0, Limits.spanWaitMaximum.milliseconds / 1000)) },
            jitter: UInt8.random(in: 0...255))
        if reply == .taken, let partly, partly != lastPartly {
            warn("\(partly.rejected) spans were rejected by \(endpoint): \(partly.message)")
        }
        lastPartly = partly
        let fails = reply != .taken
        if fails != isFailing {
            isFailing = fails
            warn(
                fails
                    ? "cannot export spans to \(endpoint): \(why)" : "resumed exporting spans to \(endpoint)")
        }
        if drained != nil {
            // Give up after a failed export, because `drain` has no time for a retry.
            if queue.isEmpty || fails { return completeDrain() }
            return sendNextBatch()
        }
        if timer == nil { scheduleSend() }
    }

    private func resolveCollectorAddress(_ completion: @escaping (SocketAddress?) -> Void) {
        if let literal = try? SocketAddress(ipAddress: endpoint.host, port: Int(endpoint.port)) {
            return completion(literal)
        }
        HostResolver(loop: loop).lookUp(endpoint.host) { [port = Int(endpoint.port)] result in
            guard case .addresses(let addresses, _) = result else { return completion(nil) }
            completion(addresses.first.flatMap { try? SocketAddress(ipAddress: $0.description, port: port) })
        }
    }
}
