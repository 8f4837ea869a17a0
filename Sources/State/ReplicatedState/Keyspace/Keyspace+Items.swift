// Finding, adding, changing and removing keys.

import Primitives

extension Keyspace {
    // MARK: Lookup

    /// Returns the key's index in `databases[selected].items`, or nil if the key is missing or expired. An expired key is
    /// removed, unless a background job has locked it. The index is valid until a key is added or removed.
    @inline(__always)
    mutating func findItemIndex(_ key: ByteString) -> Int? {
        guard let index = databases[selected].items.index(of: key) else { return nil }
        let expiry = databases[selected].items[index].value.expiry
        if expiry != Item.never, ends > expiry {
            // If a background job has locked the expired key, report it as missing but don't remove it. Write commands normally
            // wait for the lock, but read commands may get here.
            if large.locksKeys, large.blocksAccess(key, writes: true) { return nil }
            removeItem(key, at: index, recording: .expire(databaseQualifiedKey(key)))
            if !touched.isEmpty { touched[touched.count - 1].hasExpired = true }
            statistics.expired &+= 1
            notifyKeyEvent(.expired, "expired", key)
            return nil
        }
        return index
    }

    /// Looks up a key like `findItemIndex`, for a read command: also counts the hit or miss, and updates the key's access time.
    @inline(__always)
    mutating func findItemIndexForRead(_ key: ByteString) -> Int? {
        guard let index = findItemIndex(key) else {
            statistics.misses &+= 1
            notifyKeyEvent(.missed, "keymiss", key)
            return nil
        }
        statistics.hits &+= 1
        let second = now / 1000
        if databases[selected].items[index].value.lastAccessSecond != second {
            databases[selected].items[index].value.lastAccessSecond = second
        }
        return index
    }

    func value(at index: Int) -> Value { databases[selected].items[index].value.value }
    func item(at index: Int) -> Item { databases[selected].items[index].value }

    mutating func findValueForRead(_ key: ByteString) -> Value? {
        findItemIndexForRead(key).map { value(at: $0) }
    }

    /// Returns the string stored at `key`, or nil if the key doesn't exist.
    mutating func findStringForRead(_ key: ByteString) throws(RedisError) -> ByteString? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard let string = value(at: index).string else { throw .wrongType }
        return string
    }

    // MARK: Adding and changing

    /// Adds a key that must not exist yet, without recording a mutation.
    ///
    /// - Parameter isNew: whether to queue the keyspace event `new`. Pass false if the key's previous value was just removed.
    @discardableResult
    mutating func addItem(_ key: ByteString, _ value: Value, isNew: Bool = true) -> Int {
        var item = Item(value)
        item.lastAccessSecond = now / 1000
        adjustFootprint(by: item.recomputeMemoryFootprint(key: key, hasReplicas: settings.hasReplicas))
        let index = databases[selected].items.insert(key, item)
        didModifyKey(key)
        if isNew { notifyKeyEvent(.new, "new", key) }
        return index
    }

    /// Replaces a key's value of any type, without recording a mutation or changing the expiry.
    mutating func replaceValue(at index: Int, _ value: Value) {
        databases[selected].items[index].value.value = value
        didModifyItem(at: index)
    }

    /// Handles a change to the value at `index`: updates its memory footprint and notifies its watchers.
    mutating func didModifyItem(at index: Int) { didModifyKey(updateMemoryFootprint(at: index)) }

    /// Recomputes the memory footprint of the value at `index`, and returns its key.
    @discardableResult
    mutating func updateMemoryFootprint(at index: Int) -> ByteString {
        let key = databases[selected].items[index].key
        let hasReplicas = settings.hasReplicas
        adjustFootprint(
            by: databases[selected].items[index].value.recomputeMemoryFootprint(
                key: key, hasReplicas: hasReplicas))
        if large.isSnapshotRunning, isRecording, value(at: index).storedElementCount / 8 >= large.threshold {
            large.elements += large.threshold
        }
        return key
    }

    /// Counts a change to the key, and records it for the clients that watch or track the key.
    mutating func didModifyKey(_ key: ByteString) {
        changes &+= 1
        if isTracked { recordChangedKey(key) }
        if databases[selected].watched.isEmpty { return }
        invalidateWatchers(of: key)
    }

    private mutating func invalidateWatchers(of key: ByteString) {
        guard let index = databases[selected].watched.index(of: key) else { return }
        let isGone = databases[selected].items.index(of: key) == nil
        for position in databases[selected].watched[index].value.indices {
            // If the key had already expired when WATCH was called, its removal doesn't count as a change.
            if databases[selected].watched[index].value[position].wasExpired {
                databases[selected].watched[index].value[position].wasExpired = false
                if isGone { continue }
            }
            disturbed.append(databases[selected].watched[index].value[position].client)
        }
    }

    // MARK: Removing

    /// Removes a key and its expiry, and records `mutation` unless it is nil.
    @discardableResult
    mutating func removeItem(_ key: ByteString, at index: Int, recording mutation: Mutation?) -> Value {
        let item = databases[selected].items.remove(at: index)
        if item.expiry != Item.never {
            databases[selected].expiries.remove(key, score: Double(item.expiry))
            adjustFootprint(by: -MemoryFootprint.expiry)
        }
        if case .stream = item.value { scheduleRetryOfClientsBlocked(on: key) }
        adjustFootprint(by: -item.footprint)
        freeInBackgroundIfLarge(item.value, elements: item.value.storedElementCount)
        if let mutation { recordMutation(mutation) }
        didModifyKey(key)
        return item.value
    }

    /// Deletes a key without queuing the keyspace event `del`. Returns whether the key existed.
    @discardableResult
    mutating func deleteKey(_ key: ByteString) -> Bool {
        guard let index = findItemIndex(key) else { return false }
        removeItem(key, at: index, recording: .delete(databaseQualifiedKey(key)))
        return true
    }

    /// Finishes a change to the collection at `index`: deletes the key if the collection is empty, and otherwise marks it as changed.
    mutating func deleteIfEmptyOrMarkChanged(_ key: ByteString, at index: Int, isEmpty: Bool) {
        if isEmpty {
            removeItem(key, at: index, recording: nil)
            notifyKeyEvent(.generic, "del", key)
        } else {
            didModifyItem(at: index)
        }
    }

    // MARK: Expiry

    /// Sets or clears the expiry of the key at `index`, and records a mutation if it changes.
    mutating func setExpiry(_ key: ByteString, at index: Int, _ expiry: Int64) {
        guard setExpiryWithoutMutationRecord(key, at: index, expiry) else { return }
        let time = expiry == Item.never ? nil : WallTime(milliseconds: expiry)
        recordMutation(.setExpiry(databaseQualifiedKey(key), time))
    }

    /// Sets a key's expiry without recording a mutation. Returns false if the expiry is unchanged.
    @discardableResult
    mutating func setExpiryWithoutMutationRecord(_ key: ByteString, at index: Int, _ expiry: Int64) -> Bool {
        let old = databases[selected].items[index].value.expiry
        guard old != expiry else { return false }
        if old == Item.never || expiry == Item.never {
            adjustFootprint(by: old == Item.never ? MemoryFootprint.expiry : -MemoryFootprint.expiry)
        }
        if old != Item.never { databases[selected].expiries.remove(key, score: Double(old)) }
        if expiry != Item.never {
            databases[selected].expiries.insert(databases[selected].items[index].key, score: Double(expiry))
        }
        databases[selected].items[index].value.expiry = expiry
        return true
    }

    /// The earliest expiry in any database; nil if there is none, or while a background job has locked any keys.
    var nextExpiry: Int64? {
        if large.locksKeys { return nil }
        var next: Int64?
        for database in databases where database.expiries.count > 0 {
            let first = Int64(clamping: Int(exactly: database.expiries[0].score) ?? .max)
            next = min(next ?? .max, first)
        }
        return next
    }

    /// Removes at most `count` expired keys, and returns their number. Removes none while a background job has locked any keys.
    mutating func removeExpiredKeys(atMost count: Int) -> Int {
        if large.locksKeys { return 0 }
        let before = selected
        defer { selected = before }
        var removed = 0
        for number in databases.indices {
            selected = number
            while removed < count, databases[number].expiries.count > 0 {
                let first = databases[number].expiries[0]
                guard first.score < Double(ends), findItemIndex(first.member) == nil else { break }
                removed += 1
            }
        }
        return removed
    }

    // MARK: Recording mutations

    @inline(__always)
    mutating func recordMutation(_ mutation: consuming Mutation) {
        guard isRecording else { return }
        mutationBytes &+= mutation.valueBytes
        mutations.append(mutation)
        if mutationBytes > mutationBytesMaximum { dropOverwrittenMutations() }
    }

    /// Drops recorded string values that a later mutation overwrites. For example, a loop that appends to a long string records
    /// the whole string each time, and only the last value matters.
    private mutating func dropOverwrittenMutations() {
        var overwritten: Set<ByteString> = []
        var kept: [Mutation] = []
        var bytes = 0
        for mutation in mutations.reversed() {
            switch mutation {
            case .setString(let key, _), .editString(let key, _):
                if !overwritten.insert(key).inserted { continue }
            case .deleteAll: overwritten.removeAll()
            default: if let key = mutation.key { overwritten.remove(key) }
            }
            kept.append(mutation)
            bytes += mutation.valueBytes
        }
        kept.reverse()
        mutations = kept
        mutationBytes = bytes
        mutationBytesMaximum = max(Limits.replicatedTurnBytesMaximum, bytes * 2)
    }

    /// Swaps the recorded mutations for an empty array, so that the caller can reuse the same two buffers in every event loop turn.
    mutating func swapRecordedMutations(with empty: inout [Mutation]) {
        swap(&mutations, &empty)
        mutationPositions.removeAll(keepingCapacity: mutationPositions.capacity <= Limits.stateArgumentsKept)
        large.elements = 0
        mutationBytes = 0
        mutationBytesMaximum = Limits.replicatedTurnBytesMaximum
    }

    /// Returns `key` as it is written in mutations, where the key also encodes its database (here the selected one).
    @inline(__always)
    func databaseQualifiedKey(_ key: ByteString) -> ByteString {
        Keyspace.databaseQualifiedKey(key, in: selected)
    }

    @inline(__always)
    static func databaseQualifiedKey(_ key: ByteString, in database: Int) -> ByteString {
        if database == 0, key.first != 0 { return key }
        let isMarked =
            database == UserAndFunctionCatalog.database && key.starts(with: UserAndFunctionCatalog.marker)
        return ByteString(
            [0, isMarked ? UserAndFunctionCatalog.escape : UInt8(truncatingIfNeeded: database)] + key.bytes)
    }

    /// Splits a mutation's key into a database number and a key. Returns nil if the key belongs to no database, such as a stored
    /// user or function.
    static func decodeMutationKey(_ stored: ByteString) -> (database: Int, key: ByteString)? {
        guard stored.first == 0 else { return (0, stored) }
        guard stored.count >= 2, !UserAndFunctionCatalog.isCatalogKey(stored) else { return nil }
        let database =
            stored[1] == UserAndFunctionCatalog.escape ? UserAndFunctionCatalog.database : Int(stored[1])
        return database < Limits.stateDatabases ? (database, ByteString(Array(stored.bytes[2...]))) : nil
    }
}
