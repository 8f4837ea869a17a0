// A mutation is a change that a command has made. It is the interface between the keyspace, which implements Redis's commands,
// and the log and replicas, which store the changes.
//
// Theory of operation
//
//   A command is a pure function of the keyspace, its arguments and the given time. It produces a reply and an ordered list of
//   mutations, which describe what changed but not why. SPOP records the members that it removed, and a SETNX that had no effect
//   records nothing. Applying a command's mutations to an equal keyspace produces an equal keyspace.
//
//   Under `eventual` consistency, the replicated store assigns a dot (a change ID) to each local mutation, and builds a delta
//   from them. A delta from another replica is merged into the store, which returns the mutations that bring the keyspace up to
//   date. So the keyspace needn't know how replicas merge changes, and the store needn't run commands.
//
//   When a key's last element is removed, the key and its expiry are deleted without a separate mutation. Streams are the
//   exception: an empty stream keeps its key.

import Primitives

package enum Mutation: Hashable, Sendable {
    /// Deletes the key, its value and its expiry.
    case delete(ByteString)
    /// Deletes the key because it expired. Under `eventual` consistency, the replica that set the expiry time now in effect sends
    /// the deletion to the others. Another replica sends the deletion if that replica has left or is late, or to handle its own
    /// writes to the expired key.
    case expire(ByteString)
    /// Deletes every key.
    case deleteAll
    /// Sets the key's expiry time, or removes the expiry if the time is nil.
    case setExpiry(ByteString, WallTime?)

    // String mutations. If the key had another type, a preceding mutation deletes it.

    /// Sets the whole string value, leaving the expiry unchanged.
    case setString(ByteString, ByteString)
    /// Sets the whole string value after a partial edit, such as APPEND. Unlike SET, this implies nothing about the expiry.
    case editString(ByteString, ByteString)
    /// Adds to an integer string, as INCRBY does. A missing key counts as zero.
    case addToString(ByteString, Int64)

    // Hash mutations.
    case setField(ByteString, field: ByteString, ByteString)
    /// Adds to an integer field, as HINCRBY does. A missing field counts as zero.
    case addToField(ByteString, field: ByteString, Int64)
    case removeField(ByteString, field: ByteString)

    // Set mutations.
    case addMember(ByteString, ByteString)
    case removeMember(ByteString, ByteString)

    // Sorted set mutations. A score is never NaN.
    case setScore(ByteString, member: ByteString, Double)
    /// Adds to a member's score, as ZINCRBY does. A missing member counts as zero.
    case addToScore(ByteString, member: ByteString, Double)
    case removeScored(ByteString, member: ByteString)

    // Stream mutations. An entry's `id` is sixteen bytes, and its value is encoded by `StreamEntryCoding`. Special `id` values
    // store metadata: 0-0 stores the stream's last ID, and values of other lengths store the consumer groups
    // (`ConsumerGroupRecord`) and the count of removed entries.

    case setEntry(ByteString, id: ByteString, ByteString)
    case removeEntry(ByteString, id: ByteString)

    // List mutations. An index counts from the head of the list at the time of the mutation.

    /// Inserts the elements so that the first one ends up at `index`.
    case insertElements(ByteString, index: Int, [ByteString])
    case setElement(ByteString, index: Int, ByteString)
    case removeElements(ByteString, index: Int, count: Int)

    /// A batch of many mutations. A command that runs in a background job records its changes in this form. A large copy or flush
    /// does so only if the keyspace's `large.isUnderstood` is set, which means that the code that reads the mutations supports
    /// such summaries.
    case large(LazyMutationBatch)
}

extension Mutation {
    /// The key that the mutation changes, or nil if it may change any key.
    var key: ByteString? {
        switch self {
        case .deleteAll: nil
        case .large(let change): change.key
        case .delete(let key), .expire(let key), .setExpiry(let key, _), .setString(let key, _),
            .editString(let key, _), .addToString(let key, _), .setField(let key, _, _),
            .addToField(let key, _, _),
            .removeField(let key, _), .addMember(let key, _), .removeMember(let key, _),
            .setScore(let key, _, _), .addToScore(let key, _, _), .removeScored(let key, _),
            .setEntry(let key, _, _), .removeEntry(let key, _), .insertElements(let key, _, _),
            .setElement(let key, _, _), .removeElements(let key, _, _):
            key
        }
    }

    /// The approximate size of the mutation's key and values, in bytes. A `large` mutation counts as 0.
    var valueBytes: Int {
        switch self {
        case .delete(let key), .expire(let key), .setExpiry(let key, _), .addToString(let key, _),
            .removeElements(let key, _, _):
            key.count
        case .deleteAll, .large: 0
        case .setString(let key, let value), .editString(let key, let value), .addMember(let key, let value),
            .removeMember(let key, let value), .setElement(let key, _, let value):
            key.count + value.count
        case .setField(let key, let name, let value), .setEntry(let key, let name, let value):
            key.count + name.count + value.count
        case .addToField(let key, let name, _), .removeField(let key, let name),
            .setScore(let key, let name, _), .addToScore(let key, let name, _),
            .removeScored(let key, let name), .removeEntry(let key, let name):
            key.count + name.count
        case .insertElements(let key, _, let values): values.reduce(key.count) { $0 + $1.count + 4 }
        }
    }
}
