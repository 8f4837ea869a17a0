// The subcommands of ACL.

import Primitives

extension StateServer {
    private var userNames: [ByteString] {
        Set(administration.users.keys).union([AccessUser.defaultName]).sorted()
    }

    mutating func whoAmI() { keyspace.reply.bulk(current.user) }

    mutating func listUsers(withRules: Bool) {
        replyWithArray(
            userNames.map { withRules ? (["user", $0] + (user($0)?.rules ?? [])).joinedWithSpaces : $0 })
    }

    mutating func replyWithArray(_ words: [ByteString]) {
        keyspace.reply.array(words.count)
        for word in words { keyspace.reply.bulk(word) }
    }

    mutating func setUser() throws(RedisError) {
        let name = keyspace.arguments[2]
        let words = keyspace.arguments[3...]
        guard name.isValidACLWord else {
            throw RedisError("Usernames can't contain spaces or null characters")
        }
        guard 1...256 ~= name.count else { throw RedisError("a user name must be 1 to 256 bytes long") }
        let isDefault = name == AccessUser.defaultName
        let tooLong = RedisError("a user's rules cannot exceed \(Limits.stateUserRulesBytesMaximum) bytes")
        guard Array(words).joinedWithSpaces.count <= Limits.stateUserRulesBytesMaximum else { throw tooLong }
        guard administration.users[name] != nil || administration.users.count < Limits.stateUsersMaximum
        else {
            throw RedisError("too many users (limit \(Limits.stateUsersMaximum)): use ACL DELUSER")
        }
        var user = administration.users[name] ?? (isDefault ? .unrestricted : AccessUser())
        try user.apply(words)
        let rules = user.rules
        guard rules.joinedWithSpaces.count <= Limits.stateUserRulesBytesMaximum else { throw tooLong }
        keyspace.setCatalogEntry(
            .user, name, isDefault && rules == AccessUser.unrestricted.rules ? nil : rules)
        keepAuthenticated(current, after: keyspace.arguments)
        reloadChangedCatalog()
        keyspace.reply.ok()
    }

    mutating func deleteUsers() throws(RedisError) {
        let names = Set(keyspace.arguments[2...])
        if names.contains(AccessUser.defaultName) {
            throw RedisError("The 'default' user cannot be removed")
        }
        let known = names.filter { administration.users[$0] != nil }.sorted()
        for name in known { keyspace.setCatalogEntry(.user, name, nil) }
        reloadChangedCatalog()
        keyspace.reply.integer(known.count)
    }

    mutating func describeUser() {
        guard let user = user(keyspace.arguments[2]) else { return keyspace.reply.null() }
        keyspace.reply.map(6)
        keyspace.reply.bulk("flags")
        keyspace.reply.set(user.flags.count)
        for flag in user.flags { keyspace.reply.bulk(flag) }
        keyspace.reply.bulk("passwords")
        replyWithArray(user.passwords)
        describe(user.selectors[0])
        keyspace.reply.bulk("selectors")
        keyspace.reply.array(user.selectors.count - 1)
        for selector in user.selectors.dropFirst() {
            keyspace.reply.map(3)
            describe(selector)
        }
    }

    private mutating func describe(_ selector: AccessSelector) {
        let fields: [(String, [ByteString])] = [
            ("commands", selector.commandRules.map { ByteString($0) }), ("keys", selector.keys.map(\.rule)),
            ("channels", selector.channelRules),
        ]
        for (name, rules) in fields {
            keyspace.reply.bulk(name)
            keyspace.reply.bulk(rules.joinedWithSpaces)
        }
    }

    mutating func listCategories() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        guard keyspace.arguments.count == 3 else {
            return replyWithArray(AccessSelector.categories.map { ByteString($0) })
        }
        guard let members = AccessSelector.members[keyspace.arguments[2].lowercased.text] else {
            throw RedisError("Unknown category '", keyspace.arguments[2], "'")
        }
        replyWithArray(members.map { ByteString($0.name) })
    }

    mutating func dryRun() throws(RedisError) {
        let name = keyspace.arguments[2]
        let words = ContiguousArray(keyspace.arguments[3...])
        guard let user = user(name) else { throw RedisError("User '", name, "' not found") }
        guard let command = table.command(calledBy: words) else {
            throw RedisError("Command '", words[0], "' not found")
        }
        guard command.acceptsArgumentCount(words.count) else { throw .wrongArgumentCount(command.name) }
        guard let denial = user.denial(of: command, words) else { return keyspace.reply.ok() }
        let action = denial.reason == .command ? "run" : "access"
        keyspace.reply.bulk(
            "This user has no permissions to \(action) the '\(denial.object.text)' \(denial.reason)")
    }

    mutating func generatePassword() throws(RedisError) {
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
        keyspace.reply.bulk(ByteString((0..<(bits + 3) / 4).map { _ in Hex.digit(UInt8(next() & 15)) }))
    }

    mutating func listDenials() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        var count: Int64 = 10
        if keyspace.arguments.count == 3 {
            if keyspace.arguments[2].equalsKeyword("reset") {
                administration.denials = []
                return keyspace.reply.ok()
            }
            count = max(try keyspace.integerArgument(2), 0)
        }
        let entries = administration.denials.prefix(Int(count))
        keyspace.reply.array(entries.count)
        for entry in entries {
            keyspace.reply.map(7)
            keyspace.reply.bulk("count")
            keyspace.reply.integer(entry.count)
            let words: [ByteString] = [
                "reason", ByteString(entry.reason.rawValue), "context", ByteString(entry.context), "object",
                entry.object, "username", entry.user, "age-seconds",
            ]
            for word in words { keyspace.reply.bulk(word) }
            keyspace.reply.double(Double((now.monotonic - entry.time).milliseconds) / 1000)
            keyspace.reply.bulk("client-info")
            keyspace.reply.bulk(entry.client)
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
