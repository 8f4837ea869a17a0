// Commands that apply to keys of any type (Redis's db.c).

import Primitives

extension Keyspace {
    mutating func deleteKeys() {
        var count = 0
        for index in 1..<arguments.count where deleteKey(arguments[index]) {
            count += 1
            notifyKeyEvent(.generic, "del", arguments[index])
        }
        reply.writeInteger(count)
    }

    mutating func countExistingKeys() {
        var count = 0
        for index in 1..<arguments.count {
            guard findItemIndex(arguments[index]) != nil else {
                notifyKeyEvent(.missed, "keymiss", arguments[index])
                continue
            }
            count += 1
            statistics.hits &+= 1
        }
        reply.writeInteger(count)
    }

    mutating func touchKeys() {
        var count = 0
        for index in 1..<arguments.count where findItemIndexForRead(arguments[index]) != nil { count += 1 }
        reply.writeInteger(count)
    }

    mutating func replyWithKeyType() {
        guard let index = findItemIndex(arguments[1]) else {
            notifyKeyEvent(.missed, "keymiss", arguments[1])
            return reply.writeSimpleString("none")
        }
        reply.writeSimpleString(value(at: index).kind.name)
    }

    mutating func replyWithMatchingKeys() {
        let pattern = GlobPattern(arguments[1])
        let items = databases[selected].items
        var found: [ByteString] = []
        for index in 0..<items.count {
            let item = items[index]
            let isLive = item.value.expiry == Item.never || item.value.expiry >= ends
            if isLive, pattern.matchesEverything || pattern.matches(item.key) { found.append(item.key) }
        }
        reply.writeArrayHeader(found.count)
        for key in found { reply.writeBulk(key) }
    }

    mutating func replyWithRandomKey() {
        while databases[selected].items.count > 0 {
            let index = dice.nextInt(below: databases[selected].items.count)
            let key = databases[selected].items[index].key
            if findItemIndex(key) != nil { return reply.writeBulk(key) }
        }
        reply.writeNull()
    }

    mutating func renameKey(onlyNew: Bool) throws(RedisError) {
        let source = arguments[1]
        let target = arguments[2]
        guard findItemIndex(source) != nil else { throw .noKey }
        if source == target { return onlyNew ? reply.writeInteger(0) : reply.writeOK() }
        if findItemIndex(target) != nil {
            if onlyNew { return reply.writeInteger(0) }
            deleteKey(target)
        }
        guard let position = findItemIndex(source) else { throw .noKey }
        moveKey(source, at: position, to: target, inDatabase: selected)
        notifyKeyEvent(.generic, "rename_from", source)
        notifyKeyEvent(.generic, "rename_to", target)
        if onlyNew { reply.writeInteger(1) } else { reply.writeOK() }
    }

    /// Moves the value and expiry of `source` to `target`, which must not exist.
    private mutating func moveKey(
        _ source: ByteString, at index: Int, to target: ByteString, inDatabase database: Int
    ) {
        let home = selected
        let expiry = item(at: index).expiry
        let name = databaseQualifiedKey(source)
        // For a large value, record a copy from the source key and then the source key's deletion, instead of the whole value.
        let isCopied = shouldRecordAsLazyBatch(elementCount: value(at: index).storedElementCount)
        let value = removeItem(source, at: index, recording: isCopied ? nil : .delete(name))
        selected = database
        insertValueAndRecordMutations(value, under: target, expiry: expiry, from: name)
        selected = home
        if isCopied { recordMutation(.delete(name)) }
    }

    /// Adds a complete value under a key that must not exist, and records the mutations that create it.
    ///
    /// - Parameter source: the key that the value was copied or moved from, in the form used in mutations.
    mutating func insertValueAndRecordMutations(
        _ value: Value, under key: ByteString, expiry: Int64, isNew: Bool = true,
        from source: ByteString? = nil
    ) {
        let index = addItem(key, value, isNew: isNew)
        if let source, shouldRecordAsLazyBatch(elementCount: value.storedElementCount) {
            recordKeyCopy(of: value, from: source, to: databaseQualifiedKey(key))
        } else if isRecording {
            recordMutationsCreating(value, under: databaseQualifiedKey(key))
        }
        setExpiry(key, at: index, expiry)
        switch value.kind {
        case .list, .sorted, .stream: scheduleRetryOfClientsBlocked(on: key)
        case .string, .hash, .set: break
        }
    }

    /// Records the mutations that create this value from scratch.
    mutating func recordMutationsCreating(_ value: Value, under key: ByteString) {
        switch value {
        case .integer, .text, .raw: recordMutation(.setString(key, value.string ?? .empty))
        case .list(let list):
            recordMutation(.insertElements(key, index: 0, (0..<list.ring.count).map { list.ring[$0] }))
        case .hash(let hash):
            for index in 0..<hash.table.count {
                recordMutation(.setField(key, field: hash.table[index].key, hash.table[index].value))
            }
        case .set(let set): set.forEachMember { recordMutation(.addMember(key, $0)) }
        case .sorted(let sorted):
            for index in 0..<sorted.table.count {
                recordMutation(.setScore(key, member: sorted.table[index].key, sorted.table[index].value))
            }
        case .stream(let stream):
            for index in 0..<stream.count {
                recordMutation(
                    .setEntry(
                        key, id: stream[index].id.bytes, StreamEntryCoding.encodeFields(stream[index].words)))
            }
            for mutation in stream.metadataMutations(of: key) { recordMutation(mutation) }
        }
    }

    mutating func executeCOPY() throws(RedisError) {
        let source = arguments[1]
        let target = arguments[2]
        let home = selected
        var replaces = false
        var database = home
        var position = 3
        while position < arguments.count {
            if arguments[position].equalsKeyword("replace") {
                replaces = true
            } else if arguments[position].equalsKeyword("db"), position + 1 < arguments.count {
                database = try self.databaseArgument(position + 1)
                position += 1
            } else {
                throw .syntax
            }
            position += 1
        }
        if database == home, source == target { throw .sameObject }
        guard let index = findItemIndexForRead(source) else { return reply.writeInteger(0) }
        let value = value(at: index)
        let expiry = item(at: index).expiry
        selected = database
        defer { selected = home }
        if findItemIndex(target) != nil {
            guard replaces else { return reply.writeInteger(0) }
            deleteKey(target)
        }
        insertValueAndRecordMutations(
            value.copied(), under: target, expiry: expiry,
            from: Keyspace.databaseQualifiedKey(source, in: home))
        notifyKeyEvent(.generic, "copy_to", target)
        reply.writeInteger(1)
    }

    mutating func executeMOVE() throws(RedisError) {
        let key = arguments[1]
        let home = selected
        let database = try self.databaseArgument(2)
        if database == home { throw .sameObject }
        guard let index = findItemIndex(key) else { return reply.writeInteger(0) }
        selected = database
        let isTaken = findItemIndex(key) != nil
        selected = home
        if isTaken { return reply.writeInteger(0) }
        moveKey(key, at: index, to: key, inDatabase: database)
        notifyKeyEvent(.generic, "move_from", key)
        selected = database
        notifyKeyEvent(.generic, "move_to", key)
        selected = home
        reply.writeInteger(1)
    }

    mutating func executeOBJECT() throws(RedisError) {
        guard let index = findItemIndex(arguments[2]) else { return reply.writeNull() }
        if arguments[1].equalsKeyword("encoding") {
            reply.writeBulk(value(at: index).encoding)
        } else if arguments[1].equalsKeyword("refcount") {
            reply.writeInteger(1)
        } else if arguments[1].equalsKeyword("idletime") {
            reply.writeInteger(max(now / 1000 - item(at: index).lastAccessSecond, 0))
        } else {
            throw RedisError(
                "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that "
                    + "when switching between policies at runtime LRU and LFU data will take some time to "
                    + "adjust.")
        }
    }

    /// Implements MEMORY USAGE: replies with the key's contribution to the keyspace's memory footprint.
    mutating func replyWithMemoryUsage() throws(RedisError) {
        if arguments.count > 3 {
            guard arguments.count == 5, arguments[3].equalsKeyword("samples") else { throw .syntax }
            guard try integerArgument(4) >= 0 else { throw .syntax }
        }
        guard let index = findItemIndex(arguments[2]) else { return reply.writeNull() }
        reply.writeInteger(item(at: index).footprint)
    }

    // MARK: Whole databases

    mutating func replyWithDatabaseSize() { reply.writeInteger(databases[selected].items.count) }

    mutating func flushDatabases(all: Bool) throws(RedisError) {
        guard arguments.count == 1 || arguments.count == 2 && Keyspace.isFlushMode(arguments[1]) else {
            throw .syntax
        }
        if all {
            recordFlushAllPreservingCatalog()
            let home = selected
            clearAllDatabases()
            selected = home
        } else {
            let others = databases.indices.contains { $0 != selected && !databases[$0].items.isEmpty }
            if !others {
                recordFlushAllPreservingCatalog()
            } else if isRecording {
                recordFlush(of: selected)
            }
            clearSelectedDatabase()
        }
        reply.writeOK()
    }

    /// Records the deletion of every key of one database. Call this before deleting the keys.
    mutating func recordFlush(of database: Int) {
        let items = databases[database].items
        let change = LazyMutationBatch(.flush(database: database)) {
            items.entries.map { .delete(Keyspace.databaseQualifiedKey($0.key, in: database)) }
        }
        if shouldRecordAsLazyBatch(elementCount: items.count) {
            recordLazyBatch(change, elements: items.count)
        } else {
            for mutation in change.mutations() { recordMutation(mutation) }
        }
    }

    private static func isFlushMode(_ word: ByteString) -> Bool {
        word.equalsKeyword("sync") || word.equalsKeyword("async")
    }

    mutating func swapDatabases() throws(RedisError) {
        guard let first = arguments[1].integer, Int32(exactly: first) != nil else {
            throw RedisError("invalid first DB index")
        }
        guard let second = arguments[2].integer, Int32(exactly: second) != nil else {
            throw RedisError("invalid second DB index")
        }
        guard first >= 0, second >= 0, first < Limits.stateDatabases, second < Limits.stateDatabases else {
            throw .badDatabase
        }
        if first != second { swapDatabasesAndRecordMutations(Int(first), Int(second)) }
        reply.writeOK()
    }

    private mutating func swapDatabasesAndRecordMutations(_ a: Int, _ b: Int) {
        let home = selected
        let items = databases[a].items
        let expiries = databases[a].expiries
        (databases[a].items, databases[a].expiries) = (databases[b].items, databases[b].expiries)
        databases[b].items = items
        databases[b].expiries = expiries
        (databases[a].footprint, databases[b].footprint) = (databases[b].footprint, databases[a].footprint)
        for (from, to) in [(a, b), (b, a)] {
            // The swap has moved the keys of database `from` to database `to`. Record the deletion of each key that `from` no
            // longer has, as if the key had been moved.
            selected = from
            let items = databases[to].items
            for index in 0..<items.count {
                let key = items[index].key
                if databases[from].items.index(of: key) == nil {
                    recordMutation(.delete(databaseQualifiedKey(key)))
                }
                didModifyKey(key)
            }
        }
        for database in [a, b] {
            selected = database
            let items = databases[database].items
            for index in 0..<items.count {
                let key = items[index].key
                let item = items[index].value
                recordMutation(.delete(databaseQualifiedKey(key)))
                recordMutationsCreating(item.value, under: databaseQualifiedKey(key))
                if item.expiry != Item.never {
                    recordMutation(.setExpiry(databaseQualifiedKey(key), WallTime(milliseconds: item.expiry)))
                }
                didModifyKey(key)
            }
            scheduleRetryOfAllBlockedClients()
        }
        selected = home
    }
}
