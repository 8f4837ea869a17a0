import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Workloads

/// Measures how long it takes to cut connections (close them after they lose authorization), and attributes cuts to policy changes.
final class CutLatencyTracker {
    private(set) var latencies = CutLatencyHistograms()
    /// The most recent policy change, or nil until this sidecar adopts a signed policy. The first policy counts as a change too.
    private(set) var policyChange: PolicyClosedFlowsReport?
    /// The connections that a peer has closed because they lost their authorization, oldest first. Cleared at each policy change.
    private var recentCuts: [(flow: FlowID?, time: MonotonicTime)] = []
    /// When the handling of the current event began or, for a timer, when the timer was due. Cut latency is measured from this time.
    private var inputTime = MonotonicTime(nanoseconds: 0)
    /// Whether the event being handled is a peer's reset of a connection.
    private var isHandlingReset = false

    func recordLatencyOfCurrentCut(reason: CloseReason) {
        latencies.recordCut(reason: reason, latency: MonotonicTime.current() - inputTime)
    }

    func recordFlowClose(_ record: FlowRecord) {
        guard record.event == .close, record.reason?.isLossOfAuthorization == true else { return }
        let now = MonotonicTime.current()
        // Remember a connection that the peer cut. The peer may have received a newer policy before this sidecar did, so the
        // cause may be the next policy change that arrives here.
        if isHandlingReset {
            if recentCuts.count >= Limits.policyChangeFlowsMaximum { recentCuts.removeFirst() }
            recentCuts.append((record.flow, now))
        }
        if policyChange?.isWithinAttributionWindow(now) == true {
            policyChange?.addClosedFlow(record.flow, timeSincePolicyChange: now - inputTime)
        }
    }

    /// Starts tracking a policy change, including flows already cut by peers that received the policy
    /// earlier.
    func startTrackingPolicyChange(_ head: PolicyEpochAndHash) {
        var change = PolicyClosedFlowsReport(head: head, at: inputTime)
        for cut in recentCuts where change.isWithinAttributionWindow(cut.time) {
            change.addClosedFlow(cut.flow, timeSincePolicyChange: MonotonicTime.Duration(nanoseconds: 0))
        }
        // Clear the list, so that these closed connections aren't counted again if another policy change follows soon.
        recentCuts = []
        policyChange = change
    }

    /// Records the start time of an input to the sidecar's state machine, and whether the input is a peer's reset of a
    /// connection. Call this before each input is handled.
    func recordEventStart(at time: MonotonicTime, isPeerReset isReset: Bool) {
        inputTime = time
        isHandlingReset = isReset
    }
}
