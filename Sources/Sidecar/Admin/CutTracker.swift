import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Measures how long cuts take, and attributes them to policy changes.
final class CutTracker {
    private(set) var cutLatencies = CutLatencies()
    /// The change to the policy in force; nil while that is the first policy this sidecar has known.
    private(set) var policyChange: PolicyChange?
    /// Flows that peers ended for want of permission, since the last change of policy, oldest first.
    private var recentCuts: [(flow: FlowID?, time: MonotonicTime)] = []
    /// When the current input came, or was due: cuts are measured from then.
    private var handledSince = MonotonicTime(nanoseconds: 0)
    /// A peer's reset of a flow is being handled.
    private var isHandlingReset = false

    func note(cut reason: CloseReason) {
        cutLatencies.add(reason, MonotonicTime.current() - handledSince)
    }

    func note(_ record: FlowRecord) {
        guard record.event == .close, record.reason?.isAuthorization == true else { return }
        let now = MonotonicTime.current()
        // A local cut belongs to the current policy change; a peer may be ahead, and its cut belong to the next one.
        if isHandlingReset {
            if recentCuts.count >= Limits.policyChangeFlowsMaximum { recentCuts.removeFirst() }
            recentCuts.append((record.flow, now))
        }
        if policyChange?.causes(endAt: now) == true {
            policyChange?.add(record.flow, after: now - handledSince)
        }
    }

    /// A peer that got the policy earlier may have ended flows of ours already.
    func beginChange(_ head: PolicyHead) {
        var change = PolicyChange(head: head, at: handledSince)
        for cut in recentCuts where change.causes(endAt: cut.time) {
            change.add(cut.flow, after: MonotonicTime.Duration(nanoseconds: 0))
        }
        // Each cut is counted by one change only, however soon another follows.
        recentCuts = []
        policyChange = change
    }

    /// Called before the core handles an input.
    func startInput(at time: MonotonicTime, isReset: Bool) {
        handledSince = time
        isHandlingReset = isReset
    }
}
