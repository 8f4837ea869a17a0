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

/// The part of one replica's sum of increments that a removal had observed: up to the change `last`, at which the sum was `total`.
struct ObservedCounterTotal: Hashable, Sendable {
    /// The dot (id) of the sum's first change, which identifies the sum.
    var start: Dot
    var last: UInt64
    /// The sum's observed total, as the bit pattern of an Int64 or a Double.
    var total: UInt64
}

struct SumIncrement: Hashable, Sendable {
    /// Identifies the running sum that this increment belongs to: the number of the change with which the originating replica
    /// began the sum.
    var start: UInt64
    /// The dot (id) of the written value that the increment adds to; nil if there is no such value.
    var base: Dot?
    /// The bit patterns of the increment's amount, and of the sum before it.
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
        /// Declares that this dot is the last change of its replica. This operation has no key.
        case seal(Dot)
        /// A no-op that announces a replica, for example one that has written nothing else yet. This operation has no key.
        case begin
    }

    /// The key that the operation changes; empty for `deleteAll`, `seal` and `begin`.
    var key: ByteString
    /// Whether the originating replica treated the key as new. If so, any earlier expiry that it had seen for the key is cancelled.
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
