// A CRDT for a value that several replicas may write: a string, a field, a member, a score or an expiry.
//
// Theory of operation
//
//   A cell holds the values that no change has overwritten (one, or as many as were written concurrently), each with its dot (the
//   id of its change), and sums of increments. Each sum belongs to one replica, and only that replica adds to it. So two states
//   of a sum are ordered by its last change, and the later includes the earlier.
//
//   A write or a removal discards everything that its causal context covers. From a sum that has grown since, it discards only
//   the part that it had seen (`floor`); hence ZADD 4.1, then ZREM concurrent with ZINCRBY 2, leaves 2. A fully removed sum is
//   hollow: it is invisible, but retained until its replica learns of the removal and begins a new sum, because until then that
//   replica keeps adding to the old one.

/// A type of value that a CRDT cell can hold, with the arithmetic for its sums of increments.
protocol CRDTCellValue: Hashable, Sendable {
    static func addIncrements(_ left: UInt64, _ right: UInt64) -> UInt64
    static func subtractIncrements(_ left: UInt64, _ right: UInt64) -> UInt64
    /// Returns whether this value wins over a concurrent `other` regardless of their timestamps, or nil if the later one wins.
    func precedenceOverConcurrent(_ other: Self) -> Bool?
    func combine(into hash: inout StableHash)
}

struct TimestampedValue<Value: CRDTCellValue>: Sendable {
    var dot: CompactChangeID
    var time: HybridTimestamp
    var value: Value
}

struct IncrementSum: Hashable, Sendable {
    /// The id of the first increment in this sum. This id also identifies the sum.
    var start: CompactChangeID
    /// The id of the write whose value this sum of increments adds to, or `none` if there is no such write.
    var base: CompactChangeID
    var last: UInt64
    var total: UInt64
    /// The part of this sum that has been removed. `floor` is the change number of the last removed increment, and `floorTotal`
    /// is the sum's total up to and including that increment. Both are 0 if nothing was removed.
    var floor: UInt64 = 0
    var floorTotal: UInt64 = 0

    var isFullyRemoved: Bool { floor >= last }
}

/// A change's causal context: the changes that a replica had already seen when it made this change.
struct CausalContext {
    /// For each replica, the number of its latest change that the change's author had seen. Indexed like the store's replica table.
    var counters: [UInt64]
    /// Indices into the store's replica table. `actor` is the replica that made the change, and `own` is the replica that applies it.
    var actor: Int
    var own: Int
    /// Whether this replica made the change itself. If so, the change has seen everything that this replica holds.
    var isLocal = false
    /// For each sum of increments, the last increment and the total that the change's author had seen. The sum may have grown
    /// since. The key is the id of the sum's first increment.
    var resets: [CompactChangeID: (last: UInt64, total: UInt64)] = [:]

    func covers(_ dot: CompactChangeID) -> Bool {
        isLocal || (dot.replica < counters.count && counters[dot.replica] >= dot.counter)
    }
}

enum CRDTCell<Value: CRDTCellValue>: Sendable {
    case one(TimestampedValue<Value>)
    case many(ValuesAndSums)

    struct ValuesAndSums: Sendable {
        var registers: [TimestampedValue<Value>] = []
        var sums: [IncrementSum] = []
    }

    init(_ parts: ValuesAndSums) {
        self = parts.sums.isEmpty && parts.registers.count == 1 ? .one(parts.registers[0]) : .many(parts)
    }

    var parts: ValuesAndSums {
        switch self {
        case .one(let register): ValuesAndSums(registers: [register])
        case .many(let parts): parts
        }
    }

    /// Whether the cell holds nothing, not even an invisible, fully removed sum.
    var isEmpty: Bool {
        if case .many(let parts) = self { return parts.registers.isEmpty && parts.sums.isEmpty }
        return false
    }

    /// Whether the cell is visible to clients.
    var isVisible: Bool {
        if case .many(let parts) = self {
            return !parts.registers.isEmpty || parts.sums.contains { !$0.isFullyRemoved }
        }
        return true
    }

    /// Returns the concurrently written value that wins and is shown to clients, or nil if the cell has none.
    func winningValue(replicas: ReplicaIndexTable) -> TimestampedValue<Value>? {
        switch self {
        case .one(let register): return register
        case .many(let parts):
            guard var best = parts.registers.first else { return nil }
            for register in parts.registers.dropFirst() where replicas.winsConflict(register, against: best) {
                best = register
            }
            return best
        }
    }

    /// Returns the sums of increments that count toward the value that clients see. Each sum adds to a written value. A sum
    /// counts if that written value is the winning one or no longer exists, unless the sum has been fully removed.
    func sumsContributingToValue(replicas: ReplicaIndexTable) -> [IncrementSum] {
        guard case .many(let parts) = self, !parts.sums.isEmpty else { return [] }
        let shown = winningValue(replicas: replicas)?.dot ?? .none
        return parts.sums.filter { sum in
            !sum.isFullyRemoved
                && (sum.base == shown || !parts.registers.contains { $0.dot == sum.base })
        }
    }

    /// Returns the last increment and the total of each of the cell's sums of increments. An operation that removes the cell
    /// carries this list, so that other replicas keep the increments that were concurrent with the removal.
    func currentSumStates(replicas: ReplicaIndexTable) -> [ObservedCounterTotal] {
        guard case .many(let parts) = self else { return [] }
        return parts.sums.map {
            ObservedCounterTotal(start: replicas.globalDot($0.start), last: $0.last, total: $0.total)
        }
    }
}

// MARK: - Changes

extension CRDTCell {
    /// Removes the values and increments that the author of a change had seen, according to the change's `context`.
    mutating func removeChanges(coveredBy context: CausalContext) {
        guard case .many(var parts) = self else {
            if case .one(let register) = self, context.covers(register.dot) {
                self = .many(ValuesAndSums())
            }
            return
        }
        parts.registers.removeAll { context.covers($0.dot) }
        parts.sums = parts.sums.compactMap { CRDTCell.remainingSum($0, afterRemoving: context) }
        self = CRDTCell(parts)
    }

    mutating func applyWrite(_ register: TimestampedValue<Value>, context: CausalContext) {
        if case .one(let old) = self, context.covers(old.dot) || old.dot == register.dot {
            self = .one(register)
            return
        }
        removeChanges(coveredBy: context)
        var parts = parts
        if !parts.registers.contains(where: { $0.dot == register.dot }) { parts.registers.append(register) }
        self = CRDTCell(parts)
    }

    /// Returns what is left of `sum` after a removal, which deletes the increments that the removing replica had seen. Returns
    /// nil if the whole sum can be dropped.
    private static func remainingSum(_ sum: IncrementSum, afterRemoving context: CausalContext)
        -> IncrementSum?
    {
        guard context.covers(sum.start) else { return sum }
        var sum = sum
        if context.covers(CompactChangeID(sum.start.replica, sum.last)) {
            // Only one replica, the owner, adds to a sum. A fully removed sum can be dropped if the owner is the removing replica
            // or this replica. In both cases the owner knows of the removal, and begins a new sum.
            let begins = sum.start.replica == context.actor || sum.start.replica == context.own
            return begins ? nil : sum.fullyRemoved
        }
        if let seen = context.resets[sum.start], seen.last > sum.floor, seen.last < sum.last {
            sum.floor = seen.last
            sum.floorTotal = seen.total
        }
        return sum
    }

    /// Adds an increment to a sum of the replica that made the increment. `dot` is the increment's change id.
    mutating func applyIncrement(_ increment: SumIncrement, base: CompactChangeID, dot: CompactChangeID) {
        var parts = parts
        let start = CompactChangeID(dot.replica, increment.start)
        let total = Value.addIncrements(increment.before, increment.amount)
        if let index = parts.sums.firstIndex(where: { $0.start == start }) {
            guard parts.sums[index].last < dot.counter else { return }
            parts.sums[index].last = dot.counter
            parts.sums[index].total = total
        } else {
            var sum = IncrementSum(start: start, base: base, last: dot.counter, total: total)
            if start != dot {
                // The increment belongs to an existing sum, but this replica has already removed that sum's earlier increments.
                // Exclude the earlier increments from the sum's value.
                sum.floor = dot.counter - 1
                sum.floorTotal = increment.before
            }
            parts.sums.append(sum)
        }
        self = CRDTCell(parts)
    }
}

extension IncrementSum {
    fileprivate var fullyRemoved: IncrementSum {
        var sum = self
        sum.floor = last
        sum.floorTotal = total
        return sum
    }
}
