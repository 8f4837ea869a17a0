// Applies mutations to the keyspace that come from another replica or are replayed from disk.

import Primitives

extension Keyspace {
    /// Applies trusted mutations without recording them. Invalid ones are skipped or clamped rather than causing a trap. Watchers
    /// are notified, and keys with blocked clients are added to `ready`.
    mutating func apply(_ mutations: [Mutation]) {
        let wasRecording = isRecording
        let before = selected
        isRecording = false
        defer {
            isRecording = wasRecording
            selected = before
            strong.toldEvents = []
        }
        for mutation in mutations { apply(mutation) }
    }

    private mutating func apply(_ mutation: Mutation) {
        if case .large(let change) = mutation { return applyLargeChange(change) }
        guard let stored = mutation.key else {
            applyToCatalog(mutation)
            return clearAllDatabases()
        }
        if UserAndFunctionCatalog.isCatalogKey(stored) { return applyToCatalog(mutation) }
        guard let (database, key) = Keyspace.decodeMutationKey(stored) else {
            return applyReplicatedKeyspaceEvent(mutation)
        }
        selected = database
        switch mutation {
        case .deleteAll, .large: break
        case .delete, .expire:
            guard let index = itemIndex(key) else { return }
            removeItem(key, at: index, recording: nil)
            notifyKeyEvent(for: mutation, key: key)
        case .setExpiry(_, let time):
            guard let index = itemIndex(key) else { return }
            let isOther = setExpiryWithoutMutationRecord(key, at: index, time?.milliseconds ?? Item.never)
            didModifyKey(key)
            if isOther { notifyKeyEvent(for: mutation, key: key) }
        case .setString(_, let value), .editString(_, let value):
            applyStringMutation(key, Value(string: value), mutation)
        case .addToString(_, let amount):
            let old = itemIndex(key).flatMap { value(at: $0).string?.integer } ?? 0
            applyStringMutation(key, .integer(old &+ amount), mutation)
        case .setField, .addToField, .removeField: applyToHash(key, mutation)
        case .addMember, .removeMember: applyToSet(key, mutation)
        case .setScore, .addToScore, .removeScored: applyToSortedSet(key, mutation)
        case .setEntry, .removeEntry: applyToStream(key, mutation)
        case .insertElements, .setElement, .removeElements: applyToList(key, mutation)
        }
    }

    private mutating func applyLargeChange(_ change: LazyMutationBatch) {
        switch change.summary {
        case nil: for mutation in change.mutations() { apply(mutation) }
        case .flush(let database)?:
            guard databases.indices.contains(database) else { return }
            selected = database
            clearSelectedDatabase()
        case .copy(let source, let target)?:
            guard let from = Keyspace.decodeMutationKey(source),
                let (database, key) = Keyspace.decodeMutationKey(target),
                let value = databases[from.database].items[from.key]?.value.copied()
            else { return }
            selected = database
            if let index = itemIndex(key) { removeItem(key, at: index, recording: nil) }
            insertValueAndRecordMutations(value, under: key, expiry: Item.never)
            notifyKeyEvent(for: .large(change), key: key)
        }
    }

    /// Returns the key's item index, even if the key has expired.
    private func itemIndex(_ key: ByteString) -> Int? { databases[selected].items.index(of: key) }

    /// Returns the key's item index if its value has type `kind`. A key of another type is removed.
    private mutating func itemIndexOrRemoveIfWrongType(_ key: ByteString, expecting kind: Value.Kind) -> Int?
    {
        guard let index = itemIndex(key) else { return nil }
        if value(at: index).kind == kind { return index }
        removeItem(key, at: index, recording: nil)
        return nil
    }

    /// Returns the item index of a key of type `kind`. A missing key is created, unless the mutation only removes or replaces
    /// existing elements.
    private mutating func findOrCreateItem(
        _ key: ByteString, for mutation: Mutation, _ kind: Value.Kind, _ make: (SeededHash) -> Value
    ) -> Int? {
        if let index = itemIndexOrRemoveIfWrongType(key, expecting: kind) { return index }
        switch mutation {
        case .removeField, .removeMember, .removeScored, .removeEntry, .removeElements, .setElement:
            return nil
        default: return addItem(key, make(hash))
        }
    }

    private mutating func applyStringMutation(_ key: ByteString, _ value: Value, _ mutation: Mutation) {
        if let index = itemIndexOrRemoveIfWrongType(key, expecting: .string) {
            replaceValue(at: index, value)
        } else {
            addItem(key, value)
        }
        notifyKeyEvent(for: mutation, key: key)
    }

    private mutating func applyToHash(_ key: ByteString, _ mutation: Mutation) {
        guard let index = findOrCreateItem(key, for: mutation, .hash, { .hash(HashObject(hash: $0)) }) else {
            return
        }
        guard case .hash(let object) = value(at: index) else { return }
        switch mutation {
        case .setField(_, let field, let value): object.set(field, value, limits: settings)
        case .addToField(_, let field, let amount):
            let sum = (object.table[field]?.integer ?? 0) &+ amount
            object.set(field, ByteString(DecimalText.bytes(of: sum)), limits: settings)
        case .removeField(_, let field): _ = object.remove(field)
        default: break
        }
        notifyKeyEvent(for: mutation, key: key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.table.isEmpty)
    }

    private mutating func applyToSet(_ key: ByteString, _ mutation: Mutation) {
        guard let index = findOrCreateItem(key, for: mutation, .set, { .set(SetObject(hash: $0)) }) else {
            return
        }
        guard case .set(let object) = value(at: index) else { return }
        switch mutation {
        case .addMember(_, let member): _ = object.add(member, limits: settings)
        case .removeMember(_, let member): _ = object.remove(member)
        default: break
        }
        notifyKeyEvent(for: mutation, key: key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
    }

    private mutating func applyToSortedSet(_ key: ByteString, _ mutation: Mutation) {
        guard
            let index = findOrCreateItem(key, for: mutation, .sorted, { .sorted(SortedSetObject(hash: $0)) })
        else {
            return
        }
        guard case .sorted(let object) = value(at: index) else { return }
        switch mutation {
        case .setScore(_, let member, let score):
            if !score.isNaN { object.set(member, score, limits: settings) }
        case .addToScore(_, let member, let amount):
            let sum = (object.score(of: member) ?? 0) + amount
            if !sum.isNaN { object.set(member, sum, limits: settings) }
        case .removeScored(_, let member): _ = object.remove(member)
        default: break
        }
        if object.count > 0 { scheduleRetryOfClientsBlocked(on: key) }
        notifyKeyEvent(for: mutation, key: key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
    }

    private mutating func applyToList(_ key: ByteString, _ mutation: Mutation) {
        guard let index = findOrCreateItem(key, for: mutation, .list, { _ in .list(ListObject()) }) else {
            return
        }
        guard case .list(let object) = value(at: index) else { return }
        switch mutation {
        case .insertElements(_, let position, let elements):
            var position = min(max(position, 0), object.ring.count)
            for element in elements {
                object.ring.insert(element, at: position)
                position += 1
            }
        case .setElement(_, let position, let element):
            if position >= 0, position < object.ring.count { object.ring[position] = element }
        case .removeElements(_, let position, let count):
            let start = min(max(position, 0), object.ring.count)
            removeListRange(start..<start + min(max(count, 0), object.ring.count - start), of: object)
        default: break
        }
        if !object.ring.isEmpty { scheduleRetryOfClientsBlocked(on: key) }
        notifyKeyEvent(for: mutation, key: key, listLength: object.ring.count)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.ring.isEmpty)
    }

    private mutating func applyToStream(_ key: ByteString, _ mutation: Mutation) {
        guard let index = findOrCreateItem(key, for: mutation, .stream, { _ in .stream(StreamObject()) })
        else {
            return
        }
        guard case .stream(let object) = value(at: index) else { return }
        switch mutation {
        case .setEntry(_, let name, let value) where name.count != 16:
            return applyStreamMetadataRecord(named: name, value: value, to: key, at: index, stream: object)
        case .removeEntry(_, let name) where name.count != 16:
            return applyStreamMetadataRecord(named: name, value: nil, to: key, at: index, stream: object)
        case .setEntry(_, let name, let value):
            guard let id = EntryID(name) else { break }
            if id == .least {
                if let last = EntryID(value) { object.setLastID(last) }
            } else if let words = StreamEntryCoding.decodeFields(value) {
                object.setEntry(id, fieldsAndValues: words)
                scheduleRetryOfClientsBlocked(on: key)
            }
        case .removeEntry(_, let name):
            if let id = EntryID(name), object.remove(id) { object.recomputeLastID() }
        default: break
        }
        notifyKeyEvent(for: mutation, key: key)
        didModifyItem(at: index)
    }

    mutating func clearAllDatabases() {
        for number in databases.indices {
            selected = number
            clearSelectedDatabase()
        }
        selected = 0
    }

    /// Empties the selected database without recording a mutation.
    mutating func clearSelectedDatabase() {
        if isTracked { isEmptied = true }
        let old = databases[selected].items
        guard !old.isEmpty else { return }
        let bytes = databases[selected].footprint
        let expiries = databases[selected].expiries
        freeInBackgroundIfLarge((old, expiries), elements: bytes / Limits.largeElementBytes)
        databases[selected].items.removeAll()
        databases[selected].expiries = ScoreTree()
        changes &+= old.count
        scheduleRetryOfAllBlockedClients()
        adjustFootprint(by: -bytes)
        for watched in databases[selected].watched.keys where old.index(of: watched) != nil {
            didModifyKey(watched)
        }
    }

    /// Marks all keys of the selected database that have blocked clients as ready, so that those clients are checked again.
    mutating func scheduleRetryOfAllBlockedClients() {
        for index in 0..<databases[selected].waiting.count {
            ready.append((selected, databases[selected].waiting[index].key))
        }
    }

    /// Marks a key as ready if clients are blocked on it, so that they are checked again after the command. Call this when a key
    /// gets new elements or its stream is deleted.
    mutating func scheduleRetryOfClientsBlocked(on key: ByteString) {
        guard !databases[selected].waiting.isEmpty, databases[selected].waiting.index(of: key) != nil else {
            return
        }
        if !ready.contains(where: { $0.database == selected && $0.key == key }) {
            ready.append((selected, key))
        }
    }
}
