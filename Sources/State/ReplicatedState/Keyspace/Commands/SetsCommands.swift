// Set commands (Redis's t_set.c).

extension Keyspace {
    private mutating func findSetForRead(_ key: ByteString) throws(RedisError) -> SetObject? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard case .set(let object) = value(at: index) else { throw .wrongType }
        return object
    }

    private mutating func findSetForWrite(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: SetObject)? {
        guard let index = findItemIndex(key) else { return nil }
        guard case .set(let object) = value(at: index) else { throw .wrongType }
        return (index, object)
    }

    private mutating func findOrCreateSet(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: SetObject) {
        if let found = try findSetForWrite(key) { return found }
        let object = SetObject(hash: hash)
        return (addItem(key, .set(object)), object)
    }

    // MARK: Members

    mutating func executeSADD() throws(RedisError) {
        let key = arguments[1]
        let (index, object) = try findOrCreateSet(key)
        var count = 0
        for index in 2..<arguments.count {
            let isNew = object.add(arguments[index], limits: settings)
            // Replicate the addition even if the member already exists, because another replica may be removing that member
            // concurrently.
            if isNew || settings.hasReplicas {
                recordMutation(.addMember(databaseQualifiedKey(key), arguments[index]))
            }
            if isNew { count += 1 }
        }
        if count > 0 {
            didModifyItem(at: index)
            notifyKeyEvent(.set, "sadd", key)
        }
        reply.writeInteger(count)
    }

    mutating func executeSREM() throws(RedisError) {
        let key = arguments[1]
        guard let (index, object) = try findSetForWrite(key) else { return reply.writeInteger(0) }
        var count = 0
        for index in 2..<arguments.count where object.remove(arguments[index]) {
            recordMutation(.removeMember(databaseQualifiedKey(key), arguments[index]))
            count += 1
        }
        if count > 0 {
            notifyKeyEvent(.set, "srem", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
        }
        reply.writeInteger(count)
    }

    mutating func executeSMOVE() throws(RedisError) {
        let source = arguments[1]
        let target = arguments[2]
        let member = arguments[3]
        guard let (_, object) = try findSetForWrite(source) else { return reply.writeInteger(0) }
        let other = try findSetForWrite(target)
        if other?.object === object { return reply.writeInteger(object.contains(member) ? 1 : 0) }
        guard object.remove(member) else { return reply.writeInteger(0) }
        recordMutation(.removeMember(databaseQualifiedKey(source), member))
        notifyKeyEvent(.set, "srem", source)
        if let index = findItemIndex(source) {
            deleteIfEmptyOrMarkChanged(source, at: index, isEmpty: object.count == 0)
        }
        let (index, filled) = try findOrCreateSet(target)
        if filled.add(member, limits: settings) {
            recordMutation(.addMember(databaseQualifiedKey(target), member))
            didModifyItem(at: index)
            notifyKeyEvent(.set, "sadd", target)
        }
        reply.writeInteger(1)
    }

    mutating func executeSISMEMBER() throws(RedisError) {
        let has = try findSetForRead(arguments[1])?.contains(arguments[2]) ?? false
        reply.writeInteger(has ? 1 : 0)
    }

    mutating func executeSMISMEMBER() throws(RedisError) {
        let object = try findSetForRead(arguments[1])
        reply.writeArrayHeader(arguments.count - 2)
        for index in 2..<arguments.count {
            reply.writeInteger(object?.contains(arguments[index]) == true ? 1 : 0)
        }
    }

    mutating func executeSCARD() throws(RedisError) {
        reply.writeInteger(try findSetForRead(arguments[1])?.count ?? 0)
    }

    mutating func replyWithSetMembers() throws(RedisError) {
        guard let object = try findSetForRead(arguments[1]) else { return reply.writeSetHeader(0) }
        writeSetMembers(object)
    }

    private mutating func writeSetMembers(_ set: SetObject) {
        reply.writeSetHeader(set.count)
        for index in 0..<set.count { reply.writeBulk(set[index]) }
    }

    // MARK: Random sampling

    mutating func executeSPOP() throws(RedisError) {
        guard arguments.count <= 3 else { throw .syntax }
        let key = arguments[1]
        let count = arguments.count == 3 ? try nonNegativeArgument(2) : nil
        guard let (index, object) = try findSetForWrite(key) else {
            return count == nil ? reply.writeNull() : reply.writeSetHeader(0)
        }
        if count == 0 { return reply.writeSetHeader(0) }
        if deferToBackgroundIfLarge(touching: min(Int(count ?? 1), object.count)) { return }
        if let count, count >= object.count {
            writeSetMembers(object)
            if object.count >= large.threshold, !settings.hasReplicas {
                recordMutation(.delete(databaseQualifiedKey(key)))
            } else if isRecording {
                object.forEachMember { recordMutation(.removeMember(databaseQualifiedKey(key), $0)) }
            }
            notifyKeyEvent(.set, "spop", key)
            return deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: true)
        }
        let taken = Int(count ?? 1)
        if count != nil { reply.writeSetHeader(taken) }
        for _ in 0..<taken {
            let member = object[dice.nextInt(below: object.count)]
            _ = object.remove(member)
            recordMutation(.removeMember(databaseQualifiedKey(key), member))
            reply.writeBulk(member)
        }
        notifyKeyEvent(.set, "spop", key)
        deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.count == 0)
    }

    mutating func replyWithRandomMembers() throws(RedisError) {
        guard arguments.count <= 3 else { throw .syntax }
        guard arguments.count == 3 else {
            guard let object = try findSetForRead(arguments[1]) else { return reply.writeNull() }
            return reply.writeBulk(object[dice.nextInt(below: object.count)])
        }
        let count = Int(try validatedSampleCount(try integerArgument(2, in: -Int64.max...Int64.max)))
        guard let object = try findSetForRead(arguments[1]) else { return reply.writeEmptyArray() }
        let sample = randomIndices(count, below: object.count)
        reply.writeArrayHeader(sample.count)
        for index in sample { reply.writeBulk(object[index]) }
    }

    // MARK: Union, intersection and difference

    /// An operation that combines sets. The raw values are spelled as in the commands' names, such as `inter` in SINTER.
    enum SetOperation: String {
        case union
        case intersection = "inter"
        case difference = "diff"
    }

    private mutating func findSets(forArguments range: Range<Int>) throws(RedisError) -> [SetObject?] {
        var sets: [SetObject?] = []
        for position in range { sets.append(try findSetForRead(arguments[position])) }
        return sets
    }

    /// Returns a new set with the union, intersection or difference of `sets`. An intersection stops at `limit` members.
    private func combinedSet(_ operation: SetOperation, _ sets: [SetObject?], limit: Int = .max) -> SetObject
    {
        let result = SetObject(hash: hash)
        switch operation {
        case .union:
            for set in sets { set?.forEachMember { _ = result.add($0, limits: settings) } }
        case .intersection:
            let present = sets.compactMap { $0 }.sorted { $0.count < $1.count }
            guard present.count == sets.count, let least = present.first else { return result }
            for index in 0..<least.count where result.count < limit {
                let member = least[index]
                if present.dropFirst().allSatisfy({ $0 === least || $0.contains(member) }) {
                    _ = result.add(member, limits: settings)
                }
            }
        case .difference:
            guard let first = sets.first, let first else { return result }
            let others = sets.dropFirst().compactMap { $0 }
            if others.contains(where: { $0 === first }) { return result }
            for index in 0..<first.count {
                let member = first[index]
                if !others.contains(where: { $0.contains(member) }) {
                    _ = result.add(member, limits: settings)
                }
            }
        }
        return result
    }

    mutating func replyWithCombinedSets(_ operation: SetOperation) throws(RedisError) {
        writeSetMembers(combinedSet(operation, try findSets(forArguments: 1..<arguments.count)))
    }

    mutating func storeCombinedSets(_ operation: SetOperation) throws(RedisError) {
        let sets = try findSets(forArguments: 2..<arguments.count)
        let sizes = sets.map { $0?.count ?? 0 }
        if deferToBackgroundIfLarge(
            touching: operation == .intersection ? sizes.min() ?? 0 : sizes.reduce(0, +))
        {
            return
        }
        let result = combinedSet(operation, sets)
        if storeResultOrDeleteKeyIfEmpty(.set(result), under: arguments[1], isEmpty: result.count == 0) {
            notifyKeyEvent(.set, "s\(operation.rawValue)store", arguments[1])
        }
        reply.writeInteger(result.count)
    }

    mutating func executeSINTERCARD() throws(RedisError) {
        let number = try countArgument(1, atLeast: 1, or: "numkeys should be greater than 0")
        guard number <= arguments.count - 2 else {
            throw RedisError("Number of keys can't be greater than number of args")
        }
        var limit = 0
        var position = 2 + number
        while position < arguments.count {
            guard arguments[position].equalsKeyword("limit"), position + 1 < arguments.count else {
                throw .syntax
            }
            limit = try countArgument(position + 1, atLeast: 0, or: "LIMIT can't be negative")
            position += 2
        }
        let sets = try findSets(forArguments: 2..<2 + number)
        reply.writeInteger(combinedSet(.intersection, sets, limit: limit == 0 ? .max : limit).count)
    }

    /// Replaces the key's value with a command's result. If the result is empty, deletes the key and returns false.
    mutating func storeResultOrDeleteKeyIfEmpty(_ value: Value, under key: ByteString, isEmpty: Bool) -> Bool
    {
        let existed = deleteKey(key)
        if isEmpty {
            if existed { notifyKeyEvent(.generic, "del", key) }
        } else {
            insertValueAndRecordMutations(value, under: key, expiry: Item.never, isNew: !existed)
        }
        return !isEmpty
    }
}
