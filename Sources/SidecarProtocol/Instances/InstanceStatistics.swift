// A caller's statistics for one port of one instance, from its own flows.
//
// Theory of operation
//
//   An instance that fails several flows in a row is left out for a pause; then one flow tries it, and the pause
//   doubles or is over. Successes are answers of its program: bytes that came back. An instance that accepts connections and says
//   nothing hasn't worked yet.

import Identity
import Primitives

package struct InstanceStatistics: Sendable {
    /// Our flows to the instance: open ones, and in total.
    package private(set) var open = 0
    package private(set) var taken: UInt64 = 0
    /// How long it takes to accept and to answer, as a moving average; nil before its first answer.
    private var latency: Double?
    private var measuredAt = MonotonicTime(nanoseconds: 0)
    /// Consecutive failures.
    package private(set) var failures = 0
    /// Total failures, and how often the instance was left out.
    package private(set) var failed: UInt64 = 0
    package private(set) var pauses: UInt64 = 0
    /// Why it is left out, and until when at the least.
    package private(set) var pause: Pause?

    package struct Pause: Sendable {
        package var reason: String
        package var end: MonotonicTime
        /// How many pauses there have been without a success.
        package var count = 1
        /// The flow that probes the instance.
        package var trial: FlowHandle?
    }

    package init() {}

    package func isLeftOut(at now: MonotonicTime) -> Bool {
        pause.map { now < $0.end || $0.trial != nil } ?? false
    }

    package func wantsTrial(at now: MonotonicTime) -> Bool { pause != nil && !isLeftOut(at: now) }

    // MARK: Latency

    package var measured: MonotonicTime.Duration? { latency.map { .init(nanoseconds: UInt64($0)) } }

    /// In nanoseconds. An old measurement decays towards the best latency.
    func expectedLatency(at now: MonotonicTime, best: Double) -> Double {
        guard let latency, latency > best else { return best }
        return best + (latency - best) / (1 + age(at: now))
    }

    /// The measurement's age, in multiples of `memory`.
    private func age(at now: MonotonicTime) -> Double {
        (now - measuredAt).seconds / InstanceStatistics.memory.seconds
    }

    package mutating func answered(after duration: MonotonicTime.Duration, at now: MonotonicTime) {
        let sample = Double(duration.nanoseconds)
        let age = age(at: now)
        latency = latency.map { $0 + (sample - $0) * max(0.3, age / (1 + age)) } ?? sample
        measuredAt = now
    }

    // MARK: Flows

    package mutating func begin(_ flow: FlowHandle, isCounted: Bool = true, at now: MonotonicTime) {
        open += 1
        if isCounted { taken &+= 1 }
        if wantsTrial(at: now) { pause?.trial = flow }
    }

    package mutating func end(_ flow: FlowHandle) {
        open -= 1
        if pause?.trial == flow { pause?.trial = nil }
    }

    package mutating func succeeded() {
        failures = 0
        pause = nil
    }

    /// - Returns: whether it is left out from now on.
    package mutating func failed(_ flow: FlowHandle, _ reason: String, at now: MonotonicTime) -> Bool {
        failures += 1
        failed &+= 1
        // A flow that began before the pause says nothing new.
        if let pause, pause.trial != flow { return false }
        guard pause != nil || failures >= Limits.instanceFailuresMaximum else { return false }
        let count = (pause?.count ?? 0) + 1
        let duration = Limits.instancePauseFirst * (1 << UInt64(min(count - 1, 10)))
        pauses &+= 1
        pause = Pause(reason: reason, end: now + min(duration, Limits.instancePauseMaximum), count: count)
        return true
    }

    /// Adds the results of requests that the HTTP process has balanced.
    package mutating func add(_ summary: RequestSummary, at now: MonotonicTime) {
        taken &+= summary.requests
        failed &+= summary.failures
        if let duration = summary.pause {
            if !isLeftOut(at: now) { pauses &+= 1 }
            pause = Pause(reason: RequestSummary.pauseReason, end: now + duration)
        } else if summary.requests > summary.failures {
            succeeded()
        }
    }

    /// After so long without a measurement, half of what set an instance apart from the best is forgotten.
    package static let memory = MonotonicTime.Duration.seconds(10)
}

extension Limits {
    /// So many failures in a row, and an instance is left out.
    package static let instanceFailuresMaximum = 3
    package static let instancePauseFirst = MonotonicTime.Duration.seconds(1)
    package static let instancePauseMaximum = MonotonicTime.Duration.seconds(60)
}
