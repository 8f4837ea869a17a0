// Writes follow-up changes (amendments) that resolve a conflict between a remote and a local change to a key. See
// ReplicatedStore+Meet.swift.

import Primitives

extension ReplicatedStore {
    /// Writes the pending amendments (follow-up changes that resolve conflicts).
    ///
    /// - Returns: the mutations for the keyspace, with the delta in `committed`; nil if there is nothing to write.
    package mutating func writePendingConflictAmendments(at now: Now) -> [Mutation]? {
        guard !amendments.isEmpty, !isRestoring, mutant != .neverAmends else { return nil }
        let found = amendments
        amendments = [:]
        var draft = beginBuildingDelta(at: now)
        var mutations: [Mutation] = []
        for key in found.keys.sorted() {
            // Skip keys that no longer have an entry, or that have expired locally.
            guard let amendment = found[key], let entry = entries[key], !entry.isExpiredLocally else {
                continue
            }
            writeConflictAmendment(key, amendment, entry.kind, &draft, &mutations)
        }
        let isAny = finishDelta(draft) != nil
        draft.strings.bytes.removeAll(keepingCapacity: draft.strings.bytes.capacity <= 1 << 16)
        room = draft.strings
        return isAny ? mutations : nil
    }

    private mutating func writeConflictAmendment(
        _ key: ByteString, _ amendment: ConflictFollowUp, _ kind: RedisDataType?, _ draft: inout DeltaBuilder,
        _ mutations: inout [Mutation]
    ) {
        if case .returns(let shown, let expiry) = amendment {
            guard expiry == .never || expiry.milliseconds > draft.now.wall.milliseconds else { return }
            // Don't restore the expired key's contents if the key has since been created again with another Redis type.
            guard kind == nil || kind == shown.first?.contentKind else { return }
            return rewriteLostContents(key, shown, expiry, &draft, &mutations)
        }
        guard let kind else { return }
        switch amendment {
        case .returns: break
        case .ends(let time):
            guard entries[key]?.contents.expiry == nil else { return }
            setExpiry(of: key, time, &draft, &mutations)
            guard time.milliseconds < draft.now.wall.milliseconds else { return }
            applyLocalOperation(
                CRDTOperation(
                    key: key,
                    action: .expire(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })),
                &draft)
            mutations.append(.expire(key))
        case .persists: setExpiry(of: key, .never, &draft, &mutations)
        case .lasts(let time): setExpiry(of: key, time, &draft, &mutations)
        case .outlasts(let old):
            guard kind != old, let contents = entries[key]?.contents else { return }
            var shown: [Mutation] = []
            contents.appendMutationsToRecreate(old, of: key, replicas, &shown)
            let expiry = contents.visibleExpiry(replicas)
            applyLocalOperation(
                CRDTOperation(
                    key: key,
                    action: .delete(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })),
                &draft)
            rewriteLostContents(key, shown, expiry, &draft, &mutations)
        case .lastID(let id):
            guard kind == .stream else { return }
            applyLocalOperation(CRDTOperation(key: key, action: .setEntry(EntryID.least.bytes, id)), &draft)
            mutations.append(.setEntry(key, id: EntryID.least.bytes, id))
        case .moves(let entries):
            for entry in entries { reassignStreamEntryID(entry, of: key, &draft, &mutations) }
        case .yields: undoDoubleCountedImport(key, &draft, &mutations)
        }
    }

    private mutating func setExpiry(
        of key: ByteString, _ expiry: KeyExpiry, _ draft: inout DeltaBuilder, _ mutations: inout [Mutation]
    ) {
        applyLocalOperation(CRDTOperation(key: key, action: .setExpiry(expiry.time?.milliseconds)), &draft)
        mutations.append(.setExpiry(key, expiry.time))
    }

    /// Writes back the values and list elements that the key has lost. `shown` describes the key's former contents.
    private mutating func rewriteLostContents(
        _ key: ByteString, _ shown: [Mutation], _ expiry: KeyExpiry, _ draft: inout DeltaBuilder,
        _ mutations: inout [Mutation]
    ) {
        for mutation in shown {
            if case .insertElements(_, _, let elements) = mutation {
                for missing in insertionsRestoringListElements(elements, in: key) {
                    commitMutation(missing, &draft)
                }
            } else if !targetCellHasWrittenValue(for: mutation) {
                commitMutation(mutation, &draft)
            }
        }
        let time = entries[key]?.contents.expiry?.winningValue(replicas: replicas)?.value
        if time.map({ $0.milliseconds < expiry.milliseconds }) ?? (expiry != .never) {
            applyLocalOperation(
                CRDTOperation(key: key, action: .setExpiry(expiry.time?.milliseconds)), &draft)
        }
        appendMutationsReplacingKey(key, &mutations)
    }

    /// Appends the mutations that replace the keyspace's contents of a key with the store's.
    private func appendMutationsReplacingKey(_ key: ByteString, _ mutations: inout [Mutation]) {
        mutations.append(.delete(key))
        guard let contents = entries[key]?.contents, let kind = contents.kind else { return }
        contents.appendMutationsToRecreate(kind, of: key, replicas, &mutations)
        let time = contents.visibleExpiry(replicas)
        if time != .never { mutations.append(.setExpiry(key, time.time)) }
    }

    /// Returns whether the string, field, member, score or stream entry that `mutation` sets currently has a written value. A
    /// value that results from increments alone doesn't count.
    private func targetCellHasWrittenValue(for mutation: Mutation) -> Bool {
        func holdsWrittenValue<Value>(_ cell: CRDTCell<Value>?) -> Bool {
            !(cell?.parts.registers.isEmpty ?? true)
        }
        guard let key = mutation.key, let contents = entries[key]?.contents else { return false }
        return switch mutation {
        case .setString: holdsWrittenValue(contents.string)
        case .setField(_, let field, _): holdsWrittenValue(contents.hash[field])
        case .addMember(_, let member): holdsWrittenValue(contents.members[member])
        case .setScore(_, let member, _): holdsWrittenValue(contents.scores[member])
        case .setEntry(_, let id, _): holdsWrittenValue(contents.entries[id])
        default: false
        }
    }

    /// Returns the insertions that put the missing `elements` back into the list at `key`, between the elements that remain in
    /// the list.
    private func insertionsRestoringListElements(_ elements: [ByteString], in key: ByteString) -> [Mutation] {
        let left = entries[key]?.contents.list.visibleValues(replicas) ?? []
        var insertions: [Mutation] = []
        var index = 0
        var next = 0
        var run: [ByteString] = []
        func emitPendingInsertion() {
            if !run.isEmpty { insertions.append(.insertElements(key, index: index - run.count, run)) }
            run = []
        }
        for element in elements {
            if next < left.count, left[next] == element {
                emitPendingInsertion()
                next += 1
            } else {
                run.append(element)
            }
            index += 1
        }
        emitPendingInsertion()
        return insertions
    }

    /// Moves a stream entry whose id collides with a remote entry's to the next free id. The remote entry keeps its id.
    private mutating func reassignStreamEntryID(
        _ entry: (id: ByteString, value: ByteString), of key: ByteString, _ draft: inout DeltaBuilder,
        _ mutations: inout [Mutation]
    ) {
        guard let contents = entries[key]?.contents, contents.kind == .stream,
            let shown = contents.entries[entry.id]?.visibleValue(replicas),
            var id = EntryID(entry.id)?.next
        else { return }
        while contents.entries[id.bytes] != nil {
            guard let next = id.next else { return }
            id = next
        }
        applyLocalOperation(CRDTOperation(key: key, action: .setEntry(entry.id, shown)), &draft)
        applyLocalOperation(CRDTOperation(key: key, action: .setEntry(id.bytes, entry.value)), &draft)
        mutations.append(.setEntry(key, id: id.bytes, entry.value))
    }

    /// Removes values that `mesh state import --anew` wrote to `key`, if they would otherwise be summed with other replicas'
    /// values and so be counted twice.
    private mutating func undoDoubleCountedImport(
        _ key: ByteString, _ draft: inout DeltaBuilder, _ mutations: inout [Mutation]
    ) {
        for mutation in mutationsRemovingReimportedValues(of: key) { commitMutation(mutation, &draft) }
        appendMutationsReplacingKey(key, &mutations)
    }

    private func mutationsRemovingReimportedValues(of key: ByteString) -> [Mutation] {
        guard let contents = entries[key]?.contents else { return [] }
        var others: [Mutation] = []
        if let value = contents.string?.droppingConflictingReimportedValue(replicas: replicas)?.visibleValue(
            replicas)
        {
            others.append(.setString(key, value))
        }
        for field in contents.hash.names {
            guard
                let value = contents.hash[field]?.droppingConflictingReimportedValue(replicas: replicas)?
                    .visibleValue(replicas)
            else {
                continue
            }
            others.append(.setField(key, field: field, value))
        }
        for member in contents.scores.names {
            guard
                let score = contents.scores[member]?.droppingConflictingReimportedValue(replicas: replicas)?
                    .visibleValue(replicas)
            else {
                continue
            }
            others.append(.setScore(key, member: member, score))
        }
        let elements = contents.list.elements
        for index in elements.indices.reversed() {
            let isReimported =
                elements[index].cell.winningValue(replicas: replicas).map {
                    $0.time.isReimported && wasWrittenByThisReplica($0.dot)
                } ?? false
            if isReimported { others.append(.removeElements(key, index: index, count: 1)) }
        }
        return others
    }
}
