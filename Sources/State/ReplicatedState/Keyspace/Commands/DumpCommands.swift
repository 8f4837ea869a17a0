// DUMP and RESTORE (cluster.c).

extension Keyspace {
    mutating func dump() throws(RedisError) {
        guard let value = findValueForRead(arguments[1]) else { return reply.null() }
        reply.bulk(DumpPayload.encode(value))
    }

    private struct RestoreOptions {
        var replaces = false
        var isAbsolute = false
        /// The IDLETIME option: seconds since the key was last used.
        var idle: Int64?
    }

    mutating func restore() throws(RedisError) {
        let key = arguments[1]
        let payload = arguments[3]
        let options = try restoreOptions()
        if !options.replaces, find(key) != nil {
            throw RedisError(coded: "BUSYKEY Target key name already exists.")
        }
        var expiry = try integerArgument(2)
        guard expiry >= 0 else { throw RedisError("Invalid TTL value, must be >= 0") }
        guard DumpPayload.hasValidFooter(payload) else {
            throw RedisError("DUMP payload version or checksum are wrong")
        }
        let value: Value
        do throws(DumpPayload.BadData) {
            value = try DumpPayload.decode(payload, hash: hash, limits: settings)
        } catch {
            throw RedisError("Bad data format")
        }
        if case .stream(let stream) = value, !stream.groups.isEmpty { try checkConsumerGroupSupport() }
        let existed = delete(key)
        if expiry > 0, !options.isAbsolute { expiry = expiry &+ now }
        if expiry != 0, expiry <= now {
            if existed { notify(.generic, "del", key) }
            return reply.ok()
        }
        put(value, under: key, expiry: expiry == 0 ? Item.never : expiry)
        notify(.generic, "restore", key)
        if let idle = options.idle, let index = find(key) {
            databases[selected].items[index].value.lastAccessSecond = max(now / 1000 &- idle, 0)
        }
        reply.ok()
    }

    private func restoreOptions() throws(RedisError) -> RestoreOptions {
        var options = RestoreOptions()
        var isFrequent = false
        var position = 4
        while position < arguments.count {
            let word = arguments[position]
            let hasNext = position + 1 < arguments.count
            if word.equalsKeyword("replace") {
                options.replaces = true
            } else if word.equalsKeyword("absttl") {
                options.isAbsolute = true
            } else if word.equalsKeyword("idletime"), hasNext, !isFrequent {
                position += 1
                let idle = try integerArgument(position)
                guard idle >= 0 else { throw RedisError("Invalid IDLETIME value, must be >= 0") }
                options.idle = idle
            } else if word.equalsKeyword("freq"), hasNext, options.idle == nil {
                position += 1
                guard (0...255).contains(try integerArgument(position)) else {
                    throw RedisError("Invalid FREQ value, must be >= 0 and <= 255")
                }
                isFrequent = true
            } else {
                throw .syntax
            }
            position += 1
        }
        return options
    }
}
