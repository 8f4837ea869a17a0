// `GET /metrics`: names of linkerd's and istio's TCP metrics where they fit, and our own.

import Glibc
import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension Driver {
    func metricsText() -> String {
        let totals = metrics.totals(with: core.liveFlows(at: Now.current()))
        var text = MetricsText()
        Driver.writeTransport(totals, to: &text)
        Driver.writeIstio(totals, to: &text)
        writeMesh(to: &text)
        writeProcess(to: &text)
        return text.text
    }

    private typealias Series = [(key: FlowMetrics.Key, totals: FlowMetrics.Totals)]

    /// Uses the metric names of linkerd's proxy. Written bytes go to the peer, and read bytes come from it.
    private static func writeTransport(_ series: Series, to text: inout MetricsText) {
        func family(
            _ name: String, _ kind: MetricKind, _ help: String,
            _ value: (FlowMetrics.Totals) -> UInt64
        ) {
            text.family(name, kind, help) { family in
                for (key, totals) in series {
                    family.sample(
                        [
                            ("direction", key.direction.rawValue), ("peer", key.peer),
                            ("src_version", key.sourceVersion), ("dst_version", key.destinationVersion),
                            // UDP exchanges are flows too, and no TCP connections.
                            ("protocol", key.flowProtocol.description),
                        ], value(totals))
                }
            }
        }
        family("tcp_open_total", .counter, "Flows opened.") { $0.opened }
        family("tcp_close_total", .counter, "Flows closed.") { $0.closed }
        family("tcp_open_connections", .gauge, "Flows open now.") { $0.opened &- $0.closed }
        family("tcp_read_bytes_total", .counter, "Payload bytes that came from the peer.") { $0.received }
        family("tcp_write_bytes_total", .counter, "Payload bytes that went to the peer.") { $0.sent }
    }

    /// As istio names them: bytes are received with a request and sent with a response, whoever reports.
    private static func writeIstio(_ series: Series, to text: inout MetricsText) {
        func family(_ name: String, _ help: String, _ value: (Bool, FlowMetrics.Totals) -> UInt64) {
            text.family(name, .counter, help) { family in
                for (key, totals) in series {
                    family.sample(labels(of: key), value(key.direction == .outbound, totals))
                }
            }
        }
        family("istio_tcp_connections_opened_total", "Flows opened.") { $1.opened }
        family("istio_tcp_connections_closed_total", "Flows closed.") { $1.closed }
        family("istio_tcp_sent_bytes_total", "Payload bytes of responses.") { isCaller, totals in
            isCaller ? totals.received : totals.sent
        }
        family("istio_tcp_received_bytes_total", "Payload bytes of requests.") { isCaller, totals in
            isCaller ? totals.sent : totals.received
        }
    }

    private static func labels(of key: FlowMetrics.Key) -> [(String, String)] {
        func end(_ side: String, _ identity: String, _ version: String) -> [(String, String)] {
            let workload = (try? SPIFFEIdentity(parsing: identity))?.workload
            return [
                ("\(side)_workload", workload?.name ?? "unknown"),
                ("\(side)_workload_namespace", workload?.namespace ?? "unknown"),
                ("\(side)_principal", identity), ("\(side)_version", version),
            ]
        }
        return [("reporter", key.direction == .outbound ? "source" : "destination")]
            + end("source", key.source, key.sourceVersion)
            + end("destination", key.destination, key.destinationVersion)
            + [("request_protocol", key.flowProtocol.description)]
    }

    private func writeMesh(to text: inout MetricsText) {
        let own = records.counts
        text.single("mesh_ready", .gauge, "1 once the workload may run.", stage == .ready ? 1 : 0)
        text.single(
            "mesh_handshakes_total", .counter, "Handshakes with peers that succeeded.", counters.handshakes)
        text.single(
            "mesh_handshakes_failed_total", .counter,
            "Handshakes of callers that knew this sidecar's key, and failed.", counters.failedHandshakes)
        writeChannels(to: &text)
        writeInstances(to: &text)
        text.single("mesh_sessions", .gauge, "Sessions with peers, dials included.", links.count)
        text.single(
            "mesh_call_requests_refused_total", .counter,
            "Requests to connect to a caller that weren't followed.", core.refusedCalls)
        text.single(
            "mesh_decision_epoch", .gauge, "Raised whenever a decision may change.",
            core.decisionEpoch.number)
        writePolicyMetrics(to: &text)
        writeIdentity(to: &text)
        if let certificate = credentials?.current.certificate {
            text.single(
                "mesh_certificate_not_after_seconds", .gauge, "When the certificate ends, as Unix time.",
                certificate.notAfter.seconds)
        }
        text.single(
            "mesh_certificate_renewal_failures_total", .counter, "Certificates that weren't renewed.",
            counters.renewalFailures)
        Driver.writeReasons(
            "mesh_flows_cut_total", "Open flows that a sidecar ended.", metrics.cuts, to: &text)
        Driver.writeReasons(
            "mesh_flows_refused_total", "Flows that never opened.", metrics.refused, to: &text)
        text.single("mesh_denied_total", .counter, "Ports that were denied.", metrics.denied)
        text.single(
            "mesh_names_refused_total", .counter, "Names asked for that neither calls nor egress has.",
            metrics.names)
        text.single(
            "mesh_connections_refused_total", .counter, "Connections refused at a limit.",
            counters.refusedConnections)
        text.single("mesh_records_written_total", .counter, "Records on disk.", own.written)
        text.single(
            "mesh_records_lines_total", .counter, "Lines on disk: records, signatures and gaps.", own.lines)
        text.single(
            "mesh_records_signatures_total", .counter, "Signatures over records.", own.signatures)
        text.single(
            "mesh_records_gaps_total", .counter, "Gaps on record: lines that say how many were lost.",
            own.gaps)
        text.single(
            "mesh_records_pressed", .gauge,
            "1 while records can't be written or the queue is nearly full; with records: required, no flow opens.",
            core.isRecordingPressed ? 1 : 0)
        text.family("mesh_queue_drops_total", .counter, "Lines that a full queue or disk refused.") {
            family in
            family.sample([("queue", "records")], own.dropped)
            family.sample([("queue", "disk")], own.failed)
            family.sample([("queue", "names")], names.refusedCount)
            if let spans { family.sample([("queue", "spans")], spans.queue.droppedCount) }
        }
        if let spans {
            text.single(
                "mesh_spans_sent_total", .counter, "Spans that the collector took.", spans.queue.sentCount)
        }
    }

    private static func writeReasons(
        _ name: String, _ help: String, _ counts: [CloseReason: UInt64], to text: inout MetricsText
    ) {
        text.family(name, .counter, help) { family in
            for (reason, count) in counts.sorted(by: { $0.key.rawValue < $1.key.rawValue }) {
                family.sample([("reason", reason.name)], count)
            }
        }
    }

    private static func residentBytes(of process: String) -> UInt64? {
        let pages = FileBytes.read("/proc/\(process)/statm", limit: Limits.smallFileBytesMaximum).map {
            String(decoding: $0, as: UTF8.self)
        }
        let resident = pages?.split(separator: " ").dropFirst().first.flatMap { UInt64($0) }
        return resident.map { $0 * UInt64(sysconf(Int32(_SC_PAGESIZE))) }
    }

    private static func seconds(of clock: clockid_t) -> Double {
        var used = timespec()
        clock_gettime(clock, &used)
        return Double(used.tv_sec) + Double(used.tv_nsec) / 1e9
    }

    private func writeState(to text: inout MetricsText) {
        guard let state else { return }
        text.single(
            "mesh_state_restarts_total", .counter, "Ends of the state's process under this sidecar.",
            state.restarts)
        var clock = clockid_t()
        guard let process = state.processID, let resident = Driver.residentBytes(of: String(process)),
            clock_getcpuclockid(process, &clock) == 0
        else { return }
        text.single(
            "mesh_state_resident_memory_bytes", .gauge, "Resident memory of the state's process.", resident)
        text.family("mesh_state_cpu_seconds_total", .counter, "CPU time used by the state's process.") {
            $0.sample([], seconds: Driver.seconds(of: clock))
        }
    }

    private func writeProcess(to text: inout MetricsText) {
        writeState(to: &text)
        if let resident = Driver.residentBytes(of: "self") {
            text.single("process_resident_memory_bytes", .gauge, "Resident memory.", resident)
        }
        let secrets = SecretMemory.pages
        text.family("mesh_secret_memory_bytes", .gauge, "Pages of keys, by whether they are locked.") {
            family in
            family.sample([("locked", "yes")], secrets.locked)
            family.sample([("locked", "no")], secrets.unlocked)
        }
        text.single(
            "mesh_confinement_failures", .gauge, "Privileges that the kernel wouldn't let this process drop.",
            counters.confinementFailures + (state?.confinementFailures ?? 0))
        text.family("process_cpu_seconds_total", .counter, "CPU time used.") { family in
            family.sample([], seconds: Driver.seconds(of: CLOCK_PROCESS_CPUTIME_ID))
        }
        text.single(
            "process_start_time_seconds", .gauge, "When the sidecar started, as Unix time.",
            startedAt.wall.seconds)
        text.single(
            "process_max_fds", .gauge, "Descriptors that it may have.", counters.descriptorsMaximum)
    }
}
