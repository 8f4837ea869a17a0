// Converts a replica's files into the initial state of another replica. Either may use eventual or strong consistency.

import Primitives

extension StateLogContents {
    package enum ConsistencyMode: String, Sendable, CaseIterable {
        case eventual, strong
    }

    /// The consistency mode that wrote these contents, inferred from the snapshot or the first record.
    package var kind: ConsistencyMode {
        if let first = records.first, chunks.isEmpty {
            // A log that was written under eventual consistency starts with a 4-byte record: the epoch counter of the replica's ID.
            return first.type == StateReplica.LogRecordType.epoch && first.payload.count == 4
                ? .eventual : .strong
        }
        return (try? RaftPersistentState(encoded: chunks.flatMap { $0 })) == nil ? .eventual : .strong
    }

    /// Returns the initial log of a new replica with the same visible data, in either consistency mode.
    ///
    /// - Parameters:
    ///   - name: the new replica's name, which must never have been used for a write.
    ///   - files: the group ID in that replica's file headers.
    ///   - group: under strong consistency, the ID of the Raft group, which starts with only this replica.
    ///   - seed: a random seed for hashing keys.
    ///   - hasUsers: false to omit the ACL users.
    /// - Throws: `UnreadableStateError` if these contents can't be decoded.
    package func makeInitialLogForNewReplica(
        mode kind: ConsistencyMode, replicaName name: [UInt8], fileGroup files: StateGroupID,
        raftGroup group: UInt64,
        at now: Now, seed: UInt64,
        includesUsers hasUsers: Bool = true
    ) throws(UnreadableStateError) -> StateLogContents {
        var keyspace = Keyspace(seed: seed)
        keyspace.apply(try mutationsRecreatingVisibleData(at: now, seed: seed))
        if !hasUsers {
            keyspace.apply(
                keyspace.catalog.entries.keys.filter { UserAndFunctionCatalog.parseKey($0)?.kind == .user }
                    .map {
                        .delete($0)
                    })
        }
        guard kind == .strong else {
            var shown: [Mutation] = []
            keyspace.forEachSnapshotBatch(batchBytes: Limits.stateChunkBytesMaximum) { shown += $0 }
            return StateLogContents(showing: shown, group: files, as: name, at: now, seed: seed)
        }
        var persistentState = RaftPersistentState()
        persistentState.hardState.group = group
        persistentState.snapshot.lastIncluded = RaftLogPosition(index: 1, term: 1)
        persistentState.snapshot.members = RaftMembership(voters: [StrongReplica.nodeID(named: name)])
        persistentState.snapshot.state = TimedMutationBatch.encodeSnapshot(of: keyspace, at: now.wall)
        var result = StateLogContents(group: files)
        var left = persistentState.encoded()[...]
        while !left.isEmpty {
            result.chunks.append(Array(left.prefix(Limits.stateChunkBytesMaximum)))
            left = left.dropFirst(Limits.stateChunkBytesMaximum)
        }
        return result
    }

    private func mutationsRecreatingVisibleData(at now: Now, seed: UInt64) throws(UnreadableStateError)
        -> [Mutation]
    {
        let hash = SeededHash(k0: seed, k1: ~seed)
        if kind == .eventual {
            return try recoveredStore(ReplicaID(naming: [0], epoch: 0), hash, at: now)
                .mutationsToPopulateKeyspace()
        }
        do {
            let persistentState = try decodeRaftState()
            var shown =
                persistentState.snapshot.state.isEmpty
                ? [] : try TimedMutationBatch(encoded: persistentState.snapshot.state).mutations
            for entry in persistentState.entries {
                guard case .changes(_, let bytes, _) = entry.content, !bytes.isEmpty else { continue }
                shown += try TimedMutationBatch(encoded: bytes).mutations
            }
            return shown
        } catch {
            throw UnreadableStateError(description: "\(error)")
        }
    }

    private func decodeRaftState() throws -> RaftPersistentState {
        var persistentState =
            chunks.isEmpty ? RaftPersistentState() : try RaftPersistentState(encoded: chunks.flatMap { $0 })
        for record in records {
            guard persistentState.replay(try RaftDiskRecord(type: record.type, record.payload)) else {
                throw UnreadableStateError(description: "the log's records are inconsistent")
            }
        }
        return persistentState
    }

    /// The last position of the Raft log; the replica with the later position has more data. Nil if this isn't a readable Raft log.
    package var lastRaftPosition: RaftLogPosition? {
        guard kind == .strong, let persistentState = try? decodeRaftState() else { return nil }
        let last = persistentState.snapshot.lastIncluded
        return RaftLogPosition(
            index: last.index + UInt64(persistentState.entries.count),
            term: persistentState.entries.last?.term ?? last.term)
    }
}
