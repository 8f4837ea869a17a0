// A change in its replicated form: one operation, identified by one dot (a replica and its counter).
//
// Theory of operation
//
//   An operation doesn't list the dots that it removes. A delta states what its origin had seen when it was created (its causal
//   context), and deltas are joined in causal order, so every replica can derive what a removal has observed: everything that the
//   context covers. That makes an observed remove of a million members as short as its key.
//
//   The one thing that can't be derived in this way is how much of another replica's sum of increments had been seen, because
//   sums grow in place. An operation that removes or overwrites counters therefore carries an `ObservedCounterTotal` for each.

package enum RedisDataType: UInt8, CaseIterable, Sendable {
    // If replicas have concurrently given a key several types, the type that comes first in this order is visible.
    case string = 0
    case hash, list, set, sorted, stream
}

/// How much of one replica's running sum of increments had been seen when a counter was removed or overwritten. `last` is the
/// last change that had been seen, and `total` is the sum at that change.
struct ObservedCounterTotal: Hashable, Sendable {
    /// Identifies the running sum by its first increment: the replica that made the increment, and that replica's change number.
    var start: Dot
    var last: UInt64
    /// The value of the running sum at the change `last`, as the bit pattern of an Int64 or a Double.
    var total: UInt64
}

struct SumIncrement: Hashable, Sendable {
    /// Identifies the running sum that this increment belongs to. The value is the change number of the sum's first increment, on
    /// the replica that made the increments.
    var start: UInt64
    /// The ID of the write whose value this increment adds to; nil if there is no such write.
    var base: Dot?
    /// `amount` is the increment, and `before` is the running sum before the increment. Both are stored as bit patterns.
    var amount: UInt64
    var before: UInt64
}

struct CRDTOperation: Hashable, Sendable {
    enum Action: Hashable, Sendable {
        case deleteAll([ObservedCounterTotal])
        case delete([ObservedCounterTotal])
        /// A deletion because the key has expired.
        case expire([ObservedCounterTotal])
        /// Sets the key's expiry, in milliseconds since 1970; nil for no expiry.
        case setExpiry(Int64?)
        case setString(ByteString, [ObservedCounterTotal])
        case addToString(SumIncrement)
        case setField(ByteString, ByteString, [ObservedCounterTotal])
        case addToField(ByteString, SumIncrement)
        case removeField(ByteString, [ObservedCounterTotal])
        case addMember(ByteString)
        case removeMember(ByteString)
        case setScore(ByteString, UInt64, [ObservedCounterTotal])
        case addToScore(ByteString, SumIncrement)
        case removeScored(ByteString, [ObservedCounterTotal])
        /// Sets a stream's entry, given its id and value.
        case setEntry(ByteString, ByteString)
        case removeEntry(ByteString)
        case insert(GlobalListPosition, [ByteString])
        case setElement(GlobalListPosition, ByteString)
        case removeElements([GlobalListPosition])
        /// Declares that a replica makes no changes after the given one. This operation has no key.
        case seal(Dot)
        /// A no-op that announces a replica, for example one that has written nothing else yet. This operation has no key.
        case begin
    }

    /// The key that the operation changes; empty for `deleteAll`, `seal` and `begin`.
    var key: ByteString
    /// Whether the key was new to the replica that made this change, or had no stored expiry and was replaced as a whole by SET.
    /// If so, the change cancels any earlier expiry that this replica had seen for the key.
    var isFresh = false
    var action: Action
}

/// The permanent position of a list element; see `ListPositionOrdering`.
struct GlobalListPosition: Hashable, Sendable {
    struct Step: Hashable, Sendable {
        var digit: Int64
        var dot: Dot
        /// The element's index among the elements that were inserted together.
        var offset: UInt64
    }

    var steps: [Step]
}

extension CRDTOperation {
    /// Calls `body` for each replica that the operation's operands refer to, possibly more than once for the same replica.
    func forEachReferencedReplica(_ body: (ReplicaID) -> Void) {
        switch action {
        case .deleteAll(let resets), .delete(let resets), .expire(let resets), .setString(_, let resets),
            .setField(_, _, let resets), .removeField(_, let resets), .setScore(_, _, let resets),
            .removeScored(_, let resets):
            for reset in resets { body(reset.start.replica) }
        case .addToString(let increment), .addToField(_, let increment), .addToScore(_, let increment):
            if let base = increment.base { body(base.replica) }
        case .insert(let path, _), .setElement(let path, _):
            for step in path.steps { body(step.dot.replica) }
        case .removeElements(let paths):
            for path in paths { for step in path.steps { body(step.dot.replica) } }
        case .seal(let dot): body(dot.replica)
        case .setExpiry, .addMember, .removeMember, .setEntry, .removeEntry, .begin: break
        }
    }
}
