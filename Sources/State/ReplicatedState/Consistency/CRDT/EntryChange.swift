// Applies an operation to a key, and derives the mutations for the keyspace.

/// An operation together with its id, timestamp and causal context.
struct StampedCRDTOperation {
    let operation: CRDTOperation
    let dot: CompactChangeID
    let time: HybridTimestamp
    let context: CausalContext
    let replicas: ReplicaIndexTable
    /// Whether applying the change must produce mutations for the keyspace. False for local changes, which the keyspace already has.
    var producesMutations: Bool { !context.isLocal }
}

extension CRDTKeyEntry.Contents {
    /// Applies a change to the key's contents.
    ///
    /// - Parameter mutations: receives the mutations that update the keyspace to the new contents.
    mutating func apply(_ change: StampedCRDTOperation, _ mutations: inout [Mutation]) {
        guard change.producesMutations else {
            var none: [Mutation] = []
            applyOperationAction(change, &none)
            hiddenAt = nil
            return
        }
        let key = change.operation.key
        let before = hiddenAt == nil ? kind : nil
        let expiryBefore = visibleExpiry(change.replicas)
        var fine: [Mutation] = []
        applyOperationAction(change, &fine)
        let after = kind
        let expiry = visibleExpiry(change.replicas)
        if let hidden = hiddenAt {
            // The key has expired on this replica, and is hidden from clients. Keep the key hidden unless this change has deleted
            // it or altered its expiry time.
            if after != nil, expiry == hidden { return }
            hiddenAt = nil
        }
        var isReimported = false
        switch (before, after) {
        case (nil, nil): return
        case (_?, nil):
            mutations.append(.delete(key))
            return
        case (nil, let shown?):
            appendMutationsToRecreate(shown, of: key, change.replicas, &mutations)
            isReimported = true
        case (let old?, let shown?) where old != shown:
            mutations.append(.delete(key))
            appendMutationsToRecreate(shown, of: key, change.replicas, &mutations)
            isReimported = true
        case (_?, let shown?):
            mutations += fine.filter { $0.contentKind == shown }
        }
        if isReimported ? expiry != .never : expiry != expiryBefore {
            mutations.append(.setExpiry(key, expiry.time))
        }
    }

    /// Appends the mutations that create all contents of one type, for a keyspace that lacks the key.
    func appendMutationsToRecreate(
        _ kind: RedisDataType, of key: ByteString, _ replicas: ReplicaIndexTable,
        _ mutations: inout [Mutation]
    ) {
        switch kind {
        case .string:
            if let value = string?.visibleValue(replicas) { mutations.append(.setString(key, value)) }
        case .hash:
            for field in hash.names {
                guard let value = hash[field]?.visibleValue(replicas) else { continue }
                mutations.append(.setField(key, field: field, value))
            }
        case .list:
            let elements = list.visibleValues(replicas)
            mutations.append(.insertElements(key, index: 0, elements))
        case .set:
            for member in members.names where members[member]?.isVisible ?? false {
                mutations.append(.addMember(key, member))
            }
        case .sorted:
            for member in scores.names {
                guard let score = scores[member]?.visibleValue(replicas) else { continue }
                mutations.append(.setScore(key, member: member, score))
            }
        case .stream:
            for id in entries.names {
                guard let value = entries[id]?.visibleValue(replicas) else { continue }
                mutations.append(.setEntry(key, id: id, value))
            }
        }
    }
}

// MARK: - Operations by data type

extension CRDTKeyEntry.Contents {
    private mutating func applyOperationAction(_ change: StampedCRDTOperation, _ mutations: inout [Mutation])
    {
        let key = change.operation.key
        let context = change.context
        let dot = change.dot
        if change.operation.isFresh { removeExpiry(context) }
        switch change.operation.action {
        case .deleteAll, .delete, .expire: removeCausallyCoveredContents(change, &mutations)
        case .setExpiry(let time):
            var cell = expiry ?? .many(.init())
            cell.applyWrite(
                TimestampedValue(dot: dot, time: change.time, value: KeyExpiry(time)), context: context)
            expiry = cell
        case .setString(let value, _):
            modifyString(change, &mutations) {
                $0.applyWrite(TimestampedValue(dot: dot, time: change.time, value: value), context: context)
            }
        case .addToString(let increment):
            let base = change.replicas.dotWithReplicaIndex(increment.base)
            modifyString(change, &mutations) { $0.applyIncrement(increment, base: base, dot: dot) }
        case .setField(let field, let value, _):
            modifyHashField(field, change, &mutations) {
                $0.applyWrite(TimestampedValue(dot: dot, time: change.time, value: value), context: context)
            }
        case .addToField(let field, let increment):
            let base = change.replicas.dotWithReplicaIndex(increment.base)
            modifyHashField(field, change, &mutations) { $0.applyIncrement(increment, base: base, dot: dot) }
        case .removeField(let field, _):
            modifyHashField(field, change, &mutations) { $0.removeChanges(coveredBy: context) }
        case .addMember(let member):
            let wasLive = change.producesMutations && members[member] != nil
            members.modifyCell(member) {
                $0.applyWrite(
                    TimestampedValue(dot: dot, time: change.time, value: SetMemberPresence()),
                    context: context)
            }
            if !wasLive { mutations.append(.addMember(key, member)) }
        case .removeMember(let member):
            members.modifyCell(member) { $0.removeChanges(coveredBy: context) }
            if change.producesMutations, members[member] == nil {
                mutations.append(.removeMember(key, member))
            }
        case .setScore(let member, let bits, _):
            modifyScore(member, change, &mutations) {
                $0.applyWrite(
                    TimestampedValue(dot: dot, time: change.time, value: SortedSetScore(bits: bits)),
                    context: context)
            }
        case .addToScore(let member, let increment):
            let base = change.replicas.dotWithReplicaIndex(increment.base)
            modifyScore(member, change, &mutations) { $0.applyIncrement(increment, base: base, dot: dot) }
        case .removeScored(let member, _):
            modifyScore(member, change, &mutations) { $0.removeChanges(coveredBy: context) }
        case .setEntry(let id, let value):
            modifyStreamEntry(id, change, &mutations) {
                $0.applyWrite(TimestampedValue(dot: dot, time: change.time, value: value), context: context)
            }
        case .removeEntry(let id):
            modifyStreamEntry(id, change, &mutations) { $0.removeChanges(coveredBy: context) }
        case .insert, .setElement, .removeElements: list.apply(change, &mutations)
        case .seal, .begin: break
        }
    }

    private mutating func removeExpiry(_ context: CausalContext) {
        expiry?.removeChanges(coveredBy: context)
        if expiry?.isEmpty ?? false { expiry = nil }
    }

    private mutating func removeCausallyCoveredContents(
        _ change: StampedCRDTOperation, _ mutations: inout [Mutation]
    ) {
        let key = change.operation.key
        let context = change.context
        let replicas = change.replicas
        removeExpiry(context)
        if string != nil { modifyString(change, &mutations) { $0.removeChanges(coveredBy: context) } }
        for field in hash.removeChanges(coveredBy: context, returningNames: change.producesMutations) {
            mutations.append(
                hash[field]?.visibleValue(replicas).map { .setField(key, field: field, $0) }
                    ?? .removeField(key, field: field))
        }
        list.removeCausallyCoveredChanges(change, &mutations)
        for member in members.removeChanges(coveredBy: context, returningNames: change.producesMutations)
        where members[member] == nil {
            mutations.append(.removeMember(key, member))
        }
        for member in scores.removeChanges(coveredBy: context, returningNames: change.producesMutations) {
            mutations.append(
                scores[member]?.visibleValue(replicas).map { .setScore(key, member: member, $0) }
                    ?? .removeScored(key, member: member))
        }
        for id in entries.removeChanges(coveredBy: context, returningNames: change.producesMutations) {
            mutations.append(
                entries[id]?.visibleValue(replicas).map { .setEntry(key, id: id, $0) }
                    ?? .removeEntry(key, id: id))
        }
    }

    private mutating func modifyStreamEntry(
        _ id: ByteString, _ change: StampedCRDTOperation, _ mutations: inout [Mutation],
        _ body: (inout CRDTCell<ByteString>) -> Void
    ) {
        let key = change.operation.key
        guard let value = entries.modifyCellReturningChangedValue(id, change, { $0.visibleValue($1) }, body)
        else {
            return
        }
        mutations.append(value.map { .setEntry(key, id: id, $0) } ?? .removeEntry(key, id: id))
    }

    private mutating func modifyString(
        _ change: StampedCRDTOperation, _ mutations: inout [Mutation],
        _ body: (inout CRDTCell<ByteString>) -> Void
    ) {
        let before = change.producesMutations ? string?.visibleValue(change.replicas) : nil
        var cell = string ?? .many(.init())
        string = nil
        body(&cell)
        if !cell.isEmpty { string = cell }
        guard change.producesMutations, let value = cell.visibleValue(change.replicas), value != before else {
            return
        }
        mutations.append(.setString(change.operation.key, value))
    }

    private mutating func modifyHashField(
        _ field: ByteString, _ change: StampedCRDTOperation, _ mutations: inout [Mutation],
        _ body: (inout CRDTCell<ByteString>) -> Void
    ) {
        let key = change.operation.key
        guard let value = hash.modifyCellReturningChangedValue(field, change, { $0.visibleValue($1) }, body)
        else {
            return
        }
        mutations.append(value.map { .setField(key, field: field, $0) } ?? .removeField(key, field: field))
    }

    private mutating func modifyScore(
        _ member: ByteString, _ change: StampedCRDTOperation, _ mutations: inout [Mutation],
        _ body: (inout CRDTCell<SortedSetScore>) -> Void
    ) {
        let key = change.operation.key
        guard
            let score = scores.modifyCellReturningChangedValue(member, change, { $0.visibleValue($1) }, body)
        else { return }
        mutations.append(
            score.map { .setScore(key, member: member, $0) } ?? .removeScored(key, member: member))
    }
}

extension CRDTCellCollection {
    /// Changes the cell `name` with `body`.
    ///
    /// - Returns: nil if the cell's visible value is unchanged, or if the keyspace needs no mutations. Otherwise the new visible
    ///   value, which is `.some(nil)` if the cell no longer has one.
    fileprivate mutating func modifyCellReturningChangedValue<Shown: Equatable>(
        _ name: ByteString, _ change: StampedCRDTOperation,
        _ shown: (CRDTCell<Value>, ReplicaIndexTable) -> Shown?,
        _ body: (inout CRDTCell<Value>) -> Void
    ) -> Shown?? {
        let before = change.producesMutations ? self[name].flatMap { shown($0, change.replicas) } : nil
        self.modifyCell(name, body)
        guard change.producesMutations else { return nil }
        let after = self[name].flatMap { shown($0, change.replicas) }
        return after == before ? nil : .some(after)
    }
}

extension Mutation {
    /// The data type that the mutation changes; nil if it applies to whole keys, and for `large`.
    var contentKind: RedisDataType? {
        switch self {
        case .delete, .expire, .deleteAll, .setExpiry, .large: nil
        case .setString, .editString, .addToString: .string
        case .setField, .addToField, .removeField: .hash
        case .addMember, .removeMember: .set
        case .setScore, .addToScore, .removeScored: .sorted
        case .setEntry, .removeEntry: .stream
        case .insertElements, .setElement, .removeElements: .list
        }
    }
}
