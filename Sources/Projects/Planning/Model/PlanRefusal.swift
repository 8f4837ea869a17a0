import AgentLogic
import Identity
import Workloads

/// The reason why the planner rejects a command. The command may already have run the operations of an earlier plan.
package indirect enum PlanRefusal: Error {
    case invalid(String, fix: String, exitCode: Int32 = 1)
    case noHome(HomeHostSelector.SelectionError, WorkloadSpec)
    /// This host has no key that may sign the change (an operator key). The string names the workload.
    case noOperatorKey(for: String)
    case blockedEdits(BindMountWithDataElsewhere.LocalEdits, of: BindMountWithDataElsewhere, Mount)
    case alertsNeedManager

    /// Whether a host status that is about to arrive may resolve the refusal, such as after a volume was restored or moved.
    package var mayBeTransient: Bool {
        guard case .noHome(let reason, _) = self else { return false }
        switch reason {
        case .barredData, .newestIsCopy, .noCommonHost(_, _, _?): return true
        default: return false
        }
    }
}
