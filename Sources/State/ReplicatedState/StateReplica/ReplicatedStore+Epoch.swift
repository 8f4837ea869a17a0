import Primitives

extension ReplicatedStore {
    /// Returns the highest `ReplicaID.epoch` that this store knows for `replica`, or 0 if it knows none. A replica raises that
    /// number at each start, because it may have lost count of its own changes.
    func highestKnownEpoch(of replica: ReplicaID) -> UInt32 {
        let known = replicas.names.lazy.filter { $0.hash == replica.hash }.map(\.epoch).max() ?? 0
        return max(known, forgotten[replica.hash] ?? 0)
    }

    /// Gives the local replica a new ID, which must never have been used for a write. This store must not have written yet.
    mutating func adoptReplicaID(_ replica: ReplicaID) {
        precondition(seen[0] == 0, "a replica's name changes before its first change only")
        replicas.renameReplica(at: 0, to: replica)
    }
}

extension StateGossip {
    /// The peers that are reachable now.
    var peerIDs: [InstanceID] { peers.map(\.id) }
}
