// The state machine of a drill, which opens synthetic (canary) flows, withdraws their permission, and measures when they are cut.
//
// Theory of operation
//
//   preparing ──▶ opening ──▶ flowing ──▶ withdrawn ──▶ quiet ──┐
//       ▲                                                       │  until there are enough samples
//       └───────────────── permission restored ◀────────────────┘
//
//   The caller's and the callee's permissions are withdrawn alternately, by changing the config as a reload does. Each flow
//   yields one sample: the time from the withdrawal until both of its ends were cut. No data may be transferred at either end
//   after that, and any that is gets counted. `PermissionWithdrawalDrill` does no I/O: it receives events and the time, and returns the next step.

import Primitives

package struct PermissionWithdrawalDrill: Sendable {
    package enum Side: Int, Sendable, CaseIterable {
        case caller
        case callee

        package var other: Side { self == .caller ? .callee : .caller }
    }

    package enum DrillAction: Hashable, Sendable {
        case wait
        /// Open this many test connections.
        case open(Int)
        /// Revoke the permission for the test connections on one side: the caller or the callee. Call
        /// `recordPermissionWithdrawalTime` immediately beforehand.
        case withdraw(Side)
        /// Restore the permission.
        case restore(Side)
        case finish
        case fail(String)
    }

    /// The history of one canary flow.
    private struct CanaryFlowProgress {
        var hasMoved = [false, false]
        var cutAt: [MonotonicTime?] = [nil, nil]
        var lastByte: MonotonicTime?
    }

    private enum Phase {
        case preparing
        case opening
        case flowing(until: MonotonicTime)
        case withdrawn(MonotonicTime)
        case quiet(until: MonotonicTime)
    }

    package let wanted: Int
    private var phase = Phase.preparing
    private var phaseStart: MonotonicTime
    private var canaries: [UInt64: CanaryFlowProgress] = [:]
    private var side = Side.caller
    /// For each flow, the nanoseconds from the withdrawal until both ends were cut.
    package private(set) var samples: [UInt64] = []
    /// The longest time from withdrawing the permission until a flow transferred its last byte, in nanoseconds.
    package private(set) var lastByteMaximum: UInt64 = 0
    /// The number of bytes that a caller or callee transferred after its end of the flow was cut. This should be zero.
    package private(set) var bytesAfterCut: UInt64 = 0

    package init(samples: Int, at now: MonotonicTime) {
        wanted = min(max(1, samples), Limits.drillSamplesMaximum)
        phaseStart = now
    }

    // MARK: Events

    package mutating func recordFlowOpened(_ flow: UInt64) { canaries[flow] = CanaryFlowProgress() }

    package mutating func recordTransfer(_ count: Int, flow: UInt64, at side: Side, _ now: MonotonicTime) {
        guard canaries[flow] != nil else { return }
        if canaries[flow]?.cutAt[side.rawValue] != nil {
            bytesAfterCut &+= UInt64(truncatingIfNeeded: count)
        }
        canaries[flow]?.hasMoved[side.rawValue] = true
        canaries[flow]?.lastByte = now
    }

    package mutating func recordFlowCut(_ flow: UInt64, on side: Side, at now: MonotonicTime) {
        if canaries[flow]?.cutAt[side.rawValue] == nil { canaries[flow]?.cutAt[side.rawValue] = now }
    }

    /// Records the time of a withdrawal. Call this immediately before withdrawing the permission.
    package mutating func recordPermissionWithdrawalTime(at now: MonotonicTime) {
        enterPhase(.withdrawn(now), at: now)
    }

    // MARK: Choosing the next step

    /// Returns the next step of the drill. `isPermitted` is whether the caller currently knows that it may open the flows.
    package mutating func nextStep(isPermitted: Bool, at now: MonotonicTime) -> DrillAction {
        guard now - phaseStart < Limits.drillTimeout else {
            return .fail(
                "the canary flows were \(timeoutDescription) within \(Limits.drillTimeout.milliseconds) ms")
        }
        switch phase {
        case .preparing:
            guard isPermitted else { return .wait }
            canaries = [:]
            enterPhase(.opening, at: now)
            return .open(min(Limits.drillFlowsMaximum, wanted - samples.count))
        case .opening:
            guard !canaries.values.contains(where: { $0.cutAt != [nil, nil] }) else {
                // Start over, because some test connections are already closed. The caller opened them based on outdated
                // knowledge of its permission.
                enterPhase(.preparing, at: now)
                return .wait
            }
            let isOpen = !canaries.isEmpty && canaries.values.allSatisfy { $0.hasMoved == [true, true] }
            guard isOpen else { return .wait }
            enterPhase(.flowing(until: now + PermissionWithdrawalDrill.flowing), at: now)
            return .wait
        case .flowing(let end): return end <= now ? .withdraw(side) : .wait
        case .withdrawn(let start):
            guard canaries.values.allSatisfy({ !$0.cutAt.contains(nil) }) else { return .wait }
            collectSamples(since: start)
            enterPhase(.quiet(until: now + PermissionWithdrawalDrill.quiet), at: now)
            return .wait
        case .quiet(let end):
            guard end <= now else { return .wait }
            guard samples.count < wanted else { return .finish }
            enterPhase(.preparing, at: now)
            defer { side = side.other }
            return .restore(side)
        }
    }

    private static let flowing = MonotonicTime.Duration.milliseconds(5)
    private static let quiet = MonotonicTime.Duration.milliseconds(10)

    private mutating func enterPhase(_ phase: Phase, at now: MonotonicTime) {
        self.phase = phase
        phaseStart = now
    }

    private mutating func collectSamples(since start: MonotonicTime) {
        for canary in canaries.values {
            let end = canary.cutAt.compactMap { $0 }.max() ?? start
            samples.append((end - start).nanoseconds)
            lastByteMaximum = max(lastByteMaximum, ((canary.lastByte ?? start) - start).nanoseconds)
        }
    }

    private var timeoutDescription: String {
        switch phase {
        case .preparing: "not permitted"
        case .opening: "not open"
        case .flowing: "not cut"
        case .withdrawn: "not cut at both ends"
        case .quiet: "not done"
        }
    }
}

/// The median, 99th percentile and maximum of the times that a drill has measured.
package struct DrillLatencyStatistics: Hashable, Sendable {
    package let samples: Int
    /// The median in nanoseconds. Percentiles use the nearest-rank method, so each is an actual sample.
    package let p50: UInt64
    package let p99: UInt64
    package let maximum: UInt64

    /// Computes the statistics, or returns nil if `samples` is empty.
    package init?(_ samples: [UInt64]) {
        let sorted = samples.sorted()
        guard let last = sorted.last else { return nil }
        func percentile(_ percent: Int) -> UInt64 { sorted[max(0, (sorted.count * percent + 99) / 100 - 1)] }
        self.samples = sorted.count
        p50 = percentile(50)
        p99 = percentile(99)
        maximum = last
    }
}

extension Limits {
    /// The maximum number of samples in one drill.
    package static let drillSamplesMaximum = 1_000
    /// The maximum number of concurrent canary flows in a drill.
    package static let drillFlowsMaximum = 8
    /// How long one step of a drill may take.
    package static let drillTimeout = MonotonicTime.Duration.seconds(5)
}
