// INFO (server.c), with the sections that the replica adds.

import Primitives

extension StateServer {
    mutating func executeINFO() {
        var asked = keyspace.arguments.dropFirst().map { $0.lowercased.text }
        if asked.isEmpty { asked = ["default"] }
        let isAll = asked.contains("all") || asked.contains("everything")
        let isDefault = asked.contains("default")
        var text = ""
        func appendInfoSection(_ name: String, _ heading: String, _ fields: [(String, String)]) {
            guard isAll || isDefault && name != "commandstats" || asked.contains(name) else { return }
            if !text.isEmpty { text += "\r\n" }
            text += "# \(heading)\r\n"
            for (key, value) in fields { text += "\(key):\(value)\r\n" }
        }
        appendInfoSection("server", "Server", serverFields)
        appendInfoSection("clients", "Clients", clientFields)
        appendInfoSection("memory", "Memory", memoryFields)
        appendInfoSection(
            "persistence", "Persistence",
            [
                ("loading", "0"), ("async_loading", "0"),
                ("rdb_changes_since_last_save", String(keyspace.changes)), ("rdb_bgsave_in_progress", "0"),
                ("aof_enabled", "0"), ("aof_rewrite_in_progress", "0"),
            ])
        appendInfoSection("stats", "Stats", statisticFields)
        appendInfoSection(
            "replication", "Replication",
            [("role", "master"), ("connected_slaves", "0"), ("master_repl_offset", "0")])
        appendInfoSection("cpu", "CPU", cpuFields)
        appendInfoSection("modules", "Modules", [])
        appendInfoSection("commandstats", "Commandstats", commandFields)
        appendInfoSection(
            "errorstats", "Errorstats",
            statistics.errorCodes.keys.sorted().map {
                ("errorstat_" + $0, "count=\(statistics.errorCodes[$0] ?? 0)")
            })
        for extra in hooks.sections { appendInfoSection(extra.name, extra.heading, extra.fields()) }
        appendInfoSection("state", "State", stateFields)
        appendInfoSection("cluster", "Cluster", [("cluster_enabled", "0")])
        appendInfoSection("keyspace", "Keyspace", keyspaceFields)
        keyspace.reply.writeVerbatim(Array(text.utf8))
    }

    /// Implements MEMORY STATS, which reports the figures of INFO under different names.
    mutating func executeMemoryStats() {
        let figures = Dictionary(uniqueKeysWithValues: memoryFields)
        let names: [(String, String)] = [
            ("total.allocated", "used_memory"), ("replication.backlog", "mem_replication_backlog"),
            ("clients.normal", "mem_clients_normal"), ("overhead.total", "used_memory_overhead"),
            ("dataset.bytes", "used_memory_dataset"),
        ]
        var fields: [(String, Int)] = names.map { ($0.0, Int(figures[$0.1] ?? "") ?? 0) }
        fields.append(("keys.count", keyspace.databases.reduce(0) { $0 + $1.items.count }))
        writeMap(fields)
    }

    mutating func replyWithVersion() {
        keyspace.reply.writeVerbatim(
            Array("mesh, with the commands of Redis ver. \(StateServer.redisVersion)\n".utf8))
    }

    private var serverFields: [(String, String)] {
        let uptime = (now.monotonic - started.monotonic).milliseconds / 1000
        return [
            ("redis_version", StateServer.redisVersion), ("redis_mode", "standalone"),
            ("server_name", "mesh"),
            ("arch_bits", "64"), ("tcp_port", String(configuration.port)),
            ("server_time_usec", String(now.wall.milliseconds &* 1000)),
            ("uptime_in_seconds", String(uptime)), ("uptime_in_days", String(uptime / 86_400)), ("hz", "10"),
        ]
    }

    private var clientFields: [(String, String)] {
        // The dictionary's iteration order doesn't matter for a count.
        let blocked = clients.values.reduce(0) { $0 + ($1.blocked == nil && $1.heldCall == nil ? 0 : 1) }
        return [
            ("connected_clients", String(clients.count)), ("cluster_connections", "0"),
            ("maxclients", String(configuration.clientsMaximum)), ("blocked_clients", String(blocked)),
            ("tracking_clients", String(tracking.clients.count)),
        ]
    }

    private var statisticFields: [(String, String)] {
        [
            ("total_connections_received", String(statistics.connections)),
            ("total_commands_processed", String(statistics.commands)),
            ("total_net_input_bytes", String(statistics.inputBytes)),
            ("total_net_output_bytes", String(statistics.outputBytes)),
            ("rejected_connections", String(statistics.refusedConnections)),
            ("expired_keys", String(keyspace.statistics.expired)), ("evicted_keys", "0"),
            ("keyspace_hits", String(keyspace.statistics.hits)),
            ("keyspace_misses", String(keyspace.statistics.misses)),
            ("pubsub_channels", String(channelNames(isShard: false).count)),
            ("pubsubshard_channels", String(channelNames(isShard: true).count)),
            ("pubsub_patterns", String(patterns.count)),
            ("tracking_total_keys", String(tracking.keyCount)),
            ("tracking_total_items", String(tracking.itemCount)),
            ("tracking_total_prefixes", String(tracking.prefixCount)),
            ("total_error_replies", String(statistics.errors)),
        ]
    }

    private var cpuFields: [(String, String)] {
        guard let time = configuration.system.processorTime?() else { return [] }
        return [
            ("used_cpu_sys", Self.formatDecimal(time.system, dividedBy: 1_000_000)),
            ("used_cpu_user", Self.formatDecimal(time.user, dividedBy: 1_000_000)),
        ]
    }

    private var commandFields: [(String, String)] {
        zip(table.numbered, statistics.calls).compactMap { command, counts in
            guard counts.calls + counts.rejected > 0 else { return nil }
            let each = Self.formatDecimal(Int(counts.nanoseconds / 10) / max(counts.calls, 1), dividedBy: 100)
            return (
                "cmdstat_" + command.name,
                "calls=\(counts.calls),usec=\(counts.nanoseconds / 1000),usec_per_call=\(each),"
                    + "rejected_calls=\(counts.rejected),failed_calls=\(counts.failed)"
            )
        }
    }

    /// Formats `parts / whole`, where `whole` is a power of ten.
    private static func formatDecimal(_ parts: Int, dividedBy whole: Int) -> String {
        "\(parts / whole)." + String(parts % whole + whole).dropFirst()
    }

    private var stateFields: [(String, String)] {
        [
            ("consistency", configuration.consistency.rawValue),
            ("conditional", configuration.conditional.rawValue),
            // The number of conditional writes requested under eventual consistency, including denied ones. Such a write is
            // atomic on this replica only.
            ("unsafe_conditional_ops", String(statistics.conditionalCommands)),
        ]
    }

    private var keyspaceFields: [(String, String)] {
        keyspace.databases.enumerated().compactMap { number, database in
            guard database.items.count > 0 else { return nil }
            let expiring = database.expiries.count
            // Report the median TTL as an approximation of the mean.
            let middle = expiring > 0 ? database.expiries[expiring / 2].score - Double(keyspace.now) : 0
            let life = max(0, min(middle, 9e15))
            return (
                "db\(number)",
                "keys=\(database.items.count),expires=\(expiring),avg_ttl=\(Int(life))"
            )
        }
    }
}
