// Which version of a callee a caller's next flow goes to, where they have shares.
//
// Theory of operation
//
//   Drawn at random, shares miss by a percent in one of twenty times over 10,000 flows. So each flow has a point on a
//   circle, whose arcs are the versions, and the points are as even as can be: each flow of a caller lies the golden
//   ratio after its last one. Where thousands of callers have a flow or two each, their first points matter as much: a
//   callee numbers its callers, and these lie √2 apart. The two steps have no common multiple, so that
//   any part of the callers, and of their flows, is even too.

package struct FlowSpread: Hashable, Sendable {
    /// 2⁶⁴ is the whole circle.
    private var point: UInt64

    /// (√5 - 1) / 2 and √2 - 1 of the circle.
    private static let flowStep: UInt64 = 0x9E37_79B9_7F4A_7C15
    private static let callerStep: UInt64 = 0x6A09_E667_F3BC_C908

    /// - Parameter caller: the number that the callee has given.
    package init(caller: UInt64) { point = caller &* FlowSpread.callerStep }

    /// For callees that don't number their callers.
    package init(at point: UInt64) { self.point = point }

    /// The point of the next flow.
    package mutating func next() -> UInt64 {
        defer { point &+= FlowSpread.flowStep }
        return point
    }

    /// The index of the arc that contains a point; nil if all weights are zero.
    package static func position(of point: UInt64, among weights: [UInt64]) -> Int? {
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
