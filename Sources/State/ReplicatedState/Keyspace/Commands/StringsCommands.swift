// Strings: GET, SET and their relatives (t_string.c).

import Primitives

extension Keyspace {
    mutating func get() throws(RedisError) {
        guard let index = findForRead(arguments[1]) else { return reply.null() }
        try write(stringAt: index)
    }

    private mutating func write(stringAt index: Int) throws(RedisError) {
        switch databases[selected].items[index].value.value {
        case .integer(let number): reply.bulk(integer: number)
        case .text(let text), .raw(let text): reply.bulk(text)
        case .list, .hash, .set, .sorted, .stream: throw .wrongType
        }
    }

    mutating func set() throws(RedisError) {
        if arguments.count == 3 {
            // Swap the arguments out instead of copying them, to avoid reference counting.
            var key = ByteString.empty
            var value = ByteString.empty
            swap(&key, &arguments[1])
            swap(&value, &arguments[2])
            store(value, under: key, at: find(key))
            // Swap the arguments back, because MONITOR and the slow log read them afterwards.
            swap(&key, &arguments[1])
            swap(&value, &arguments[2])
            return reply.ok()
        }
        let options = arguments.count > 3 ? try parseSetOptions(from: 3, isGet: false) : SetOptions()
        let expiry = try options.expiry(at: now, for: "set")
        let key = arguments[1]
        let existing = options.returnsOld ? findForRead(key) : find(key)
        var old: Value?
        if options.returnsOld, let existing {
            old = value(at: existing)
            guard old?.kind == .string else { throw .wrongType }
        }
        if options.onlyNew && existing != nil || options.onlyExisting && existing == nil {
            if options.returnsOld { return write(old) }
            return reply.null()
        }
        let index = store(arguments[2], under: key, at: existing, keepingExpiry: options.keepsExpiry)
        if let expiry {
            setExpiry(key, at: index, expiry)
            notify(.generic, "expire", key)
        }
        if options.returnsOld { write(old) } else { reply.ok() }
    }

    private mutating func write(_ string: Value?) {
        guard let bytes = string?.string else { return reply.null() }
        reply.bulk(bytes)
    }

    /// Stores a string under `key` as SET does, replacing a value of any type. Returns the item's index.
    @discardableResult
    mutating func store(
        _ bytes: ByteString, under key: ByteString, at existing: Int?, keepingExpiry: Bool = false
    ) -> Int {
        guard let existing else {
            record(.setString(mutationKey(key), bytes))
            let index = add(key, Value(string: bytes))
            noteMutationPosition(index)
            notify(.string, "set", key)
            return index
        }
        let old = databases[selected].items[existing].replaceString(
            bytes, at: now, hasReplicas: settings.hasReplicas)
        adjustFootprint(by: old.growth)
        if let other = old.otherKind { freeInBackgroundIfLarge(other, elements: other.storedElementCount) }
        // Record the table's copy of the key, so that the argument's copy can be freed.
        let stored = mutationKey(old.key)
        if old.otherKind != nil {
            record(.delete(stored))
            markKeyReady(key)
        }
        record(.setString(stored, bytes))
        noteMutationPosition(existing)
        markChanged(key)
        notify(.string, "set", key)
        if old.expiry != Item.never {
            if !keepingExpiry {
                setExpiry(key, at: existing, Item.never)
            } else if old.otherKind != nil {
                // The recorded deletion also removes the expiry on the other replicas, so record the retained expiry again.
                record(.setExpiry(stored, WallTime(milliseconds: old.expiry)))
            }
        }
        return existing
    }

    private mutating func noteMutationPosition(_ index: Int) {
        if mutationPositions.count &+ 1 == mutations.count { mutationPositions.append(index) }
    }

    mutating func setIfAbsent() throws(RedisError) {
        guard find(arguments[1]) == nil else { return reply.integer(0) }
        store(arguments[2], under: arguments[1], at: nil)
        reply.integer(1)
    }

    mutating func setWithExpiry(milliseconds: Bool) throws(RedisError) {
        let options = SetOptions(amount: arguments[2], isMilliseconds: milliseconds)
        let expiry = try options.expiry(at: now, for: commandName)
        let index = store(arguments[3], under: arguments[1], at: find(arguments[1]))
        if let expiry {
            setExpiry(arguments[1], at: index, expiry)
            notify(.generic, "expire", arguments[1])
        }
        reply.ok()
    }

    mutating func getAndSet() throws(RedisError) {
        let index = findForRead(arguments[1])
        if let index { try write(stringAt: index) } else { reply.null() }
        store(arguments[2], under: arguments[1], at: index)
    }

    mutating func getAndDelete() throws(RedisError) {
        guard let index = findForRead(arguments[1]) else { return reply.null() }
        try write(stringAt: index)
        remove(arguments[1], at: index, as: .delete(mutationKey(arguments[1])))
        notify(.generic, "del", arguments[1])
    }

    mutating func getAndExpire() throws(RedisError) {
        let options = try parseSetOptions(from: 2, isGet: true)
        guard let index = findForRead(arguments[1]) else { return reply.null() }
        guard value(at: index).kind == .string else { throw .wrongType }
        let expiry = try options.expiry(at: now, for: "getex")
        try write(stringAt: index)
        if let expiry {
            if options.isAbsolute, expiry < now {
                remove(arguments[1], at: index, as: .delete(mutationKey(arguments[1])))
                notify(.generic, "del", arguments[1])
            } else {
                setExpiry(arguments[1], at: index, expiry)
                markChanged(at: index)
                notify(.generic, "expire", arguments[1])
            }
        } else if options.persists, item(at: index).expiry != Item.never {
            setExpiry(arguments[1], at: index, Item.never)
            markChanged(at: index)
            notify(.generic, "persist", arguments[1])
        }
    }

    // MARK: Many keys

    mutating func getMany() {
        reply.array(arguments.count - 1)
        for index in 1..<arguments.count { write(findValueForRead(arguments[index])) }
    }

    mutating func setMany(onlyNew: Bool) throws(RedisError) {
        guard arguments.count % 2 == 1 else { throw .wrongArgumentCount(commandName) }
        if onlyNew {
            for index in stride(from: 1, to: arguments.count, by: 2) where find(arguments[index]) != nil {
                return reply.integer(0)
            }
        }
        for index in stride(from: 1, to: arguments.count, by: 2) {
            store(arguments[index + 1], under: arguments[index], at: find(arguments[index]))
        }
        if onlyNew { reply.integer(1) } else { reply.ok() }
    }

    // MARK: Numbers

    mutating func increment(by amount: Int64) throws(RedisError) {
        let key = arguments[1]
        let index = find(key)
        var old: Int64 = 0
        if let index {
            guard let string = value(at: index).number else { throw .wrongType }
            guard let number = string else { throw .notInteger }
            old = number
        }
        let (sum, over) = old.addingReportingOverflow(amount)
        if over { throw .overflow }
        if let index { replace(at: index, .integer(sum)) } else { add(key, .integer(sum)) }
        record(.addToString(mutationKey(key), amount))
        notify(.string, "incrby", key)
        reply.integer(sum)
    }

    mutating func incrementByArgument(isNegative: Bool) throws(RedisError) {
        let amount = try integerArgument(2)
        if isNegative, amount == .min { throw RedisError("decrement would overflow") }
        try increment(by: isNegative ? -amount : amount)
    }

    mutating func incrementByFloat() throws(RedisError) {
        let key = arguments[1]
        let index = find(key)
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
        if let index { replace(at: index, .text(text)) } else { add(key, .text(text)) }
        record(.setString(mutationKey(key), text))
        notify(.string, "incrbyfloat", key)
        reply.bulk(text)
    }
}

extension HashTable.Entry where Value == Keyspace.Item {
    /// Replaces a value of any type with a string, leaving the expiry unchanged.
    ///
    /// All steps are in this single method for speed: each access from the keyspace to an item performs uniqueness checks on
    /// three arrays.
    fileprivate mutating func replaceString(_ bytes: ByteString, at now: Int64, hasReplicas: Bool) -> (
        key: ByteString, otherKind: ReplicatedState.Value?, expiry: Int64, growth: Int
    ) {
        let otherKind = value.value.kind == .string ? nil : value.value
        value.value = ReplicatedState.Value(string: bytes)
        value.lastAccessSecond = now / 1000
        let growth = value.updateFootprint(under: key, hasReplicas: hasReplicas)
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
struct SetOptions {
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
    func expiry(at now: Int64, for command: String) throws(RedisError) -> Int64? {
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
    func parseSetOptions(from start: Int, isGet: Bool) throws(RedisError) -> SetOptions {
        var options = SetOptions()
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
            } else if let next, let unit = SetOptions.expiryUnit(word), options.allowsExpiryUnit(unit) {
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

extension SetOptions {
    /// Returns whether an expiry option with this unit is allowed. It may be repeated only with the same unit, and excludes
    /// KEEPTTL and PERSIST.
    func allowsExpiryUnit(_ unit: (isMilliseconds: Bool, isAbsolute: Bool)) -> Bool {
        !keepsExpiry && !persists && (amount == nil || unit == (isMilliseconds, isAbsolute))
    }

    static func expiryUnit(_ word: ByteString) -> (isMilliseconds: Bool, isAbsolute: Bool)? {
        if word.equalsKeyword("ex") { return (false, false) }
        if word.equalsKeyword("px") { return (true, false) }
        if word.equalsKeyword("exat") { return (false, true) }
        if word.equalsKeyword("pxat") { return (true, true) }
        return nil
    }
}
