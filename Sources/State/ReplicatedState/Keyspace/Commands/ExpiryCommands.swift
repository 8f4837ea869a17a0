// Key expiry commands (expire.c).

extension Keyspace {
    /// Implements EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
    mutating func executeEXPIRE(milliseconds: Bool, absolute: Bool) throws(RedisError) {
        let conditions = try parseExpiryConditions()
        var time = try integerArgument(2)
        if !milliseconds {
            let (product, over) = time.multipliedReportingOverflow(by: 1000)
            guard !over else { throw .invalidExpireTime(commandName) }
            time = product
        }
        if !absolute {
            let (sum, over) = time.addingReportingOverflow(now)
            guard !over else { throw .invalidExpireTime(commandName) }
            time = sum
        }
        let key = arguments[1]
        guard let index = findItemIndex(key) else { return reply.writeInteger(0) }
        guard conditions.allowsExpiry(time, replacing: item(at: index).expiry) else {
            return reply.writeInteger(0)
        }
        if time <= now {
            removeItem(key, at: index, recording: .delete(databaseQualifiedKey(key)))
            notifyKeyEvent(.generic, "del", key)
        } else {
            setExpiry(key, at: index, time)
            didModifyItem(at: index)
            notifyKeyEvent(.generic, "expire", key)
        }
        reply.writeInteger(1)
    }

    private struct ExpiryConditions {
        var (nx, xx, gt, lt) = (false, false, false, false)

        func allowsExpiry(_ time: Int64, replacing old: Int64) -> Bool {
            let isSet = old != Item.never
            if nx, isSet { return false }
            if xx, !isSet { return false }
            // A key without an expiry counts as expiring infinitely late.
            if gt, !isSet || time <= old { return false }
            if lt, isSet, time >= old { return false }
            return true
        }
    }

    private func parseExpiryConditions() throws(RedisError) -> ExpiryConditions {
        var conditions = ExpiryConditions()
        for index in 3..<max(arguments.count, 3) {
            let word = arguments[index]
            if word.equalsKeyword("nx") {
                conditions.nx = true
            } else if word.equalsKeyword("xx") {
                conditions.xx = true
            } else if word.equalsKeyword("gt") {
                conditions.gt = true
            } else if word.equalsKeyword("lt") {
                conditions.lt = true
            } else {
                throw RedisError("Unsupported option ", word)
            }
        }
        if conditions.nx, conditions.xx || conditions.gt || conditions.lt {
            throw RedisError("NX and XX, GT or LT options at the same time are not compatible")
        }
        if conditions.gt, conditions.lt {
            throw RedisError("GT and LT options at the same time are not compatible")
        }
        return conditions
    }

    /// Implements TTL, PTTL, EXPIRETIME and PEXPIRETIME.
    mutating func executeTTL(milliseconds: Bool, absolute: Bool) {
        guard let index = findItemIndex(arguments[1]) else {
            notifyKeyEvent(.missed, "keymiss", arguments[1])
            return reply.writeInteger(-2)
        }
        let expiry = item(at: index).expiry
        guard expiry != Item.never else { return reply.writeInteger(-1) }
        let time = absolute ? expiry : max(expiry - now, 0)
        if milliseconds { return reply.writeInteger(time) }
        reply.writeInteger((time &+ 500) / 1000)
    }

    mutating func executePERSIST() {
        guard let index = findItemIndex(arguments[1]), item(at: index).expiry != Item.never else {
            return reply.writeInteger(0)
        }
        setExpiry(arguments[1], at: index, Item.never)
        didModifyItem(at: index)
        notifyKeyEvent(.generic, "persist", arguments[1])
        reply.writeInteger(1)
    }
}
