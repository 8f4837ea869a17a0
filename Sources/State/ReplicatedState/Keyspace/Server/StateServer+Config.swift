// CONFIG: reports settings, and changes the few that can be changed (config.c).

import Primitives

extension StateConfiguration {
    /// The default values of settings. Clients may read these settings with CONFIG GET, and change those that aren't listed in
    /// `fixed` or `immutable`. Only the settings listed in `effective` have an effect.
    static let defaults: [(name: String, value: ByteString)] = [
        ("acl-pubsub-default", "resetchannels"), ("acllog-max-len", "128"), ("bind", "state.mesh"),
        ("busy-reply-threshold", "5000"), ("daemonize", "no"), ("maxmemory-clients", "0"), ("replicaof", ""),
        ("slaveof", ""), ("tracking-table-max-keys", ByteString(String(Limits.trackedKeysMaximum))),
        ("active-expire-effort", "1"), ("activedefrag", "no"), ("activerehashing", "yes"),
        ("appendfsync", "everysec"), ("appendonly", "no"), ("client-query-buffer-limit", "1073741824"),
        ("databases", "16"), ("hz", "10"), ("latency-tracking", "no"), ("latency-monitor-threshold", "0"),
        ("lazyfree-lazy-expire", "no"), ("lazyfree-lazy-server-del", "no"),
        ("lazyfree-lazy-user-del", "no"), ("lazyfree-lazy-user-flush", "no"), ("lfu-decay-time", "1"),
        ("lfu-log-factor", "10"), ("list-compress-depth", "0"), ("loglevel", "notice"),
        ("lua-time-limit", "5000"), ("maxmemory-policy", "noeviction"), ("maxmemory-samples", "5"),
        ("min-replicas-to-write", "0"), ("rdb-key-save-delay", "0"),
        ("rdbcompression", "yes"), ("rdbchecksum", "yes"), ("replica-read-only", "yes"),
        ("sanitize-dump-payload", "no"), ("save", ""), ("slowlog-log-slower-than", "10000"),
        ("slowlog-max-len", "128"), ("stop-writes-on-bgsave-error", "yes"),
        ("stream-node-max-bytes", "4096"), ("tcp-keepalive", "300"),
        ("timeout", "0"),
    ]
    /// Settings that accept only their current value, because the server wouldn't honour any other.
    static let fixed = [
        "databases", "appendonly", "appendfsync", "maxmemory-policy", "save",
        "activedefrag", "min-replicas-to-write", "acl-pubsub-default", "maxmemory-clients",
    ]
    /// Settings that are fixed at startup. CONFIG SET accepts only their current value.
    static let immutable = ["bind", "daemonize", "port", "replicaof", "slaveof"]
    /// Numeric settings that have an effect, with their ranges.
    static let effective: [String: ClosedRange<Int>] = [
        "acllog-max-len": 0...Limits.stateLogEntriesMaximum, "latency-monitor-threshold": 0...Int.max,
        "slowlog-log-slower-than": -1...Int.max, "slowlog-max-len": 0...Int.max,
        "timeout": 0...Int(Int32.max),
        "tracking-table-max-keys": 0...Int.max,
    ]

    mutating func storeSetting(_ name: String, _ value: ByteString) {
        guard let index = remembered.firstIndex(where: { $0.name == name }) else { return }
        remembered[index].value = value
    }
}

extension StateServer {
    /// The numeric settings that are stored in `KeyspaceSettings`, by name, including the older names of Redis 6.
    private static let numbers:
        [(name: String, path: any WritableKeyPath<KeyspaceSettings, Int> & Sendable)] = [
            ("hash-max-listpack-entries", \.hashListpackEntries),
            ("hash-max-ziplist-entries", \.hashListpackEntries),
            ("hash-max-listpack-value", \.hashListpackValue),
            ("hash-max-ziplist-value", \.hashListpackValue),
            ("set-max-intset-entries", \.setIntsetEntries),
            ("zset-max-listpack-entries", \.sortedListpackEntries),
            ("zset-max-ziplist-entries", \.sortedListpackEntries),
            ("zset-max-listpack-value", \.sortedListpackValue),
            ("zset-max-ziplist-value", \.sortedListpackValue),
            ("list-max-listpack-size", \.listListpackSize),
            ("list-max-ziplist-size", \.listListpackSize),
            ("hll-sparse-max-bytes", \.hyperLogLogSparseBytes),
            ("stream-node-max-entries", \.streamNodeEntries),
            ("proto-max-bulk-len", \.stringBytesMaximum),
        ]

    /// Every setting with its value, sorted by name.
    private var settings: [(name: String, value: ByteString)] {
        var all = configuration.remembered
        all += Self.numbers.map { ($0.name, ByteString(String(keyspace.settings[keyPath: $0.path]))) }
        all.append(("notify-keyspace-events", keyspace.settings.events.text))
        all.append(("maxmemory", ByteString(String(configuration.memoryMaximum))))
        all.append(("maxclients", ByteString(String(configuration.clientsMaximum))))
        all.append(("requirepass", configuration.password ?? .empty))
        all.append(("port", ByteString(String(configuration.port))))
        return all.sorted { $0.name < $1.name }
    }

    mutating func executeConfigGet() {
        let patterns = keyspace.arguments.dropFirst(2).map { GlobPattern($0) }
        let found = settings.filter { setting in
            patterns.contains { $0.matches(Array(setting.name.utf8), ignoringCase: true) }
        }
        keyspace.reply.writeMapHeader(found.count)
        for (name, value) in found {
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeBulk(value)
        }
    }

    mutating func executeConfigSet() throws(RedisError) {
        let arguments = keyspace.arguments
        guard arguments.count % 2 == 0 else { throw .syntax }
        let before = (configuration, keyspace.settings)
        do throws(RedisError) {
            for index in stride(from: 2, to: arguments.count, by: 2) {
                let name = arguments[index].lowercased
                for earlier in stride(from: 2, to: index, by: 2) where arguments[earlier].lowercased == name {
                    throw configSetError(name, " - duplicate parameter")
                }
                guard settings.contains(where: { ByteString($0.name) == name }) else {
                    throw RedisError(
                        "Unknown option or number of arguments for CONFIG SET - '", arguments[index], "'")
                }
                try applySetting(name.text, arguments[index + 1])
            }
        } catch {
            (configuration, keyspace.settings) = before
            throw error
        }
        refreshPerCommandCheckFlags()
        evictExcessTrackedKeys()
        keyspace.reply.writeOK()
    }

    private func configSetError(_ name: ByteString, _ reason: String = "") -> RedisError {
        RedisError("CONFIG SET failed (possibly related to argument '", name, "')" + reason)
    }

    private mutating func applySetting(_ name: String, _ value: ByteString) throws(RedisError) {
        let label = ByteString(name)
        if let setting = Self.numbers.first(where: { $0.name == name }) {
            let isLength = name.hasPrefix("proto")
            keyspace.settings[keyPath: setting.path] = try parseIntegerSetting(
                value, label, least: name.hasPrefix("list") ? -5 : isLength ? 1 << 20 : 0,
                most: isLength ? configuration.keyspace.stringBytesMaximum : Int.max)
            return
        }
        if let range = StateConfiguration.effective[name] {
            let number = try parseIntegerSetting(
                value, label, least: range.lowerBound, most: range.upperBound)
            return configuration.storeSetting(name, ByteString(String(number)))
        }
        if StateConfiguration.immutable.contains(name) {
            if settings.contains(where: { $0.name == name && $0.value == value }) { return }
            throw configSetError(label, " - can't set immutable config")
        }
        switch name {
        case "maxmemory":
            // `maxmemory 0` restores the memory limit that the workload's config sets.
            let asked = try parseMemorySetting(value, label)
            let bytes = asked == 0 ? memoryGranted : asked
            guard memoryGranted == 0 || 1...memoryGranted ~= bytes else {
                throw configSetError(
                    label, " - the workload's config allows at most \(memoryGranted) bytes (`memory`)")
            }
            configuration.memoryMaximum = bytes
        case "notify-keyspace-events":
            guard let events = KeyspaceNotificationFlags(value) else {
                throw configSetError(label, " - Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
            }
            keyspace.settings.events = events
        case "maxclients": configuration.clientsMaximum = try parseIntegerSetting(value, label, least: 1)
        case "requirepass": configuration.password = value.count == 0 ? nil : value
        default:
            guard let index = configuration.remembered.firstIndex(where: { $0.name == name }) else { return }
            let isSame = configuration.remembered[index].value.lowercased == value.lowercased
            if StateConfiguration.fixed.contains(name), !isSame {
                throw configSetError(
                    label, " - this server supports only '\(configuration.remembered[index].value.text)'")
            }
            configuration.remembered[index].value = value
        }
    }

    private func parseIntegerSetting(
        _ value: ByteString, _ name: ByteString, least: Int, most: Int = Int.max
    ) throws(RedisError) -> Int {
        guard let number = parseByteCount(value) else {
            throw configSetError(name, " - argument couldn't be parsed into an integer")
        }
        guard number >= least, number <= most else {
            throw configSetError(name, " - argument must be between \(least) and \(most) inclusive")
        }
        return number
    }

    private func parseMemorySetting(_ value: ByteString, _ name: ByteString) throws(RedisError) -> Int {
        guard let bytes = parseByteCount(value), bytes >= 0 else {
            throw configSetError(name, " - argument must be a memory value")
        }
        return bytes
    }

    /// Parses a byte count in Redis's notation, such as `100mb` or `1g`.
    private func parseByteCount(_ value: ByteString) -> Int? {
        let text = value.lowercased.text
        let digits = text.prefix { $0.isNumber || $0 == "-" }
        let units: [(String, Int)] = [
            ("", 1), ("b", 1), ("k", 1000), ("kb", 1 << 10), ("m", 1_000_000), ("mb", 1 << 20),
            ("g", 1_000_000_000), ("gb", 1 << 30),
        ]
        guard let number = Int(digits),
            let unit = units.first(where: { $0.0 == text.dropFirst(digits.count) })
        else { return nil }
        let (bytes, over) = number.multipliedReportingOverflow(by: unit.1)
        return over ? nil : bytes
    }

    mutating func resetStatistics() {
        statistics = ServerStatistics()
        keyspace.statistics = Keyspace.Statistics()
        keyspace.reply.writeOK()
    }
}
