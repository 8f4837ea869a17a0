// The subcommands of ACL.

import Primitives

extension StateServer {
    private var userNames: [ByteString] {
        Set(administration.users.keys).union([ACLUser.defaultName]).sorted()
    }

    mutating func replyWithCurrentUser() { keyspace.reply.writeBulk(current.user) }

    mutating func listUsers(withRules: Bool) {
        replyWithArray(
            userNames.map {
                withRules ? (["user", $0] + (user(named: $0)?.rules ?? [])).joinedWithSpaces : $0
            })
    }

    mutating func replyWithArray(_ words: [ByteString]) {
        keyspace.reply.writeArrayHeader(words.count)
        for word in words { keyspace.reply.writeBulk(word) }
    }

    mutating func executeACLSetUser() throws(RedisError) {
        let name = keyspace.arguments[2]
        let words = keyspace.arguments[3...]
        guard name.isValidACLWord else {
            throw RedisError("Usernames can't contain spaces or null characters")
        }
        guard 1...256 ~= name.count else { throw RedisError("a user name must be 1 to 256 bytes long") }
        let isDefault = name == ACLUser.defaultName
        let tooLong = RedisError("a user's rules cannot exceed \(Limits.stateUserRulesBytesMaximum) bytes")
        guard Array(words).joinedWithSpaces.count <= Limits.stateUserRulesBytesMaximum else { throw tooLong }
        guard administration.users[name] != nil || administration.users.count < Limits.stateUsersMaximum
        else {
            throw RedisError("too many users (limit \(Limits.stateUsersMaximum)): use ACL DELUSER")
        }
        var user = administration.users[name] ?? (isDefault ? .unrestricted : ACLUser())
        try user.applyRules(words)
        let rules = user.rules
        guard rules.joinedWithSpaces.count <= Limits.stateUserRulesBytesMaximum else { throw tooLong }
        keyspace.setAndRecordCatalogEntry(
            kind: .user, name: name, words: isDefault && rules == ACLUser.unrestricted.rules ? nil : rules)
        keepAuthenticatedAfterOwnSETUSER(current, command: keyspace.arguments)
        reloadChangedUsersAndLibraries()
        keyspace.reply.writeOK()
    }

    mutating func executeACLDelUser() throws(RedisError) {
        let names = Set(keyspace.arguments[2...])
        if names.contains(ACLUser.defaultName) {
            throw RedisError("The 'default' user cannot be removed")
        }
        let known = names.filter { administration.users[$0] != nil }.sorted()
        for name in known { keyspace.setAndRecordCatalogEntry(kind: .user, name: name, words: nil) }
        reloadChangedUsersAndLibraries()
        keyspace.reply.writeInteger(known.count)
    }

    mutating func executeACLGetUser() {
        guard let user = user(named: keyspace.arguments[2]) else { return keyspace.reply.writeNull() }
        keyspace.reply.writeMapHeader(6)
        keyspace.reply.writeBulk("flags")
        keyspace.reply.writeSetHeader(user.flags.count)
        for flag in user.flags { keyspace.reply.writeBulk(flag) }
        keyspace.reply.writeBulk("passwords")
        replyWithArray(user.passwords)
        writeACLSelectorToReply(user.selectors[0])
        keyspace.reply.writeBulk("selectors")
        keyspace.reply.writeArrayHeader(user.selectors.count - 1)
        for selector in user.selectors.dropFirst() {
            keyspace.reply.writeMapHeader(3)
            writeACLSelectorToReply(selector)
        }
    }

    private mutating func writeACLSelectorToReply(_ selector: ACLSelector) {
        let fields: [(String, [ByteString])] = [
            ("commands", selector.commandRules.map { ByteString($0) }), ("keys", selector.keys.map(\.rule)),
            ("channels", selector.channelRules),
        ]
        for (name, rules) in fields {
            keyspace.reply.writeBulk(name)
            keyspace.reply.writeBulk(rules.joinedWithSpaces)
        }
    }

    mutating func listACLCategories() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        guard keyspace.arguments.count == 3 else {
            return replyWithArray(ACLSelector.categories.map { ByteString($0) })
        }
        guard let members = ACLSelector.members[keyspace.arguments[2].lowercased.text] else {
            throw RedisError("Unknown category '", keyspace.arguments[2], "'")
        }
        replyWithArray(members.map { ByteString($0.name) })
    }

    mutating func executeACLDryRun() throws(RedisError) {
        let name = keyspace.arguments[2]
        let words = ContiguousArray(keyspace.arguments[3...])
        guard let user = user(named: name) else { throw RedisError("User '", name, "' not found") }
        guard let command = table.command(forArguments: words) else {
            throw RedisError("Command '", words[0], "' not found")
        }
        guard command.acceptsArgumentCount(words.count) else { throw .wrongArgumentCount(command.name) }
        guard let denial = user.denial(of: command, words) else { return keyspace.reply.writeOK() }
        let action = denial.reason == .command ? "run" : "access"
        keyspace.reply.writeBulk(
            "This user has no permissions to \(action) the '\(denial.object.text)' \(denial.reason)")
    }

    mutating func executeACLGenPass() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        let bits = keyspace.arguments.count == 3 ? try keyspace.integerArgument(2) : 256
        guard 1...4096 ~= bits else {
            throw RedisError(
                "ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096"
            )
        }
        guard let next = configuration.system.secretNumber else {
            throw RedisError("this server has no source of random numbers")
        }
        keyspace.reply.writeBulk(ByteString((0..<(bits + 3) / 4).map { _ in Hex.digit(UInt8(next() & 15)) }))
    }

    mutating func executeACLLog() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        var count: Int64 = 10
        if keyspace.arguments.count == 3 {
            if keyspace.arguments[2].equalsKeyword("reset") {
                administration.denials = []
                return keyspace.reply.writeOK()
            }
            count = max(try keyspace.integerArgument(2), 0)
        }
        let entries = administration.denials.prefix(Int(count))
        keyspace.reply.writeArrayHeader(entries.count)
        for entry in entries {
            keyspace.reply.writeMapHeader(7)
            keyspace.reply.writeBulk("count")
            keyspace.reply.writeInteger(entry.count)
            let words: [ByteString] = [
                "reason", ByteString(entry.reason.rawValue), "context", ByteString(entry.context), "object",
                entry.object, "username", entry.user, "age-seconds",
            ]
            for word in words { keyspace.reply.writeBulk(word) }
            keyspace.reply.writeDouble(Double((now.monotonic - entry.time).milliseconds) / 1000)
            keyspace.reply.writeBulk("client-info")
            keyspace.reply.writeBulk(entry.client)
        }
    }

    /// Rejects ACL LOAD and ACL SAVE, because users are stored with the keys rather than in a file.
    mutating func rejectACLFileCommand() throws(RedisError) {
        throw RedisError(
            "This Redis instance is not configured to use an ACL file: users are stored with the keys, at once"
        )
    }

    /// Checks the argument count of a subcommand with optional arguments.
    func checkArgumentCount(atMost count: Int) throws(RedisError) {
        guard keyspace.arguments.count > count else { return }
        throw RedisError(
            "unknown subcommand or wrong number of arguments for '", keyspace.arguments[1],
            "'. Try \(keyspace.arguments[0].text.uppercased()) HELP.")
    }
}
