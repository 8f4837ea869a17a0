import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Measures how long cuts take, and attributes them to policy changes.
final class CutTracker {
    private(set) var latencies = CutLatencies()
    /// The change to the policy in force; nil while that is the first policy this sidecar has known.
    private(set) var policyChange: PolicyChange?
    /// Flows that peers have cut as unauthorized since the last policy change, oldest first.
    private var recentCuts: [(flow: FlowID?, time: MonotonicTime)] = []
    /// When the current input arrived or was due. Cut latency is measured from this time.
    private var inputTime = MonotonicTime(nanoseconds: 0)
    /// Whether the current input is a peer's reset of a flow.
    private var isHandlingReset = false

    func observe(cut reason: CloseReason) {
        latencies.add(reason, MonotonicTime.current() - inputTime)
    }

    func observe(_ record: FlowRecord) {
        guard record.event == .close, record.reason?.isAuthorization == true else { return }
        let now = MonotonicTime.current()
        // A local cut belongs to the current policy change; a peer may be ahead, and its cut belong to the
        // next one.
        if isHandlingReset {
            if recentCuts.count >= Limits.policyChangeFlowsMaximum { recentCuts.removeFirst() }
            recentCuts.append((record.flow, now))
        }
        if policyChange?.causes(endAt: now) == true {
            policyChange?.add(record.flow, after: now - inputTime)
        }
    }

    /// Starts tracking a policy change, including flows already cut by peers that received the policy
    /// earlier.
    func startPolicyChange(_ head: PolicyHead) {
        var change = PolicyChange(head: head, at: inputTime)
        for cut in recentCuts where change.causes(endAt: cut.time) {
            change.add(cut.flow, after: MonotonicTime.Duration(nanoseconds: 0))
        }
        // Each cut is counted by one change only, however soon another follows.
        recentCuts = []
        policyChange = change
    }

    /// Called before the core handles an input.
    func startInput(at time: MonotonicTime, isReset: Bool) {
        inputTime = time
        isHandlingReset = isReset
    }
}
