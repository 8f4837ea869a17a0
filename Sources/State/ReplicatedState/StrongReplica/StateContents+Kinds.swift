// Converts a replica's files into the initial state of another replica. Either may use eventual or strong consistency.

import Primitives

extension StateContents {
    package enum Kind: String, Sendable, CaseIterable {
        case eventual, strong
    }

    /// The consistency mode that wrote these contents, inferred from the snapshot or the first record.
    package var kind: Kind {
        if let first = records.first, chunks.isEmpty {
            // An eventual replica's log begins with its epoch, 4 bytes.
            return first.type == StateReplica.RecordType.epoch && first.payload.count == 4
                ? .eventual : .strong
        }
        return (try? PersistentState(encoded: chunks.flatMap { $0 })) == nil ? .eventual : .strong
    }

    /// Returns the initial log of a new replica with the same visible data, in either consistency mode.
    ///
    /// - Parameters:
    ///   - name: the new replica's name, which must never have been used for a write.
    ///   - files: the group ID in that replica's file headers.
    ///   - group: under strong consistency, the ID of the Raft group, which starts with only this replica.
    ///   - seed: a random seed for hashing keys.
    ///   - hasUsers: false to omit the ACL users.
    /// - Throws: `StateUnreadable` if these contents can't be decoded.
    package func converted(
        as kind: Kind, name: [UInt8], files: StateGroup, group: UInt64, at now: Now, seed: UInt64,
        hasUsers: Bool = true
    ) throws(StateUnreadable) -> StateContents {
        var keyspace = Keyspace(seed: seed)
        keyspace.apply(try visibleMutations(at: now, seed: seed))
        if !hasUsers {
            keyspace.apply(
                keyspace.catalog.entries.keys.filter { Catalog.parseKey($0)?.kind == .user }.map {
                    .delete($0)
                })
        }
        guard kind == .strong else {
            var shown: [Mutation] = []
            keyspace.snapshot(atMost: Limits.stateChunkBytesMaximum) { shown += $0 }
            return StateContents(showing: shown, group: files, as: name, at: now, seed: seed)
        }
        var persistentState = PersistentState()
        persistentState.hardState.group = group
        persistentState.snapshot.lastIncluded = RaftPosition(index: 1, term: 1)
        persistentState.snapshot.members = RaftMembership(voters: [StrongReplica.nodeID(named: name)])
        persistentState.snapshot.state = GroupChanges.snapshot(of: keyspace, at: now.wall)
        var result = StateContents(group: files)
        var left = persistentState.encoded()[...]
        while !left.isEmpty {
            result.chunks.append(Array(left.prefix(Limits.stateChunkBytesMaximum)))
            left = left.dropFirst(Limits.stateChunkBytesMaximum)
        }
        return result
    }

    private func visibleMutations(at now: Now, seed: UInt64) throws(StateUnreadable) -> [Mutation] {
        let hash = SeededHash(k0: seed, k1: ~seed)
        if kind == .eventual {
            return try recoveredStore(ReplicaID(naming: [0], epoch: 0), hash, at: now).visibleContents()
        }
        do {
            let persistentState = try persistentState()
            var shown =
                persistentState.snapshot.state.isEmpty
                ? [] : try GroupChanges(encoded: persistentState.snapshot.state).mutations
            for entry in persistentState.entries {
                guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { continue }
                shown += try GroupChanges(encoded: bytes).mutations
            }
            return shown
        } catch {
            throw StateUnreadable(description: "\(error)")
        }
    }

    private func persistentState() throws -> PersistentState {
        var persistentState =
            chunks.isEmpty ? PersistentState() : try PersistentState(encoded: chunks.flatMap { $0 })
        for record in records {
            guard persistentState.replay(try RaftRecord(type: record.type, record.payload)) else {
                throw StateUnreadable(description: "the log's records are inconsistent")
            }
        }
        return persistentState
    }

    /// The last position of the Raft log; the replica with the later position has more data. Nil if this isn't a readable Raft log.
    package var lastRaftPosition: RaftPosition? {
        guard kind == .strong, let persistentState = try? persistentState() else { return nil }
        let last = persistentState.snapshot.lastIncluded
        return RaftPosition(
            index: last.index + UInt64(persistentState.entries.count),
            term: persistentState.entries.last?.term ?? last.term)
    }
}
