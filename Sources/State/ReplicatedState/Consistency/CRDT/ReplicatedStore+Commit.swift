// Turns the changes that local commands have made into a delta: a batch of operations to send to the other replicas.

import Primitives

extension ReplicatedStore {
    /// Records mutations that the keyspace has already applied.
    ///
    /// - Returns: whether that produced a delta for the other replicas, which is then in `committed`.
    package mutating func commitMutations(_ mutations: ArraySlice<Mutation>, at now: Now) -> Bool {
        var draft = open.take() ?? beginBuildingDelta(at: now)
        seen[0] += UInt64(draft.stringCount)
        for mutation in mutations {
            commitMutation(mutation, &draft)
            if !corrections.isEmpty { refreshPendingCorrections(after: mutation) }
        }
        let isAny = finishDelta(draft) != nil
        draft.strings.bytes.removeAll(keepingCapacity: draft.strings.bytes.capacity <= 1 << 16)
        room = draft.strings
        return isAny
    }

    /// Commits the mutations in as few deltas as the log's record size allows, which is nearly always one, and passes each delta
    /// to `keep`.
    mutating func commitInBatches(_ recorded: [Mutation], at now: Now, onDelta keep: ([UInt8]) -> Void) {
        var mutations = recorded
        for case .large in recorded {
            mutations = recorded.flatMap {
                if case .large(let change) = $0 { change.mutations() } else { [$0] }
            }
            break
        }
        var start = 0
        while start < mutations.count || open != nil {
            let end = start + mutations[start...].countFittingOneDelta
            if commitMutations(mutations[start..<end], at: now) { keep(committed) }
            start = end
        }
    }

    /// Takes the `setString` mutations from the start of `mutations`, and adds them to the delta of the next commit. Adding them
    /// now is faster, because the command's data is still in the processor's cache. The replica's version vector doesn't count
    /// these mutations until that commit.
    ///
    /// - Parameter positions: for the first mutations, a guess at each key's index in `entries`. A correct guess saves a lookup.
    mutating func stageLeadingSetStringMutations(
        _ mutations: inout [Mutation], likelyAt positions: ContiguousArray<Int> = [], at now: Now
    ) {
        guard case .setString? = mutations.first, corrections.isEmpty else { return }
        if open == nil { open = beginBuildingDelta(at: now) }
        var count = 0
        while count < mutations.count, case .setString = mutations[count] {
            // Move the mutation instead of copying it, all the way into the store, to avoid reference counting.
            var mutation = Mutation.deleteAll
            swap(&mutation, &mutations[count])
            guard case .setString(let key, let value) = mutation else { break }
            let guess = count < positions.count ? positions[count] : Int.max
            let position = guess < entries.count && entries[guess].key == key ? guess : entries.index(of: key)
            guard isAbsentOrPlainStringEntry(at: position),
                open!.strings.bytes.count + key.count + value.count <= 1 << 20
            else {
                mutations[count] = .setString(key, value)
                break
            }
            let dot = CompactChangeID(0, seen[0] + UInt64(open!.stringCount) + 1)
            ReplicatedStore.storePlainString(
                key: key, value: value, at: position, isFresh: true, dot: dot, entries: &entries,
                draft: &open!)
            count += 1
        }
        if count == mutations.count {
            mutations.removeAll(keepingCapacity: true)
        } else {
            mutations.removeFirst(count)
        }
    }

    mutating func beginBuildingDelta(at now: Now) -> DeltaBuilder {
        // Build only one delta at a time. Otherwise two changes would get the same change ID.
        precondition(open == nil, "what was absorbed is committed before anything else is drafted")
        var draft = DeltaBuilder(from: seen[0] + 1, time: clock.nextTimestamp(at: now.wall), now: now)
        swap(&draft.strings, &room)
        return draft
    }

    /// Updates or drops the entries of `corrections` whose key `mutation` has changed again. A correction is a pending write that
    /// makes the value that clients see match this CRDT store.
    private mutating func refreshPendingCorrections(after mutation: Mutation) {
        corrections = corrections.compactMap { correction in
            guard let key = correction.key, mutation.key == nil || mutation.key == key else {
                return correction
            }
            let contents = entries[key]?.contents
            return switch correction {
            case .setField(_, let field, _):
                contents?.hash[field]?.visibleValue(replicas).map { .setField(key, field: field, $0) }
            case .setScore(_, let member, _):
                contents?.scores[member]?.visibleValue(replicas).map { .setScore(key, member: member, $0) }
            default: contents?.string?.visibleValue(replicas).map { .setString(key, $0) }
            }
        }
    }

    /// Deletes expired keys for which this replica has waited long enough for another replica's deletion. Returns the resulting
    /// delta, or nil if no key was deleted.
    package mutating func deleteExpiredKeysPastGracePeriod(at now: Now) -> Delta? {
        guard let first = hidden.first, first.due <= now.wall else { return nil }
        var draft = beginBuildingDelta(at: now)
        while let first = hidden.first, first.due <= now.wall {
            hidden.removeFirst()
            guard isExpiredLocally(first.key) else { continue }
            applyLocalOperation(
                CRDTOperation(
                    key: first.key,
                    action: .expire(observedIncrementSums(forKey: first.key) { $0.observedIncrementSums($1) })
                ),
                &draft)
        }
        return finishDelta(draft)
    }

    /// Writes a no-op change if this replica has made no change yet. The change puts this replica into the other replicas' logs.
    /// Without it, a replica that knows of this one only indirectly couldn't wait for it.
    package mutating func writeNoOpIfNeverWritten(at now: Now) -> Delta? {
        guard seen[0] == 0 else { return nil }
        return writeNoOp(at: now)
    }

    /// Writes a no-op change, which announces this replica to the others.
    mutating func writeNoOp(at now: Now) -> Delta? {
        var draft = beginBuildingDelta(at: now)
        applyLocalOperation(CRDTOperation(key: ByteString([]), action: .begin), &draft)
        return finishDelta(draft)
    }

    /// Writes a `seal` operation for each change ID in `seals`. The operation declares that the replica that made this change has
    /// made no later one.
    mutating func commitReplicaSeals(_ seals: [Dot], at now: Now) -> Delta? {
        var draft = beginBuildingDelta(at: now)
        for dot in seals {
            applyLocalOperation(CRDTOperation(key: ByteString([]), action: .seal(dot)), &draft)
        }
        return finishDelta(draft)
    }

    /// Finishes the delta that `draft` has collected: stores its encoding in `committed` and in the retransmission log. Returns
    /// the delta without the already encoded operations in `draft.strings`, or nil if `draft` is empty.
    mutating func finishDelta(_ draft: DeltaBuilder) -> Delta? {
        let count = draft.stringCount + draft.operations.count
        guard count > 0 else { return nil }
        if birth.raw == 0 { birth = draft.time }
        let dependencies = takeNewCausalDependencies()
        let delta = Delta(
            origin: replica, from: draft.from, time: draft.time, dependencies: dependencies,
            operations: draft.operations, namesOthers: draft.namesOthers
        ) { wasSealSeen(of: $0, beforeLocalCounter: draft.from) }
        committed = delta.encoded(prependingOperations: draft.strings.bytes, count: draft.stringCount)
        let record = DeltaRetransmissionLog.EncodedDelta(
            from: draft.from, to: draft.from &+ UInt64(count) &- 1, bytes: committed)
        log.append(record, forOrigin: 0)
        statistics.commits += 1
        return delta
    }

    struct DeltaBuilder {
        let from: UInt64
        let time: HybridTimestamp
        let now: Now
        /// The already encoded string assignments at the start of the delta, which refer to no replica. Once the delta has
        /// another kind of operation, later string assignments go into `operations` instead.
        var strings = CompactWriter()
        var stringCount = 0
        var operations: [CRDTOperation] = []
        /// Whether any operation collected so far may refer to other replicas.
        var namesOthers = false

        mutating func appendSetStringOperation(key: ByteString, isFresh: Bool, value: ByteString) {
            if operations.isEmpty {
                CRDTOperation.encodePlainSetStringOperation(key, isFresh: isFresh, value, into: &strings)
                stringCount += 1
            } else {
                operations.append(CRDTOperation(key: key, isFresh: isFresh, action: .setString(value, [])))
            }
        }
    }

    private mutating func takeNewCausalDependencies() -> VersionVector {
        var dependencies = VersionVector()
        for position in advancedReplicas { dependencies[replicas.names[position]] = seen[position] }
        advancedReplicas.removeAll(keepingCapacity: true)
        return dependencies
    }

    mutating func commitMutation(_ mutation: Mutation, _ draft: inout DeltaBuilder) {
        switch mutation {
        case .setString(let key, let value): commitString(key, value, replacesWholeValue: true, &draft)
        case .editString(let key, let value): commitString(key, value, replacesWholeValue: false, &draft)
        case .deleteAll:
            var resets: [ObservedCounterTotal] = []
            for entry in entries.entries where !entry.value.isPlain {
                resets += entry.value.contents.observedIncrementSums(replicas)
            }
            applyLocalOperation(
                CRDTOperation(key: ByteString([]), action: .deleteAll(resets.sortedByStart)), &draft)
        case .delete(let key):
            guard entries[key] != nil, !isExpiredLocally(key) else { return }
            applyLocalOperation(
                CRDTOperation(
                    key: key,
                    action: .delete(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })),
                &draft)
        case .expire(let key): commitExpiry(of: key, &draft)
        case .setExpiry(let key, let time):
            guard purgeIfExpiredReturningIsNew(key: key, draft: &draft) == false else { return }
            if time == nil, entries[key]?.contents.expiry == nil { return }
            applyLocalOperation(CRDTOperation(key: key, action: .setExpiry(time?.milliseconds)), &draft)
        case .addToString, .setField, .addToField, .addMember, .setScore, .addToScore, .setEntry:
            commitWriteOrIncrement(mutation, into: &draft)
        case .removeField, .removeMember, .removeScored, .removeEntry, .removeElements:
            commitRemoval(mutation, &draft)
        case .insertElements, .setElement: commitListChange(mutation, &draft)
        case .large(let change): for one in change.mutations() { commitMutation(one, &draft) }
        }
    }

    /// Prepares a key for a write, by deleting it first if it has expired locally.
    ///
    /// - Returns: whether the key is new to the keyspace.
    private mutating func purgeIfExpiredReturningIsNew(key: ByteString, draft: inout DeltaBuilder) -> Bool {
        if isExpiredLocally(key) {
            // Write an `expire` operation instead of a `delete`. Another replica may have extended the key's expiry. That replica
            // restores the key after an `expire`, but not after a `delete`.
            applyLocalOperation(
                CRDTOperation(
                    key: key,
                    action: .expire(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })),
                &draft)
            return true
        }
        return entries[key]?.kind == nil
    }

    /// Applies the operation to this store, and appends it to the delta that `draft` is building.
    mutating func applyLocalOperation(_ operation: CRDTOperation, _ draft: inout DeltaBuilder) {
        let counter = seen[0] + 1
        var none: [Mutation] = []
        let change = StampedCRDTOperation(
            operation: operation, dot: CompactChangeID(0, counter), time: draft.time, context: localContext,
            replicas: replicas)
        apply(change, &none)
        seen[0] = counter
        draft.operations.append(operation)
        draft.namesOthers = true
    }

    func isExpiredLocally(_ key: ByteString) -> Bool { entries[key]?.isExpiredLocally ?? false }

    private var localContext: CausalContext { CausalContext(counters: seen, actor: 0, own: 0, isLocal: true) }

    func observedIncrementSums(
        forKey key: ByteString,
        selectedBy of: (CRDTKeyEntry.Contents, ReplicaIndexTable) -> [ObservedCounterTotal]
    ) -> [ObservedCounterTotal] {
        guard let entry = entries[key], !entry.isPlain else { return [] }
        return of(entry.contents, replicas).sortedByStart
    }
}

// MARK: - Commits by data type

extension ReplicatedStore {
    /// Commits a string value. This is the most common change, so it has a fast path.
    ///
    /// - Parameter isWhole: true if the whole value is replaced, as by SET, and false for a partial edit; see `wasWrittenBySETCommand`.
    private mutating func commitString(
        _ key: ByteString, _ value: ByteString, replacesWholeValue isWhole: Bool, _ draft: inout DeltaBuilder
    ) {
        let index = entries.index(of: key)
        if isAbsentOrPlainStringEntry(at: index) {
            seen[0] += 1
            return ReplicatedStore.storePlainString(
                key: key, value: value, at: index, isFresh: isWhole || index == nil,
                dot: CompactChangeID(0, seen[0]), entries: &entries,
                draft: &draft)
        }
        let isNew = purgeIfExpiredReturningIsNew(key: key, draft: &draft)
        let isFresh = isNew || isWhole && entries[key]?.contents.expiry == nil
        let resets = observedIncrementSums(forKey: key) { $0.string?.currentSumStates(replicas: $1) ?? [] }
        applyLocalOperation(
            CRDTOperation(key: key, isFresh: isFresh, action: .setString(value, resets)), &draft)
    }

    /// Whether the key is new or holds only a plain string.
    @inline(__always)
    private func isAbsentOrPlainStringEntry(at index: Int?) -> Bool {
        guard let index else { return true }
        return entries[index].value.isPlain
    }

    /// Stores a plain string value, and appends the matching operation to the delta that `draft` is building.
    ///
    /// - Parameter index: the index of the key's entry, which must hold only a plain string; nil if the key is new.
    private static func storePlainString(
        key: ByteString, value: consuming ByteString, at index: Int?, isFresh: Bool, dot: CompactChangeID,
        entries: inout HashTable<CRDTKeyEntry>, draft: inout DeltaBuilder
    ) {
        draft.appendSetStringOperation(key: key, isFresh: isFresh, value: value)
        let register = TimestampedValue(dot: dot, time: draft.time, value: value)
        if let index {
            entries[index].value = CRDTKeyEntry(register)
        } else {
            entries.insert(key, CRDTKeyEntry(register))
        }
    }

    private mutating func commitExpiry(of key: ByteString, _ draft: inout DeltaBuilder) {
        guard let index = entries.index(of: key), entries[index].value.kind != nil, !isExpiredLocally(key)
        else {
            return
        }
        if let winner = entries[index].value.contents.expiry?.winningValue(replicas: replicas),
            isOtherLiveReplica(winner.dot.replica)
        {
            entries[index].value.modifyContents { $0.hiddenAt = winner.value }
            hidden.append((draft.now.wall + Limits.expiryGrace, key))
            return
        }
        applyLocalOperation(
            CRDTOperation(
                key: key, action: .expire(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })
            ),
            &draft)
    }

    /// Returns whether the replica at `index` is live, and is neither this replica nor an earlier ID of it. If such a replica set
    /// a key's expiry, that replica is responsible for deleting the key.
    private func isOtherLiveReplica(_ index: Int) -> Bool {
        let owner = replicas.names[index]
        return owner != replica && !owner.isEarlierEpoch(of: replica) && isLive(replicaAt: index)
    }

    private mutating func commitWriteOrIncrement(_ mutation: Mutation, into draft: inout DeltaBuilder) {
        guard let key = mutation.key else { return }
        let isFresh = purgeIfExpiredReturningIsNew(key: key, draft: &draft)
        guard let (action, expected) = actionForWrite(mutation, key) else { return }
        applyLocalOperation(CRDTOperation(key: key, isFresh: isFresh, action: action), &draft)
        if let expected { queueCorrectionIfStoreDiffers(from: expected) }
    }

    // The functions that read a key's contents are separate from those that change them. Holding a reference to the contents
    // during a change would force a copy.

    /// Returns the CRDT action for a mutation that writes or increments a value, or nil for other mutations. For an increment,
    /// `expected` holds the resulting value that local clients now see.
    private func actionForWrite(
        _ mutation: Mutation, _ key: ByteString
    ) -> (CRDTOperation.Action, expected: Mutation?)? {
        let contents = entries[key]?.contents
        switch mutation {
        case .addToString(_, let amount):
            let cell = contents?.string
            let sum = (cell?.visibleValue(replicas)?.integer ?? 0) &+ amount
            return (
                .addToString(makeSumIncrement(on: cell, by: UInt64(bitPattern: amount))),
                .setString(key, ByteString(decimal: sum))
            )
        case .setField(_, let field, let value):
            let resets = contents?.hash[field]?.currentSumStates(replicas: replicas).sortedByStart ?? []
            return (.setField(field, value, resets), nil)
        case .addToField(_, let field, let amount):
            let cell = contents?.hash[field]
            let sum = (cell?.visibleValue(replicas)?.integer ?? 0) &+ amount
            return (
                .addToField(field, makeSumIncrement(on: cell, by: UInt64(bitPattern: amount))),
                .setField(key, field: field, ByteString(decimal: sum))
            )
        case .addMember(_, let member): return (.addMember(member), nil)
        case .setEntry(_, let id, let value): return (.setEntry(id, value), nil)
        case .setScore(_, let member, let score):
            let resets = contents?.scores[member]?.currentSumStates(replicas: replicas).sortedByStart ?? []
            return (.setScore(member, score.bitPattern, resets), nil)
        case .addToScore(_, let member, let amount):
            let cell = contents?.scores[member]
            return (
                .addToScore(member, makeSumIncrement(on: cell, by: amount.bitPattern)),
                .setScore(key, member: member, (cell?.visibleValue(replicas) ?? 0) + amount)
            )
        default: return nil
        }
    }

    /// Returns an operation that increments `cell` by `amount`. Each replica keeps a running sum of its increments to a value.
    /// The operation continues this replica's sum for the cell's visible value, or begins a new sum if there is none.
    private func makeSumIncrement<Value>(on cell: CRDTCell<Value>?, by amount: UInt64) -> SumIncrement {
        let shown = cell?.winningValue(replicas: replicas)?.dot ?? .none
        let base = shown == .none ? nil : replicas.globalDot(shown)
        if case .many(let parts)? = cell,
            let sum = parts.sums.first(where: { $0.start.replica == 0 && $0.base == shown })
        {
            return SumIncrement(start: sum.start.counter, base: base, amount: amount, before: sum.total)
        }
        return SumIncrement(start: seen[0] + 1, base: base, amount: amount, before: 0)
    }

    /// Queues a write in `corrections` if this CRDT store's value differs from `expected`, the value that local clients see.
    private mutating func queueCorrectionIfStoreDiffers(from expected: Mutation) {
        guard let key = expected.key, let contents = entries[key]?.contents else { return }
        switch expected {
        case .setString(_, let value):
            guard let shown = contents.string?.visibleValue(replicas), shown != value else { return }
            corrections.append(.setString(key, shown))
        case .setField(_, let field, let value):
            guard let shown = contents.hash[field]?.visibleValue(replicas), shown != value else { return }
            corrections.append(.setField(key, field: field, shown))
        case .setScore(_, let member, let score):
            guard let shown = contents.scores[member]?.visibleValue(replicas), shown != score else { return }
            corrections.append(.setScore(key, member: member, shown))
        default: return
        }
    }

    private mutating func commitRemoval(_ mutation: Mutation, _ draft: inout DeltaBuilder) {
        guard let key = mutation.key, !isExpiredLocally(key), let action = actionForRemoval(mutation, key)
        else { return }
        let before = entries[key]?.kind
        applyLocalOperation(CRDTOperation(key: key, action: action), &draft)
        deleteKeyIfEmptied(key, before, &draft)
    }

    private func actionForRemoval(_ mutation: Mutation, _ key: ByteString) -> CRDTOperation.Action? {
        guard let contents = entries[key]?.contents else { return nil }
        switch mutation {
        case .removeField(_, let field):
            return contents.hash[field].map {
                .removeField(field, $0.currentSumStates(replicas: replicas).sortedByStart)
            }
        case .removeMember(_, let member):
            return contents.members[member].map { _ in .removeMember(member) }
        case .removeEntry(_, let id):
            return contents.entries[id].map { _ in .removeEntry(id) }
        case .removeScored(_, let member):
            return contents.scores[member].map {
                .removeScored(member, $0.currentSumStates(replicas: replicas).sortedByStart)
            }
        case .removeElements(_, let index, let count):
            let list = contents.list
            guard index >= 0, count > 0, count <= list.count - index else { return nil }
            return .removeElements((index..<index + count).map { list[$0].position.globalPosition(replicas) })
        default: return nil
        }
    }

    /// Deletes a key whose last visible element was removed, so that hidden contents of another type don't appear.
    private mutating func deleteKeyIfEmptied(
        _ key: ByteString, _ before: RedisDataType?, _ draft: inout DeltaBuilder
    ) {
        guard let kind = entries[key]?.kind, kind != before else { return }
        applyLocalOperation(
            CRDTOperation(
                key: key, action: .delete(observedIncrementSums(forKey: key) { $0.observedIncrementSums($1) })
            ),
            &draft)
    }

    private mutating func commitListChange(_ mutation: Mutation, _ draft: inout DeltaBuilder) {
        guard let key = mutation.key else { return }
        let isFresh = purgeIfExpiredReturningIsNew(key: key, draft: &draft)
        guard let action = crdtAction(forListMutation: mutation, key: key, at: draft.time) else { return }
        applyLocalOperation(CRDTOperation(key: key, isFresh: isFresh, action: action), &draft)
    }

    private func crdtAction(
        forListMutation mutation: Mutation, key: ByteString, at time: HybridTimestamp
    ) -> CRDTOperation.Action? {
        let list = entries[key]?.contents.list ?? ReplicatedList()
        switch mutation {
        case .insertElements(_, let index, let elements):
            guard index >= 0, index <= list.count, !elements.isEmpty else { return nil }
            let position = ListPositionOrdering(replicas: replicas).positionBetween(
                index > 0 ? list[index - 1].position : nil, index < list.count ? list[index].position : nil,
                CompactChangeID(0, seen[0] + 1), time)
            return .insert(position.globalPosition(replicas), elements)
        case .setElement(_, let index, let element):
            guard index >= 0, index < list.count else { return nil }
            return .setElement(list[index].position.globalPosition(replicas), element)
        default: return nil
        }
    }
}

extension [ObservedCounterTotal] {
    /// The counter totals, sorted by the ID of the change that began each. They come from dictionaries, whose order isn't stable.
    var sortedByStart: [ObservedCounterTotal] { count < 2 ? self : sorted { $0.start < $1.start } }
}
