/// The table of all supported Redis commands, with lookup by name.
struct CommandTable: Sendable {
    /// The top-level commands, in the order of their definitions.
    let commands: [RedisCommand]
    /// Each command, followed by its subcommands.
    let numbered: [RedisCommand]
    /// An open-addressing hash table of names. Each slot is an index into `commands`, or -1 if empty.
    private let slots: [Int16]

    static let standard = CommandTable(
        Array(
            [
                generic, strings, bitmaps, hyperLogLogs, hashes, lists, sets, sortedSets, transactions,
                pubsub,
                connection, [users], server, observers, scripting, functions, streams, clusters, geo, mesh,
            ].joined()))

    private init(_ commands: [RedisCommand]) {
        self.commands = commands
        numbered = commands.flatMap { [$0] + $0.subcommands }
        for (number, command) in numbered.enumerated() { command.number = number }
        var slots = [Int16](repeating: -1, count: 1024)
        for (index, command) in commands.enumerated() {
            var slot = CommandTable.hashSlot(forName: Array(command.name.utf8))
            while slots[slot] >= 0 { slot = (slot + 1) & 1023 }
            slots[slot] = Int16(index)
        }
        self.slots = slots
    }

    @inline(__always)
    private static func hashSlot(forName name: [UInt8]) -> Int {
        var hash: UInt32 = 2_166_136_261
        for byte in name { hash = (hash ^ UInt32(ByteString.lowercased(byte))) &* 16_777_619 }
        return Int((hash ^ hash >> 15) & 1023)
    }

    /// Returns the index of the command named `name`, ignoring case.
    func index(of name: ByteString) -> Int? {
        guard name.count <= 32 else { return nil }
        let name = name.bytes
        var slot = CommandTable.hashSlot(forName: name)
        while slots[slot] >= 0 {
            let index = Int(slots[slot])
            if CommandTable.equalsIgnoringCase(name, commands[index].name) { return index }
            slot = (slot + 1) & 1023
        }
        return nil
    }

    func topLevelCommand(named name: ByteString) -> RedisCommand? { index(of: name).map { commands[$0] } }

    /// Returns the command or subcommand with a full name such as `get` or `config|get`.
    func command(fullName name: ByteString) -> RedisCommand? {
        let parts = name.bytes.split(separator: UInt8(ascii: "|"), omittingEmptySubsequences: false)
        guard let first = parts.first, let command = topLevelCommand(named: ByteString(Array(first))) else {
            return nil
        }
        guard parts.count > 1 else { return command }
        return parts.count == 2 ? command.subcommand(ByteString(Array(parts[1]))) : nil
    }

    /// Returns the command or subcommand that a call names, without validating its other arguments.
    func command(forArguments words: ContiguousArray<ByteString>) -> RedisCommand? {
        guard let command = topLevelCommand(named: words[0]) else { return nil }
        return command.subcommands.isEmpty || words.count == 1 ? command : command.subcommand(words[1])
    }

    private static func equalsIgnoringCase(_ bytes: [UInt8], _ name: String) -> Bool {
        var index = 0
        for unit in name.utf8 {
            guard index < bytes.count, ByteString.lowercased(bytes[index]) == unit else { return false }
            index += 1
        }
        return index == bytes.count
    }
}
