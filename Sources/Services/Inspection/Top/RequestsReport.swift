// The HTTP requests in `mesh top` and on the status page: one row for each instance, caller, port and rule.

import HostClient
import HostSupport
import Workloads

package enum RequestsReport {
    /// Returns an instance's request statistics since the sample `before`. If `before` is nil or from another sidecar process,
    /// they cover the sidecar's whole uptime.
    static func requestStatisticsRows(of sample: InstanceMetricsSample, since before: InstanceMetricsSample?)
        -> [JSON]
    {
        let (old, seconds): (InstanceMetricsSample?, Double) = sample.baselineAndElapsedSeconds(since: before)
        func roundedJSONNumber(_ value: Double?) -> JSON {
            value.flatMap { Int(exactly: $0.rounded()) }.map(JSON.number) ?? .null
        }
        return sample.requests.sorted {
            ($0.key.caller, $0.key.port, $0.key.rule) < ($1.key.caller, $1.key.port, $1.key.rule)
        }
        .map { key, total in
            let series: HTTPRequestStatistics = total.subtracting(old?.requests[key])
            return .object([
                "workload": .text(sample.instance.workload), "instance": .text(sample.instance.id),
                "caller": .text(key.caller), "port": .number(key.port), "rule": .text(key.rule),
                "span_ms": roundedJSONNumber(seconds * 1_000), "requests": roundedJSONNumber(series.requests),
                "errors": roundedJSONNumber(series.errors),
                "refused": roundedJSONNumber(series.refused),
                "p50_us": roundedJSONNumber(series.latency(atQuantile: 0.5).map { $0 * 1e6 }),
                "p99_us": roundedJSONNumber(series.latency(atQuantile: 0.99).map { $0 * 1e6 }),
            ])
        }
    }

    /// - Parameter reports: each host's `TopReportSampler` report. The host name is nil for the local host.
    package static func mergedRows(fromHostReports reports: [(host: String?, report: JSON)]) -> [JSON] {
        reports.flatMap { host, report in report["requests"].list.map { $0.taggedWithHost(host) } }
    }

    /// Formats `rows` as a table, or returns an empty string if there are none. Omits the HOST column if `ownHost` is nil.
    package static func tableText(_ rows: [JSON], ownHost: String?) -> String {
        guard !rows.isEmpty else { return "" }
        var table = Table(
            [
                "HTTP PORT", "INSTANCE", "CALLER", "RULE", ">REQUESTS/S", ">ERRORS", ">REFUSED", ">P50",
                ">P99",
            ] + (ownHost == nil ? [] : ["HOST"]))
        for row in rows {
            let rate: Double =
                Double(row["requests"].integer ?? 0) * 1_000 / Double(max(1, row["span_ms"].integer ?? 0))
            let names: [String] = [
                "\(row["workload"].text ?? "-"):\(row["port"].integer ?? 0)",
                String((row["instance"].text ?? "-").prefix(8)),
                row["caller"].text ?? "-", row["rule"].text ?? "-",
            ]
            let counts: [String] = ["errors", "refused"].map { "\(row[$0].integer ?? 0)" }
            let latencies: [String] = ["p50_us", "p99_us"].map { key in
                row[key].integer.map { TopReportSampler.formatOneDecimal(Double($0) / 1_000) + " ms" } ?? "-"
            }
            let host: [String] = ownHost.map { [row["host"].text ?? $0] } ?? []
            table.addRow(names + [TopReportSampler.formatOneDecimal(rate)] + counts + latencies + host)
        }
        return "\n" + table.text
    }

    package static func collectJSONOutput(hosts: HostQueryScope, _ paths: MeshPaths) throws -> CommandOutput {
        var view = try DomainQuerySession(hosts, paths, about: nil) { true }
        let rows: [JSON] = mergedRows(
            fromHostReports: try TopReportSampler.collectReports(of: nil, in: &view))
        return view.addingUnqueriedHostWarnings(
            to: CommandOutput(text: "\(JSON.object(["requests": .list(rows)]))\n"))
    }
}
