import Primitives

/// Maps each replica that a store knows to a small index. Dots (change ids) contain that index instead of the replica's id.
struct ReplicaIndexTable: Sendable {
    private(set) var names: [ReplicaID] = []
    private var positions: [ReplicaID: Int] = [:]
    /// The indices that removed replicas have left free. At these indices, `names` holds the placeholder `nobody`.
    private var free: [Int] = []

    /// The number of times that a replica was removed from this table, freeing its index.
    private(set) var removals = 0

    static let nobody = ReplicaID(hash: 0, epoch: 0)

    /// The number of replicas up to which a linear search is faster than hashing.
    private static let fewMaximum = 16

    func position(of replica: ReplicaID) -> Int? {
        guard names.count <= ReplicaIndexTable.fewMaximum else { return positions[replica] }
        guard replica != ReplicaIndexTable.nobody else { return nil }
        return names.firstIndex(of: replica)
    }

    /// Returns a replica's index, assigning one if it has none. Returns nil if the table is full.
    mutating func intern(_ replica: ReplicaID) -> Int? {
        if let position = position(of: replica) { return position }
        if let position = free.popLast() {
            names[position] = replica
            positions[replica] = position
            return position
        }
        guard names.count < Limits.storeReplicasMaximum else { return nil }
        names.append(replica)
        positions[replica] = names.count - 1
        return names.count - 1
    }

    /// Frees a replica's index. No dot (change id) of that replica may still be in use.
    mutating func removeReplica(at index: Int) {
        positions[names[index]] = nil
        names[index] = ReplicaIndexTable.nobody
        free.append(index)
        removals += 1
    }

    /// The number of replicas.
    var count: Int { positions.count }

    mutating func renameReplica(at index: Int, to replica: ReplicaID) {
        positions[names[index]] = nil
        names[index] = replica
        positions[replica] = index
    }

    func globalDot(_ dot: CompactChangeID) -> Dot { Dot(names[dot.replica], dot.counter) }

    /// Converts a dot (change id) to the form that has the replica's index instead of its id. Returns `none` if the replica is
    /// unknown, because no stored value can have such a dot.
    func dotWithReplicaIndex(_ dot: Dot?) -> CompactChangeID {
        guard let dot, let position = position(of: dot.replica) else { return .none }
        return CompactChangeID(position, dot.counter)
    }

    /// Returns whether `one` wins over the concurrently written value `other`. The value type may decide the winner. Otherwise
    /// the later value wins, and on a tie the value from the lower replica id.
    func winsConflict<Value>(_ one: TimestampedValue<Value>, against other: TimestampedValue<Value>) -> Bool {
        if let decided = one.value.precedenceOverConcurrent(other.value) { return decided }
        if one.time != other.time { return one.time > other.time }
        return names[one.dot.replica] < names[other.dot.replica]
    }
}
