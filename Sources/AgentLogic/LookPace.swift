// How soon an agent looks at its host again. Changes wake it; the looks in between are for what only time brings. Pure.

package struct LookPace {
    private static let longestMilliseconds = 30_000

    private var changedAt: Int

    /// All times are in milliseconds.
    package init(at now: Int) { changedAt = now }

    package mutating func noteChange(at now: Int) { changedAt = now }

    /// A quarter of the time since the last change, since most that follows from a change follows soon.
    package func pause(atLeast shortest: Int, at now: Int) -> Int {
        max(shortest, min((now - changedAt) / 4, LookPace.longestMilliseconds))
    }
}
