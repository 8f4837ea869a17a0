// FUNCTION and FCALL. Function libraries are stored as entries of the `UserAndFunctionCatalog`.

import Primitives

extension StateServer {
    private var sortedLibraries: [ScriptLibrary] {
        administration.libraries.keys.sorted().compactMap { administration.libraries[$0] }
    }

    /// Rebuilds the index of functions by name. Under eventual consistency, two replicas may each have loaded a library with the
    /// same function; the library whose name sorts first wins.
    func rebuildFunctionIndex() {
        administration.functions = [:]
        for library in sortedLibraries.reversed() {
            for function in library.functions {
                administration.functions[function.name.lowercased] = (library, function)
            }
        }
    }

    mutating func callFunction(isReadOnly: Bool) throws(RedisError) {
        let engine = try requireScriptEngine()
        guard let (library, function) = administration.functions[keyspace.arguments[1].lowercased] else {
            throw RedisError("Function not found")
        }
        guard keyspace.arguments[2].integer != nil else { throw RedisError("Bad number of keys provided") }
        try runScript(
            .function(function.name, library: library.name, code: library.code), function.header, engine,
            isReadOnly)
    }

    // MARK: Loading

    mutating func executeFunctionLoad() throws(RedisError) {
        let options = keyspace.arguments.dropFirst(2).dropLast()
        if let other = options.first(where: { !$0.equalsKeyword("replace") }) {
            throw RedisError("Unknown option given: ", other)
        }
        let code = keyspace.arguments[keyspace.arguments.count - 1]
        let name = try ScriptLibrary.parseLibraryName(from: code)
        guard !options.isEmpty || administration.libraries[name] == nil else {
            throw RedisError("Library '", name, "' already exists")
        }
        try replaceLibraries(adding: [try compileLibrary(name, code)], keeping: administration.libraries)
        keyspace.reply.writeBulk(name)
    }

    private func compileLibrary(_ name: ByteString, _ code: ByteString) throws(RedisError) -> ScriptLibrary {
        switch try requireScriptEngine().loadLibrary(name, code: code) {
        case .refused(let problem): throw RedisError(problem)
        case .registered(let words):
            guard !words.isEmpty, let library = ScriptLibrary(name, stored: [code] + words) else {
                throw RedisError("No functions registered")
            }
            return library
        }
    }

    /// Replaces all libraries with `added` and `kept`. Changes nothing if it throws.
    private mutating func replaceLibraries(
        adding added: [ScriptLibrary], keeping kept: [ByteString: ScriptLibrary]
    ) throws(RedisError) {
        var all = kept
        for library in added { all[library.name] = nil }
        var taken = Set(all.values.flatMap { $0.functions.map(\.name.lowercased) })
        for library in added {
            if let twice = library.functions.first(where: { !taken.insert($0.name.lowercased).inserted }) {
                throw RedisError("Function ", twice.name, " already exists")
            }
            all[library.name] = library
        }
        guard added.isEmpty || all.count <= Limits.stateLibrariesMaximum else {
            throw RedisError(
                "too many libraries (limit \(Limits.stateLibrariesMaximum)): use FUNCTION DELETE")
        }
        for library in sortedLibraries where all[library.name] == nil {
            keyspace.setAndRecordCatalogEntry(kind: .library, name: library.name, words: nil)
        }
        for library in added {
            keyspace.setAndRecordCatalogEntry(kind: .library, name: library.name, words: library.words)
        }
        reloadChangedUsersAndLibraries()
    }

    mutating func executeFunctionDelete() throws(RedisError) {
        var kept = administration.libraries
        guard kept.removeValue(forKey: keyspace.arguments[2]) != nil else {
            throw RedisError("Library not found")
        }
        try replaceLibraries(adding: [], keeping: kept)
        keyspace.reply.writeOK()
    }

    mutating func flushFunctions() throws(RedisError) {
        try checkArgumentCount(atMost: 3)
        guard
            keyspace.arguments.dropFirst(2).allSatisfy({
                $0.equalsKeyword("sync") || $0.equalsKeyword("async")
            })
        else {
            throw RedisError("FUNCTION FLUSH only supports SYNC|ASYNC option")
        }
        try replaceLibraries(adding: [], keeping: [:])
        keyspace.reply.writeOK()
    }

    mutating func dumpFunctions() {
        keyspace.reply.writeBulk(DumpPayload.encode(libraries: sortedLibraries.map(\.code)))
    }

    mutating func restoreFunctions() throws(RedisError) {
        try checkArgumentCount(atMost: 4)
        let policy = keyspace.arguments.count == 4 ? keyspace.arguments[3].lowercased.text : "append"
        guard ["append", "replace", "flush"].contains(policy) else {
            throw RedisError("Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
        }
        let payload = keyspace.arguments[2]
        guard DumpPayload.hasValidFooter(payload) else {
            throw RedisError("DUMP payload version or checksum are wrong")
        }
        guard let codes = try? DumpPayload.decodeLibraries(payload, limits: keyspace.settings) else {
            throw RedisError(
                "the payload must contain only libraries, at most \(Limits.stateLibrariesMaximum)")
        }
        var added: [ScriptLibrary] = []
        for code in codes {
            let name = try ScriptLibrary.parseLibraryName(from: code)
            if policy == "append" && administration.libraries[name] != nil
                || added.contains(where: { $0.name == name })
            {
                throw RedisError("Library ", name, " already exists")
            }
            added.append(try compileLibrary(name, code))
        }
        try replaceLibraries(adding: added, keeping: policy == "flush" ? [:] : administration.libraries)
        keyspace.reply.writeOK()
    }

    // MARK: Listing functions

    mutating func listFunctions() throws(RedisError) {
        var words = keyspace.arguments.dropFirst(2)
        var hasCode = false
        var pattern: GlobPattern?
        while let word = words.popFirst() {
            if !hasCode, word.equalsKeyword("withcode") {
                hasCode = true
            } else if pattern == nil, word.equalsKeyword("libraryname") {
                guard let name = words.popFirst() else {
                    throw RedisError("library name argument was not given")
                }
                pattern = GlobPattern(name)
            } else {
                throw RedisError("Unknown argument ", word)
            }
        }
        let libraries = sortedLibraries.filter { pattern?.matches($0.name.bytes, ignoringCase: true) ?? true }
        keyspace.reply.writeArrayHeader(libraries.count)
        for library in libraries {
            keyspace.reply.writeMapHeader(hasCode ? 4 : 3)
            for word in ["library_name", library.name, "engine", "LUA", "functions"] {
                keyspace.reply.writeBulk(word)
            }
            keyspace.reply.writeArrayHeader(library.functions.count)
            for function in library.functions { writeFunctionInfo(function) }
            if hasCode { for word in ["library_code", library.code] { keyspace.reply.writeBulk(word) } }
        }
    }

    private mutating func writeFunctionInfo(_ function: ScriptLibrary.Function) {
        keyspace.reply.writeMapHeader(3)
        for word in ["name", function.name, "description"] { keyspace.reply.writeBulk(word) }
        if let text = function.description {
            keyspace.reply.writeBulk(text)
        } else {
            keyspace.reply.writeNull()
        }
        keyspace.reply.writeBulk("flags")
        keyspace.reply.writeSetHeader(function.flags.count)
        for flag in function.flags { keyspace.reply.writeSimpleString(flag.text) }
    }

    /// Implements FUNCTION STATS. `running_script` is always null, because no function runs concurrently with another command.
    mutating func executeFunctionStats() {
        keyspace.reply.writeMapHeader(2)
        keyspace.reply.writeBulk("running_script")
        keyspace.reply.writeNull()
        keyspace.reply.writeBulk("engines")
        keyspace.reply.writeMapHeader(1)
        keyspace.reply.writeBulk("LUA")
        writeMap([
            ("libraries_count", administration.libraries.count),
            ("functions_count", administration.functions.count),
        ])
    }
}

extension Limits {
    package static let stateLibrariesMaximum = 1_024
}
