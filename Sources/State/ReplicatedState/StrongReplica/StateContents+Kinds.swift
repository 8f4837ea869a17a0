// Converts a replica's files into the initial state of another replica. Each may be eventual or strong.

import Primitives

extension StateContents {
    package enum Kind: String, Sendable, CaseIterable {
        case eventual, strong
    }

    /// The kind of state, as told by its first contents.
    package var kind: Kind {
        if let first = records.first, chunks.isEmpty {
            // An eventual replica's log begins with its epoch, 4 bytes.
            return first.type == StateReplica.RecordType.epoch && first.payload.count == 4
                ? .eventual : .strong
        }
        return (try? PersistentState(encoded: chunks.flatMap { $0 })) == nil ? .eventual : .strong
    }

    /// A log of the other kind, or of a new group, that shows what this one shows.
    ///
    /// - Parameters:
    ///   - name: of the replica that takes it, which must never have written anything.
    ///   - files: the group of that replica's files.
    ///   - group: of a strong state, which begins with this replica alone.
    ///   - seed: random, for the hash of the keys.
    ///   - hasUsers: false leaves out the users of ACL SETUSER.
    /// - Throws: Why what is stored here can't be read.
    package func begun(
        as kind: Kind, name: [UInt8], files: StateGroup, group: UInt64, at now: Now, seed: UInt64,
        hasUsers: Bool = true
    ) throws(StateUnreadable) -> StateContents {
        var keyspace = Keyspace(seed: seed)
        keyspace.apply(try shown(at: now, seed: seed))
        if !hasUsers {
            keyspace.apply(
                keyspace.catalog.entries.keys.filter { Catalog.entry($0)?.kind == .user }.map { .delete($0) })
        }
        guard kind == .strong else {
            var shown: [Mutation] = []
            keyspace.snapshot(atMost: Limits.stateChunkBytesMaximum) { shown += $0 }
            return StateContents(showing: shown, group: files, as: name, at: now, seed: seed)
        }
        var persistentState = PersistentState()
        persistentState.hardState.group = group
        persistentState.snapshot.lastIncluded = RaftPosition(index: 1, term: 1)
        persistentState.snapshot.members = RaftMembership(voters: [StrongReplica.node(named: name)])
        persistentState.snapshot.state = GroupChanges.snapshot(of: keyspace, at: now.wall)
        var result = StateContents(group: files)
        var left = persistentState.encoded()[...]
        while !left.isEmpty {
            result.chunks.append(Array(left.prefix(Limits.stateChunkBytesMaximum)))
            left = left.dropFirst(Limits.stateChunkBytesMaximum)
        }
        return result
    }

    private func shown(at now: Now, seed: UInt64) throws(StateUnreadable) -> [Mutation] {
        let hash = SeededHash(k0: seed, k1: ~seed)
        if kind == .eventual { return try store(ReplicaID(naming: [0], epoch: 0), hash, at: now).shown() }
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
            guard persistentState.add(try RaftRecord(type: record.type, record.payload)) else {
                throw StateUnreadable(description: "the log's records are inconsistent")
            }
        }
        return persistentState
    }

    /// The end of a strong state's log; the replica with the later end has more. Nil: it can't be read.
    package var end: RaftPosition? {
        guard kind == .strong, let persistentState = try? persistentState() else { return nil }
        let last = persistentState.snapshot.lastIncluded
        return RaftPosition(
            index: last.index + UInt64(persistentState.entries.count),
            term: persistentState.entries.last?.term ?? last.term)
    }
}
