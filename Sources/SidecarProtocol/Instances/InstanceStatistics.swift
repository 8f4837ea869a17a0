// A caller's statistics for one port of one instance, gathered from its own flows.
//
// Theory of operation
//
//   An instance that fails several flows in a row is excluded for a while. One trial flow then either ends the
//   exclusion or doubles its length. A flow succeeds only if the program sends bytes back; accepting the
//   connection isn't enough.

import Identity
import Primitives

package struct InstanceStatistics: Sendable {
    /// The number of this caller's open flows to the instance, and the total number of flows and load-balanced HTTP requests so far.
    package private(set) var open = 0
    package private(set) var taken: UInt64 = 0
    /// The moving average of the time to accept a flow and respond, in nanoseconds. Nil until the first response.
    private var latency: Double?
    private var measuredAt = MonotonicTime(nanoseconds: 0)
    /// Consecutive failures.
    package private(set) var failures = 0
    /// The total number of failures, and the number of times that the instance was excluded.
    package private(set) var failed: UInt64 = 0
    package private(set) var pauses: UInt64 = 0
    /// The instance's exclusion from load balancing: its reason and earliest end. Stays set after that end, until a success clears it.
    package private(set) var pause: LoadBalancerExclusion?

    package struct LoadBalancerExclusion: Sendable {
        package var reason: String
        package var end: MonotonicTime
        /// The number of consecutive exclusions without a success in between.
        package var count = 1
        /// The trial flow that tests whether the instance has recovered.
        package var trial: FlowHandle?
    }

    package init() {}

    package func isExcludedFromBalancing(at now: MonotonicTime) -> Bool {
        pause.map { now < $0.end || $0.trial != nil } ?? false
    }

    package func isDueForRecoveryTrial(at now: MonotonicTime) -> Bool {
        pause != nil && !isExcludedFromBalancing(at: now)
    }

    // MARK: Latency

    package var averageLatency: MonotonicTime.Duration? { latency.map { .init(nanoseconds: UInt64($0)) } }

    /// Returns the estimated latency in nanoseconds. The measurement decays towards `best` as it ages.
    func estimatedLatency(at now: MonotonicTime, decayingTowards best: Double) -> Double {
        guard let latency, latency > best else { return best }
        return best + (latency - best) / (1 + latencyAgeInDecayPeriods(at: now))
    }

    /// Returns the age of the last latency measurement, in multiples of the decay time `memory`.
    private func latencyAgeInDecayPeriods(at now: MonotonicTime) -> Double {
        (now - measuredAt).seconds / InstanceStatistics.memory.seconds
    }

    package mutating func addLatencySample(_ duration: MonotonicTime.Duration, at now: MonotonicTime) {
        let sample = Double(duration.nanoseconds)
        let age = latencyAgeInDecayPeriods(at: now)
        latency = latency.map { $0 + (sample - $0) * max(0.3, age / (1 + age)) } ?? sample
        measuredAt = now
    }

    // MARK: Flows

    package mutating func recordFlowStart(_ flow: FlowHandle, isCounted: Bool = true, at now: MonotonicTime) {
        open += 1
        if isCounted { taken &+= 1 }
        if isDueForRecoveryTrial(at: now) { pause?.trial = flow }
    }

    package mutating func recordFlowEnd(_ flow: FlowHandle) {
        open -= 1
        if pause?.trial == flow { pause?.trial = nil }
    }

    package mutating func recordSuccess() {
        failures = 0
        pause = nil
    }

    /// Records a failed flow. Returns true if the failure starts or renews an exclusion of the instance.
    package mutating func recordFailure(_ flow: FlowHandle, _ reason: String, at now: MonotonicTime) -> Bool {
        failures += 1
        failed &+= 1
        // While the instance is excluded from load balancing, one trial connection tests whether it has recovered. Only that
        // connection's failure extends the exclusion, because other failures give no new information.
        if let pause, pause.trial != flow { return false }
        guard pause != nil || failures >= Limits.instanceFailuresMaximum else { return false }
        let count = (pause?.count ?? 0) + 1
        let duration = Limits.instancePauseFirst * (1 << UInt64(min(count - 1, 10)))
        pauses &+= 1
        pause = LoadBalancerExclusion(
            reason: reason, end: now + min(duration, Limits.instancePauseMaximum), count: count)
        return true
    }

    /// Adds the results of the requests that the HTTP process's load balancer has sent to this instance.
    package mutating func addRequestSummary(_ summary: InstanceRequestStatistics, at now: MonotonicTime) {
        taken &+= summary.requests
        failed &+= summary.failures
        if let duration = summary.pause {
            if !isExcludedFromBalancing(at: now) { pauses &+= 1 }
            pause = LoadBalancerExclusion(reason: InstanceRequestStatistics.pauseReason, end: now + duration)
        } else if summary.requests > summary.failures {
            recordSuccess()
        }
    }

    /// The decay time of latency measurements. After this long without a new measurement, the difference between an instance's
    /// latency and the best latency counts half.
    package static let memory = MonotonicTime.Duration.seconds(10)
}

extension Limits {
    /// The number of consecutive failures after which an instance is temporarily excluded.
    package static let instanceFailuresMaximum = 3
    package static let instancePauseFirst = MonotonicTime.Duration.seconds(1)
    package static let instancePauseMaximum = MonotonicTime.Duration.seconds(60)
}
