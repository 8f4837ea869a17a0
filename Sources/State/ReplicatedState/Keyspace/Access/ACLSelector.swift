// A Redis ACL selector: a set of allowed commands, with the keys and channels that they may access.

import Primitives

struct ACLSelector {
    struct KeyPattern {
        let pattern: ByteString
        var reads: Bool
        var writes: Bool

        var rule: ByteString {
            ByteString(Array((reads && writes ? "~" : reads ? "%R~" : "%W~").utf8) + pattern.bytes)
        }
    }

    private(set) var keys: [KeyPattern] = []
    private(set) var channels: [ByteString] = []
    /// The command rules in order, beginning with `+@all` or `-@all`. The rules are stored rather than the commands that they
    /// allow, so that a rule for a category also covers commands that a later release adds to the category.
    private(set) var commandRules: [String] = ["-@all"]
    /// Whether the rules allow each command, indexed by command number.
    private var allowed = [Bool](repeating: false, count: CommandTable.standard.numbered.count)
    /// Commands that are allowed with certain first arguments only: `select|0`.
    private var firstArguments: [Int: [ByteString]] = [:]

    static let categories = [
        "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog",
        "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection",
        "transaction", "scripting",
    ]

    /// The commands of each category.
    static let members: [String: [RedisCommand]] = {
        var members: [String: [RedisCommand]] = [:]
        for command in CommandTable.standard.numbered {
            for name in command.categories.split(separator: " ") {
                members[String(name), default: []].append(command)
            }
        }
        return members
    }()

    private static let keySpecs = CommandTable.standard.numbered.map { KeySpec.parseAll($0.specs) }

    private var hasAllKeys: Bool { keys.contains { $0.pattern == "*" && $0.reads && $0.writes } }
    private var hasAllChannels: Bool { channels == ["*"] }

    /// The rules that recreate this selector.
    var rules: [ByteString] {
        keys.map(\.rule) + (hasAllChannels ? [] : ["resetchannels"]) + channelRules
            + commandRules.map { ByteString($0) }
    }

    var channelRules: [ByteString] { channels.map { ByteString([UInt8(ascii: "&")] + $0.bytes) } }

    // MARK: Rules

    mutating func applyRule(_ rule: ByteString) throws(ACLRuleError) {
        let rest = ByteString(Array(rule.bytes.dropFirst()))
        switch (rule.lowercased.text, Unicode.Scalar(rule.first ?? 0)) {
        case ("allkeys", _), ("~*", _): keys = [KeyPattern(pattern: "*", reads: true, writes: true)]
        case ("resetkeys", _): keys = []
        case ("allchannels", _), ("&*", _): channels = ["*"]
        case ("resetchannels", _): channels = []
        case ("allcommands", _): try addCommandRule("+@all")
        case ("nocommands", _): try addCommandRule("-@all")
        case (_, "~"), (_, "%"): try addKeyPatternRule(rule.bytes[...])
        case (_, "&"):
            guard !hasAllChannels else { throw .after("channels") }
            guard rest.isValidACLWord else { throw .syntax }
            if !channels.contains(rest) { channels.append(rest) }
        case (let text, "+"), (let text, "-"): try addCommandRule(text)
        default: throw .syntax
        }
    }

    private mutating func addKeyPatternRule(_ rule: ArraySlice<UInt8>) throws(ACLRuleError) {
        guard !hasAllKeys else { throw .after("keys") }
        guard let tilde = rule.firstIndex(of: UInt8(ascii: "~")) else { throw .syntax }
        let letters = tilde == 0 ? "rw" : ByteString(Array(rule[1..<tilde])).lowercased.text
        let pattern = ByteString(Array(rule[(tilde + 1)...]))
        guard !letters.isEmpty, letters.allSatisfy({ $0 == "r" || $0 == "w" }), pattern.isValidACLWord else {
            throw .syntax
        }
        let index = keys.firstIndex { $0.pattern == pattern } ?? keys.count
        if index == keys.count { keys.append(KeyPattern(pattern: pattern, reads: false, writes: false)) }
        if letters.contains("r") { keys[index].reads = true }
        if letters.contains("w") { keys[index].writes = true }
        if hasAllKeys { keys = [keys[index]] }
    }

    private mutating func addCommandRule(_ rule: String) throws(ACLRuleError) {
        let name = String(rule.dropFirst())
        // The new rule overrides earlier rules for the same name and its subcommands.
        let kept = commandRules.filter { $0.dropFirst() != name && !$0.dropFirst().hasPrefix(name + "|") }
        if name != "@all", kept.count < commandRules.count {
            commandRules = kept
            for earlier in kept { _ = try applyCommandRule(earlier) }
        }
        let before = (allowed, firstArguments)
        let mayMatter = try applyCommandRule(rule)
        if name == "@all" {
            commandRules = [rule]
        } else if mayMatter || before != (allowed, firstArguments) {
            commandRules.append(rule)
        }
    }

    /// Applies one command rule, such as `+get` or `-@admin`, to `allowed` and `firstArguments`.
    ///
    /// - Returns: true if the rule should be stored even if it changes nothing in this release, because it could affect commands
    ///   that a later mesh release adds.
    private mutating func applyCommandRule(_ rule: String) throws(ACLRuleError) -> Bool {
        let allows = rule.hasPrefix("+")
        let name = String(rule.dropFirst())
        let table = CommandTable.standard
        if name == "@all" {
            setCommands(table.numbered, allowed: allows)
            return false
        }
        if name.hasPrefix("@") {
            guard let members = ACLSelector.members[String(name.dropFirst())] else { throw .unknown }
            setCommands(members, allowed: allows)
            return commandRules[0].hasPrefix("+") != allows
        }
        if let command = table.command(fullName: ByteString(name)) {
            setCommands([command] + command.subcommands, allowed: allows)
            return false
        }
        // Accept redis-server commands that aren't implemented here, so that rules written for redis-server still load.
        if UnsupportedRedisCommands.includes(name) { return true }
        guard allows, let bar = name.lastIndex(of: "|"),
            let command = table.command(fullName: ByteString(name[..<bar])),
            command.subcommands.isEmpty
        else { throw .unknown }
        if command.name.contains("|") { throw .firstOfSubcommand }
        let argument = ByteString(name[bar...].dropFirst())
        guard argument.count > 0, argument.isValidACLWord else { throw .syntax }
        if !allowed[command.number] { firstArguments[command.number, default: []].append(argument) }
        return false
    }

    private mutating func setCommands(_ commands: [RedisCommand], allowed allows: Bool) {
        for command in commands {
            allowed[command.number] = allows
            firstArguments[command.number] = nil
        }
    }

    // MARK: Permission checks

    /// Returns the reason why this selector denies the call, or nil if it allows the call.
    func denial(of command: RedisCommand, _ words: ContiguousArray<ByteString>) -> ACLDenial? {
        if !allowed[command.number], !command.flags.contains(.noAuth) {
            guard words.count > 1, firstArguments[command.number]?.contains(words[1].lowercased) == true
            else { return ACLDenial(reason: .command, object: ByteString(command.name)) }
        }
        if command.group == .pubsub { return channelDenial(of: command, words) }
        return hasAllKeys ? nil : keyDenial(of: command, words)
    }

    private func keyDenial(of command: RedisCommand, _ words: ContiguousArray<ByteString>) -> ACLDenial? {
        for spec in ACLSelector.keySpecs[command.number] {
            let flags = spec.flags.contains("variable_flags") ? command.keyFlags(of: words) : spec.flags
            let reads = flags.contains("access")
            let writes = flags.contains { $0 == "insert" || $0 == "update" || $0 == "delete" }
            for position in spec.possibleKeyPositions(in: words) {
                let isAllowed = keys.contains {
                    (!reads || $0.reads) && (!writes || $0.writes)
                        && ($0.pattern == "*" || GlobPattern($0.pattern).matches(words[position]))
                }
                if !isAllowed {
                    return ACLDenial(reason: .key, object: words[position], position: position)
                }
            }
        }
        // The BY and GET patterns of SORT can read any key, so they need read access to all keys.
        guard command.name.hasPrefix("sort"), !keys.contains(where: { $0.pattern == "*" && $0.reads }) else {
            return nil
        }
        for index in words.indices.dropFirst(3) where words[index].bytes.contains(UInt8(ascii: "*")) {
            guard words[index - 1].equalsKeyword("by") || words[index - 1].equalsKeyword("get") else {
                continue
            }
            let option = words[index - 1].text.uppercased()
            return ACLDenial(reason: .key, object: words[index], position: index, sortOption: option)
        }
        return nil
    }

    private func channelDenial(of command: RedisCommand, _ words: ContiguousArray<ByteString>)
        -> ACLDenial?
    {
        let positions: Range<Int>
        switch command.name {
        case "publish", "spublish": positions = 1..<2
        case "subscribe", "ssubscribe", "psubscribe": positions = 1..<words.count
        default: return nil
        }
        let position = positions.first { !allowsChannel(words[$0], isPattern: command.name == "psubscribe") }
        return position.map { ACLDenial(reason: .channel, object: words[$0], position: $0) }
    }

    /// Returns whether `channel` is allowed. A pattern subscription is allowed only if it literally equals one of the user's
    /// patterns, or all channels are allowed.
    func allowsChannel(_ channel: ByteString, isPattern: Bool) -> Bool {
        hasAllChannels || channels.contains { isPattern ? $0 == channel : GlobPattern($0).matches(channel) }
    }
}

/// The reason why the ACL rules don't allow a user to run a command.
struct ACLDenial {
    enum Reason: String {
        case command, key, channel, auth
    }

    let reason: Reason
    /// The name of the command, key or channel.
    let object: ByteString
    /// The index of the denied key or channel in the call's arguments.
    var position = 0
    var sortOption: String?
}

enum ACLRuleError: Error {
    case syntax, unknown, firstOfSubcommand, noSuchPassword, badHash
    /// A rule has added a pattern although the pattern `*` already matches everything. The value is the kind of pattern: `keys`
    /// or `channels`.
    case after(String)

    var text: String {
        switch self {
        case .syntax: "Syntax error"
        case .unknown: "Unknown command or category name in ACL"
        case .firstOfSubcommand: "Allowing first-arg of a subcommand is not supported"
        case .noSuchPassword: "The password you are trying to remove from the user does not exist"
        case .badHash:
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
        case .after(let kind):
            "Adding a pattern after the * pattern (or the 'all\(kind)' flag) is not valid and does not have any "
                + "effect. Try 'reset\(kind)' to start with an empty list of "
                + (kind == "keys" ? "patterns" : kind)
        }
    }
}

extension ByteString {
    /// Whether the string has neither white space nor a zero byte, so that it is a single word in an ACL rule.
    var isValidACLWord: Bool { !bytes.contains { $0 == 0 || $0 == 32 || 9...13 ~= $0 } }
}

extension KeySpec {
    /// Returns the index of every argument that the command might treat as a key. A keyword can also be the value of another
    /// option, so the arguments after each of its occurrences are included.
    fileprivate func possibleKeyPositions(in words: ContiguousArray<ByteString>) -> [Int] {
        let parts = begin.split(separator: ":")
        guard parts.count == 2, let start = Int(parts[1]) else { return keyPositions(in: words) ?? [] }
        let keyword = ByteString(parts[0]).lowercased
        let isHalved = find.hasSuffix(":2")
        var found: [Int] = []
        for index in words.indices.dropFirst(max(start, 1)) where words[index].lowercased == keyword {
            if isHalved, (words.count - index) % 2 == 0 { continue }
            var spec = self
            spec.begin = Substring(String(index + 1))
            found += spec.keyPositions(in: words) ?? []
            // Give up and return all arguments, so that the work stays linear however often the keyword occurs.
            if found.count > 2 * words.count { return Array(words.indices.dropFirst()) }
        }
        return found
    }
}
