// Prevents a service from starting on the outdated files that remain in a bind mount's directory after the data has moved elsewhere.

import AgentLogic
import Applications
import Identity
import Placement
import Workloads

struct StaleBindDirectoryValidator {
    private let draft: ChangePlanBuilder

    init(_ draft: ChangePlanBuilder) { self.draft = draft }

    func rejectStaleBindDirectories(in workloads: [WorkloadToApply], exitCode: Int32 = 1) throws(PlanRefusal)
    {
        guard let view = draft.facts.domain?.view else { return }
        for workload in workloads {
            let spec: WorkloadSpec = workload.spec
            for case .path(let given) in workload.configuration.images.flatMap(\.volumes).map(\.source) {
                let path: String = MountRoleAssigner.absolutePath(given, in: spec.directory)
                guard case .marks(let marks)? = draft.answerOrRecordQuery(.marks(path)),
                    let stale = OutdatedBindSourceDirectory(marks, view),
                    !spec.mounts.contains(where: {
                        $0.path == path && spec.qualifiedName(ofVolume: $0.volume) == stale.volume
                    })
                else { continue }
                throw .invalid(stale.problem.what, fix: stale.problem.fix, exitCode: exitCode)
            }
        }
    }
}
