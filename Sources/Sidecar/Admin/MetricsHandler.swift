import Glibc
import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Handles `GET /metrics`. Metrics use the names of Linkerd's and Istio's TCP metrics where those apply.
struct MetricsHandler {
    let driver: SidecarDriver

    func renderMetrics() -> String {
        let totals = driver.recorder.metrics.sortedTotals(
            includingOpenFlows: driver.core.liveFlowRecords(at: Now.current()))
        var text = PrometheusTextWriter()
        Self.writeLinkerdTCPMetrics(totals, to: &text)
        Self.writeIstioMetrics(totals, to: &text)
        writeMeshMetrics(to: &text)
        writeHTTPMetrics(to: &text)
        writeFlowRecordMetrics(to: &text)
        writeProcessMetrics(to: &text)
        return text.text
    }

    private typealias Series = [(key: FlowMetrics.Key, totals: FlowMetrics.FlowAndByteCounts)]

    /// Uses the metric names of linkerd's proxy. Written bytes go to the peer, and read bytes come from it.
    private static func writeLinkerdTCPMetrics(_ series: Series, to text: inout PrometheusTextWriter) {
        func family(
            _ name: String, _ kind: MetricKind, _ help: String,
            _ value: (FlowMetrics.FlowAndByteCounts) -> UInt64
        ) {
            text.addFamily(name, kind, help) { family in
                for (key, totals) in series {
                    family.addSample(
                        [
                            ("direction", key.direction.rawValue), ("peer", key.peer),
                            ("src_version", key.sourceVersion), ("dst_version", key.destinationVersion),
                            // The label separates UDP associations from TCP connections.
                            ("protocol", key.flowProtocol.description),
                        ], value(totals))
                }
            }
        }
        family("tcp_open_total", .counter, "Flows opened.") { $0.opened }
        family("tcp_close_total", .counter, "Flows closed.") { $0.closed }
        family("tcp_open_connections", .gauge, "Flows open now.") { $0.opened &- $0.closed }
        family("tcp_read_bytes_total", .counter, "Payload bytes received from the peer.") { $0.received }
        family("tcp_write_bytes_total", .counter, "Payload bytes sent to the peer.") { $0.sent }
    }

    /// Writes the flow metrics under Istio's names. At both caller and callee, request bytes count as "received" and response
    /// bytes as "sent".
    private static func writeIstioMetrics(_ series: Series, to text: inout PrometheusTextWriter) {
        func family(_ name: String, _ help: String, _ value: (Bool, FlowMetrics.FlowAndByteCounts) -> UInt64)
        {
            text.addFamily(name, .counter, help) { family in
                for (key, totals) in series {
                    family.addSample(istioLabels(of: key), value(key.direction == .outbound, totals))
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

    private static func istioLabels(of key: FlowMetrics.Key) -> [(String, String)] {
        func workloadLabels(_ side: String, _ identity: String, _ pool: PoolName?, _ version: String) -> [(
            String, String
        )] {
            let workload = (try? SPIFFEIdentity(parsing: identity))?.workload
            return [
                ("\(side)_workload", workload?.name ?? "unknown"),
                (
                    "\(side)_workload_namespace",
                    (pool.map { "\($0)/" } ?? "") + (workload?.namespace ?? "unknown")
                ),
                ("\(side)_principal", identity), ("\(side)_version", version),
            ]
        }
        return [("reporter", key.direction == .outbound ? "source" : "destination")]
            + workloadLabels("source", key.source, key.sourcePool, key.sourceVersion)
            + workloadLabels("destination", key.destination, key.destinationPool, key.destinationVersion)
            + [("request_protocol", key.flowProtocol.description)]
    }

    private func writeMeshMetrics(to text: inout PrometheusTextWriter) {
        text.addSingleSample(
            "mesh_ready", .gauge, "1 once the workload may run.", driver.stage == .ready ? 1 : 0)
        text.addSingleSample(
            "mesh_handshakes_total", .counter, "Handshakes with peers that succeeded.",
            driver.counters.handshakes)
        text.addSingleSample(
            "mesh_handshakes_failed_total", .counter,
            "Failed handshakes from callers that knew this sidecar's key.",
            driver.counters.failedHandshakes)
        writePubSubMetrics(to: &text)
        writeCalleeInstanceMetrics(to: &text)
        text.addSingleSample(
            "mesh_sessions", .gauge, "Sessions with peers, dials included.", driver.sessions.links.count)
        text.addSingleSample(
            "mesh_call_requests_refused_total", .counter,
            "Callback requests that were refused.", driver.core.refusedCalls)
        text.addSingleSample(
            "mesh_decision_epoch", .gauge, "Incremented whenever an authorization decision may change.",
            driver.core.decisionEpoch.number)
        writePolicyMetrics(to: &text)
        writeCertificateMetrics(to: &text)
        if let certificate = driver.identity.credentials?.current.certificate {
            text.addSingleSample(
                "mesh_certificate_not_after_seconds", .gauge, "Certificate expiry, as Unix time.",
                certificate.notAfter.seconds)
        }
        text.addSingleSample(
            "mesh_certificate_renewal_failures_total", .counter, "Failed certificate renewals.",
            driver.counters.renewalFailures)
        Self.writeCountsByCloseReason(
            "mesh_flows_cut_total", "Open flows cut by a sidecar.", driver.recorder.metrics.cuts,
            to: &text)
        Self.writeCountsByCloseReason(
            "mesh_flows_refused_total", "Flows that never opened.", driver.recorder.metrics.refused, to: &text
        )
        text.addSingleSample(
            "mesh_denied_total", .counter, "Ports that were denied.", driver.recorder.metrics.denied)
        text.addSingleSample(
            "mesh_names_refused_total", .counter,
            "Name lookups refused because the name is in neither calls nor egress.",
            driver.recorder.metrics.names)
        text.addSingleSample(
            "mesh_connections_refused_total", .counter, "Connections refused at a limit.",
            driver.counters.refusedConnections)
    }

    private func writeFlowRecordMetrics(to text: inout PrometheusTextWriter) {
        let own = driver.recorder.writer.counts
        text.addSingleSample("mesh_records_written_total", .counter, "Records on disk.", own.written)
        text.addSingleSample(
            "mesh_records_lines_total", .counter, "Lines on disk: records, signatures and gaps.", own.lines)
        text.addSingleSample(
            "mesh_records_signatures_total", .counter, "Signatures over records.", own.signatures)
        text.addSingleSample(
            "mesh_records_gaps_total", .counter, "Gap markers written in place of lost records.",
            own.gaps)
        text.addSingleSample(
            "mesh_records_pressed", .gauge,
            "1 while records can't be written or the queue is nearly full; "
                + "with records: required, no flow opens.",
            driver.core.isRecordingPressed ? 1 : 0)
        text.addFamily("mesh_queue_drops_total", .counter, "Entries dropped by a full queue or disk.") {
            family in
            family.addSample([("queue", "records")], own.dropped)
            family.addSample([("queue", "disk")], own.failed)
            family.addSample([("queue", "names")], driver.dns.refusedCount)
            if let spans = driver.recorder.spans {
                family.addSample([("queue", "spans")], spans.queue.droppedCount)
            }
        }
        if let spans = driver.recorder.spans {
            text.addSingleSample(
                "mesh_spans_sent_total", .counter, "Spans accepted by the collector.", spans.queue.sentCount)
        }
    }

    private static func writeCountsByCloseReason(
        _ name: String, _ help: String, _ counts: [CloseReason: UInt64], to text: inout PrometheusTextWriter
    ) {
        text.addFamily(name, .counter, help) { family in
            for (reason, count) in counts.sorted(by: { $0.key.rawValue < $1.key.rawValue }) {
                family.addSample([("reason", reason.name)], count)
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

    private static func cpuSeconds(of clock: clockid_t) -> Double {
        var used = timespec()
        clock_gettime(clock, &used)
        return Double(used.tv_sec) + Double(used.tv_nsec) / 1e9
    }

    private func writeStateStoreMetrics(to text: inout PrometheusTextWriter) {
        guard let state = driver.replica.state else { return }
        text.addSingleSample(
            "mesh_state_restarts_total", .counter, "Exits of the state process since this sidecar started.",
            state.restarts)
        Self.writeResourceUsage(
            of: state.processID, prefix: "mesh_state", title: "the state's process", to: &text)
    }

    private func writeHTTPMetrics(to text: inout PrometheusTextWriter) {
        guard let http = driver.http else { return }
        http.ports?.metrics.write(to: &text)
        text.addSingleSample(
            "mesh_http_retries_total", .counter, "Requests that this caller has sent a second time.",
            http.retries)
        text.addSingleSample(
            "mesh_http_queue_timeouts_total", .counter,
            "HTTP/2 requests that have waited too long for the program.",
            http.expiredCount)
        text.addSingleSample(
            "mesh_http_restarts_total", .counter, "Exits of the HTTP process since this sidecar started.",
            http.restarts)
        Self.writeResourceUsage(of: http.processID, prefix: "mesh_http", title: "the HTTP process", to: &text)
    }

    private static func writeResourceUsage(
        of process: pid_t?, prefix: String, title: String, to text: inout PrometheusTextWriter
    ) {
        var clock = clockid_t()
        guard let process, let resident = Self.residentBytes(of: String(process)),
            clock_getcpuclockid(process, &clock) == 0
        else { return }
        text.addSingleSample(
            prefix + "_resident_memory_bytes", .gauge, "Resident memory of \(title).", resident)
        text.addFamily(prefix + "_cpu_seconds_total", .counter, "CPU time used by \(title).") {
            $0.addSample([], seconds: Self.cpuSeconds(of: clock))
        }
    }

    private func writeProcessMetrics(to text: inout PrometheusTextWriter) {
        writeStateStoreMetrics(to: &text)
        if let resident = Self.residentBytes(of: "self") {
            text.addSingleSample("process_resident_memory_bytes", .gauge, "Resident memory.", resident)
        }
        let secrets = SecretMemory.pages
        text.addFamily("mesh_secret_memory_bytes", .gauge, "Key memory, by whether it is locked.") {
            family in
            family.addSample([("locked", "yes")], secrets.locked)
            family.addSample([("locked", "no")], secrets.unlocked)
        }
        text.addSingleSample(
            "mesh_confinement_failures", .gauge, "Privileges that the kernel wouldn't let this process drop.",
            driver.counters.confinementFailures + (driver.replica.state?.confinementFailures ?? 0))
        text.addFamily("process_cpu_seconds_total", .counter, "CPU time used.") { family in
            family.addSample([], seconds: Self.cpuSeconds(of: CLOCK_PROCESS_CPUTIME_ID))
        }
        text.addSingleSample(
            "process_start_time_seconds", .gauge, "When the sidecar started, as Unix time.",
            driver.startedAt.wall.seconds)
        text.addSingleSample(
            "process_max_fds", .gauge, "Maximum number of open file descriptors.",
            driver.counters.descriptorsMaximum)
    }

    private func writePubSubMetrics(to text: inout PrometheusTextWriter) {
        guard driver.core.configuration.hasChannels else { return }
        let counts = driver.channels.counts
        text.addSingleSample(
            "mesh_channel_messages_sent_total", .counter,
            "Channel messages sent to other workloads, counted once per instance.", counts.published)
        text.addSingleSample(
            "mesh_channel_messages_received_total", .counter,
            "Channel messages received from other workloads.", counts.heard)
        text.addSingleSample(
            "mesh_channel_messages_missed_total", .counter,
            "Outgoing channel messages dropped because they were too long or the subscriber was too slow.",
            counts.missed)
        text.addSingleSample(
            "mesh_channel_messages_unheard_total", .counter,
            "Channel messages from other workloads that this instance missed.", counts.unheard)
        text.addSingleSample(
            "mesh_channel_messages_denied_total", .counter,
            "Channel messages that this sidecar denied under the domain's policy.", counts.denied)
    }

    // MARK: Callee, policy and identity metrics

    private func writeCalleeInstanceMetrics(to text: inout PrometheusTextWriter) {
        let all = driver.core.status.calls.flatMap { call in call.instances.map { (call.target, $0) } }
        guard !all.isEmpty else { return }
        let exported = all.prefix(Limits.instanceSeriesMaximum)
        func family(
            _ name: String, _ kind: MetricKind, _ help: String,
            _ value: (MeshStatus.CalleeInstance) -> UInt64
        ) {
            text.addFamily(name, kind, help) { family in
                for (callee, known) in exported {
                    family.addSample(Self.calleeInstanceLabels(callee, known), value(known))
                }
            }
        }
        text.addFamily(
            "mesh_callee_instance_latency_seconds", .gauge,
            "Time for a callee instance to accept and respond, as measured by this caller."
        ) { family in
            for (callee, known) in exported {
                guard let latency = known.latency else { continue }
                family.addSample(Self.calleeInstanceLabels(callee, known), seconds: latency.seconds)
            }
        }
        family("mesh_callee_instance_flows_total", .counter, "Flows sent to a callee instance.") {
            $0.taken
        }
        family(
            "mesh_callee_instance_failures_total", .counter,
            "Flows that a callee instance refused, reset or left unanswered."
        ) {
            $0.failed
        }
        family(
            "mesh_callee_instance_left_out", .gauge,
            "1 while a callee instance is ejected after consecutive failures."
        ) {
            $0.leftOut == nil ? 0 : 1
        }
        family("mesh_callee_instance_left_out_total", .counter, "Ejections of a callee instance.") {
            $0.pauses
        }
        text.addSingleSample(
            "mesh_callee_instances_untold", .gauge,
            "Callee instances omitted from these metrics (limit: \(Limits.instanceSeriesMaximum)).",
            all.count - exported.count)
    }

    private static func calleeInstanceLabels(
        _ callee: PeerName, _ known: MeshStatus.CalleeInstance
    ) -> [(String, String)] {
        [
            ("callee", callee.description), ("callee_instance", known.instance.bytes.prefix(4).hex),
            ("callee_version", known.version), ("callee_host", known.host ?? ""),
            ("callee_zone", known.zone?.name ?? ""),
        ]
    }

    private func writePolicyMetrics(to text: inout PrometheusTextWriter) {
        let status = driver.core.status.policy
        text.addSingleSample(
            "mesh_policy_epoch", .gauge, "Epoch of the signed policy in force.", status?.head.epoch ?? 0)
        text.addSingleSample(
            "mesh_policy_conflict", .gauge, "1 while two policies of one epoch conflict.",
            status?.isFrozen == true ? 1 : 0)
        text.addSingleSample(
            "mesh_policy_behind", .gauge,
            "1 while the policy named in this sidecar's certificate is missing.",
            status?.isBehind == true ? 1 : 0)
        if status?.asksForBeacons == true {
            let left = status?.freshUntil.map { ($0 - MonotonicTime.current()).seconds } ?? 0
            text.addFamily("mesh_policy_fresh_seconds", .gauge, "Time until the newest beacon expires.") {
                $0.addSample([], seconds: left)
            }
        }
        driver.cuts.latencies.writeHistograms(to: &text)
    }

    /// Writes the expiry of each certificate in the chain, and whether its renewal is overdue.
    private func writeCertificateMetrics(to text: inout PrometheusTextWriter) {
        guard let credential = driver.identity.credentials?.current else { return }
        let now = Now.current().wall
        let chain = IdentityHandler.certificateChain(of: credential)
        text.addFamily(
            "mesh_identity_cert_expiration_timestamp_seconds", .gauge,
            "Expiry of each certificate in the chain, as Unix time."
        ) { family in
            for one in chain { family.addSample([("certificate", "\(one.kind)")], one.notAfter.seconds) }
        }
        text.addFamily(
            "mesh_identity_renewal_overdue", .gauge,
            "1 if a certificate has passed 66% of its lifetime without renewal."
        ) { family in
            for one in chain where one.kind != .root {
                let isOverdue = CertificateLifetime(of: one).isRenewalOverdue(at: now)
                family.addSample([("certificate", "\(one.kind)")], isOverdue ? 1 : 0)
            }
        }
        text.addSingleSample(
            "mesh_identity_renewals_total", .counter, "Certificates that were renewed.",
            driver.counters.renewals)
    }
}
