// Amendments: follow-up changes that a replica writes after a remote change has conflicted with its own on a key.
//
// Theory of operation
//
//   A CRDT join must give the same result everywhere and at any time. So a join can't consider the intent of a writer that didn't
//   know of the other change. The replica whose change lost can consider that intent. That replica detects the conflict when the
//   remote change arrives, and resolves it with ordinary changes, which replicas of earlier versions understand too. So replicas
//   needn't agree on these rules, and a replica that skips them merely writes no amendments.
//
//   - Writes to a key with an expiry expire with the key, even if the deleting replica hadn't seen them (`ends`). The expiry is
//     written again before the deletion, so that a replica that has built on the remaining data sees the expiry and does the
//     same.
//   - If another replica expires a key whose expiry was extended locally, the whole key is restored (`returns`). A key isn't
//     restored after DEL.
//   - SET without an expiry is permanent. If that SET is later than a concurrent expiry, the SET's replica clears the expiry
//     (`persists`). If that SET is earlier than a SET with an expiry, the later SET's replica writes its expiry again (`lasts`).
//   - If a key has two types, the later type wins (`outlasts`).
//   - A stream's last id is the highest id that was written (`lastID`). An entry that lost its id to another entry gets the next
//     free id (`moves`).
//   - Values from `mesh state import --anew` lose to other replicas' values (`yields`). The imported values are dated 1970, which
//     identifies them and makes every other value later. Values that would add up are written again without the imported values.
//
//   Replaying the log finds the same amendments again. An amendment is dropped if later local changes already contain it.

import Primitives

/// A follow-up change that this replica still has to write, to resolve a conflict on a key.
enum ConflictFollowUp: Sendable {
    case ends(KeyExpiry)
    case persists
    case lasts(KeyExpiry)
    /// Restores a key that another replica has expired, with its former contents and expiry.
    case returns([Mutation], KeyExpiry)
    case outlasts(RedisDataType)
    case lastID(ByteString)
    /// Gives new ids to local entries of a Redis stream, because entries from other replicas have taken their ids.
    case moves([(id: ByteString, value: ByteString)])
    case yields
}

/// The state that a key had before a remote change was applied. `recordAmendmentIfConflicting` uses this state to find conflicts with local changes.
struct KeyStateBeforeChange {
    var kind: RedisDataType?
    var expiry: KeyExpiry?
    /// The key's visible contents and expiry. Set only if another replica has expired the key without having seen a local change
    /// to the key's expiry.
    var kept: (shown: [Mutation], expiry: KeyExpiry)?
}

// MARK: - Conflict detection

extension ReplicatedStore {
    /// Captures a key's state before a remote change is applied.
    func captureKeyState(before change: StampedCRDTOperation) -> KeyStateBeforeChange {
        guard let index = entries.index(of: change.operation.key) else { return KeyStateBeforeChange() }
        var meeting = KeyStateBeforeChange(kind: entries[index].value.kind)
        guard !entries[index].value.isPlain else { return meeting }
        switch change.operation.action {
        case .delete, .expire, .setExpiry: break
        default: return meeting
        }
        let contents = entries[index].value.contents
        meeting.expiry = contents.expiry?.winningValue(replicas: replicas)?.value
        guard case .expire = change.operation.action, contents.hiddenAt == nil, let kind = contents.kind,
            var left = contents.expiry
        else { return meeting }
        left.removeChanges(coveredBy: change.context)
        if let winner = left.winningValue(replicas: replicas), wasWrittenByThisReplica(winner.dot) {
            var shown: [Mutation] = []
            contents.appendMutationsToRecreate(kind, of: change.operation.key, replicas, &shown)
            meeting.kept = (shown, winner.value)
        }
        return meeting
    }

    /// If the remote `change` has conflicted with local changes, schedules a follow-up change that resolves the conflict.
    /// `meeting` is the key's state before the remote change.
    mutating func recordAmendmentIfConflicting(
        _ change: StampedCRDTOperation, _ meeting: KeyStateBeforeChange
    ) {
        let key = change.operation.key
        // If this replica wrote the change, the log is being replayed. Drop the key's pending follow-up change, because the
        // replayed changes already contain it.
        guard !wasWrittenByThisReplica(change.dot) else {
            amendments[key] = nil
            return
        }
        switch change.operation.action {
        case .expire, .delete:
            if let kept = meeting.kept {
                amendments[key] = .returns(kept.shown, kept.expiry)
            } else if let time = meeting.expiry {
                scheduleExpiryOfUnseenLocalWrites(of: key, at: time)
            }
            return
        case .setExpiry(.some): if meeting.expiry == nil { clearExpiryIfLocalSETIsLater(than: change) }
        case .setExpiry(nil): restoreExpiryAfterEarlierRemoteSet(change)
        case .setEntry(let id, _) where id.count == 16: detectStreamEntryIDConflict(id, of: key)
        case .addToString, .addToField, .addToScore, .insert: detectConflictWithReimportedData(change: change)
        default: break
        }
        if change.operation.isFresh, case .ends? = amendments[key] {
            // The key was created again, and the remaining contents belong to the new key. So cancel the pending follow-up change
            // that would expire those contents.
            amendments[key] = nil
        }
        if let old = meeting.kind, let kind = entries[key]?.kind, kind != old {
            let latest = entries[key]?.contents.latestWriteTime(of: old) { wasWrittenByThisReplica($0) }
            if let latest, latest > change.time { amendments[key] = .outlasts(old) }
        }
    }

    /// Handles another replica's deletion of a key that had an expiry. Local writes that the other replica hadn't seen survive
    /// the deletion, so schedules them to expire at the key's expiry time.
    mutating func scheduleExpiryOfUnseenLocalWrites(of key: ByteString, at time: KeyExpiry) {
        if case .persists? = amendments[key] { return }
        guard time != .never, let contents = entries[key]?.contents, contents.kind != nil,
            contents.expiry == nil
        else { return }
        // Expire the key only if this replica wrote to it at or before the expiry time. A later local write must stay, because
        // the key had by then expired on this replica too. Increments always count as earlier, because their times are unknown.
        if contents.hasValueWritten(atOrBefore: time, byWriterMatching: { wasWrittenByThisReplica($0) }) {
            amendments[key] = .ends(time)
        }
    }

    /// Handles a remote change that sets an expiry on a key that had no expiry. If a later local SET wrote the key, schedules an
    /// amendment (a follow-up change) that clears the expiry.
    private mutating func clearExpiryIfLocalSETIsLater(than change: StampedCRDTOperation) {
        let key = change.operation.key
        guard let contents = entries[key]?.contents, contents.kind == .string,
            let winner = contents.string?.winningValue(replicas: replicas),
            wasWrittenByThisReplica(winner.dot),
            winner.time > change.time,
            !change.context.covers(winner.dot), wasWrittenBySETCommand(winner.dot)
        else { return }
        amendments[key] = .persists
    }

    /// Handles a conflict between two SETs: an earlier remote SET without an expiry has removed the expiry of a later local SET.
    /// Schedules an amendment (follow-up change) that writes the local expiry again.
    private mutating func restoreExpiryAfterEarlierRemoteSet(_ change: StampedCRDTOperation) {
        let key = change.operation.key
        guard let contents = entries[key]?.contents, let string = contents.string?.parts.registers,
            string.contains(where: { $0.dot == CompactChangeID(change.dot.replica, change.dot.counter - 1) }),
            let winner = contents.string?.winningValue(replicas: replicas),
            wasWrittenByThisReplica(winner.dot),
            winner.time > change.time,
            let own = contents.expiry?.parts.registers.first(where: {
                wasWrittenByThisReplica($0.dot) && $0.time == winner.time && $0.value != .never
            })
        else { return }
        amendments[key] = .lasts(own.value)
    }

    /// Checks a remote stream entry, or a stream's last id, for a conflict with a local one.
    private mutating func detectStreamEntryIDConflict(_ id: ByteString, of key: ByteString) {
        guard entries[key]?.kind == .stream, case .many(let parts)? = entries[key]?.contents.entries[id],
            parts.registers.count > 1,
            let winner = CRDTCell.many(parts).winningValue(replicas: replicas)
        else { return }
        if id == EntryID.least.bytes {
            guard let highest = parts.registers.max(by: { $0.value < $1.value }),
                wasWrittenByThisReplica(highest.dot),
                highest.value > winner.value
            else { return }
            if amendments[key] == nil { amendments[key] = .lastID(highest.value) }
            return
        }
        guard let own = parts.registers.first(where: { wasWrittenByThisReplica($0.dot) }),
            own.value != winner.value,
            !own.time.isReimported
        else { return }
        var moved: [(id: ByteString, value: ByteString)] = []
        if case .moves(let before)? = amendments[key] { moved = before.filter { $0.id != id } }
        amendments[key] = .moves(moved + [(id, own.value)])
    }

    /// Checks all entries of a merged stream for conflicts, as `detectStreamEntryIDConflict` does for one.
    mutating func detectStreamIDConflicts(of key: ByteString) {
        var ids: [ByteString] = []
        for (id, cell) in entries[key]?.contents.entries.cells ?? [:] where id.count == 16 {
            if case .many = cell { ids.append(id) }
        }
        for id in ids.sorted() { detectStreamEntryIDConflict(id, of: key) }
    }

    /// Checks whether a remote increment or insertion conflicts with data that `mesh state import --anew` wrote.
    private mutating func detectConflictWithReimportedData(change: StampedCRDTOperation) {
        guard let contents = entries[change.operation.key]?.contents else { return }
        let meets =
            switch change.operation.action {
            case .addToString: contents.string?.droppingConflictingReimportedValue(replicas: replicas) != nil
            case .addToField(let field, _):
                contents.hash[field]?.droppingConflictingReimportedValue(replicas: replicas) != nil
            case .addToScore(let member, _):
                contents.scores[member]?.droppingConflictingReimportedValue(replicas: replicas) != nil
            case .insert:
                hasReimportedLists && change.time < birth && hasElementsDuplicatedByReimport(contents.list)
            default: false
            }
        if meets { amendments[change.operation.key] = .yields }
    }

    /// Checks whether a merged key conflicts with data that `mesh state import --anew` wrote.
    mutating func detectConflictWithReimportedData(mergedKey key: ByteString) {
        guard let contents = entries[key]?.contents else { return }
        if isRestoring {
            hasReimportedLists =
                hasReimportedLists || contents.list.elements.contains { $0.cell.hasReimportedValue }
            return
        }
        let meets =
            contents.string?.droppingConflictingReimportedValue(replicas: replicas) != nil
            || contents.hash.cells.values.contains {
                $0.droppingConflictingReimportedValue(replicas: replicas) != nil
            }
            || contents.scores.cells.values.contains {
                $0.droppingConflictingReimportedValue(replicas: replicas) != nil
            }
            || hasReimportedLists && hasElementsDuplicatedByReimport(contents.list)
        if meets { amendments[key] = .yields }
    }

    /// Returns whether the list's elements are duplicated because `mesh state import --anew` imported the list here although
    /// other replicas already had it.
    private func hasElementsDuplicatedByReimport(_ list: ReplicatedList) -> Bool {
        let registers = list.elements.flatMap { $0.cell.parts.registers }
        return registers.contains { $0.time.isReimported && wasWrittenByThisReplica($0.dot) }
            && registers.contains {
                !$0.time.isReimported && $0.time < birth && !wasWrittenByThisReplica($0.dot)
            }
    }

    func wasWrittenByThisReplica(_ dot: CompactChangeID) -> Bool {
        dot.replica == 0 || replicas.names[dot.replica].hash == replica.hash
    }

    /// Returns whether the local write `dot` was a SET of the whole string rather than a partial edit. The answer is the write's
    /// `isFresh` flag, which is also true for an edit that created the key, and false for a SET of a key with a stored expiry.
    /// The flag comes from the write's delta, which normally stays in the log while other replicas may lack that delta. Returns
    /// true if the delta is no longer in the log.
    private func wasWrittenBySETCommand(_ dot: CompactChangeID) -> Bool {
        guard let record = log.records(ofOrigin: dot.replica, fromCounter: dot.counter)?.first,
            let delta = try? Delta(encoded: record.bytes), dot.counter >= delta.from, dot.counter <= delta.to
        else { return true }
        return delta.operations[Int(dot.counter - delta.from)].isFresh
    }
}

// MARK: - Finding the values that given replicas wrote

extension CRDTKeyEntry.Contents {
    /// Returns whether a replica selected by the predicate `isOf` wrote any of the key's values at or before `time`. Sums of
    /// increments count regardless of `time`, because their write times are unknown.
    fileprivate func hasValueWritten(
        atOrBefore time: KeyExpiry, byWriterMatching isOf: (CompactChangeID) -> Bool
    ) -> Bool {
        string?.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) ?? false
            || hash.cells.values.contains { $0.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) }
            || members.cells.values.contains { $0.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) }
            || scores.cells.values.contains { $0.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) }
            || entries.cells.values.contains { $0.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) }
            || list.elements.contains { $0.cell.hasValueWritten(atOrBefore: time, byWriterMatching: isOf) }
    }

    /// Returns the latest time at which a replica selected by the predicate `isOf` wrote a value of type `kind`. Returns nil if
    /// the key has no such value.
    fileprivate func latestWriteTime(of kind: RedisDataType, byWriterMatching isOf: (CompactChangeID) -> Bool)
        -> HybridTimestamp?
    {
        switch kind {
        case .string: string?.latestWriteTime(byWriterMatching: isOf)
        case .hash: hash.cells.values.compactMap { $0.latestWriteTime(byWriterMatching: isOf) }.max()
        case .list: list.elements.compactMap { $0.cell.latestWriteTime(byWriterMatching: isOf) }.max()
        case .set: members.cells.values.compactMap { $0.latestWriteTime(byWriterMatching: isOf) }.max()
        case .sorted: scores.cells.values.compactMap { $0.latestWriteTime(byWriterMatching: isOf) }.max()
        case .stream: entries.cells.values.compactMap { $0.latestWriteTime(byWriterMatching: isOf) }.max()
        }
    }
}

extension CRDTCell {
    fileprivate func hasValueWritten(
        atOrBefore time: KeyExpiry, byWriterMatching isOf: (CompactChangeID) -> Bool
    ) -> Bool {
        let parts = parts
        return parts.registers.contains { isOf($0.dot) && $0.time.milliseconds <= time.milliseconds }
            || parts.sums.contains { !$0.isFullyRemoved && isOf($0.start) }
    }

    fileprivate func latestWriteTime(byWriterMatching isOf: (CompactChangeID) -> Bool) -> HybridTimestamp? {
        parts.registers.filter { isOf($0.dot) }.map(\.time).max()
    }
}

// MARK: - Reimported values

extension HybridTimestamp {
    /// Whether this timestamp marks a change that was written by `mesh state import --anew`.
    var isReimported: Bool { milliseconds < Limits.reimportMilliseconds }
}

extension CRDTCell {
    var hasReimportedValue: Bool { parts.registers.contains { $0.time.isReimported } }

    /// Returns a copy of this cell without the value that `mesh state import --anew` wrote. Returns nil unless the imported value
    /// currently wins, and the cell also has increments that were made without seeing that value.
    func droppingConflictingReimportedValue(replicas: ReplicaIndexTable) -> CRDTCell? {
        guard case .many(var parts) = self, let reimported = winningValue(replicas: replicas),
            reimported.time.isReimported,
            parts.sums.contains(where: { !$0.isFullyRemoved && $0.base != reimported.dot })
        else { return nil }
        parts.registers.removeAll { $0.dot == reimported.dot }
        return CRDTCell(parts)
    }
}
