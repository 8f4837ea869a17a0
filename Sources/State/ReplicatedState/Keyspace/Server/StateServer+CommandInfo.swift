// COMMAND: describes the command table to clients (server.c).

import Primitives

extension StateServer {
    mutating func countCommands() { keyspace.reply.writeInteger(table.commands.count) }

    mutating func describeCommands() {
        keyspace.reply.writeArrayHeader(table.commands.count)
        for command in table.commands { writeCommandInfo(command) }
    }

    mutating func describeNamedCommands() {
        guard keyspace.arguments.count > 2 else { return describeCommands() }
        let names = Array(keyspace.arguments[2...])
        keyspace.reply.writeArrayHeader(names.count)
        for name in names {
            if let command = table.command(fullName: name) {
                writeCommandInfo(command)
            } else {
                keyspace.reply.writeNullArray()
            }
        }
    }

    private mutating func writeCommandInfo(_ command: RedisCommand) {
        keyspace.reply.writeArrayHeader(10)
        keyspace.reply.writeBulk(command.name)
        keyspace.reply.writeInteger(command.arity)
        let flags = RedisCommand.Flags.names.filter { command.flags.contains($0.0) }
        writeSet(flags.map(\.1), asSimpleStrings: true)
        keyspace.reply.writeInteger(command.keys.first)
        keyspace.reply.writeInteger(command.keys.last)
        keyspace.reply.writeInteger(command.keys.step)
        writeSet(command.categories.split(separator: " ").map { "@" + $0 }, asSimpleStrings: true)
        writeArray(command.tips.split(separator: " ").map(String.init))
        let specs = KeySpec.parseAll(command.specs)
        keyspace.reply.writeSetHeader(specs.count)
        for spec in specs { writeKeySpec(spec) }
        keyspace.reply.writeArrayHeader(command.subcommands.count)
        for subcommand in command.subcommands { writeCommandInfo(subcommand) }
    }

    private mutating func writeSet(_ words: [String], asSimpleStrings simple: Bool) {
        keyspace.reply.writeSetHeader(words.count)
        for word in words {
            if simple { keyspace.reply.writeSimpleString(word) } else { keyspace.reply.writeBulk(word) }
        }
    }

    private mutating func writeArray(_ words: [String]) {
        keyspace.reply.writeArrayHeader(words.count)
        for word in words { keyspace.reply.writeBulk(word) }
    }

    mutating func writeMap(_ fields: [(String, Int)]) {
        keyspace.reply.writeMapHeader(fields.count)
        for (name, value) in fields {
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeInteger(value)
        }
    }

    private mutating func writeKeySpec(_ spec: KeySpec) {
        keyspace.reply.writeMapHeader(3)
        keyspace.reply.writeBulk("flags")
        writeSet(spec.flags.map(String.init), asSimpleStrings: true)
        keyspace.reply.writeBulk("begin_search")
        keyspace.reply.writeMapHeader(2)
        keyspace.reply.writeBulk("type")
        let position = Int(spec.begin)
        keyspace.reply.writeBulk(position == nil ? "unknown" : "index")
        keyspace.reply.writeBulk("spec")
        writeMap(position.map { [("index", $0)] } ?? [])
        keyspace.reply.writeBulk("find_keys")
        keyspace.reply.writeMapHeader(2)
        keyspace.reply.writeBulk("type")
        let isCounted = spec.find.first == "#"
        let numbers = spec.find.drop { $0 == "#" }.split(separator: ":").map { Int($0) ?? 0 }
        keyspace.reply.writeBulk(position == nil ? "unknown" : isCounted ? "keynum" : "range")
        keyspace.reply.writeBulk("spec")
        guard numbers.count == 3, position != nil else { return keyspace.reply.writeMapHeader(0) }
        if isCounted {
            writeMap([("keynumidx", numbers[0]), ("firstkey", numbers[1]), ("keystep", numbers[2])])
        } else {
            writeMap([("lastkey", numbers[0]), ("keystep", numbers[1]), ("limit", numbers[2])])
        }
    }

    // MARK: DOCS, GETKEYS

    mutating func executeCommandDocs() {
        let names = keyspace.arguments.dropFirst(2)
        let chosen = names.isEmpty ? table.commands : names.compactMap { table.command(fullName: $0) }
        keyspace.reply.writeMapHeader(chosen.count)
        for command in chosen { writeDocumentation(command) }
    }

    private mutating func writeDocumentation(_ command: RedisCommand) {
        keyspace.reply.writeBulk(command.name)
        keyspace.reply.writeMapHeader(command.subcommands.isEmpty ? 3 : 4)
        let fields = [
            ("summary", command.summary), ("since", command.since), ("group", command.group.rawValue),
        ]
        for (name, value) in fields {
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeBulk(value)
        }
        guard !command.subcommands.isEmpty else { return }
        keyspace.reply.writeBulk("subcommands")
        keyspace.reply.writeMapHeader(command.subcommands.count)
        for subcommand in command.subcommands { writeDocumentation(subcommand) }
    }

    mutating func replyWithCommandKeys(withFlags: Bool = false) throws(RedisError) {
        let arguments = ContiguousArray(keyspace.arguments[2...])
        guard let command = table.topLevelCommand(named: arguments[0]) else {
            throw RedisError("Invalid command specified")
        }
        let called = arguments.count > 1 ? command.subcommand(arguments[1]) ?? command : command
        let specs = KeySpec.parseAll(called.specs)
        guard !specs.isEmpty else { throw RedisError("The command has no key arguments") }
        guard called.acceptsArgumentCount(arguments.count) else {
            throw RedisError("Invalid number of arguments specified for command")
        }
        var positions: [(position: Int, flags: [Substring])] = []
        for spec in specs {
            guard let found = spec.keyPositions(in: arguments) else {
                throw RedisError("Invalid arguments specified for command")
            }
            let flags = spec.flags.contains("variable_flags") ? called.keyFlags(of: arguments) : spec.flags
            positions += found.map { ($0, flags) }
        }
        keyspace.reply.writeArrayHeader(positions.count)
        for (position, flags) in positions {
            if withFlags { keyspace.reply.writeArrayHeader(2) }
            keyspace.reply.writeBulk(arguments[position])
            if withFlags { writeSet(flags.map(String.init), asSimpleStrings: true) }
        }
    }

    // MARK: LIST

    mutating func listCommands() throws(RedisError) {
        let arguments = keyspace.arguments
        var names = table.numbered.map(\.name)
        if arguments.count > 2 {
            guard arguments.count == 5, arguments[2].equalsKeyword("filterby") else { throw .syntax }
            let value = arguments[4]
            if arguments[3].equalsKeyword("pattern") {
                let pattern = GlobPattern(value)
                names = names.filter { pattern.matches(Array($0.utf8), ignoringCase: true) }
            } else if arguments[3].equalsKeyword("aclcat") {
                names = names.filter { name in
                    table.command(fullName: ByteString(name))?.categories.split(separator: " ").contains {
                        ByteString($0) == value.lowercased
                    } ?? false
                }
            } else if arguments[3].equalsKeyword("module") {
                names = []
            } else {
                throw .syntax
            }
        }
        writeSet(names, asSimpleStrings: false)
    }

    /// Implements the HELP subcommand of the command `name`, which lists its subcommands.
    mutating func replyWithHelp(forCommand name: String) {
        guard let command = table.topLevelCommand(named: ByteString(name)) else { return }
        let lines = command.subcommands.filter { !$0.name.hasSuffix("|help") }.flatMap { subcommand in
            let word = subcommand.name.drop { $0 != "|" }.dropFirst()
            return [word.uppercased(), "    " + subcommand.summary + "."]
        }
        let first = "\(name.uppercased()) <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
        keyspace.reply.writeArrayHeader(lines.count + 3)
        for line in [first] + lines + ["HELP", "    Prints this help."] {
            keyspace.reply.writeSimpleString(line)
        }
    }
}

extension RedisCommand {
    /// The key flags of this call of SET or BITFIELD, which depend on its arguments.
    func keyFlags(of arguments: ContiguousArray<ByteString>) -> [Substring] {
        let words = arguments.dropFirst(name == "set" ? 3 : 2)
        let writes = name == "set" || words.contains { $0.equalsKeyword("set") || $0.equalsKeyword("incrby") }
        let reads = name != "set" || words.contains { $0.equalsKeyword("get") }
        return !writes ? ["RO", "access"] : reads ? ["RW", "access", "update"] : ["OW", "update"]
    }
}
