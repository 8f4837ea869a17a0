import Foundation
import Testing

@testable import ReplicatedState

/// docs/reference/redis-commands.md is the command table, as written by MESH_WRITE_TABLES=1.
@Suite("The command table")
struct CommandTableTests {
    @Test("docs/reference/redis-commands.md says what the table says")
    func document() throws {
        let position = URL(filePath: #filePath).appending(
            path: "../../../../../docs/reference/redis-commands.md"
        )
        .standardized
        let text = CommandTableTests.text
        if ProcessInfo.processInfo.environment["MESH_WRITE_TABLES"] != nil {
            try text.write(to: position, atomically: true, encoding: .utf8)
        }
        #expect(
            try String(contentsOf: position, encoding: .utf8) == text,
            "run the tests once with MESH_WRITE_TABLES=1, and read what changed")
    }

    private static var text: String {
        var lines = [
            "# Commands of the state", "",
            "The commands that `state.mesh:6379` answers. The semantics and the errors are those of Redis 7.0; this",
            "page is written from the command table (Sources/State/ReplicatedState/Keyspace/Table), and a test compares",
            "it. *Conditional*: under `consistency: eventual` the command is atomic on its own replica only.",
            "",
        ]
        for group in RedisCommand.Group.allCases {
            let commands = CommandTable.standard.commands.filter { $0.group == group }
            lines += [
                "## \(group.rawValue)", "", "| command | since | modes | conditional | |",
                "| --- | --- | --- | --- | --- |",
            ]
            for command in commands {
                let rows = command.subcommands.isEmpty ? [command] : command.subcommands
                lines += rows.filter { !$0.name.hasSuffix("|help") }.map(row)
            }
            lines.append("")
        }
        lines += ["## What replicas make of it", "", ReplicaNotes.text, ""] + notes + [""]
        lines += ["## Streams and consumer groups", "", ReplicaNotes.streams, ""]
        lines += ["## Keyspace notifications", ""] + notifications + [""]
        lines += ["## Clients", ""] + CommandNotes.clients + [""]
        lines += ["## Scripts", ""] + CommandNotes.scripts + [""]
        lines += [
            "## What is missing", "", "A call of one of these is answered with `ERR unknown command`.", "",
        ]
        for (group, names) in UnsupportedRedisCommands.all {
            let list = names.split(separator: " ").map { "`\($0.replacing("|", with: " "))`" }
            lines.append("- \(group): " + list.joined(separator: ", "))
        }
        lines += [""] + CommandNotes.asked
        return lines.joined(separator: "\n") + "\n"
    }

    /// Notes that don't fit the table.
    private static let notes = [
        "- `SETBIT`, `BITFIELD`, `BITOP`, `APPEND` and `SETRANGE` write the whole string: the last",
        "  concurrent write wins.",
        "- A HyperLogLog is a string too: only one of two replicas' concurrent `PFADD` calls survives. Give",
        "  each replica its own key, and run `PFCOUNT` over all keys. Unlike in Redis, `PFCOUNT` is",
        "  read-only: it doesn't cache the count in the string.",
        "- Locations are members of a sorted set: the last concurrent `GEOADD` of a member wins.",
        "- `GEOSEARCH` and `GEORADIUS` without `ASC`, `DESC` or `COUNT` use a different order than Redis.",
        "  They also find members that Redis misses, at the edges of the map and half the globe away.",
        "- `SORT … STORE` and `RESTORE` overwrite the whole value.",
        "- `DUMP` writes the format of Redis 7.0 in its plain encodings, without compression; `RESTORE` reads what Redis 4",
        "  to 7.0 dumps.",
        "- `CONFIG SET maxmemory` cannot exceed `memory` in the workload's config; 0 selects that limit.",
        "- `SWAPDB` moves every key of both databases, as `MOVE` would, and takes as long. Another replica's",
        "  concurrent writes stay in the database they were sent to.",
        "- `BGSAVE` and `BGREWRITEAOF` create a snapshot of the log. Every write is logged even without",
        "  them.",
        "- `CRDT.*` and `MESH.*` are mesh extensions for redis-cli. `CRDT.FORGET` removes a stopped replica",
        "  whose directory is lost; pass a name from `CRDT.REPLICAS`, with or without its epoch. The",
        "  replica's changes remain. If it returns, the others refuse it, even after restarts, although it",
        "  still serves its own clients; its log and `INFO crdt` (`crdt_refused_by`) report this.",
        "  `mesh state import --anew` recovers the data that only this replica has.",
        "- `CRDT.REPLICAS` lists each run of a replica: the name identifies its directory, and the number",
        "  after the dot increases with each start. `standing` is `own` for the responding replica; `live`",
        "  for other runs not known to have stopped; `left` for runs that were superseded, shut down cleanly",
        "  or forgotten; `sealed` once the others agree on the run's last change; and `retired` once all",
        "  have that change. `seen` is from the last gossip round, at most a second ago.",
        "- `INFO crdt`: `crdt_replica` (this replica's name), `crdt_peers` (connected replicas),",
        "  `crdt_version` (the last change seen from each run), `crdt_commits` (local deltas), `crdt_joins`,",
        "  `crdt_duplicates` and `crdt_waited` (received deltas that were new, already known, and out of",
        "  order), `crdt_refused` (rejected messages; see the log), `crdt_refused_by` (replicas that reject",
        "  this replica), `crdt_clocks_ahead` (replicas whose changes are delayed, and how many milliseconds",
        "  ahead they are), `crdt_reconciliations` (state transfers needed because the logs were too short),",
        "  and counters of sent data.",
        "- `INFO storage`: the last record (`storage_records`), the last record on disk (`storage_durable`),",
        "  the sizes of the log and its snapshot, the number of syncs, pending writes",
        "  (`storage_unwritten_bytes`), and whether the disk is full.",
    ]

    private static let notifications = [
        "`CONFIG SET notify-keyspace-events` takes the letters of Redis 7.0 (`KEg$lshzxetdnmA`), is for one replica, and is",
        "forgotten when it ends. Off, as at the start, it costs nothing. The events' names and their order are Redis's.",
        "",
        "- A replica publishes its clients' commands, local expiries and other replicas' changes only to its",
        "  own subscribers, so no event is delivered twice.",
        "- Under `strong` every replica publishes the events of the command itself, wherever that was sent: the leader passes",
        "  them on.",
        "- Under `eventual` a replica sees only the effect of another replica's change, and publishes the",
        "  event of the simplest equivalent command: `set`, `hset`, `hdel`, `sadd`, `srem`, `zadd`, `zrem`,",
        "  `xadd`, `xdel`, `xsetid`, `xgroup-*`, `lpush`, `rpush`, `linsert`, `lset`, `lpop`, `rpop`,",
        "  `lrem`, `expire`, `persist`, `del`, `new`. Consecutive identical events are merged. So a remote",
        "  `INCR` or `APPEND` appears as `set`, `RENAME` as `del` plus the events that create the value, and",
        "  a set's last `SREM` as `del`. A merge that doesn't change a key publishes nothing; a key changed",
        "  on both sides of a partition may appear as `del`, `new` and the events that create its value.",
        "- A transaction or script publishes its events when it finishes. Events beyond 262,144 at once are",
        "  dropped.",
        "- Never published: `evicted`, since nothing is evicted, and modules' events.",
        "  `FLUSHALL`, `FLUSHDB` and `SWAPDB` have no events in Redis either.",
    ]

    private static func row(_ command: RedisCommand) -> String {
        var modes: [String] = []
        if command.modes == .all {
            modes = ["all"]
        } else {
            if command.modes.contains(.none) { modes.append("none") }
            if command.modes.contains(.eventual) { modes.append("eventual") }
            if command.modes.contains(.strong) { modes.append("strong") }
        }
        let condition =
            switch command.conditional {
            case .never: ""
            case .always: "yes"
            case .withWords(let words), .withLeadingWords(let words, _):
                "with " + words.map { "\($0)".uppercased() }.joined(separator: ", ")
            }
        let name = command.name.uppercased().replacing("|", with: " ")
        return
            "| `\(name)` | \(command.since) | \(modes.joined(separator: ", ")) | \(condition) | \(command.summary) |"
    }

    @Test("every command is found by its name in any case, and no other is")
    func names() {
        let table = CommandTable.standard
        for (index, command) in table.commands.enumerated() {
            #expect(table.index(of: ByteString(command.name)) == index)
            #expect(table.index(of: ByteString(command.name.uppercased())) == index)
            for subcommand in command.subcommands { #expect(subcommand.name.hasPrefix(command.name + "|")) }
        }
        for name in ["", "ge", "gett", "nosuch"] { #expect(table.index(of: ByteString(name)) == nil) }
    }

    @Test("no command is both there and missing")
    func missing() {
        for (_, names) in UnsupportedRedisCommands.all {
            for name in names.split(separator: " ") where !name.contains("|") {
                #expect(CommandTable.standard.topLevelCommand(named: ByteString(name)) == nil, "\(name)")
            }
        }
    }
}
