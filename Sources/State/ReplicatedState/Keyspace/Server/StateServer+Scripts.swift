// EVAL and related commands (Redis's eval.c). The sidecar supplies the script engine; this file has the command handling around it.

import Primitives

/// An interpreter for scripts. Calls are synchronous: they return when the script has finished or was stopped.
package protocol ScriptEngine: AnyObject {
    /// Returns nil if the script can be run, and otherwise Redis's error message without its error code.
    func validationError(of script: ByteString) -> String?

    /// Runs a library's code, and returns the functions that the code registers, or the error.
    func loadLibrary(_ library: ByteString, code: ByteString) -> LibraryLoadResult

    /// Runs a script, and returns the reply to the client, encoded in RESP `version`. `call` runs one command for the script, and
    /// returns its reply in the RESP version that the script has chosen.
    func runScript(
        _ script: ScriptSource, keys: [ByteString], arguments: [ByteString], version: UInt8,
        call: (ContiguousArray<ByteString>, _ version: UInt8) -> [UInt8]
    ) -> [UInt8]

    /// Sets the clients that will wait while the next script runs. Called with nil when that script has finished.
    func setWaitingClients(_ clients: ClientsWaitingForScript?)
}

extension ScriptEngine {
    package func setWaitingClients(_ clients: ClientsWaitingForScript?) {}
}

package enum ScriptSource {
    case text(ByteString)
    case function(ByteString, library: ByteString, code: ByteString)
}

package enum LibraryLoadResult {
    /// The library's functions, as three words each: the name, the description prefixed with `=` (empty if none), and the
    /// comma-separated flags.
    case registered([ByteString])
    /// Loading failed with this Redis error message, which has no error code.
    case refused(String)
}

/// A cache of scripts, indexed by the SHA-1 of their text.
package struct ScriptCache {
    private var scripts: HashTable<ByteString>

    init(hash: SeededHash) { scripts = HashTable(hash: hash) }

    static func sha1Hex(_ script: ByteString) -> ByteString { ByteString(SHA.sha1(script.bytes).hex) }

    var count: Int { scripts.count }
    subscript(digest: ByteString) -> ByteString? { scripts[digest.lowercased] }
    mutating func add(_ script: ByteString, _ digest: ByteString) { scripts.set(digest, script) }
    mutating func removeAll() { scripts.removeAll() }
}

extension StateServer {
    func requireScriptEngine() throws(RedisError) -> any ScriptEngine {
        guard let engine = hooks.scriptEngine else {
            throw RedisError("scripting is not available on this server")
        }
        return engine
    }

    mutating func executeEVAL(isReadOnly: Bool) throws(RedisError) {
        let engine = try requireScriptEngine()
        let script = keyspace.arguments[1]
        let digest = ScriptCache.sha1Hex(script)
        if scripts[digest] == nil {
            _ = try ScriptShebang(script)
            if let problem = engine.validationError(of: script) { throw RedisError(problem) }
            try cacheScript(script, digest)
        }
        try runScript(.text(script), ScriptShebang(script), engine, isReadOnly)
    }

    mutating func evaluateCachedScript(isReadOnly: Bool) throws(RedisError) {
        let engine = try requireScriptEngine()
        guard let script = scripts[keyspace.arguments[1]] else {
            throw RedisError(coded: "NOSCRIPT No matching script. Please use EVAL.")
        }
        try runScript(.text(script), ScriptShebang(script), engine, isReadOnly)
    }

    private mutating func cacheScript(_ script: ByteString, _ digest: ByteString) throws(RedisError) {
        guard scripts.count < Limits.stateScriptsMaximum else {
            throw RedisError("too many scripts (limit \(Limits.stateScriptsMaximum)): use SCRIPT FLUSH")
        }
        scripts.add(script, digest)
    }

    mutating func runScript(
        _ script: ScriptSource, _ header: ScriptShebang, _ engine: any ScriptEngine, _ isReadOnly: Bool
    ) throws(RedisError) {
        let arguments = keyspace.arguments
        let count = try keyspace.integerArgument(2)
        guard count <= arguments.count - 3 else {
            throw RedisError("Number of keys can't be greater than number of args")
        }
        guard count >= 0 else { throw RedisError("Number of keys can't be negative") }
        let keys = Array(arguments[3..<3 + Int(count)])
        let rest = Array(arguments[(3 + Int(count))...])
        let scriptRun = try checkScriptAllowed(header, isReadOnly)
        let command = keyspace.command
        administration.scriptKeys = keys
        if isGuarded, let command { queueMonitorLine(command, arguments) }
        let version = keyspace.reply.version
        let mayWait = keyspace.mayWait
        let database = keyspace.selected
        keyspace.mayWait = false
        keyspace.isInScript = true
        engine.setWaitingClients(waitingClients)
        let reply = engine.runScript(script, keys: keys, arguments: rest, version: version) {
            words, version in
            runCommandFromScript(words, version, scriptRun)
        }
        engine.setWaitingClients(nil)
        keyspace.mayWait = mayWait
        keyspace.isInScript = false
        keyspace.reply.version = version
        // SELECT in a script affects only that script.
        keyspace.selected = database
        current.database = database
        keyspace.reply.bytes.append(contentsOf: reply)
        keyspace.arguments = arguments
        defer {
            administration.scriptError = nil
            administration.scriptKeys = []
        }
        guard reply.first == UInt8(ascii: "-"), let command else { return }
        statistics.calls[command.number].failed += 1
        // If the script merely passed on a command's error, that error was already counted, so don't count it again.
        let isCounted = administration.scriptError.map { reply.dropFirst().starts(with: $0.bytes) } ?? false
        if !isCounted { countError(ByteString(Array(reply.dropFirst()))) }
    }

    /// Returns the restrictions for a script with this header, or throws if it may not start now.
    private func checkScriptAllowed(_ header: ScriptShebang, _ isReadOnly: Bool) throws(RedisError)
        -> RunningScriptRestrictions
    {
        let isFull = configuration.memoryMaximum > 0 && countedMemory > configuration.memoryMaximum
        let runsWithoutMemory = header.runsWithoutMemory || header.writesNothing
        if !header.isAbsent, !header.writesNothing {
            if let writeRefusal { throw RedisError(coded: writeRefusal) }
            if isReadOnly {
                throw RedisError("Can not execute a script with write flag using *_ro command.")
            }
        }
        if !header.isAbsent, isFull, !runsWithoutMemory {
            throw RedisError(
                coded:
                    "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
            )
        }
        return RunningScriptRestrictions(
            isReadOnly: isReadOnly || header.writesNothing, isShortOfMemory: isFull && !runsWithoutMemory,
            changesBefore: keyspace.changes)
    }

    /// Runs a command for a script, and returns the command's reply instead of sending it to the client.
    private mutating func runCommandFromScript(
        _ words: ContiguousArray<ByteString>, _ version: UInt8, _ scriptRun: RunningScriptRestrictions
    ) -> [UInt8] {
        guard !words.isEmpty else {
            return Array("-ERR Please specify at least one argument for this redis lib call\r\n".utf8)
        }
        if words[0] == "redis.acl_check_cmd", words.count > 1 {
            return checkACLForScript(ContiguousArray(words[1...]))
        }
        var kept = RESPWriter()
        kept.version = version
        kept.bytesMaximum = Limits.stateScriptReplyBytesMaximum
        swap(&kept, &keyspace.reply)
        keyspace.arguments = words
        do throws(RedisError) {
            guard table.index(of: words[0]) != nil else {
                throw RedisError("Unknown Redis command called from script")
            }
            let command: RedisCommand
            do { command = try lookUpCurrentCommand() } catch {
                throw table.topLevelCommand(named: words[0]).map { !$0.acceptsArgumentCount(words.count) }
                    == true
                    ? RedisError("Wrong number of args calling Redis command from script") : error
            }
            if command.flags.contains(.noscript) {
                throw RedisError("This Redis command is not allowed from script")
            }
            guard command.modes.contains(configuration.consistency.mode) else {
                throw RedisError(
                    "\(command.name.uppercased()) is not available under `consistency: "
                        + "\(configuration.consistency.rawValue)`")
            }
            if isGuarded { try checkUserPermissions(command) }
            try checkCommandAllowedInScript(command, scriptRun)
            tick = configuration.system.clock()
            executeValidatedCommand(command)
            if keyspace.reply.isTooLong { replaceOversizedReplyWithError(startingAt: 0) }
        } catch {
            countRejectedCall(error.text)
            keyspace.reply.writeError(error.text)
        }
        swap(&kept, &keyspace.reply)
        return kept.bytes
    }

    /// Implements `redis.acl_check_cmd`: returns a RESP reply that says whether the script's user may make this call.
    private func checkACLForScript(_ words: ContiguousArray<ByteString>) -> [UInt8] {
        guard let command = table.command(forArguments: words) else {
            return Array("-ERR Invalid command passed to redis.acl_check_cmd()\r\n".utf8)
        }
        guard command.acceptsArgumentCount(words.count) else {
            return Array("-ERR Wrong number of args for redis.acl_check_cmd()\r\n".utf8)
        }
        return Array((aclDenial(for: command, words) == nil ? ":1\r\n" : ":0\r\n").utf8)
    }

    private func checkCommandAllowedInScript(_ command: RedisCommand, _ scriptRun: RunningScriptRestrictions)
        throws(RedisError)
    {
        if scriptRun.isReadOnly, !command.flags.isDisjoint(with: [.write, .mayReplicate]) {
            throw RedisError("Write commands are not allowed from read-only scripts.")
        }
        // Skip the disk and memory checks once the script has written, so that it isn't stopped halfway.
        guard keyspace.changes == scriptRun.changesBefore else { return }
        if let writeRefusal, command.flags.contains(.write) { throw RedisError(coded: writeRefusal) }
        if scriptRun.isShortOfMemory, command.flags.contains(.denyoom) { throw .noMemory }
    }

    mutating func loadScript() throws(RedisError) {
        let script = keyspace.arguments[2]
        _ = try ScriptShebang(script)
        if let problem = try requireScriptEngine().validationError(of: script) { throw RedisError(problem) }
        let digest = ScriptCache.sha1Hex(script)
        try cacheScript(script, digest)
        keyspace.reply.writeBulk(digest)
    }

    mutating func replyWhetherScriptsExist() {
        keyspace.reply.writeArrayHeader(keyspace.arguments.count - 2)
        for index in 2..<keyspace.arguments.count {
            keyspace.reply.writeInteger(scripts[keyspace.arguments[index]] == nil ? 0 : 1)
        }
    }

    mutating func flushScripts() throws(RedisError) {
        let arguments = keyspace.arguments
        guard
            arguments.count == 2
                || arguments.count == 3
                    && (arguments[2].equalsKeyword("sync") || arguments[2].equalsKeyword("async"))
        else { throw RedisError("SCRIPT FLUSH only support SYNC|ASYNC option") }
        scripts.removeAll()
        keyspace.reply.writeOK()
    }

    /// Implements SCRIPT KILL, which always fails, because a script finishes before the server runs the next command.
    mutating func killScript() throws(RedisError) {
        throw RedisError(coded: "NOTBUSY No scripts in execution right now.")
    }
}
