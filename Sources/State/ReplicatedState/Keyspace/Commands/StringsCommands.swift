// Strings: GET, SET and their relatives (t_string.c).

import Primitives

extension Keyspace {
    mutating func executeGET() throws(RedisError) {
        guard let index = findItemIndexForRead(arguments[1]) else { return reply.writeNull() }
        try replyWithString(at: index)
    }

    private mutating func replyWithString(at index: Int) throws(RedisError) {
        switch databases[selected].items[index].value.value {
        case .integer(let number): reply.writeBulk(integer: number)
        case .text(let text), .raw(let text): reply.writeBulk(text)
        case .list, .hash, .set, .sorted, .stream: throw .wrongType
        }
    }

    mutating func executeSET() throws(RedisError) {
        if arguments.count == 3 {
            // Swap the arguments out instead of copying them, to avoid reference counting.
            var key = ByteString.empty
            var value = ByteString.empty
            swap(&key, &arguments[1])
            swap(&value, &arguments[2])
            storeString(value, under: key, at: findItemIndex(key))
            // Swap the key and value back into `arguments`, because MONITOR and the slow log read the arguments afterwards.
            swap(&key, &arguments[1])
            swap(&value, &arguments[2])
            return reply.writeOK()
        }
        let options = arguments.count > 3 ? try parseSetOptions(from: 3, isGetEx: false) : SetCommandOptions()
        let expiry = try options.expiryTime(now: now, commandName: "set")
        let key = arguments[1]
        let existing = options.returnsOld ? findItemIndexForRead(key) : findItemIndex(key)
        var old: Value?
        if options.returnsOld, let existing {
            old = value(at: existing)
            guard old?.kind == .string else { throw .wrongType }
        }
        if options.onlyNew && existing != nil || options.onlyExisting && existing == nil {
            if options.returnsOld { return replyWithStringOrNull(old) }
            return reply.writeNull()
        }
        let index = storeString(arguments[2], under: key, at: existing, keepingExpiry: options.keepsExpiry)
        if let expiry {
            setExpiry(key, at: index, expiry)
            notifyKeyEvent(.generic, "expire", key)
        }
        if options.returnsOld { replyWithStringOrNull(old) } else { reply.writeOK() }
    }

    private mutating func replyWithStringOrNull(_ string: Value?) {
        guard let bytes = string?.string else { return reply.writeNull() }
        reply.writeBulk(bytes)
    }

    /// Stores a string under `key` as SET does, replacing a value of any type. Returns the item's index.
    @discardableResult
    mutating func storeString(
        _ bytes: ByteString, under key: ByteString, at existing: Int?, keepingExpiry: Bool = false
    ) -> Int {
        guard let existing else {
            recordMutation(.setString(databaseQualifiedKey(key), bytes))
            let index = addItem(key, Value(string: bytes))
            recordItemIndexOfLastMutation(index)
            notifyKeyEvent(.string, "set", key)
            return index
        }
        let old = databases[selected].items[existing].replaceValueKeepingExpiry(
            withString: bytes, at: now, hasReplicas: settings.hasReplicas)
        adjustFootprint(by: old.growth)
        if let other = old.otherKind { freeInBackgroundIfLarge(other, elements: other.storedElementCount) }
        // Use the hash table's copy of the key in the recorded mutations, so that the copy in the command's arguments can be freed.
        let stored = databaseQualifiedKey(old.key)
        if old.otherKind != nil {
            recordMutation(.delete(stored))
            scheduleRetryOfClientsBlocked(on: key)
        }
        recordMutation(.setString(stored, bytes))
        recordItemIndexOfLastMutation(existing)
        didModifyKey(key)
        notifyKeyEvent(.string, "set", key)
        if old.expiry != Item.never {
            if !keepingExpiry {
                setExpiry(key, at: existing, Item.never)
            } else if old.otherKind != nil {
                // The key keeps its expiry, but the `delete` mutation recorded above removes the expiry on the other replicas. So
                // record the expiry again.
                recordMutation(.setExpiry(stored, WallTime(milliseconds: old.expiry)))
            }
        }
        return existing
    }

    private mutating func recordItemIndexOfLastMutation(_ index: Int) {
        if mutationPositions.count &+ 1 == mutations.count { mutationPositions.append(index) }
    }

    mutating func executeSETNX() throws(RedisError) {
        guard findItemIndex(arguments[1]) == nil else { return reply.writeInteger(0) }
        storeString(arguments[2], under: arguments[1], at: nil)
        reply.writeInteger(1)
    }

    mutating func executeSETEX(isInMilliseconds milliseconds: Bool) throws(RedisError) {
        let options = SetCommandOptions(amount: arguments[2], isMilliseconds: milliseconds)
        let expiry = try options.expiryTime(now: now, commandName: commandName)
        let index = storeString(arguments[3], under: arguments[1], at: findItemIndex(arguments[1]))
        if let expiry {
            setExpiry(arguments[1], at: index, expiry)
            notifyKeyEvent(.generic, "expire", arguments[1])
        }
        reply.writeOK()
    }

    mutating func executeGETSET() throws(RedisError) {
        let index = findItemIndexForRead(arguments[1])
        if let index { try replyWithString(at: index) } else { reply.writeNull() }
        storeString(arguments[2], under: arguments[1], at: index)
    }

    mutating func executeGETDEL() throws(RedisError) {
        guard let index = findItemIndexForRead(arguments[1]) else { return reply.writeNull() }
        try replyWithString(at: index)
        removeItem(arguments[1], at: index, recording: .delete(databaseQualifiedKey(arguments[1])))
        notifyKeyEvent(.generic, "del", arguments[1])
    }

    mutating func executeGETEX() throws(RedisError) {
        let options = try parseSetOptions(from: 2, isGetEx: true)
        guard let index = findItemIndexForRead(arguments[1]) else { return reply.writeNull() }
        guard value(at: index).kind == .string else { throw .wrongType }
        let expiry = try options.expiryTime(now: now, commandName: "getex")
        try replyWithString(at: index)
        if let expiry {
            if options.isAbsolute, expiry < now {
                removeItem(arguments[1], at: index, recording: .delete(databaseQualifiedKey(arguments[1])))
                notifyKeyEvent(.generic, "del", arguments[1])
            } else {
                setExpiry(arguments[1], at: index, expiry)
                didModifyItem(at: index)
                notifyKeyEvent(.generic, "expire", arguments[1])
            }
        } else if options.persists, item(at: index).expiry != Item.never {
            setExpiry(arguments[1], at: index, Item.never)
            didModifyItem(at: index)
            notifyKeyEvent(.generic, "persist", arguments[1])
        }
    }

    // MARK: Many keys

    mutating func executeMGET() {
        reply.writeArrayHeader(arguments.count - 1)
        for index in 1..<arguments.count { replyWithStringOrNull(findValueForRead(arguments[index])) }
    }

    mutating func executeMSET(onlyIfNoKeyExists onlyNew: Bool) throws(RedisError) {
        guard arguments.count % 2 == 1 else { throw .wrongArgumentCount(commandName) }
        if onlyNew {
            for index in stride(from: 1, to: arguments.count, by: 2)
            where findItemIndex(arguments[index]) != nil {
                return reply.writeInteger(0)
            }
        }
        for index in stride(from: 1, to: arguments.count, by: 2) {
            storeString(arguments[index + 1], under: arguments[index], at: findItemIndex(arguments[index]))
        }
        if onlyNew { reply.writeInteger(1) } else { reply.writeOK() }
    }

    // MARK: Numbers

    mutating func incrementKey(by amount: Int64) throws(RedisError) {
        let key = arguments[1]
        let index = findItemIndex(key)
        var old: Int64 = 0
        if let index {
            guard let string = value(at: index).number else { throw .wrongType }
            guard let number = string else { throw .notInteger }
            old = number
        }
        let (sum, over) = old.addingReportingOverflow(amount)
        if over { throw .overflow }
        if let index { replaceValue(at: index, .integer(sum)) } else { addItem(key, .integer(sum)) }
        recordMutation(.addToString(databaseQualifiedKey(key), amount))
        notifyKeyEvent(.string, "incrby", key)
        reply.writeInteger(sum)
    }

    mutating func executeINCRBY(isDecrement isNegative: Bool) throws(RedisError) {
        let amount = try integerArgument(2)
        if isNegative, amount == .min { throw RedisError("decrement would overflow") }
        try incrementKey(by: isNegative ? -amount : amount)
    }

    mutating func executeINCRBYFLOAT() throws(RedisError) {
        let key = arguments[1]
        let index = findItemIndex(key)
        var old = ExtendedDouble.zero
        if let index {
            guard let string = value(at: index).string else { throw .wrongType }
            guard let number = ExtendedDouble(string) else { throw .notFloat }
            old = number
        }
        guard let amount = ExtendedDouble(arguments[2]) else { throw .notFloat }
        let sum = old + amount
        guard sum.isFinite else { throw .notFinite }
        let text = sum.text
        if let index { replaceValue(at: index, .text(text)) } else { addItem(key, .text(text)) }
        recordMutation(.setString(databaseQualifiedKey(key), text))
        notifyKeyEvent(.string, "incrbyfloat", key)
        reply.writeBulk(text)
    }
}

extension HashTable.Entry where Value == Keyspace.Item {
    /// Replaces a value of any type with a string, leaving the expiry unchanged.
    ///
    /// A single method does all steps for speed. Each separate access from the keyspace to an item would repeat the copy-on-write
    /// uniqueness checks on three arrays.
    fileprivate mutating func replaceValueKeepingExpiry(
        withString bytes: ByteString, at now: Int64, hasReplicas: Bool
    ) -> (
        key: ByteString, otherKind: ReplicatedState.Value?, expiry: Int64, growth: Int
    ) {
        let otherKind = value.value.kind == .string ? nil : value.value
        value.value = ReplicatedState.Value(string: bytes)
        value.lastAccessSecond = now / 1000
        let growth = value.recomputeMemoryFootprint(key: key, hasReplicas: hasReplicas)
        return (key, otherKind, value.expiry, growth)
    }
}

extension Value {
    /// The value as an integer: nil if the value isn't a string, and `.some(nil)` if the string isn't an integer.
    var number: Int64?? {
        switch self {
        case .integer(let number): .some(number)
        case .text(let text), .raw(let text): .some(text.integer)
        case .list, .hash, .set, .sorted, .stream: nil
        }
    }
}

/// The options of SET and GETEX.
struct SetCommandOptions {
    var onlyNew = false
    var onlyExisting = false
    var returnsOld = false
    var keepsExpiry = false
    var persists = false
    /// The expiry argument, which is parsed later.
    var amount: ByteString?
    var isMilliseconds = false
    var isAbsolute = false

    /// Returns the expiry time that the options specify, in milliseconds since 1970, or nil if they specify none.
    func expiryTime(now: Int64, commandName command: String) throws(RedisError) -> Int64? {
        guard let amount else { return nil }
        guard var time = amount.integer else { throw .notInteger }
        guard time > 0 else { throw .invalidExpireTime(command) }
        if !isMilliseconds {
            guard time <= Int64.max / 1000 else { throw .invalidExpireTime(command) }
            time *= 1000
        }
        if !isAbsolute {
            guard time <= Int64.max - now else { throw .invalidExpireTime(command) }
            time += now
        }
        return time
    }
}

extension Keyspace {
    func parseSetOptions(from start: Int, isGetEx isGet: Bool) throws(RedisError) -> SetCommandOptions {
        var options = SetCommandOptions()
        var position = start
        while position < arguments.count {
            let word = arguments[position]
            let next = position + 1 < arguments.count ? arguments[position + 1] : nil
            if !isGet, word.equalsKeyword("nx"), !options.onlyExisting {
                options.onlyNew = true
            } else if !isGet, word.equalsKeyword("xx"), !options.onlyNew {
                options.onlyExisting = true
            } else if !isGet, word.equalsKeyword("get") {
                options.returnsOld = true
            } else if !isGet, word.equalsKeyword("keepttl"), options.amount == nil, !options.persists {
                options.keepsExpiry = true
            } else if isGet, word.equalsKeyword("persist"), options.amount == nil, !options.keepsExpiry {
                options.persists = true
            } else if let next, let unit = SetCommandOptions.parseExpiryUnit(word),
                options.canAddExpiryOption(unit: unit)
            {
                (options.isMilliseconds, options.isAbsolute) = unit
                options.amount = next
                position += 1
            } else {
                throw .syntax
            }
            position += 1
        }
        return options
    }
}

extension SetCommandOptions {
    /// Returns whether an expiry option with this unit is allowed. It may be repeated only with the same unit, and excludes
    /// KEEPTTL and PERSIST.
    func canAddExpiryOption(unit: (isMilliseconds: Bool, isAbsolute: Bool)) -> Bool {
        !keepsExpiry && !persists && (amount == nil || unit == (isMilliseconds, isAbsolute))
    }

    static func parseExpiryUnit(_ word: ByteString) -> (isMilliseconds: Bool, isAbsolute: Bool)? {
        if word.equalsKeyword("ex") { return (false, false) }
        if word.equalsKeyword("px") { return (true, false) }
        if word.equalsKeyword("exat") { return (false, true) }
        if word.equalsKeyword("pxat") { return (true, true) }
        return nil
    }
}
