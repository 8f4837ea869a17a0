// The backoff between an agent's periodic reconciliations. Changes in the runner's state wake the agent, so periodic runs are
// needed mainly for time-based work.

package struct ReconciliationBackoff {
    private static let longestMilliseconds = 30_000

    private var changedAt: Int

    /// All times are in milliseconds.
    package init(at now: Int) { changedAt = now }

    package mutating func resetAfterChange(at now: Int) { changedAt = now }

    /// Returns how long to wait before the next reconciliation: a quarter of the time since the last change, within limits. The
    /// wait starts short because most effects of a change appear soon after it.
    package func delayUntilNextRun(atLeast shortest: Int, at now: Int) -> Int {
        max(shortest, min((now - changedAt) / 4, ReconciliationBackoff.longestMilliseconds))
    }
}
