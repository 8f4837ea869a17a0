// The metrics of this machine and of its managed instances, and the domain's alerts. Restarts and exits are reported here,
// because a workload in a crash loop usually has no running sidecar to report them.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct HostMetrics {
    private let paths: MeshPaths
    /// The connection to the runner; nil if no runner is running. Collecting metrics doesn't start one.
    private let runner: RunnerClient?
    let kept: [ManagedWorkload]
    /// The history entry of each instance's last exit.
    private(set) var ends: [Slot: HistoryEntry] = [:]

    package init(_ paths: MeshPaths) {
        self.paths = paths
        runner = try? RunnerClient(paths)
        kept = (try? runner?.listInstances()) ?? []
        let slots = Dictionary(kept.map { ("\($0.workload) \($0.number)", $0.slot) }) { $1 }
        guard !slots.isEmpty, let history = try? StoredEventHistory(paths, isWhole: false) else { return }
        for entry in history.events.map(\.entry) where entry.kind == HistoryEntry.Kind.end.rawValue {
            if let slot = slots["\(entry.name) \(entry.instance)"] { ends[slot] = entry }
        }
    }

    private var troubles: [AlertCondition] {
        runner == nil ? [] : (try? StoredAlerts(paths))?.status.troubles ?? []
    }

    /// The `machine` member of `mesh top --json`.
    var json: JSON {
        let usage = HostUsage(diskOf: paths.state)
        var reading = ResourcePressureMonitor.Reading()
        reading.parseMemoryStats(meminfo: usage.memory, pressure: usage.stalls)
        func jsonNumber(_ value: UInt64) -> JSON { .number(Int(clamping: value)) }
        return .object([
            "host": .text(ImageServerWorkload.hostNameOrMachineName(paths)),
            "processors": .number(HostUsage.processors),
            "load_milli": .number(Int(HostUsage.load * 1_000)),
            "memory_bytes": jsonNumber(reading.memoryTotal),
            "memory_available_bytes": jsonNumber(reading.memoryAvailable),
            "disk_bytes": jsonNumber(usage.diskTotal),
            "disk_free_bytes": jsonNumber(usage.diskFree),
        ])
    }

    /// Formats a host's load, memory and disk space as one line. `machine` is the member of that name in `mesh top --json`.
    package static func summaryLine(_ machine: JSON) -> String {
        func formattedByteCount(_ key: String) -> String { HumanReadable.bytes(machine[key].integer) }
        let load = (machine["load_milli"].integer ?? 0) / 100
        let text =
            "\(machine["host"].text ?? "?"): load \(load / 10).\(load % 10) on \(machine["processors"].integer ?? 0) processors, "
            + "\(formattedByteCount("memory_available_bytes")) of \(formattedByteCount("memory_bytes")) memory available, "
            + "\(formattedByteCount("disk_free_bytes")) of \(formattedByteCount("disk_bytes")) disk free"
        return Table.sanitized(text) + "\n"
    }

    /// A line for each open alert of any host.
    package var troubleLines: String { troubles.map { $0.line + "\n" }.joined() }

    package var metrics: String {
        guard let runner else { return "" }
        var text = PrometheusTextBuilder()
        let machine = json
        func machineMetric(_ key: String) -> Double? { machine[key].integer.map(Double.init) }
        text.addSample(
            "mesh_host_disk_bytes", "Size of the state directory's disk.", machineMetric("disk_bytes"))
        text.addSample(
            "mesh_host_disk_free_bytes", "Free space on the state directory's disk.",
            machineMetric("disk_free_bytes")
        )
        text.addSample("mesh_host_memory_bytes", "Total memory of the host.", machineMetric("memory_bytes"))
        text.addSample(
            "mesh_host_memory_available_bytes", "Memory available to programs.",
            machineMetric("memory_available_bytes"))
        let issuer = ((try? StoredTrustState(paths)) ?? nil)?.issuer
        text.addSample(
            "mesh_host_certificate_end_timestamp_seconds", "When this host's certificate expires.",
            issuer.map { Double($0.notAfter.seconds) })
        if let hosts = try? DomainHosts(runner) {
            for host in (try? hosts.allHosts()) ?? [] {
                text.addSample(
                    "mesh_host_up", "Whether a host is reachable from this host.", host.isAlive ? 1 : 0,
                    ["host": host.hostStatus.host])
            }
            for work in (try? WaitingWorkload.all(hosts)) ?? [] {
                text.addSample(
                    "mesh_workload_waiting", "A workload that isn't running on any reachable host.", 1,
                    ["workload": "\(work.workload)"])
            }
        }
        for trouble in troubles where trouble.host == machine["host"].text {
            text.addSample(
                "mesh_trouble", "A problem on this host, as reported by alerts.", 1,
                ["kind": trouble.kind.rawValue, "name": trouble.name])
        }
        for workload in kept where workload.state != .stopped { addInstanceMetrics(workload, to: &text) }
        return text.text
    }

    private func addInstanceMetrics(_ kept: ManagedWorkload, to text: inout PrometheusTextBuilder) {
        let labels: KeyValuePairs = ["workload": "\(kept.workload)", "number": "\(UInt64(kept.number) + 1)"]
        let end = ends[kept.slot]
        // Omit `mesh_workload_up` for a finished job, so that the job isn't reported as down.
        let isUp = kept.state == .ended ? nil : kept.state == .running
        text.addSample(
            "mesh_workload_up", "Whether an instance that should run is running.", isUp.map { $0 ? 1 : 0 },
            labels)
        text.addSample(
            "mesh_workload_restarts_total", "Number of restarts.",
            kept.nextRun == nil ? Double(kept.restarts) : nil, labels)
        let health = kept.health.flatMap { $0.state == .starting ? nil : $0.state }
        text.addSample(
            "mesh_workload_healthy", "Whether the instance passes its health check.",
            health.map { $0 == .healthy ? 1 : 0 }, labels)
        text.addSample(
            "mesh_workload_last_end_timestamp_seconds", "When the instance last exited.",
            end.map { Double($0.time.seconds) }, labels)
        let code =
            end?.details["exit_code"].flatMap { Double($0) }
            ?? end?.details["signal"].flatMap { Double($0) }.map { 128 + $0 }
        text.addSample(
            "mesh_workload_last_exit_code", "Last exit code, or 128 plus the signal number.", code, labels)
        guard let reason = end?.details["reason"] else { return }
        text.addSample(
            "mesh_workload_last_end_reason", "Why the instance last exited.", 1,
            ["workload": labels[0].value, "number": labels[1].value, "reason": reason])
    }
}
