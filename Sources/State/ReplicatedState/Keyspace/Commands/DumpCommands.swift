// DUMP and RESTORE (cluster.c).

extension Keyspace {
    mutating func executeDUMP() throws(RedisError) {
        guard let value = findValueForRead(arguments[1]) else { return reply.writeNull() }
        reply.writeBulk(DumpPayload.encode(value))
    }

    private struct RestoreOptions {
        var replaces = false
        var isAbsolute = false
        /// The IDLETIME option: seconds since the key was last used.
        var idle: Int64?
    }

    mutating func executeRESTORE() throws(RedisError) {
        let key = arguments[1]
        let payload = arguments[3]
        let options = try parseRestoreOptions()
        if !options.replaces, findItemIndex(key) != nil {
            throw RedisError(coded: "BUSYKEY Target key name already exists.")
        }
        var expiry = try integerArgument(2)
        guard expiry >= 0 else { throw RedisError("Invalid TTL value, must be >= 0") }
        guard DumpPayload.hasValidFooter(payload) else {
            throw RedisError("DUMP payload version or checksum are wrong")
        }
        let value: Value
        do throws(DumpPayload.MalformedPayload) {
            value = try DumpPayload.decode(payload, hash: hash, limits: settings)
        } catch {
            throw RedisError("Bad data format")
        }
        if case .stream(let stream) = value, !stream.groups.isEmpty { try requireAllReplicasSupportGroups() }
        let existed = deleteKey(key)
        if expiry > 0, !options.isAbsolute { expiry = expiry &+ now }
        if expiry != 0, expiry <= now {
            if existed { notifyKeyEvent(.generic, "del", key) }
            return reply.writeOK()
        }
        insertValueAndRecordMutations(value, under: key, expiry: expiry == 0 ? Item.never : expiry)
        notifyKeyEvent(.generic, "restore", key)
        if let idle = options.idle, let index = findItemIndex(key) {
            databases[selected].items[index].value.lastAccessSecond = max(now / 1000 &- idle, 0)
        }
        reply.writeOK()
    }

    private func parseRestoreOptions() throws(RedisError) -> RestoreOptions {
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
