// Distributes a caller's flows evenly over the versions of a callee in a weighted traffic split.
//
// Theory of operation
//
//   With random choice, the shares would be off by one percent in one of twenty runs of 10,000 flows. Instead, each version gets
//   an arc of a circle, and each flow gets a point on the circle, which selects the version. A caller's consecutive points are
//   the golden ratio apart, which spreads them as evenly as possible.
//
//   If thousands of callers have only a flow or two each, the callers' first points matter just as much. So a callee numbers its
//   callers, and consecutive callers start √2 apart. The two steps have no common multiple, so the flows of many callers together
//   are normally spread evenly too.

package struct TrafficSplitPointGenerator: Hashable, Sendable {
    /// The next flow's position on the circle whose arcs are the callee's versions. The circle's circumference is 2⁶⁴.
    private var point: UInt64

    /// How far the point on the circle advances, as a fraction of 2⁶⁴. `flowStep`, (√5 - 1) / 2, separates a caller's consecutive
    /// connections. `callerStep`, √2 - 1, separates the starting points of consecutive callers.
    private static let flowStep: UInt64 = 0x9E37_79B9_7F4A_7C15
    private static let callerStep: UInt64 = 0x6A09_E667_F3BC_C908

    /// Creates the sequence of points for one caller. The called workload numbers its callers, and that number sets the starting point.
    package init(caller: UInt64) { point = caller &* TrafficSplitPointGenerator.callerStep }

    /// Creates a sequence of points that starts at `point`. Used, for example, if the called workload doesn't number its callers.
    package init(at point: UInt64) { self.point = point }

    /// Returns the next flow's point on the circle, and advances the sequence.
    package mutating func nextPointOnCircle() -> UInt64 {
        defer { point &+= TrafficSplitPointGenerator.flowStep }
        return point
    }

    /// Maps `point`, as a fraction of 2⁶⁴, to an index of `weights` in proportion to the weights. Returns nil if all weights are zero.
    package static func weightedIndex(of point: UInt64, weights: [UInt64]) -> Int? {
        let whole = weights.reduce(0, +)
        guard whole > 0 else { return nil }
        var rest = point.multipliedFullWidth(by: whole).high
        for (index, weight) in weights.enumerated() {
            if rest < weight { return index }
            rest -= weight
        }
        return nil
    }
}
