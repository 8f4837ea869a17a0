import Identity
import Primitives

/// Decides when a sidecar that finds no running node asks its launcher to start one.
///
/// Only one of a host's sidecars needs to ask. Each waits for a random time, so most find that the node has already been started.
package struct NodeStartBackoff: Hashable, Sendable {
    private var requestCount: UInt64 = 0

    package init() {}

    /// Returns the delay before the next request to start a node. The delay counts from the loss of the node, or from the last request.
    ///
    /// - Parameters:
    ///   - isLaunching: whether a program is waiting to start. If so, the delay leaves out the wait that lets other sidecars ask first.
    ///   - chance: a random number.
    package mutating func nextDelay(isLaunching: Bool, randomValue chance: UInt64) -> MonotonicTime.Duration {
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
