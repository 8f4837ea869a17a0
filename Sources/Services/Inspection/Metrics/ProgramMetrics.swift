// The metrics of an instance's program: its resource usage and limits, restarts, health and last exit.

import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct ProgramMetrics {
    /// The `program` member of an instance in `mesh top --json` and `mesh status --json`; null if nothing is known.
    let json: JSON

    init(_ json: JSON) { self.json = json }

    /// - Parameter host: the metrics collected from the runner daemon on the instance's host.
    package init(_ instance: Instance, _ host: HostMetrics) {
        guard let launcher = instance.report["launcher_pid"].integer.flatMap({ Int32(exactly: $0) }),
            instance.report["workload_pid"] != instance.report["sidecar_pid"],
            FileBytes.read("/proc/\(launcher)/comm", limit: 64)?.starts(with: "mesh-launch".utf8) == true
        else {
            json = .null
            return
        }
        func positiveLimitOrNull(_ amount: UInt64?) -> JSON {
            amount.flatMap { $0 > 0 ? .number(Int(clamping: $0)) : nil } ?? .null
        }
        let usage = ProcessUsage(below: launcher, isExact: true)
        let limits = instance.configuration?.limits
        let kept = host.kept.first { $0.process == launcher }
        let end = kept.flatMap { host.ends[$0.slot] }
        json = .object([
            "cpu_ms": .number(Int(clamping: usage.ticks * 1_000 / ProcessUsage.ticksPerSecond)),
            "cpu_limit_milli": positiveLimitOrNull(limits?.processors),
            "memory_bytes": .number(Int(clamping: usage.memory)),
            "memory_limit_bytes": positiveLimitOrNull(limits?.memory),
            "restarts": kept.map { .number(Int(clamping: $0.restarts)) } ?? .null,
            "health": kept?.health.map { .text($0.state.rawValue) } ?? .null,
            "last_end": end.map { .text($0.displayText) } ?? .null,
            "last_end_time": end.map { .text($0.time.rfc3339) } ?? .null,
        ])
    }

    var isKnown: Bool { json != .null }
    /// The program's CPU time, in seconds.
    var cpuSeconds: Double? { json["cpu_ms"].integer.map { Double($0) / 1_000 } }
    var restarts: String { json["restarts"].integer.map(String.init) ?? "-" }
    var health: String { json["health"].text ?? "-" }

    /// The memory usage as text: `400 MB`, or `400 MB/537 MB` with a limit.
    var memory: String {
        HumanReadable.bytes(json["memory_bytes"].integer)
            + (json["memory_limit_bytes"].integer.map { "/" + HumanReadable.bytes($0) } ?? "")
    }

    /// The CPU limit as a suffix for a percentage, such as `/50` for half a CPU; empty without a limit.
    var cpuLimitSuffix: String { json["cpu_limit_milli"].integer.map { "/\($0 / 10)" } ?? "" }

    /// The label and value rows for `mesh status NAME`.
    var statusRows: [[String]] {
        guard isKnown else { return [] }
        let limit = json["cpu_limit_milli"].integer.map { ", at most \($0 / 10) % of a processor" } ?? ""
        let end = json["last_end"].text.map { "\(json["last_end_time"].text ?? ""): \($0)" }
        return [
            ["memory", memory],
            ["processor time", HumanReadable.duration(milliseconds: json["cpu_ms"].integer) + limit],
            ["health", health], ["restarts", restarts], ["last end", end ?? "-"],
        ].filter { $0[1] != "-" }
    }

    package var metrics: String {
        var text = PrometheusTextBuilder()
        func numericMetric(_ key: String, per unit: Double = 1) -> Double? {
            json[key].integer.map { Double($0) / unit }
        }
        text.addSample(
            "mesh_program_cpu_seconds_total", "CPU time of the program and its children.", cpuSeconds)
        text.addSample(
            "mesh_program_cpu_limit_ratio", "CPU limit of the program, in cores.",
            numericMetric("cpu_limit_milli", per: 1_000))
        text.addSample(
            "mesh_program_memory_bytes", "Memory of the program and its children, without cached files.",
            numericMetric("memory_bytes"))
        text.addSample(
            "mesh_program_memory_limit_bytes", "Memory limit of the program.",
            numericMetric("memory_limit_bytes"))
        return text.text
    }
}

/// Builds samples in Prometheus' text format, in any order; `PrometheusText.mergedResponses` sorts them into families.
struct PrometheusTextBuilder {
    private(set) var text = ""

    /// Appends a sample with its HELP and TYPE lines, unless `value` is nil.
    mutating func addSample(
        _ name: String, _ help: String, _ value: Double?, _ labels: KeyValuePairs<String, String> = [:]
    ) {
        guard let value else { return }
        let number = Int(exactly: value).map(String.init) ?? "\(value)"
        text += "# HELP \(name) \(help)\n# TYPE \(name) \(name.hasSuffix("_total") ? "counter" : "gauge")\n"
        text +=
            MetricSample(
                name: name, labels: labels.map { ($0.key, PrometheusText.quotedLabelValue($0.value)) },
                value: number
            ).text
    }
}
