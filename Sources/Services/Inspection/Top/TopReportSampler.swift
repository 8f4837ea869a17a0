// Samples a host's rows for `mesh top`. Each row includes the rates since the previous sample.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

package struct TopReportSampler {
    package static let titles = [
        "WORKLOAD", "INSTANCE", "STATE", ">PEERS", ">FLOWS", ">OPENED/S", ">SENT/S", ">RECEIVED/S",
        ">DENIED", ">CUT", ">CPU%", ">MEMORY", ">RESTARTS", "HEALTH", ">SIDECAR%", ">SIDECAR", "RECORDS",
    ]

    private let reports: InspectionQueryHandler
    private let workload: String?
    private var before: [String: InstanceMetricsSample] = [:]

    package init(paths: MeshPaths, workload: String?, covers: @escaping (String) -> Bool = { _ in true }) {
        reports = InspectionQueryHandler(paths: paths, covers: covers)
        self.workload = workload
    }

    package mutating func sampleReport() throws(CommandError) -> JSON {
        let samples = try InstanceMetricsSample.sampleAllInstances(in: reports.paths).filter { sample in
            reports.shouldReportWorkload(sample.instance.workload, requestedByName: workload != nil)
                && workload.map(sample.instance.matchesName) ?? true
        }
        let rows = samples.map { sample in
            JSON.object(
                zip(TopReportSampler.titles, rowCells(sample)).map { JSON.Member(key: $0, value: .text($1)) })
        }
        let requests: [JSON] = samples.flatMap {
            RequestsReport.requestStatisticsRows(of: $0, since: before[$0.instance.id])
        }
        before = Dictionary(samples.map { ($0.instance.id, $0) }) { $1 }
        let host = HostMetrics(reports.paths)
        return .object([
            "machine": host.json, "troubles": .text(host.troubleLines), "rows": .list(rows),
            "instances": .list(samples.map { $0.json(since: nil) }), "requests": .list(requests),
        ])
    }

    /// Collects a report from each selected host. The host name is nil for the local host.
    package static func collectReports(of workload: String?, in view: inout DomainQuerySession) throws -> [(
        host: String?, report: JSON
    )] {
        var own = TopReportSampler(paths: view.paths, workload: workload)
        let reports: [(host: String?, report: JSON)] = view.includesOwn ? [(nil, try own.sampleReport())] : []
        return reports
            + (try view.queryRemoteHosts(HostToHostQuery(kind: .top, name: workload)).map {
                ($0.host, $0.report)
            })
    }

    private func rowCells(_ sample: InstanceMetricsSample) -> [String] {
        let rates = sample.rates(since: before[sample.instance.id])
        return [
            sample.instance.workload, sample.instance.label, sample.instance.state, "\(sample.peers)",
            "\(sample.flowsOpen)", TopReportSampler.formatOneDecimal(rates.opened),
            HumanReadable.bytes(Int(rates.sent)),
            HumanReadable.bytes(Int(rates.received)), "\(sample.denied)", "\(sample.cut)",
            rates.programProcessor.map {
                TopReportSampler.formatOneDecimal($0 * 100) + sample.program.cpuLimitSuffix
            }
                ?? "-",
            sample.program.memory, sample.program.restarts, sample.program.health,
            TopReportSampler.formatOneDecimal(rates.processor * 100), HumanReadable.bytes(sample.memory),
            sample.isPressed ? "PRESSED" : sample.recordsLost > 0 ? "\(sample.recordsLost) lost" : "kept",
        ]
    }

    static func formatOneDecimal(_ value: Double) -> String {
        let tenths = Int((max(0, min(value, 1e12)) * 10).rounded())
        return "\(tenths / 10).\(tenths % 10)"
    }
}
