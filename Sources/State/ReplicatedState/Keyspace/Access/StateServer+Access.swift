// Access control: authentication, permission checks, and the effect of changed users on their connections.
//
// Theory of operation
//
//   Users are entries of the catalog, so every replica has them. A connection stores only its user's name, and each call is
//   checked against the user's current rules: when it arrives, again in EXEC, and in scripts.
//
//   A new or lagging replica may not know yet that the default user was disabled or given a password. So a connection that gave
//   no password loses its access when that update arrives. Only the connection that made the change keeps its access.
//
//   With strong consistency, the leader checks the calls that it runs. A call is forwarded with the prefix `MESH.AS name`,
//   which a leader of release 0.1.0 rejects. The default user's calls have no prefix while that user's ACL is unmodified. Calls
//   without that prefix run as the default user without a password.

import Primitives

extension StateServer {
    /// Returns the user named `name`, or nil if there is none.
    func user(named name: ByteString) -> ACLUser? {
        guard name == ACLUser.defaultName else { return administration.users[name] }
        var user = administration.users[name] ?? .unrestricted
        if let password = configuration.password { user.requirePassword(password) }
        return user
    }

    private var isDefaultUserPasswordless: Bool {
        administration.users[ACLUser.defaultName]?.allowsPasswordlessLogin ?? true
    }

    /// Whether a new connection can run commands without AUTH.
    var allowsUnauthenticatedAccess: Bool { configuration.password == nil && isDefaultUserPasswordless }

    // MARK: Authentication

    mutating func executeAUTH() throws(RedisError) {
        let arguments = keyspace.arguments
        guard arguments.count <= 3 else { throw .syntax }
        if arguments.count == 2, user(named: ACLUser.defaultName)?.needsNoPassword == true {
            throw RedisError(
                "AUTH <password> called without any password configured for the default user. Are you sure "
                    + "your configuration is correct?")
        }
        let name = arguments.count == 3 ? arguments[1] : ACLUser.defaultName
        try authenticate(user: name, password: arguments[arguments.count - 1])
        keyspace.reply.writeOK()
    }

    mutating func authenticate(user name: ByteString, password: ByteString) throws(RedisError) {
        // Check an unknown name against an empty user, so that the check takes about the same time.
        guard (user(named: name) ?? ACLUser()).acceptsPassword(password) else {
            logDenial(ACLDenial(reason: .auth, object: "AUTH"), forUser: name)
            throw RedisError(coded: "WRONGPASS invalid username-password pair or user is disabled.")
        }
        current.user = name
        current.isAuthenticated = true
        current.hasSignedIn = name != ACLUser.defaultName || !isDefaultUserPasswordless
    }

    /// Keeps `client` authenticated after it has changed its own user with ACL SETUSER. `words` is the command that has just succeeded.
    func keepAuthenticatedAfterOwnSETUSER(_ client: StateClient, command words: ContiguousArray<ByteString>) {
        guard words.count > 2, words[0].equalsKeyword("acl"), words[1].equalsKeyword("setuser"),
            words[2] == client.user
        else { return }
        client.isAuthenticated = true
        client.hasSignedIn = true
    }

    // MARK: Permission checks

    /// Returns the reason why the current connection may not make this call, or nil if it may.
    func aclDenial(for command: RedisCommand, _ words: ContiguousArray<ByteString>) -> ACLDenial? {
        if let user = administration.users[current.user] { return user.denial(of: command, words) }
        return current.user == ACLUser.defaultName ? nil : ACLUser().denial(of: command, words)
    }

    /// Throws unless the current user may make the call in `keyspace.arguments`. The error text differs in scripts and in EXEC.
    mutating func checkUserPermissions(_ command: RedisCommand, isInExec: Bool = false) throws(RedisError) {
        guard let denial = aclDenial(for: command, keyspace.arguments) else { return }
        logDenial(denial, forUser: current.user, isInExec: isInExec)
        if let option = denial.sortOption {
            throw RedisError("\(option) option of SORT denied due to insufficient ACL permissions.")
        }
        let isCommand = denial.reason == .command
        let kind = denial.reason.rawValue
        if keyspace.isInScript {
            throw RedisError(
                "The user executing the script can't "
                    + (isCommand
                        ? "run this command or subcommand"
                        : denial.reason == .key
                            ? "access at least one of the keys mentioned in the command arguments"
                            : "publish to the channel mentioned in the command"))
        }
        let deed =
            isCommand ? "run the '\(command.name)' command" : "access one of the \(kind)s used as arguments"
        throw RedisError(
            coded: "NOPERM " + (isInExec ? "the rules have changed since the command was queued: " : "")
                + "this user has no permissions to " + deed)
    }

    /// Records a denial for ACL LOG, which merges similar denials within a minute.
    private mutating func logDenial(_ denial: ACLDenial, forUser name: ByteString, isInExec: Bool = false) {
        func truncatedForLog(_ word: ByteString) -> ByteString { ByteString(Array(word.bytes.prefix(1024))) }
        var entry = ACLLogEntry(
            reason: denial.reason,
            context: keyspace.isInScript ? "lua" : isInExec || current.isInTransaction ? "multi" : "toplevel",
            object: truncatedForLog(denial.object), user: truncatedForLog(name), time: now.monotonic,
            client: current.clientListLine(now: now, unreadBytes: 0))
        let same = administration.denials.prefix(10).firstIndex {
            ($0.reason, $0.context, $0.object, $0.user) == (
                entry.reason, entry.context, entry.object, entry.user
            )
                && now.monotonic - $0.time <= .seconds(60)
        }
        if let same { entry.count += administration.denials.remove(at: same).count }
        administration.denials = Array(
            ([entry] + administration.denials).prefix(integerSetting("acllog-max-len")))
    }

    // MARK: Changes to users and function libraries

    /// Reloads the ACL users and function libraries whose stored definitions have changed. If a user has changed, rechecks the
    /// access of the open connections.
    mutating func reloadChangedUsersAndLibraries() {
        var hasUsers = false
        var hasLibraries = false
        for key in keyspace.catalog.changed {
            guard let (kind, name) = UserAndFunctionCatalog.parseKey(key) else { continue }
            let words = keyspace.catalog.entries[key].map(UserAndFunctionCatalog.decodeWords)
            switch kind {
            case .user:
                hasUsers = true
                administration.users[name] = words.map(ACLUser.init(stored:))
            case .library:
                hasLibraries = true
                administration.libraries[name] = words.flatMap { ScriptLibrary(name, stored: $0) }
            }
        }
        keyspace.catalog.changed = []
        if hasLibraries { rebuildFunctionIndex() }
        guard hasUsers else { return }
        for id in clients.keys.sorted() { if let client = clients[id] { closeIfAccessRevoked(client) } }
        refreshPerCommandCheckFlags()
    }

    /// Closes a connection whose user was deleted, or whose subscriptions or MONITOR are no longer allowed. Also closes a
    /// connection that is waiting for data and is no longer authenticated.
    private mutating func closeIfAccessRevoked(_ client: StateClient) {
        guard let user = administration.users[client.user] else {
            if client.user != ACLUser.defaultName { closeAfterOutput(client) }
            return
        }
        if !client.hasSignedIn, !user.allowsPasswordlessLogin { client.isAuthenticated = false }
        let listens =
            client.subscriptions > 0 || client.isMonitor || client.blocked != nil || client.tracking != nil
        let isRefused =
            client.channels.contains { name in
                !user.selectors.contains {
                    $0.allowsChannel(ShardChannelNaming.shardChannelName(of: name) ?? name, isPattern: false)
                }
            }
            || client.patterns.contains { name in
                !user.selectors.contains { $0.allowsChannel(name, isPattern: true) }
            }
            || client.isMonitor
                && table.topLevelCommand(named: "monitor").flatMap { user.denial(of: $0, ["monitor"]) } != nil
        if isRefused || listens && !client.isAuthenticated { closeAfterOutput(client) }
    }

    // MARK: Forwarding the user to the Raft leader

    private static let signature: ByteString = "MESH.AS"

    /// Prefixes each call with `MESH.AS` and the client's user name. The name is empty if the client hasn't signed in. Calls by
    /// the default user get no prefix while that user's ACL is unmodified.
    func addingUserPrefix(to calls: ForwardedCalls, for client: StateClient) -> ForwardedCalls {
        guard client.user != ACLUser.defaultName || administration.users[client.user] != nil else {
            return calls
        }
        let head = [StateServer.signature, client.hasSignedIn ? client.user : .empty]
        return calls.mapCommands { head + $0 }
    }

    /// Reads the user name from the `MESH.AS` prefix, and assigns that user to `guest`, the internal client that runs forwarded
    /// calls. Returns the calls without the prefix.
    mutating func applyAndStripUserPrefix(_ calls: ForwardedCalls) -> ForwardedCalls {
        let first =
            calls.calls.first.flatMap { $0.transaction == nil ? $0.words : $0.transaction?.first } ?? []
        let isSigned = first.count > 2 && first[0] == StateServer.signature
        if isSigned, first[1].count > 0 {
            (guest.user, guest.isAuthenticated) = (first[1], user(named: first[1]) != nil)
        } else {
            (guest.user, guest.isAuthenticated) = (
                ACLUser.defaultName, !isGuarded || isDefaultUserPasswordless
            )
        }
        return isSigned ? calls.mapCommands { $0.count > 2 ? Array($0.dropFirst(2)) : $0 } : calls
    }
}

extension ForwardedCalls {
    fileprivate func mapCommands(_ change: ([ByteString]) -> [ByteString]) -> ForwardedCalls {
        var changed = self
        for (index, call) in calls.enumerated() {
            changed.calls[index].transaction = call.transaction?.map(change)
            if call.transaction == nil { changed.calls[index].words = change(call.words) }
        }
        return changed
    }
}

struct ACLLogEntry {
    let reason: ACLDenial.Reason
    let context: String
    let object: ByteString
    let user: ByteString
    let time: MonotonicTime
    let client: String
    var count = 1
}
