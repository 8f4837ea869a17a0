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
    private let source: SpanSource
    private let loop: any EventLoop
    private let warn: (String) -> Void
    private(set) var queue = SpanQueue()
    private var timer: Scheduled<Void>?
    private var isFailing = false
    /// The collector's last partial-success response, retained so that the same one isn't logged repeatedly.
    private var lastPartly: PartialSuccess?
    /// The completion handler of a pending `drain`.
    private var drained: (() -> Void)?

    /// Creates an exporter. `warn` is called when exports start failing, when they succeed again, and when spans are rejected.
    init(
        _ endpoint: TelemetryEndpoint, source: SpanSource, on loop: any EventLoop,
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
        loop.scheduleTask(in: timeout) { bound.value.concludeDrain() }
        if !queue.isSending { sendNext() }
    }

    private func concludeDrain() {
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
            bound.value.sendNext()
        }
    }

    private func sendNext() {
        let records = queue.takeNextBatch(at: MonotonicTime.current(), isLast: drained != nil)
        guard !records.isEmpty else {
            if timer == nil { scheduleSend() }
            return
        }
        resolve { [self] address in
            guard let address else { return handleReply(.later, why: "cannot resolve \(endpoint.host)") }
            HTTPPost(
                address: address, authority: endpoint.authority, path: endpoint.path,
                contentType: "application/x-protobuf",
                body: FlowSpans.encodeExportRequest(records, from: source)
            ).send(on: loop, timeout: Limits.spanTimeout) { [self] answer in
                guard let answer else { return handleReply(.later, why: "no response") }
                handleReply(
                    SpanQueue.reply(status: answer.status), why: "HTTP status \(answer.status)",
                    wait: answer.retryAfter, partly: PartialSuccess(response: answer.body))
            }
        }
    }

    private func handleReply(
        _ reply: SpanQueue.Reply, why: String, wait: UInt64? = nil, partly: PartialSuccess? = nil
    ) {
        queue.handleReply(
            reply, at: MonotonicTime.current(), rejected: partly?.rejected ?? 0,
            wait: wait.map { .seconds(min($0, Limits.spanWaitMaximum.milliseconds / 1000)) },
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
            // Don't retry a failed export while draining, because there is no time.
            if queue.isEmpty || fails { return concludeDrain() }
            return sendNext()
        }
        if timer == nil { scheduleSend() }
    }

    private func resolve(_ completion: @escaping (SocketAddress?) -> Void) {
        if let literal = try? SocketAddress(ipAddress: endpoint.host, port: Int(endpoint.port)) {
            return completion(literal)
        }
        HostResolver(loop: loop).lookUp(endpoint.host) { [port = Int(endpoint.port)] result in
            guard case .addresses(let addresses, _) = result else { return completion(nil) }
            completion(addresses.first.flatMap { try? SocketAddress(ipAddress: $0.description, port: port) })
        }
    }
}
