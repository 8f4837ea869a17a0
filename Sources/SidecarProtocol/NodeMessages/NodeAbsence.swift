import Identity
import Primitives

/// When a sidecar that finds no node has its launcher start one.
///
/// The first of a host's sidecars does it for all: each waits for a time that is its own, and by then most find
/// the node that another has had started.
package struct NodeAbsence: Hashable, Sendable {
    private var requestCount: UInt64 = 0

    package init() {}

    /// How long to wait, from the loss or from the last request.
    ///
    /// - Parameters:
    ///   - isLaunching: whether a program waits to begin. It isn't kept waiting for the sake of others.
    ///   - chance: any number.
    package mutating func pause(isLaunching: Bool, chance: UInt64) -> MonotonicTime.Duration {
        let doublings = min(requestCount, 10)
        requestCount += 1
        guard !isLaunching else {
            let delay = min(
                Limits.nodeRequestDelay.milliseconds << doublings, Limits.nodeRequestDelayMaximum.milliseconds
            )
            return .milliseconds(delay + chance % (delay / 2))
        }
        let spread = min(
            Limits.nodeRequestSpread.milliseconds << doublings, Limits.nodeRequestSpreadMaximum.milliseconds)
        return .milliseconds(chance % (spread + 1))
    }
}
