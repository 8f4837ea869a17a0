// Merges another replica's whole state into this store. Data from either replica is kept, unless the other of the two has seen
// that data and removed it.

import Primitives

extension ReplicatedStore {
    /// Merges the whole state received from another replica, including its version vector, in one step.
    ///
    /// - Returns: the mutations that bring the keyspace up to date.
    package mutating func mergeImportedState(_ state: StateStreamDecoder, at now: Now)
        throws(DeltaApplicationError)
        -> [Mutation]
    {
        try mergeImportedState(state, unchanged: nil, at: now).mutations
    }

    /// Merges a peer's state, which must have been received completely. Returns the resulting mutations, and the values that were
    /// kept although other replicas may have deleted them.
    ///
    /// - Parameter held: the part of the peer's state that wasn't transferred, because this store already had it.
    mutating func mergeImportedState(
        _ state: StateStreamDecoder, unchanged held: KeysIdenticalAtPeer?, at now: Now
    ) throws(DeltaApplicationError) -> (mutations: [Mutation], doubtful: [PossiblyDeletedValues]) {
        guard let head = state.head, state.isComplete else { throw .malformed(.truncated(at: 0)) }
        do { try clock.observeRemoteTimestamp(head.time, at: now.wall) } catch {
            throw .clock(error, origin: head.replicas[0])
        }
        let positions: [Int] = try registerReplicasOfImportedState(header: head)
        var theirs: [UInt64] = importedCountersByLocalIndex(header: head, localIndices: positions)
        let review: SealComparisonResult = compareSeals(
            withImported: head, replicaIndices: positions, senderCounters: &theirs)
        var mutations: [Mutation] = try mergeState(state, head, held, positions, theirs, review)
        applyReopenedSeals(from: review, at: now)
        let doubtful: [PossiblyDeletedValues] = possiblyDeletedValues(writtenBy: review.doubtful)
        applyReadyBufferedDeltas(&mutations)
        return (mutations, doubtful)
    }

    /// Restores a store from this replica's snapshot. The snapshot may have been written under another restart counter
    /// (`ReplicaID.epoch`).
    ///
    /// The caller must then apply the deltas that follow the snapshot in the durable log, including this replica's own deltas,
    /// and finally call `finishRestoring`.
    ///
    /// - Parameter replica: the replica's id. A starting replica replaces this id afterwards, with `adoptReplicaID`.
    init(replica: ReplicaID, hash: SeededHash, restoring state: StateStreamDecoder)
        throws(DeltaApplicationError)
    {
        self.init(replica: replica, hash: hash)
        guard let head = state.head, state.isComplete else { throw .malformed(.truncated(at: 0)) }
        clock.restoreTimestamp(head.time)
        isRestoring = true
        let positions: [Int] = try registerReplicasOfImportedState(header: head)
        _ = try mergeState(
            state, head, nil, positions, importedCountersByLocalIndex(header: head, localIndices: positions),
            SealComparisonResult())
        contexts[0] = seen
        birth = head.birth
    }

    /// Finishes restoring the store from disk. Call this after all deltas in the on-disk log have been applied.
    package mutating func finishRestoring() {
        isRestoring = false
        joined = []
        // Make the next delta state how many changes this store has seen of every other replica, even of departed ones. Peers
        // can't otherwise know whether this replica's disk has lost some of those changes.
        advancedReplicas = seen.indices.dropFirst().filter { seen[$0] > 0 }
    }

    /// Returns the mutations that fill an empty keyspace with all visible data, in key order.
    package func mutationsToPopulateKeyspace() -> [Mutation] {
        var mutations: [Mutation] = []
        for key in entries.keys.sorted() {
            guard let entry = entries[key], !entry.isExpiredLocally, let kind = entry.kind else { continue }
            let contents = entry.contents
            contents.appendMutationsToRecreate(kind, of: key, replicas, &mutations)
            let expiry = contents.visibleExpiry(replicas)
            if expiry != .never { mutations.append(.setExpiry(key, expiry.time)) }
        }
        return mutations
    }

    private mutating func mergeState(
        _ state: StateStreamDecoder, _ head: StateStreamDecoder.Header, _ held: KeysIdenticalAtPeer?,
        _ positions: [Int],
        _ theirs: [UInt64], _ review: SealComparisonResult
    ) throws(DeltaApplicationError) -> [Mutation] {
        guard theirs[0] <= seen[0] || entries.isEmpty && seen[0] == 0 && isRestoring else {
            throw .impostor(replica)
        }
        if mutant == .advancesEarly { seen = zip(seen, theirs).map { max($0, $1) } }
        let merge = KeyStateMerger(mine: seen, theirs: theirs, replicas: replicas)
        var mutations: [Mutation] = []
        for (key, contents) in state.records {
            mergeKey(
                key, contents.translatingDots { CompactChangeID(positions[$0.replica], $0.counter) }, merge,
                &mutations)
        }
        mergeKeysAbsentFromImport(Set(state.records.map(\.key)), held, merge, &mutations)
        capCausalContexts(forReopenedSealsIn: review)
        advanceVersionVector(to: theirs)
        adoptImportedReplicaStates(from: head, localIndices: positions)
        statistics.reconciliations += 1
        return mutations
    }

    /// Merges the keys that the peer didn't send. Either both replicas already had such a key (`held`), or the peer lacks it.
    private mutating func mergeKeysAbsentFromImport(
        _ came: Set<ByteString>, _ held: KeysIdenticalAtPeer?, _ merge: KeyStateMerger,
        _ mutations: inout [Mutation]
    ) {
        for key in entries.keys.sorted() where !came.contains(key) {
            guard let theirs = held?.localEntryIfIdenticalAtPeer(forKey: key) else {
                mergeKey(key, CRDTKeyEntry.Contents(), merge, &mutations)
                continue
            }
            if let mine = entries[key], mine.isSameVersion(as: theirs) { continue }
            mergeKey(key, theirs.contents, merge, &mutations)
        }
        guard let held else { return }
        for key in held.own.entries.keys.sorted() where entries[key] == nil && !came.contains(key) {
            if let theirs = held.localEntryIfIdenticalAtPeer(forKey: key) {
                mergeKey(key, theirs.contents, merge, &mutations)
            }
        }
    }

    private mutating func advanceVersionVector(to theirs: [UInt64]) {
        for (index, counter) in theirs.enumerated() where seen[index] < counter {
            seen[index] = counter
            // The counter of the replica at `index` has just jumped past deltas that the log doesn't have. Drop that replica's
            // logged deltas, so that the log has no gap.
            log.dropRecords(ofOrigin: index, upTo: .max)
            if index != 0, !advancedReplicas.contains(index) { advancedReplicas.append(index) }
        }
        early.removeAll { delta in
            replicas.position(of: delta.origin).map { delta.to <= seen[$0] } ?? false
        }
    }

    private mutating func mergeKey(
        _ key: ByteString, _ theirs: CRDTKeyEntry.Contents, _ merge: KeyStateMerger,
        _ mutations: inout [Mutation]
    ) {
        var entry = entries[key] ?? CRDTKeyEntry()
        let before = entryHash(of: entry, key: key)
        let wasShown = entry.kind != nil && !entry.isExpiredLocally
        let time = entry.isPlain ? nil : entry.contents.expiry?.winningValue(replicas: replicas)?.value
        entryBytes -= entry.footprint
        entry.modifyContents { contents in contents = merge.mergeContents(contents, theirs) }
        if !entry.isEmpty { entryBytes += entry.footprint }
        entries[key] = entry.isEmpty ? nil : entry
        if let time { scheduleExpiryOfUnseenLocalWrites(of: key, at: time) }
        if !entry.isPlain { detectConflictWithReimportedData(mergedKey: key) }
        if entry.kind == .stream { detectStreamIDConflicts(of: key) }
        if !entry.isPlain, entry.contents.hasInvisibleData { unsettled.insert(key) }
        guard entryHash(of: entry, key: key) != before else { return }
        if wasShown { mutations.append(.delete(key)) }
        guard let kind = entry.kind else { return }
        if entry.isExpiredLocally, let index = entries.index(of: key) {
            entries[index].value.modifyContents { $0.hiddenAt = nil }
        }
        let contents = entry.contents
        contents.appendMutationsToRecreate(kind, of: key, replicas, &mutations)
        let expiry = contents.visibleExpiry(replicas)
        if expiry != .never { mutations.append(.setExpiry(key, expiry.time)) }
    }
}

/// Merges two states of one key.
struct KeyStateMerger {
    let mine: [UInt64]
    let theirs: [UInt64]
    let replicas: ReplicaIndexTable

    func mergeContents(_ one: CRDTKeyEntry.Contents, _ other: CRDTKeyEntry.Contents) -> CRDTKeyEntry.Contents
    {
        var result = one
        result.string = mergeCells(one.string, other.string)
        result.expiry = mergeCells(one.expiry, other.expiry)
        result.hash = mergeCollections(one.hash, other.hash)
        result.members = mergeCollections(one.members, other.members)
        result.scores = mergeCollections(one.scores, other.scores)
        result.entries = mergeCollections(one.entries, other.entries)
        result.list = mergeLists(one.list, other.list)
        return result
    }

    private func hasSeenChange(in counters: [UInt64], replica: Int, counter: UInt64) -> Bool {
        replica < counters.count && counters[replica] >= counter
    }

    private func mergeCells<Value>(_ one: CRDTCell<Value>?, _ other: CRDTCell<Value>?) -> CRDTCell<Value>? {
        if one == nil, other == nil { return nil }
        let left = one?.parts ?? .init()
        let right = other?.parts ?? .init()
        var parts = CRDTCell<Value>.ValuesAndSums()
        for register in left.registers {
            if right.registers.contains(where: { $0.dot == register.dot })
                || !hasSeenChange(in: theirs, replica: register.dot.replica, counter: register.dot.counter)
            {
                parts.registers.append(register)
            }
        }
        for register in right.registers where !left.registers.contains(where: { $0.dot == register.dot }) {
            if !hasSeenChange(in: mine, replica: register.dot.replica, counter: register.dot.counter) {
                parts.registers.append(register)
            }
        }
        for sum in left.sums {
            if let same = right.sums.first(where: { $0.start == sum.start }) {
                parts.sums.append(mergeSums(sum, same))
            } else if !hasSeenChange(in: theirs, replica: sum.start.replica, counter: sum.last) {
                parts.sums.append(sum)
            }
        }
        for sum in right.sums where !left.sums.contains(where: { $0.start == sum.start }) {
            if !hasSeenChange(in: mine, replica: sum.start.replica, counter: sum.last) {
                parts.sums.append(sum)
            }
        }
        // Drop the running totals of this replica's own increments if they are fully removed. This replica will begin a new total
        // anyway.
        parts.sums.removeAll { $0.isFullyRemoved && $0.start.replica == 0 }
        let cell = CRDTCell(parts)
        return cell.isEmpty ? nil : cell
    }

    private func mergeSums(_ one: IncrementSum, _ other: IncrementSum) -> IncrementSum {
        var sum = one.last >= other.last ? one : other
        if other.floor > sum.floor {
            sum.floor = other.floor
            sum.floorTotal = other.floorTotal
        }
        if one.floor > sum.floor {
            sum.floor = one.floor
            sum.floorTotal = one.floorTotal
        }
        return sum
    }

    private func mergeCollections<Value>(
        _ one: CRDTCellCollection<Value>, _ other: CRDTCellCollection<Value>
    ) -> CRDTCellCollection<Value> {
        if one.isEmpty, other.isEmpty { return one }
        var result = CRDTCellCollection<Value>()
        for (name, mine) in one.cells {
            if let merged = mergeCells(mine, other[name]) { result.insert(name, merged) }
        }
        for (name, theirs) in other.cells where one[name] == nil {
            if let merged = mergeCells(nil, theirs) { result.insert(name, merged) }
        }
        return result
    }

    private func mergeLists(_ one: ReplicatedList, _ other: ReplicatedList) -> ReplicatedList {
        if one.isEmpty, other.isEmpty { return one }
        let order = ListPositionOrdering(replicas: replicas)
        let left = one.elements
        let right = other.elements
        var result: [ReplicatedList.Element] = []
        var i = 0
        var j = 0
        while i < left.count || j < right.count {
            let side =
                i == left.count
                ? 1 : j == right.count ? -1 : order.compare(left[i].position, right[j].position)
            let position = side <= 0 ? left[i].position : right[j].position
            if let merged = mergeCells(side <= 0 ? left[i].cell : nil, side >= 0 ? right[j].cell : nil) {
                result.append(ReplicatedList.Element(position: position, cell: merged))
            }
            if side <= 0 { i += 1 }
            if side >= 0 { j += 1 }
        }
        return ReplicatedList(result)
    }
}

// MARK: - Translating change IDs that use another store's replica indexes

extension CRDTKeyEntry.Contents {
    fileprivate func translatingDots(_ name: (CompactChangeID) -> CompactChangeID) -> CRDTKeyEntry.Contents {
        var result = CRDTKeyEntry.Contents()
        result.string = string?.translatingDots(name)
        result.expiry = expiry?.translatingDots(name)
        result.hash = hash.translatingDots(name)
        result.members = members.translatingDots(name)
        result.scores = scores.translatingDots(name)
        result.entries = entries.translatingDots(name)
        result.list = ReplicatedList(
            list.elements.map { element in
                let steps = element.position.steps.map {
                    LocalListPosition.PathComponent(digit: $0.digit, dot: name($0.dot), offset: $0.offset)
                }
                return ReplicatedList.Element(
                    position: LocalListPosition(steps), cell: element.cell.translatingDots(name))
            })
        return result
    }
}

extension CRDTCell {
    fileprivate func translatingDots(_ name: (CompactChangeID) -> CompactChangeID) -> CRDTCell {
        var parts = parts
        for index in parts.registers.indices { parts.registers[index].dot = name(parts.registers[index].dot) }
        for index in parts.sums.indices {
            parts.sums[index].start = name(parts.sums[index].start)
            if parts.sums[index].base != .none { parts.sums[index].base = name(parts.sums[index].base) }
        }
        return CRDTCell(parts)
    }
}

extension CRDTCellCollection {
    fileprivate func translatingDots(_ name: (CompactChangeID) -> CompactChangeID) -> CRDTCellCollection {
        var result = CRDTCellCollection()
        for (field, cell) in cells { result.insert(field, cell.translatingDots(name)) }
        return result
    }
}
