// Encodes finished flows as OpenTelemetry spans, in an `ExportTraceServiceRequest` of OTLP 1.
//
// The trace ID is the flow ID, which is the same at both ends, and each end derives its span ID from it. The collector therefore
// joins a flow's two spans, with the callee's as a child of the caller's, although the sidecars exchange no tracing data.

import Identity
import Primitives
import SidecarProtocol
import Workloads

/// The workload instance that emits the spans.
package struct SpanSourceInstance: Hashable, Sendable {
    package var workload: WorkloadName
    package var version: String
    package var instance: InstanceID

    package init(workload: WorkloadName, version: String, instance: InstanceID) {
        self.workload = workload
        self.version = version
        self.instance = instance
    }
}

package enum FlowSpanEncoder {
    /// Returns whether a record is exported as a span. Spans describe flows that have closed or were refused.
    package static func isExportedAsSpan(_ record: FlowRecord) -> Bool {
        switch record.event {
        case .close, .refused: true
        // A denied name lookup, which has port 0, is not a flow.
        case .denied: record.port.port != 0
        case .open, .minute, .repeated: false
        }
    }

    /// Returns the body of `POST /v1/traces` (opentelemetry-proto, `trace_service.proto` and `trace.proto`).
    package static func encodeExportRequest(_ records: [FlowRecord], from source: SpanSourceInstance)
        -> [UInt8]
    {
        var request = ProtobufWriter()
        request.writeField(1) { resourceSpans in
            resourceSpans.writeField(1) { resource in
                resource.writeAttribute(1, "service.name", source.workload.name)
                resource.writeAttribute(1, "service.namespace", source.workload.namespace)
                resource.writeAttribute(1, "service.version", source.version)
                resource.writeAttribute(1, "service.instance.id", source.instance.description)
            }
            resourceSpans.writeField(2) { scopeSpans in
                scopeSpans.writeField(1) { $0.writeField(1, text: "mesh") }
                for record in records where isExportedAsSpan(record) {
                    scopeSpans.writeField(2) { $0.writeOTLPSpan(for: record, emittedBy: source) }
                }
            }
        }
        return request.bytes
    }

    /// Returns the record's 16-byte trace ID. The ID must not be all zeros, which means no trace.
    package static func traceID(of record: FlowRecord, source: SpanSourceInstance) -> [UInt8] {
        if let flow = record.flow { return flow.bytes }
        // The record has no flow ID that the caller and the callee share, for example because no session carried the flow. Derive
        // a trace ID that only this sidecar uses.
        let told =
            "\(record.time.milliseconds) \(record.direction.rawValue) \(record.port) "
            + "\(record.source.endpoint?.description ?? "") \(record.destination.endpoint?.description ?? "") "
            + "\(record.source.identity) \(record.destination.identity)"
        return BLAKE2b.hash(Array(told.utf8), key: source.instance.bytes, count: 16)
    }

    /// Returns the 8-byte span ID for one end of a flow.
    package static func spanID(_ trace: [UInt8], _ direction: FlowDirection) -> [UInt8] {
        Array(BLAKE2b.hash(trace, key: Array(direction.rawValue.utf8), count: 16).prefix(8))
    }
}

extension ProtobufWriter {
    fileprivate mutating func writeAttribute(_ number: UInt64, _ key: String, _ text: String) {
        writeField(number) { pair in
            pair.writeField(1, text: key)
            pair.writeField(2) { $0.writeField(1, text: text) }
        }
    }

    private mutating func writeAttribute(_ number: UInt64, _ key: String, _ value: UInt64) {
        writeField(number) { pair in
            pair.writeField(1, text: key)
            pair.writeField(2) { $0.writeField(3, varint: value) }
        }
    }

    /// Writes an OTLP `Span`.
    fileprivate mutating func writeOTLPSpan(for record: FlowRecord, emittedBy source: SpanSourceInstance) {
        let trace = FlowSpanEncoder.traceID(of: record, source: source)
        let isCaller = record.direction == .outbound
        writeField(1, bytes: trace)
        writeField(2, bytes: FlowSpanEncoder.spanID(trace, record.direction))
        if !isCaller, record.flow != nil { writeField(4, bytes: FlowSpanEncoder.spanID(trace, .outbound)) }
        writeField(5, text: "\(record.port) \(record.destination.identity.isEmpty ? "egress" : "flow")")
        // The span kind: 3 is SPAN_KIND_CLIENT, and 2 is SPAN_KIND_SERVER.
        writeField(6, varint: isCaller ? 3 : 2)
        let end = UInt64(clamping: record.time.milliseconds)
        let start = end - min(end, record.durationMilliseconds)
        writeField(7, fixed64: FlowSpanEncoder.nanoseconds(fromMilliseconds: start))
        writeField(8, fixed64: FlowSpanEncoder.nanoseconds(fromMilliseconds: end))
        writeAttributes(of: record)
        guard let reason = record.reason, reason != .finished else { return }
        writeField(15) { status in
            status.writeField(2, text: reason.name)
            // Set STATUS_CODE_ERROR, unless the workload reset its own flow or left it idle. Neither case is an error of mesh.
            if reason != .workloadReset, reason != .idle { status.writeField(3, varint: 2) }
        }
    }

    private mutating func writeAttributes(of record: FlowRecord) {
        writeAttribute(9, "network.transport", record.port.protocol.description)
        writeAttribute(9, "server.port", UInt64(record.port.port))
        writeAttribute(9, "mesh.event", record.event.rawValue)
        writeAttribute(9, "mesh.direction", record.direction.rawValue)
        writeAttribute(9, "mesh.source.identity", record.source.identity)
        writeAttribute(9, "mesh.source.version", record.source.version)
        writeAttribute(9, "mesh.destination.identity", record.destination.identity)
        writeAttribute(9, "mesh.destination.version", record.destination.version)
        if let pool = record.source.pool { writeAttribute(9, "mesh.source.pool", pool.description) }
        if let pool = record.destination.pool { writeAttribute(9, "mesh.destination.pool", pool.description) }
        if let endpoint = record.source.endpoint {
            writeAttribute(9, "mesh.source.address", endpoint.description)
        }
        if let endpoint = record.destination.endpoint {
            writeAttribute(9, "mesh.destination.address", endpoint.description)
        }
        writeAttribute(9, "mesh.verdict", record.isAllowed ? "allow" : "deny")
        writeAttribute(9, "mesh.rule", record.rule)
        writeAttribute(9, "mesh.policy.epoch", record.head.epoch)
        writeAttribute(9, "mesh.bytes_sent", record.bytesSent)
        writeAttribute(9, "mesh.bytes_received", record.bytesReceived)
        if let reason = record.reason { writeAttribute(9, "mesh.reason", reason.name) }
    }
}

extension FlowSpanEncoder {
    fileprivate static func nanoseconds(fromMilliseconds milliseconds: UInt64) -> UInt64 {
        milliseconds.multipliedReportingOverflow(by: 1_000_000).overflow ? .max : milliseconds * 1_000_000
    }
}
