// FUNCTION and FCALL. Function libraries are stored as entries of the `Catalog`.

import Primitives

extension StateServer {
    private var sortedLibraries: [ScriptLibrary] {
        administration.libraries.keys.sorted().compactMap { administration.libraries[$0] }
    }

    /// Rebuilds the index of functions by name. Under eventual consistency, two replicas may each have loaded a library with the
    /// same function; the library whose name sorts first wins.
    func indexFunctions() {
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
        try run(
            .function(function.name, library: library.name, code: library.code), function.header, engine,
            isReadOnly)
    }

    // MARK: Loading

    mutating func loadLibrary() throws(RedisError) {
        let options = keyspace.arguments.dropFirst(2).dropLast()
        if let other = options.first(where: { !$0.equalsKeyword("replace") }) {
            throw RedisError("Unknown option given: ", other)
        }
        let code = keyspace.arguments[keyspace.arguments.count - 1]
        let name = try ScriptLibrary.name(of: code)
        guard !options.isEmpty || administration.libraries[name] == nil else {
            throw RedisError("Library '", name, "' already exists")
        }
        try replaceLibraries([try compileLibrary(name, code)], beside: administration.libraries)
        keyspace.reply.bulk(name)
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
        _ added: [ScriptLibrary], beside kept: [ByteString: ScriptLibrary]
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
            keyspace.setCatalogEntry(.library, library.name, nil)
        }
        for library in added { keyspace.setCatalogEntry(.library, library.name, library.words) }
        reloadChangedCatalog()
    }

    mutating func deleteLibrary() throws(RedisError) {
        var kept = administration.libraries
        guard kept.removeValue(forKey: keyspace.arguments[2]) != nil else {
            throw RedisError("Library not found")
        }
        try replaceLibraries([], beside: kept)
        keyspace.reply.ok()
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
        try replaceLibraries([], beside: [:])
        keyspace.reply.ok()
    }

    mutating func dumpFunctions() {
        keyspace.reply.bulk(DumpPayload.encode(libraries: sortedLibraries.map(\.code)))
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
            let name = try ScriptLibrary.name(of: code)
            if policy == "append" && administration.libraries[name] != nil
                || added.contains(where: { $0.name == name })
            {
                throw RedisError("Library ", name, " already exists")
            }
            added.append(try compileLibrary(name, code))
        }
        try replaceLibraries(added, beside: policy == "flush" ? [:] : administration.libraries)
        keyspace.reply.ok()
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
        keyspace.reply.array(libraries.count)
        for library in libraries {
            keyspace.reply.map(hasCode ? 4 : 3)
            for word in ["library_name", library.name, "engine", "LUA", "functions"] {
                keyspace.reply.bulk(word)
            }
            keyspace.reply.array(library.functions.count)
            for function in library.functions { describe(function) }
            if hasCode { for word in ["library_code", library.code] { keyspace.reply.bulk(word) } }
        }
    }

    private mutating func describe(_ function: ScriptLibrary.Function) {
        keyspace.reply.map(3)
        for word in ["name", function.name, "description"] { keyspace.reply.bulk(word) }
        if let text = function.description { keyspace.reply.bulk(text) } else { keyspace.reply.null() }
        keyspace.reply.bulk("flags")
        keyspace.reply.set(function.flags.count)
        for flag in function.flags { keyspace.reply.simple(flag.text) }
    }

    /// Implements FUNCTION STATS. `running_script` is always null, because no function runs concurrently with another command.
    mutating func countFunctions() {
        keyspace.reply.map(2)
        keyspace.reply.bulk("running_script")
        keyspace.reply.null()
        keyspace.reply.bulk("engines")
        keyspace.reply.map(1)
        keyspace.reply.bulk("LUA")
        writeMap([
            ("libraries_count", administration.libraries.count),
            ("functions_count", administration.functions.count),
        ])
    }
}

extension Limits {
    package static let stateLibrariesMaximum = 1_024
}
