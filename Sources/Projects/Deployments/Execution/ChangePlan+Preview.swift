// Formats a change plan for `mesh apply --diff`.

import AgentLogic
import HostSupport
import Identity
import Orders
import Planning
import Primitives
import Workloads

extension ChangePlan {
    /// The plan's preview, with one line per applied workload. The JSON form also lists the operations, without their secrets.
    package var preview: WorkloadOutcomes {
        var outcomes = WorkloadOutcomes()
        for case .awaitState(let state) in flattened {
            if let line = state.preview { outcomes.add(state.name, OutcomeText(line)) }
        }
        outcomes.operations = flattened.flatMap(\.jsonRows)
        return outcomes
    }

    /// The output of `--dry-run`: one line for each workload that would run, stop or be removed, and for each removal of data or
    /// of one-off runs.
    package var dryRunText: String {
        let kinds: Set<String> = ["run", "stop", "remove", "remove-data", "discard-data", "end-runs"]
        return flattened.flatMap(\.jsonRows).flatMap { row -> [String] in
            guard let kind = row["operation"].text, kinds.contains(kind) else { return [] }
            return row["subjects"].list.compactMap(\.text).map {
                Table.sanitized("dry run: \(kind) \($0)") + "\n"
            }
        }.joined()
    }
}

extension PlannedOperation {
    fileprivate var jsonRows: [JSON] {
        func row(
            _ kind: String, _ subjects: [some CustomStringConvertible] = [String](), cause: String? = nil
        ) -> JSON {
            .object([
                "operation": .text(kind), "subjects": .list(subjects.map { .text($0.description) }),
                "cause": cause.map(JSON.text) ?? .null,
            ])
        }
        switch self {
        case .planAgain: return [row("plan-again")]
        case .joinDomain: return [row("join-domain")]
        case .makeDirectory(let path): return [row("make-directory", [path])]
        case .storeKey(_, let volumes, _): return [row("store-key", volumes)]
        case .deliverEdits(let bind): return [row("deliver-edits", [bind.directory])]
        case .storeDirectory(let path, _): return [row("store-directory", [path])]
        case .offerFiles(let archives, _): return [row("offer-files", Set(archives.values.joined()).sorted())]
        case .place(let orders, _):
            return orders.map { order in
                guard case .run(_, let isStopped, _) = order.subject else {
                    return row("remove", [order.name], cause: order.cause)
                }
                return row(isStopped ? "stop" : "run", [order.name], cause: order.cause)
            }
        case .acceptVolumes(let name, _, _): return [row("accept-volumes", [name.description])]
        case .placeHost: return [row("share-duty")]
        case .restartInstance(let slot): return [row("restart-instance", [slot])]
        case .awaitState(let state):
            return [row(state.awaitsHealth ? "await-health" : "await-start", [state.name])]
        case .awaitEnd(let names, _): return [row("await-end", names)]
        case .sweepArchives(let specs), .removeFiles(let specs):
            return [row("remove-unused-files", specs.map(\.workload))]
        case .awaitNeed(let need, _): return [row("await-need", [need.workload])]
        case .discardData(let data, let host):
            return [
                row(
                    "discard-data", data.volumes + data.removedStates.map(\.description),
                    cause: host.map { "on \($0)" })
            ]
        case .endRuns(let runs, _): return [row("end-runs", runs.map(\.workload))]
        case .awaitDiscard, .confirmEnd, .report, .fail, .remark, .unlessFailed: return []
        case .project(.installFiles): return [row("install-files")]
        case .project(.invite): return [row("invite")]
        case .project(.stopDocker): return [row("stop-docker")]
        case .project(.copyFromDocker(let move)): return [row("copy-from-docker", move.volumes.keys.sorted())]
        case .project(.writeFiles(let names)): return [row("write-files", names)]
        case .project(.keepSources): return [row("keep-sources")]
        case .project(.awaitSites(let names)): return [row("await-sites", names)]
        case .project(.setAlerts): return [row("set-alerts")]
        case .project(.removeData(let volumes)): return [row("remove-data", volumes)]
        case .project(.runOnce(let run)): return [row("run-once", [run.name])]
        }
    }
}
