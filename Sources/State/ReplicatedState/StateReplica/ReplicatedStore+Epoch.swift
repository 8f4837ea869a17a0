import Primitives

extension ReplicatedStore {
    /// The replica's highest epoch with changes that are seen here; 0: none.
    func highestEpoch(of replica: ReplicaID) -> UInt32 {
        let known = replicas.names.lazy.filter { $0.hash == replica.hash }.map(\.epoch).max() ?? 0
        return max(known, forgotten[replica.hash] ?? 0)
    }

    /// Takes a new name, under which nothing was ever written; the store itself must not have written yet.
    mutating func begin(_ replica: ReplicaID) {
        precondition(seen[0] == 0, "a replica's name changes before its first change only")
        replicas.rename(0, replica)
    }
}

extension StateGossip {
    /// The peers that are reachable now.
    var peerIDs: [InstanceID] { peers.map(\.id) }
}
