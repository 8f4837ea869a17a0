// Amendments: follow-up changes that a replica writes after a remote change has conflicted with its own on a key.
//
// Theory of operation
//
//   A join must give the same result everywhere and at any time, so it can't consider the intent of a writer that didn't know of
//   the other change. The replica whose change lost can. It detects the conflict when the remote change arrives, and resolves it
//   with ordinary changes, which replicas of earlier versions understand too. So replicas needn't agree on these rules, and a
//   replica that skips them merely writes no amendments.
//
//   - Writes to a key with an expiry expire with it, even if the deleting replica hadn't seen them (`ends`). The expiry is
//     written again before the deletion, so that a replica that has built on the remaining data sees it and does the same.
//   - A key whose expiry was extended locally is restored whole when another replica expires it (`returns`), but not after DEL.
//   - SET without an expiry is permanent. If it is later than a concurrent expiry, its replica clears that expiry (`persists`);
//     if it is earlier than a SET with an expiry, the latter's replica writes its expiry again (`lasts`).
//   - If a key has two types, the later one wins (`outlasts`).
//   - A stream's last id is the highest that was written (`lastID`), and an entry that lost its id to another gets the next free
//     id (`moves`).
//   - Values from `mesh state import --anew` lose to other replicas' values (`yields`). They are dated 1970, which identifies
//     them and makes every other value later; values that would add up are written again without them.
//
//   Replaying the log finds the same amendments again. They are dropped if later local changes already contain them.

import Primitives

/// A follow-up change that this replica still has to write, to resolve a conflict on a key.
enum Amendment: Sendable {
    case ends(Expiry)
    case persists
    case lasts(Expiry)
    /// Restores a key that another replica has expired, with its former contents and expiry.
    case returns([Mutation], Expiry)
    case outlasts(ContentKind)
    case lastID(ByteString)
    /// Gives new ids to entries of one stream whose ids were taken by remote entries.
    case moves([(id: ByteString, value: ByteString)])
    case yields
}

/// A key's state before a remote change is applied, used to detect conflicts.
struct Meeting {
    var kind: ContentKind?
    var expiry: Expiry?
    /// The key's visible contents and expiry, set if the remote change expires the key without having seen an expiry that was set
    /// locally.
    var kept: (shown: [Mutation], expiry: Expiry)?
}

// MARK: - Conflict detection

extension ReplicatedStore {
    /// Captures a key's state before a remote change is applied.
    func meet(_ change: Change) -> Meeting {
        guard let index = entries.index(of: change.operation.key) else { return Meeting() }
        var meeting = Meeting(kind: entries[index].value.kind)
        guard !entries[index].value.isPlain else { return meeting }
        switch change.operation.action {
        case .delete, .expire, .setExpiry: break
        default: return meeting
        }
        let contents = entries[index].value.contents
        meeting.expiry = contents.expiry?.winner(replicas)?.value
        guard case .expire = change.operation.action, contents.hiddenAt == nil, let kind = contents.kind,
            var left = contents.expiry
        else { return meeting }
        left.remove(change.context)
        if let winner = left.winner(replicas), isOwn(winner.dot) {
            var shown: [Mutation] = []
            contents.show(kind, of: change.operation.key, replicas, &shown)
            meeting.kept = (shown, winner.value)
        }
        return meeting
    }

    /// Records an amendment if a remote change has conflicted with local ones. `meeting` is the key's state before the change.
    mutating func noteAmendment(_ change: Change, _ meeting: Meeting) {
        let key = change.operation.key
        // Drop the pending amendment if this is a replayed change from this replica's earlier epoch, which already contains it.
        guard !isOwn(change.dot) else {
            amendments[key] = nil
            return
        }
        switch change.operation.action {
        case .expire, .delete:
            if let kept = meeting.kept {
                amendments[key] = .returns(kept.shown, kept.expiry)
            } else if let time = meeting.expiry {
                noteRest(of: key, until: time)
            }
            return
        case .setExpiry(.some): if meeting.expiry == nil { noteLaterString(change) }
        case .setExpiry(nil): noteEarlierString(change)
        case .setEntry(let id, _) where id.count == 16: noteEntry(id, of: key)
        case .addToString, .addToField, .addToScore, .insert: noteReimported(change)
        default: break
        }
        if change.operation.isFresh, case .ends? = amendments[key] {
            // Cancel the pending expiry, because the remaining contents belong to a key that was created again.
            amendments[key] = nil
        }
        if let old = meeting.kind, let kind = entries[key]?.kind, kind != old {
            let latest = entries[key]?.contents.latest(of: old) { isOwn($0) }
            if let latest, latest > change.time { amendments[key] = .outlasts(old) }
        }
    }

    /// Handles the remote deletion of an expiring key. Local writes that the deleting replica hadn't seen survive it, and are
    /// given the key's expiry.
    mutating func noteRest(of key: ByteString, until time: Expiry) {
        if case .persists? = amendments[key] { return }
        guard time != .never, let contents = entries[key]?.contents, contents.kind != nil,
            contents.expiry == nil
        else { return }
        // Expire only if there are local writes from before that time, because later writes went to a key that had expired here too.
        if contents.hasAny(until: time, { isOwn($0) }) { amendments[key] = .ends(time) }
    }

    /// Handles a remote expiry for a key that had none. If the key was SET here later, schedules clearing that expiry.
    private mutating func noteLaterString(_ change: Change) {
        let key = change.operation.key
        guard let contents = entries[key]?.contents, contents.kind == .string,
            let winner = contents.string?.winner(replicas), isOwn(winner.dot), winner.time > change.time,
            !change.context.covers(winner.dot), wasWhole(winner.dot)
        else { return }
        amendments[key] = .persists
    }

    /// Handles a remote SET without an expiry that has removed the expiry of a later local SET, by scheduling that expiry to be
    /// written again.
    private mutating func noteEarlierString(_ change: Change) {
        let key = change.operation.key
        guard let contents = entries[key]?.contents, let string = contents.string?.parts.registers,
            string.contains(where: { $0.dot == LocalDot(change.dot.replica, change.dot.counter - 1) }),
            let winner = contents.string?.winner(replicas), isOwn(winner.dot), winner.time > change.time,
            let own = contents.expiry?.parts.registers.first(where: {
                isOwn($0.dot) && $0.time == winner.time && $0.value != .never
            })
        else { return }
        amendments[key] = .lasts(own.value)
    }

    /// Checks a remote stream entry, or a stream's last id, for a conflict with a local one.
    private mutating func noteEntry(_ id: ByteString, of key: ByteString) {
        guard entries[key]?.kind == .stream, case .many(let parts)? = entries[key]?.contents.entries[id],
            parts.registers.count > 1,
            let winner = Cell.many(parts).winner(replicas)
        else { return }
        if id == EntryID.least.bytes {
            guard let highest = parts.registers.max(by: { $0.value < $1.value }), isOwn(highest.dot),
                highest.value > winner.value
            else { return }
            if amendments[key] == nil { amendments[key] = .lastID(highest.value) }
            return
        }
        guard let own = parts.registers.first(where: { isOwn($0.dot) }), own.value != winner.value,
            !own.time.isReimported
        else { return }
        var moved: [(id: ByteString, value: ByteString)] = []
        if case .moves(let before)? = amendments[key] { moved = before.filter { $0.id != id } }
        amendments[key] = .moves(moved + [(id, own.value)])
    }

    /// Checks all entries of a merged stream for conflicts, as `noteEntry` does for one.
    mutating func noteEntries(of key: ByteString) {
        var ids: [ByteString] = []
        for (id, cell) in entries[key]?.contents.entries.cells ?? [:] where id.count == 16 {
            if case .many = cell { ids.append(id) }
        }
        for id in ids.sorted() { noteEntry(id, of: key) }
    }

    /// Checks whether a remote increment or insertion conflicts with data that was reimported here.
    private mutating func noteReimported(_ change: Change) {
        guard let contents = entries[change.operation.key]?.contents else { return }
        let meets =
            switch change.operation.action {
            case .addToString: contents.string?.withoutReimported(replicas) != nil
            case .addToField(let field, _): contents.hash[field]?.withoutReimported(replicas) != nil
            case .addToScore(let member, _): contents.scores[member]?.withoutReimported(replicas) != nil
            case .insert: hasReimportedLists && change.time < birth && hasTwice(contents.list)
            default: false
            }
        if meets { amendments[change.operation.key] = .yields }
    }

    /// Checks whether a merged key conflicts with data that was reimported here.
    mutating func noteReimported(_ key: ByteString) {
        guard let contents = entries[key]?.contents else { return }
        if isRestoring {
            hasReimportedLists =
                hasReimportedLists || contents.list.elements.contains { $0.cell.hasReimported }
            return
        }
        let meets =
            contents.string?.withoutReimported(replicas) != nil
            || contents.hash.cells.values.contains { $0.withoutReimported(replicas) != nil }
            || contents.scores.cells.values.contains { $0.withoutReimported(replicas) != nil }
            || hasReimportedLists && hasTwice(contents.list)
        if meets { amendments[key] = .yields }
    }

    /// Returns whether a list was reimported here although other replicas already had it, so that its elements are duplicated.
    private func hasTwice(_ list: ListContent) -> Bool {
        let registers = list.elements.flatMap { $0.cell.parts.registers }
        return registers.contains { $0.time.isReimported && isOwn($0.dot) }
            && registers.contains { !$0.time.isReimported && $0.time < birth && !isOwn($0.dot) }
    }

    func isOwn(_ dot: LocalDot) -> Bool {
        dot.replica == 0 || replicas.names[dot.replica].hash == replica.hash
    }

    /// Returns whether a local string was written by SET rather than by a partial edit. The answer comes from its delta, which
    /// stays in the log while other replicas may lack it.
    private func wasWhole(_ dot: LocalDot) -> Bool {
        guard let record = log.records(of: dot.replica, from: dot.counter)?.first,
            let delta = try? Delta(encoded: record.bytes), dot.counter >= delta.from, dot.counter <= delta.to
        else { return true }
        return delta.operations[Int(dot.counter - delta.from)].isFresh
    }
}

// MARK: - Values by writer

extension Entry.Contents {
    /// Returns whether a replica that `isOf` selects wrote a visible value at or before `time`. Sums always count, because their
    /// times are unknown.
    fileprivate func hasAny(until time: Expiry, _ isOf: (LocalDot) -> Bool) -> Bool {
        string?.hasAny(until: time, isOf) ?? false
            || hash.cells.values.contains { $0.hasAny(until: time, isOf) }
            || members.cells.values.contains { $0.hasAny(until: time, isOf) }
            || scores.cells.values.contains { $0.hasAny(until: time, isOf) }
            || entries.cells.values.contains { $0.hasAny(until: time, isOf) }
            || list.elements.contains { $0.cell.hasAny(until: time, isOf) }
    }

    /// Returns the latest time at which a replica that `isOf` selects wrote a value of this type, or nil if the key has no such value.
    fileprivate func latest(of kind: ContentKind, _ isOf: (LocalDot) -> Bool) -> HybridTime? {
        switch kind {
        case .string: string?.latest(isOf)
        case .hash: hash.cells.values.compactMap { $0.latest(isOf) }.max()
        case .list: list.elements.compactMap { $0.cell.latest(isOf) }.max()
        case .set: members.cells.values.compactMap { $0.latest(isOf) }.max()
        case .sorted: scores.cells.values.compactMap { $0.latest(isOf) }.max()
        case .stream: entries.cells.values.compactMap { $0.latest(isOf) }.max()
        }
    }
}

extension Cell {
    fileprivate func hasAny(until time: Expiry, _ isOf: (LocalDot) -> Bool) -> Bool {
        let parts = parts
        return parts.registers.contains { isOf($0.dot) && $0.time.milliseconds <= time.milliseconds }
            || parts.sums.contains { !$0.isHollow && isOf($0.start) }
    }

    fileprivate func latest(_ isOf: (LocalDot) -> Bool) -> HybridTime? {
        parts.registers.filter { isOf($0.dot) }.map(\.time).max()
    }
}

// MARK: - Reimported values

extension HybridTime {
    /// Whether this timestamp marks a change that was written by `mesh state import --anew`.
    var isReimported: Bool { milliseconds < Limits.reimportMilliseconds }
}

extension Cell {
    var hasReimported: Bool { parts.registers.contains { $0.time.isReimported } }

    /// Returns the cell without its reimported value, if other replicas' sums would add to that value without having seen it;
    /// otherwise nil.
    func withoutReimported(_ replicas: ReplicaTable) -> Cell? {
        guard case .many(var parts) = self, let reimported = winner(replicas), reimported.time.isReimported,
            parts.sums.contains(where: { !$0.isHollow && $0.base != reimported.dot })
        else { return nil }
        parts.registers.removeAll { $0.dot == reimported.dot }
        return Cell(parts)
    }
}
