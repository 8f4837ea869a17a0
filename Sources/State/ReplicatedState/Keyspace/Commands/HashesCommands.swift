// Hash commands (Redis's t_hash.c).

import Primitives

extension Keyspace {
    // MARK: Lookup

    /// Looks up the hash stored at `key` for a read command. Returns nil if the key doesn't exist.
    private mutating func findHashForRead(_ key: ByteString) throws(RedisError) -> HashObject? {
        guard let index = findItemIndexForRead(key) else { return nil }
        guard case .hash(let object) = value(at: index) else { throw .wrongType }
        return object
    }

    private mutating func findHashForWrite(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: HashObject)? {
        guard let index = findItemIndex(key) else { return nil }
        guard case .hash(let object) = value(at: index) else { throw .wrongType }
        return (index, object)
    }

    private mutating func findOrCreateHash(
        _ key: ByteString
    ) throws(RedisError) -> (index: Int, object: HashObject) {
        if let found = try findHashForWrite(key) { return found }
        let object = HashObject(hash: hash)
        return (addItem(key, .hash(object)), object)
    }

    // MARK: Writing

    mutating func setHashFields(repliesOK: Bool) throws(RedisError) {
        guard arguments.count % 2 == 0 else { throw .wrongArgumentCount(commandName) }
        let key = arguments[1]
        let (index, object) = try findOrCreateHash(key)
        var new = 0
        for index in stride(from: 2, to: arguments.count, by: 2) {
            let field = arguments[index]
            let value = arguments[index + 1]
            if object.set(field, value, limits: settings) { new += 1 }
            recordMutation(.setField(databaseQualifiedKey(key), field: field, value))
        }
        didModifyItem(at: index)
        notifyKeyEvent(.hash, "hset", key)
        if repliesOK { reply.writeOK() } else { reply.writeInteger(new) }
    }

    mutating func setHashFieldIfAbsent() throws(RedisError) {
        let key = arguments[1]
        let field = arguments[2]
        let value = arguments[3]
        let (index, object) = try findOrCreateHash(key)
        guard object.table.index(of: field) == nil else { return reply.writeInteger(0) }
        object.set(field, value, limits: settings)
        recordMutation(.setField(databaseQualifiedKey(key), field: field, value))
        didModifyItem(at: index)
        notifyKeyEvent(.hash, "hset", key)
        reply.writeInteger(1)
    }

    mutating func deleteHashFields() throws(RedisError) {
        let key = arguments[1]
        guard let (index, object) = try findHashForWrite(key) else { return reply.writeInteger(0) }
        var count = 0
        for index in 2..<arguments.count where object.remove(arguments[index]) {
            recordMutation(.removeField(databaseQualifiedKey(key), field: arguments[index]))
            count += 1
        }
        if count > 0 {
            notifyKeyEvent(.hash, "hdel", key)
            deleteIfEmptyOrMarkChanged(key, at: index, isEmpty: object.table.isEmpty)
        }
        reply.writeInteger(count)
    }

    mutating func executeHINCRBY() throws(RedisError) {
        let amount = try integerArgument(3)
        let key = arguments[1]
        let field = arguments[2]
        let found = try findHashForWrite(key)
        var old: Int64 = 0
        if let text = found?.object.table[field] {
            guard let number = text.integer else { throw RedisError("hash value is not an integer") }
            old = number
        }
        let (sum, over) = old.addingReportingOverflow(amount)
        if over { throw .overflow }
        let (index, object) = try findOrCreateHash(key)
        object.set(field, ByteString(DecimalText.bytes(of: sum)), limits: settings)
        recordMutation(.addToField(databaseQualifiedKey(key), field: field, amount))
        didModifyItem(at: index)
        notifyKeyEvent(.hash, "hincrby", key)
        reply.writeInteger(sum)
    }

    mutating func executeHINCRBYFLOAT() throws(RedisError) {
        guard let amount = ExtendedDouble(arguments[3]) else { throw .notFloat }
        guard amount.isFinite else { throw RedisError("value is NaN or Infinity") }
        let key = arguments[1]
        let field = arguments[2]
        let found = try findHashForWrite(key)
        var old = ExtendedDouble.zero
        if let text = found?.object.table[field] {
            guard let number = ExtendedDouble(text) else { throw RedisError("hash value is not a float") }
            old = number
        }
        let sum = old + amount
        guard sum.isFinite else { throw .notFinite }
        let (index, object) = try findOrCreateHash(key)
        object.set(field, sum.text, limits: settings)
        recordMutation(.setField(databaseQualifiedKey(key), field: field, sum.text))
        didModifyItem(at: index)
        notifyKeyEvent(.hash, "hincrbyfloat", key)
        reply.writeBulk(sum.text)
    }

    // MARK: Reading

    mutating func executeHGET() throws(RedisError) {
        guard let value = try findHashForRead(arguments[1])?.table[arguments[2]] else {
            return reply.writeNull()
        }
        reply.writeBulk(value)
    }

    mutating func executeHMGET() throws(RedisError) {
        let object = try findHashForRead(arguments[1])
        reply.writeArrayHeader(arguments.count - 2)
        for index in 2..<arguments.count {
            if let value = object?.table[arguments[index]] {
                reply.writeBulk(value)
            } else {
                reply.writeNull()
            }
        }
    }

    mutating func replyWithAllHashFields(names: Bool, values: Bool) throws(RedisError) {
        guard let table = try findHashForRead(arguments[1])?.table else {
            return names && values ? reply.writeMapHeader(0) : reply.writeEmptyArray()
        }
        if names && values { reply.writeMapHeader(table.count) } else { reply.writeArrayHeader(table.count) }
        for index in 0..<table.count {
            if names { reply.writeBulk(table[index].key) }
            if values { reply.writeBulk(table[index].value) }
        }
    }

    mutating func executeHLEN() throws(RedisError) {
        reply.writeInteger(try findHashForRead(arguments[1])?.table.count ?? 0)
    }

    mutating func replyWhetherFieldExists() throws(RedisError) {
        let has = try findHashForRead(arguments[1])?.table.index(of: arguments[2]) != nil
        reply.writeInteger(has ? 1 : 0)
    }

    mutating func executeHSTRLEN() throws(RedisError) {
        reply.writeInteger(try findHashForRead(arguments[1])?.table[arguments[2]]?.count ?? 0)
    }

    mutating func replyWithRandomFields() throws(RedisError) {
        guard arguments.count > 2 else {
            guard let table = try findHashForRead(arguments[1])?.table else { return reply.writeNull() }
            return reply.writeBulk(table[dice.nextInt(below: table.count)].key)
        }
        let (count, withValues) = try parseSampleArguments(option: "withvalues")
        guard let table = try findHashForRead(arguments[1])?.table else { return reply.writeEmptyArray() }
        let sample = randomIndices(count, below: table.count)
        if withValues, reply.isRESP3 {
            reply.writeArrayHeader(sample.count)
        } else {
            reply.writeArrayHeader(withValues ? sample.count * 2 : sample.count)
        }
        for index in sample {
            if withValues, reply.isRESP3 { reply.writeArrayHeader(2) }
            reply.writeBulk(table[index].key)
            if withValues { reply.writeBulk(table[index].value) }
        }
    }

    // MARK: Random sampling

    /// Parses the count of HRANDFIELD or ZRANDMEMBER, and whether `option` (WITHVALUES or WITHSCORES) follows it.
    func parseSampleArguments(option: StaticString) throws(RedisError) -> (Int, Bool) {
        let count = try integerArgument(2, in: -Int64.max...Int64.max)
        guard arguments.count <= 4, arguments.count < 4 || arguments[3].equalsKeyword(option) else {
            throw .syntax
        }
        if arguments.count == 4, count < -(Int64.max / 2) || count > Int64.max / 2 {
            throw RedisError("value is out of range")
        }
        return (Int(try validatedSampleCount(count)), arguments.count == 4)
    }

    /// Returns `count`, or throws if it is below `-Limits.stateSampleMaximum`. A negative count allows repeated elements, so it
    /// could otherwise request a reply of any size.
    func validatedSampleCount(_ count: Int64) throws(RedisError) -> Int64 {
        guard count >= -Int64(Limits.stateSampleMaximum) else {
            throw RedisError("value is out of range")
        }
        return count
    }

    /// Returns random indices below `total`: up to `count` distinct ones, or `-count` with repetition if `count` is negative.
    mutating func randomIndices(_ count: Int, below total: Int) -> [Int] {
        guard total > 0 else { return [] }
        if count < 0 { return (0..<(0 - count)).map { _ in dice.nextInt(below: total) } }
        if count >= total { return Array(0..<total) }
        // Floyd's algorithm, which picks a small uniform sample without listing all indices.
        if count < total / 4 {
            var seen = Set<Int>()
            var chosen: [Int] = []
            for last in (total - count)..<total {
                let index = dice.nextInt(below: last + 1)
                let fresh = seen.insert(index).inserted ? index : last
                if fresh == last { seen.insert(last) }
                chosen.append(fresh)
            }
            return chosen
        }
        var all = Array(0..<total)
        for index in 0..<count { all.swapAt(index, index + dice.nextInt(below: total - index)) }
        return Array(all[..<count])
    }
}
