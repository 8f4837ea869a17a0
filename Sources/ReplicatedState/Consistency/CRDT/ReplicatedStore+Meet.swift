// What a replica adds, once another's change has met its own on a key.
//
// Theory of operation
//
//   To join changes is the same everywhere and at any time, and so it can't ask what somebody had in mind who didn't
//   know of the other change. The replica that made the one that came off badly can. It sees that when the other
//   comes, and says what follows in changes of its own, which every replica understands, those of earlier versions
//   too. So nothing here has to be the same on two replicas, and who does none of it is only without it.
//
//   - What was written to a key that had a time to live ends then, though the replica that deleted the key hadn't
//     seen it (`ends`). Before the deletion the time is said again: who has gone on from the rest sees it, and does
//     the same.
//   - A key that was given a longer life here comes back whole when another deletes it since its time had come
//     (`returns`). After DEL it doesn't.
//   - SET without a time is permanent. Where it is later than another's time to live that it hadn't seen, it says so
//     (`persists`); where it is earlier than a SET with one, that one says its time again (`lasts`).
//   - Of two types the later stays (`outlasts`).
//   - A stream's last id is the highest that was said (`lastID`), and an entry that lost its id to another gets the
//     next that is free (`moves`).
//   - What `mesh state import --anew` has written gives way to what others have (`yields`). It bears the time of 1970,
//     by which it is known, and which every value of others is later than; what would add up is said again without it.
//
//   While the log is read the same is found again, and is void where the own changes after it say it already.

import Primitives

/// What is yet to be said of a key.
enum Amendment: Sendable {
    case ends(Expiry)
    case persists
    case lasts(Expiry)
    /// What the key showed, and its time.
    case returns([Mutation], Expiry)
    case outlasts(ContentKind)
    case lastID(ByteString)
    /// Entries of one stream, by the ids that others have now.
    case moves([(id: ByteString, value: ByteString)])
    case yields
}

/// What a key was like before another's change.
struct Meeting {
    var kind: ContentKind?
    var expiry: Expiry?
    /// It has a time here of which the other knew nothing.
    var kept: (shown: [Mutation], expiry: Expiry)?
}

// MARK: - Before and after a change

extension ReplicatedStore {
    /// Another's change comes to a key.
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

    /// Another's change has come to a key that was like this.
    mutating func noteAmendment(_ change: Change, _ meeting: Meeting) {
        let key = change.operation.key
        // Of an earlier life, from the log: that has said it.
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
            // What is left belongs to a key that has begun again.
            amendments[key] = nil
        }
        if let old = meeting.kind, let kind = entries[key]?.kind, kind != old {
            let latest = entries[key]?.contents.latest(of: old) { isOwn($0) }
            if let latest, latest > change.time { amendments[key] = .outlasts(old) }
        }
    }

    /// A key that had a time to live is deleted, but for what the other replica hadn't seen.
    mutating func noteRest(of key: ByteString, until time: Expiry) {
        if case .persists? = amendments[key] { return }
        guard time != .never, let contents = entries[key]?.contents, contents.kind != nil,
            contents.expiry == nil
        else { return }
        // What was written after that time was written to a key that was gone here too.
        if contents.hasAny(until: time, { isOwn($0) }) { amendments[key] = .ends(time) }
    }

    /// A time to live comes to a key that had none, and that was SET here later.
    private mutating func noteLaterString(_ change: Change) {
        let key = change.operation.key
        guard let contents = entries[key]?.contents, contents.kind == .string,
            let winner = contents.string?.winner(replicas), isOwn(winner.dot), winner.time > change.time,
            !change.context.covers(winner.dot), wasWhole(winner.dot)
        else { return }
        amendments[key] = .persists
    }

    /// A SET without a time has taken away the one that a later SET gave.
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

    /// Another's entry, or last id, comes to a stream.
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

    /// As `noteEntry`, of a whole stream that was merged.
    mutating func noteEntries(of key: ByteString) {
        var ids: [ByteString] = []
        for (id, cell) in entries[key]?.contents.entries.cells ?? [:] where id.count == 16 {
            if case .many = cell { ids.append(id) }
        }
        for id in ids.sorted() { noteEntry(id, of: key) }
    }

    /// Something that adds up comes to what was rewritten.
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

    /// As `noteReimported`, of a whole key that was merged.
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

    /// A list was rewritten here, and others had it before.
    private func hasTwice(_ list: ListContent) -> Bool {
        let registers = list.elements.flatMap { $0.cell.parts.registers }
        return registers.contains { $0.time.isReimported && isOwn($0.dot) }
            && registers.contains { !$0.time.isReimported && $0.time < birth && !isOwn($0.dot) }
    }

    func isOwn(_ dot: LocalDot) -> Bool {
        dot.replica == 0 || replicas.names[dot.replica].hash == replica.hash
    }

    /// An own string was SET, and not changed in part: that is said where it was written, as long as others may lack
    /// it.
    private func wasWhole(_ dot: LocalDot) -> Bool {
        guard let record = log.records(of: dot.replica, from: dot.counter)?.first,
            let delta = try? Delta(encoded: record.bytes), dot.counter >= delta.from, dot.counter <= delta.to
        else { return true }
        return delta.operations[Int(dot.counter - delta.from)].isFresh
    }
}

// MARK: - What is of whom

extension Entry.Contents {
    /// Something of these replicas shows that was written before this time; of sums that isn't known.
    fileprivate func hasAny(until time: Expiry, _ isOf: (LocalDot) -> Bool) -> Bool {
        string?.hasAny(until: time, isOf) ?? false
            || hash.cells.values.contains { $0.hasAny(until: time, isOf) }
            || members.cells.values.contains { $0.hasAny(until: time, isOf) }
            || scores.cells.values.contains { $0.hasAny(until: time, isOf) }
            || entries.cells.values.contains { $0.hasAny(until: time, isOf) }
            || list.elements.contains { $0.cell.hasAny(until: time, isOf) }
    }

    /// When these replicas wrote a value of the type last; nil: they have written none that shows.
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

// MARK: - Rewritten

extension HybridTime {
    /// `mesh state import --anew` has written it.
    var isReimported: Bool { milliseconds < Limits.reimportMilliseconds }
}

extension Cell {
    var hasReimported: Bool { parts.registers.contains { $0.time.isReimported } }

    /// What the cell is without a value that was rewritten, where others' sums add to that which don't know it; nil:
    /// there is nothing of the kind.
    func withoutReimported(_ replicas: ReplicaTable) -> Cell? {
        guard case .many(var parts) = self, let reimported = winner(replicas), reimported.time.isReimported,
            parts.sums.contains(where: { !$0.isHollow && $0.base != reimported.dot })
        else { return nil }
        parts.registers.removeAll { $0.dot == reimported.dot }
        return Cell(parts)
    }
}
