// Metrics for the signed policy: how quickly unauthorized flows are closed, and which flows the last policy change closed.

import Identity
import Primitives
import SidecarProtocol
import Transport

/// Histograms of the time from withdrawing a flow's permission to closing its socket, by reason.
struct CutLatencyHistograms {
    private struct LatencyBuckets {
        /// The number of latencies in each bucket of `bounds`. An extra last element counts the latencies above the highest bound.
        var counts = [UInt64](repeating: 0, count: CutLatencyHistograms.bounds.count + 1)
        var sum = 0.0
    }

    /// Upper bounds in seconds, as the metric prints them.
    static let bounds: [(seconds: Double, text: String)] = [
        (0.0001, "0.0001"), (0.001, "0.001"), (0.005, "0.005"), (0.01, "0.01"), (0.05, "0.05"),
        (0.1, "0.1"), (1, "1"), (5, "5"),
    ]

    private var histograms: [CloseReason: LatencyBuckets] = [:]

    mutating func recordCut(reason: CloseReason, latency duration: MonotonicTime.Duration) {
        guard reason.isLossOfAuthorization else { return }
        let seconds = duration.seconds
        let index =
            CutLatencyHistograms.bounds.firstIndex { seconds <= $0.seconds }
            ?? CutLatencyHistograms.bounds.count
        histograms[reason, default: LatencyBuckets()].counts[index] += 1
        histograms[reason]?.sum += seconds
    }

    func writeHistograms(to text: inout PrometheusTextWriter) {
        text.addFamily(
            "mesh_authz_cut_latency_seconds", .histogram,
            "Time from a flow losing its permission until the flow is cut."
        ) { family in
            for (reason, histogram) in histograms.sorted(by: { $0.key.rawValue < $1.key.rawValue }) {
                var buckets: [(bound: String, count: UInt64)] = []
                var total: UInt64 = 0
                for (bound, count) in zip(
                    CutLatencyHistograms.bounds.map(\.text) + ["+Inf"], histogram.counts)
                {
                    total += count
                    buckets.append((bound, total))
                }
                family.addHistogram([("reason", reason.name)], buckets: buckets, sum: histogram.sum)
            }
        }
    }
}

/// The flows that a policy change closed on this sidecar, which `mesh policy apply` reports.
struct PolicyClosedFlowsReport {
    let head: PolicyEpochAndHash
    private(set) var flowCount = 0
    /// The IDs of the closed flows, up to a limit, so that a flow that both ends report is counted only once.
    private(set) var flows: [FlowID] = []
    /// The longest time that this sidecar took to close an affected flow. Each time is measured from the event that closed the
    /// flow, such as the policy change or a peer's reset.
    private(set) var duration = MonotonicTime.Duration(nanoseconds: 0)

    /// When this sidecar adopted the policy, on CLOCK_BOOTTIME.
    let adoptedAt: MonotonicTime

    init(head: PolicyEpochAndHash, at now: MonotonicTime) {
        self.head = head
        adoptedAt = now
    }

    /// Returns whether a flow that closed at `time` counts as closed by this policy change. `time` may be shortly before or after
    /// `adoptedAt`, because the peer may receive the policy earlier or later than this sidecar.
    func isWithinAttributionWindow(_ time: MonotonicTime) -> Bool {
        max(time - adoptedAt, adoptedAt - time) <= PolicyClosedFlowsReport.spread
    }

    static let spread = MonotonicTime.Duration.seconds(2)

    mutating func addClosedFlow(_ flow: FlowID?, timeSincePolicyChange duration: MonotonicTime.Duration) {
        flowCount += 1
        self.duration = max(self.duration, duration)
        if let flow, flows.count < Limits.policyChangeFlowsMaximum { flows.append(flow) }
    }
}

extension CloseReason {
    /// Whether this reason means that the flow has lost its permission.
    var isLossOfAuthorization: Bool {
        switch self {
        case .policy, .expiry, .revocation, .lease, .lock, .freshness: true
        case .finished, .workloadRefused, .workloadReset, .sessionLost, .unreachable, .limit,
            .protocolError, .shutdown, .idle, .duplicate, .untrusted, .unrecorded:
            false
        }
    }
}

extension Limits {
    /// The maximum number of flow IDs that are reported for the last policy change.
    static let policyChangeFlowsMaximum = 256
    /// The size of the largest policy that a sidecar saves for the sidecar that replaces it. Larger policies are fetched from the
    /// node again.
    static let instancePolicyBytesMaximum = 1 << 20
}
