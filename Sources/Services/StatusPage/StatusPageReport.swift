// The reports that the status page can request. Most are the JSON output of the `mesh` command of the same name. `requests` is
// part of `mesh top`, `check` covers only volumes and the loss of a host, and `status` covers only this host.

import HostClient
import HostSupport
import Identity
import Inspection
import Volumes
import Workloads

enum StatusPageReport {
    case ps, status, hosts, edges, why, check, requests
    case history(WorkloadName?)
    case logs(WorkloadName)

    /// Returns nil for an unknown route or an invalid workload name.
    init?(_ route: String, about name: String?) {
        var workload: WorkloadName?
        if let name {
            let parts: [String] = name.split(separator: "/", omittingEmptySubsequences: false).map(
                String.init)
            guard parts.count == 2, let valid = try? WorkloadName(namespace: parts[0], name: parts[1]) else {
                return nil
            }
            workload = valid
        }
        switch (route, workload) {
        case ("ps", nil): self = .ps
        case ("status", nil): self = .status
        case ("hosts", nil): self = .hosts
        case ("edges", nil): self = .edges
        case ("why", nil): self = .why
        case ("check", nil): self = .check
        case ("requests", nil): self = .requests
        case ("history", _): self = .history(workload)
        case ("logs", let workload?): self = .logs(workload)
        default: return nil
        }
    }

    /// Generates the report. An error is appended to the output's warning instead of being thrown.
    func commandOutput(_ directories: MeshDirectories) -> CommandOutput {
        var answer = CommandOutput(text: "")
        do { try generateReport(&answer, directories) } catch {
            answer.warning += "mesh: \(CommandError(error))\n"
        }
        return answer
    }

    private func generateReport(_ answer: inout CommandOutput, _ directories: MeshDirectories) throws {
        let paths: MeshPaths = directories.paths
        let all = HostQueryScope()
        switch self {
        case .ps:
            answer = try PsReport.makeOutput(
                runner: try RunnerClient.connectOrStartIfWorkloadsExist(directories), paths: paths,
                hosts: all, isJSON: true)
        case .status:
            let instances: JSON = StatusReport.json(try Instance.allRunning(in: paths), HostMetrics(paths))
            answer.text = "\(JSON.object(["instances": instances]))\n"
        case .hosts: answer.text = "\(try KnownHostsReport(paths).json)\n"
        case .edges: answer = try EdgesReport.makeOutput(about: nil, hosts: all, as: .json, paths)
        case .why:
            answer = try RefusedConnectionsReport(about: nil, hosts: all, paths).commandOutput(
                last: 100, isJSON: true)
        case .requests: answer = try RequestsReport.collectJSONOutput(hosts: all, paths)
        case .check:
            let findings: [CheckFinding] = VolumeChecks.copyTakeoverAndBackupFindings(paths)
            let facts = JSON.object([
                "findings": .list(findings.map(\.json)),
                "forecast": .list(try HostLossReport(paths).rows.map(\.json)),
            ])
            answer.text = "\(facts)\n"
        case .history(let workload):
            let report = HistoryReport(names: workload.map { ["\($0)"] } ?? [], last: 100)
            answer = try report.makeOutput(paths, isJSON: true)
        case .logs(let workload):
            let report = LogsReport(LogSelection(patterns: ["\(workload)"], last: 500), hosts: all, as: .json)
            _ = try report.writeLogs(paths: paths) { text, remarks in
                answer.text += String(decoding: text, as: UTF8.self)
                answer.warning += remarks
            }
        }
    }
}
