// The positions of a list's elements, which are permanent and the same at every replica.
//
// Theory of operation
//
//   A position is a path of steps, compared step by step; a path sorts before its extensions. The last step carries the dot
//   (change id) of the insertion, so that no two positions are equal. Positions don't refer to neighbouring elements, so removed
//   elements need no tombstones.
//
//   An element pushed at an end gets the hybrid time as its digit, positive on the right and negative on the left, so that
//   concurrent pushes are ordered by time. An element inserted between two others gets a digit between theirs, or extends the
//   left one's path. Elements inserted together share a path and differ in `offset`, so that two concurrent runs never
//   interleave.

/// A list element's position. Like `GlobalListPosition`, except that its change IDs refer to replicas by their index in one
/// store's replica table.
struct LocalListPosition: Sendable {
    struct PathComponent: Sendable {
        var digit: Int64
        var dot: CompactChangeID
        var offset: UInt64
    }

    var first: PathComponent
    /// The components of the position's path that follow `first`; nil for most list elements.
    var rest: [PathComponent]?

    init(first: PathComponent, rest: [PathComponent]? = nil) {
        self.first = first
        self.rest = rest
    }

    init(_ steps: [PathComponent]) {
        first = steps[0]
        rest = steps.count > 1 ? Array(steps.dropFirst()) : nil
    }

    /// Converts a path to local replica indices. Returns nil if it has no steps, or refers to an unknown replica.
    init?(_ path: GlobalListPosition, _ replicas: ReplicaIndexTable) {
        var steps: [PathComponent] = []
        for step in path.steps {
            let dot = replicas.dotWithReplicaIndex(step.dot)
            guard dot != .none else { return nil }
            steps.append(PathComponent(digit: step.digit, dot: dot, offset: step.offset))
        }
        guard !steps.isEmpty else { return nil }
        self.init(steps)
    }

    var count: Int { 1 + (rest?.count ?? 0) }

    subscript(index: Int) -> PathComponent { index == 0 ? first : rest?[index - 1] ?? first }

    var steps: [PathComponent] { [first] + (rest ?? []) }

    /// Returns the position `distance` elements after this one, among elements that were inserted together.
    func advanced(by distance: Int) -> LocalListPosition {
        var copy = self
        if let last = rest?.indices.last {
            copy.rest?[last].offset &+= UInt64(distance)
        } else {
            copy.first.offset &+= UInt64(distance)
        }
        return copy
    }

    func globalPosition(_ replicas: ReplicaIndexTable) -> GlobalListPosition {
        GlobalListPosition(
            steps: steps.map {
                GlobalListPosition.Step(digit: $0.digit, dot: replicas.globalDot($0.dot), offset: $0.offset)
            })
    }
}

/// Compares and generates the positions of list elements.
struct ListPositionOrdering {
    let replicas: ReplicaIndexTable

    func precedes(_ left: LocalListPosition, _ right: LocalListPosition) -> Bool { compare(left, right) < 0 }

    /// Returns a negative number, zero or a positive number if `left` is before, equal to or after `right`.
    func compare(_ left: LocalListPosition, _ right: LocalListPosition) -> Int {
        for index in 0..<min(left.count, right.count) {
            let order = compare(left[index], right[index])
            if order != 0 { return order }
        }
        return left.count - right.count
    }

    private func compare(_ left: LocalListPosition.PathComponent, _ right: LocalListPosition.PathComponent)
        -> Int
    {
        if left.digit != right.digit { return left.digit < right.digit ? -1 : 1 }
        if left.dot != right.dot {
            return replicas.globalDot(left.dot) < replicas.globalDot(right.dot) ? -1 : 1
        }
        if left.offset != right.offset { return left.offset < right.offset ? -1 : 1 }
        return 0
    }

    /// Returns a new position between the adjacent elements `left` and `right`. Either is nil at an end of the list. `dot` and
    /// `time` are the insertion's change ID and timestamp.
    func positionBetween(
        _ left: LocalListPosition?, _ right: LocalListPosition?, _ dot: CompactChangeID,
        _ time: HybridTimestamp
    ) -> LocalListPosition {
        let now = Int64(truncatingIfNeeded: time.raw)
        guard let left else {
            let digit = right.map { min($0.first.digit &- 1, 0 &- now) } ?? now
            return LocalListPosition(first: .init(digit: digit, dot: dot, offset: 0))
        }
        guard let right else {
            return LocalListPosition(
                first: .init(digit: max(left.first.digit &+ 1, now), dot: dot, offset: 0))
        }
        var common = 0
        while common < min(left.count, right.count), compare(left[common], right[common]) == 0 { common += 1 }
        var steps = left.steps
        if common == left.count {
            // The left path is a prefix of the right path. Extend the left path by a component that sorts before the right path's
            // next component.
            steps.append(.init(digit: right[common].digit &- 1, dot: dot, offset: 0))
        } else if left.count - 1 > common || right[common].digit &- left[common].digit >= 2 {
            let last = steps.count - 1
            steps[last] = .init(digit: steps[last].digit &+ 1, dot: dot, offset: 0)
        } else {
            steps.append(.init(digit: 0, dot: dot, offset: 0))
        }
        return LocalListPosition(steps)
    }
}
