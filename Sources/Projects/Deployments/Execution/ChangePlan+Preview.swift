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
        let actions: [String: String] = [
            "run": "run", "stop": "stop", "remove": "remove", "remove-data": "delete the data of",
            "discard-data": "delete or set aside the data of", "end-runs": "stop the one-off runs of",
        ]
        return flattened.flatMap(\.jsonRows).flatMap { row -> [String] in
            guard let action = row["operation"].text.flatMap({ actions[$0] }) else { return [] }
            return row["subjects"].list.compactMap(\.text).map {
                Table.sanitized("dry run: \(action) \($0)") + "\n"
            }
        }.joined()
    }
}

extension PlannedOperation {
    fileprivate var jsonRows: [JSON] {
        func operationJSON(
            _ kind: String, _ subjects: [some CustomStringConvertible] = [String](), cause: String? = nil
        ) -> JSON {
            .object([
                "operation": .text(kind), "subjects": .list(subjects.map { .text($0.description) }),
                "cause": cause.map(JSON.text) ?? .null,
            ])
        }
        switch self {
        case .planAgain: return [operationJSON("plan-again")]
        case .joinDomain: return [operationJSON("join-domain")]
        case .makeDirectory(let path): return [operationJSON("make-directory", [path])]
        case .storeKey(_, let volumes, _): return [operationJSON("store-key", volumes)]
        case .deliverEdits(let bind): return [operationJSON("deliver-edits", [bind.directory])]
        case .storeDirectory(let path, _): return [operationJSON("store-directory", [path])]
        case .offerFiles(let archives, _):
            return [operationJSON("offer-files", Set(archives.values.joined()).sorted())]
        case .place(let orders, _):
            return orders.map { order in
                guard case .run(_, let isStopped, _) = order.subject else {
                    return operationJSON("remove", [order.name], cause: order.cause)
                }
                return operationJSON(isStopped ? "stop" : "run", [order.name], cause: order.cause)
            }
        case .acceptVolumes(let name, _, _): return [operationJSON("accept-volumes", [name.description])]
        case .placeHost: return [operationJSON("share-duty")]
        case .restartInstance(let slot): return [operationJSON("restart-instance", [slot])]
        case .awaitState(let state):
            return [operationJSON(state.awaitsHealth ? "await-health" : "await-start", [state.name])]
        case .awaitEnd(let names, _): return [operationJSON("await-end", names)]
        case .sweepArchives(let specs), .removeFiles(let specs):
            return [operationJSON("remove-unused-files", specs.map(\.workload))]
        case .awaitNeed(let need, _): return [operationJSON("await-need", [need.workload])]
        case .discardData(let data, let host):
            return [
                operationJSON(
                    "discard-data", data.volumes + data.removedStates.map(\.description),
                    cause: host.map { "on \($0)" })
            ]
        case .endRuns(let runs, _): return [operationJSON("end-runs", runs.map(\.workload))]
        case .awaitDiscard, .confirmEnd, .report, .fail, .remark, .unlessFailed: return []
        case .project(.installFiles): return [operationJSON("install-files")]
        case .project(.invite): return [operationJSON("invite")]
        case .project(.stopDocker): return [operationJSON("stop-docker")]
        case .project(.copyFromDocker(let move)):
            return [operationJSON("copy-from-docker", move.volumes.keys.sorted())]
        case .project(.writeFiles(let names)): return [operationJSON("write-files", names)]
        case .project(.keepSources): return [operationJSON("keep-sources")]
        case .project(.awaitSites(let names)): return [operationJSON("await-sites", names)]
        case .project(.setAlerts): return [operationJSON("set-alerts")]
        case .project(.removeData(let volumes)): return [operationJSON("remove-data", volumes)]
        case .project(.runOnce(let run)): return [operationJSON("run-once", [run.name])]
        }
    }
}
