// Compiles a config file to a `WorkloadConfiguration`, or reports its first 20 errors.

import Applications
import HostSupport
import Identity
import Orders
import Primitives
import Workloads

/// A compiled configuration, and the keys that its file sets explicitly. All other keys have their defaults.
package struct CompiledConfiguration {
    @Boxed package private(set) var configuration: WorkloadConfiguration
    package let keys: Set<String>
    /// Warnings about valid entries that may not mean what their author thinks.
    package let notes: [ConfigurationProblem]
    /// The line number of each `egress` entry.
    package let egressLines: [Int]
    /// The line number of the `schedule` key's first entry, or 1 if there is none.
    package let scheduleLine: Int
}

package struct ConfigurationCompiler {
    /// This host's trust domain, if known.
    private let trustDomain: String?
    private var namespace = "default"
    private var named: Set<String> = []
    private var problems: [ConfigurationProblem] = []
    private var notes: [ConfigurationProblem] = []
    /// The line numbers of each key's entries, used to locate the problems that `contradictions()` finds.
    private var lines: [String: [Int]] = [:]

    /// Compiles a workload's config file.
    ///
    /// - Parameters:
    ///   - bytes: the file's content.
    ///   - file: the file's name, for error messages.
    ///   - trustDomain: this host's trust domain. Without it, three-part names are rejected.
    package static func compile(
        _ bytes: [UInt8], file: String, trustDomain: String? = nil
    ) throws(ConfigurationFailure) -> CompiledConfiguration {
        try TextFileNormalizer.parseRetryingWithASCIISpaces(bytes) { (bytes) throws(ConfigurationFailure) in
            var compiler = ConfigurationCompiler(trustDomain: trustDomain)
            let configuration = compiler.parseConfiguration(bytes)
            guard let configuration, compiler.problems.isEmpty else {
                let sorted = compiler.problems.sorted { $0.line < $1.line }
                throw ConfigurationFailure(file: file, problems: Array(sorted.prefix(20)))
            }
            return CompiledConfiguration(
                configuration: configuration, keys: compiler.named, notes: compiler.notes,
                egressLines: compiler.lines["egress"] ?? [],
                scheduleLine: compiler.lines["schedule"]?.first ?? 1)
        }
    }

    private init(trustDomain: String?) { self.trustDomain = trustDomain }

    private mutating func parseConfiguration(_ bytes: [UInt8]) -> WorkloadConfiguration? {
        do throws(ConfigurationProblem) {
            let root = try YAMLDocument.parse(bytes)
            guard case .mapping(let pairs) = root.content else {
                throw ConfigurationProblem(
                    line: root.line,
                    "the file must contain a mapping, but contains "
                        + "\(root.isNull ? "no value" : root.errorDescription)",
                    fix: "start with \"mesh: 1\", then one key per line")
            }
            return try parseConfiguration(pairs, line: root.line)
        } catch {
            problems.append(error)
            return nil
        }
    }

    private mutating func parseConfiguration(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], line: Int
    ) throws(ConfigurationProblem) -> WorkloadConfiguration? {
        if ConfigurationFileKind(pairs) == .node {
            throw ConfigurationProblem(
                line: line, "the file has no workload key, and looks like a node config",
                fix: "use it with mesh-node, or add \"workload: NAME\" and remove seeds")
        }
        if let key = pairs.first(where: { $0.key.text == "alerts" })?.key {
            throw ConfigurationProblem(
                line: key.line, "alerts apply to the whole domain, not to a workload",
                fix: ConfigurationCompiler.alertsAdvice)
        }
        var values = try valuesByKey(
            pairs, knownKeys: ConfigurationKey.all.map(\.name), context: "a config file")
        try ConfigurationCompiler.checkSchemaVersion(firstEntry: pairs.first, line: line)
        named = Set(values.keys)
        values["mesh"] = nil
        if let value = values.removeValue(forKey: "namespace") {
            recordingProblems { () throws(ConfigurationProblem) in
                let text = try ConfigurationCompiler.requireString(value, "namespace")
                return try value.attachingLineToErrors { () throws(ConfigurationError) in
                    try ConfigurationGrammar.parseNamespace(text)
                }
            }.map { namespace = $0 }
        }
        guard let named = values.removeValue(forKey: "workload") else {
            problems.append(
                ConfigurationProblem(line: line, "the workload has no name", fix: "add \"workload: NAME\""))
            return nil
        }
        let own = namespace
        let workload = recordingProblems { () throws(ConfigurationProblem) in
            let name = try ConfigurationCompiler.requireString(named, "workload")
            return try named.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseWorkloadName(namespace: own, name: name)
            }
        }
        // If the name is invalid, continue with a placeholder, so that errors in the other keys are reported too.
        guard let stand = workload ?? (try? WorkloadName(namespace: "default", name: "unnamed")) else {
            return nil
        }
        var configuration = WorkloadConfiguration(workload: stand)
        for key in ConfigurationKey.all {
            if let value = values[key.name] { applyKey(&configuration, key, value) }
        }
        if !self.named.contains("ready"), configuration.programs.contains(where: { $0.readiness != nil }) {
            configuration.readiness = .programs
        }
        problems += configuration.contradictions().map { problem(for: $0, fallbackLine: line) }
        notes += configuration.warnings().map { problem(for: $0, fallbackLine: line) }
        return configuration
    }

    /// Converts a validation error into a `ConfigurationProblem` with the line number of the offending entry.
    ///
    /// - Parameter line: the line of the file's first key, used if the error belongs to no entry.
    private func problem(
        for contradiction: WorkloadConfiguration.ValidationIssue, fallbackLine line: Int
    ) -> ConfigurationProblem {
        let lines = lines[contradiction.key] ?? []
        return ConfigurationProblem(
            line: lines.indices.contains(contradiction.index) ? lines[contradiction.index] : line,
            contradiction.error)
    }

    package static func checkSchemaVersion(
        firstEntry first: (key: YAMLValue, value: YAMLValue)?, line: Int
    ) throws(ConfigurationProblem) {
        guard let first, case .text("mesh", _) = first.key.content else {
            throw ConfigurationProblem(
                line: line, "the file doesn't start with a schema version",
                fix: "make \"mesh: 1\" its first key")
        }
        guard case .text("1", _) = first.value.content else {
            throw ConfigurationProblem(
                line: first.value.line, "unknown schema version mesh: \(first.value.errorDescription)",
                fix: "write \"mesh: 1\", or use a newer mesh")
        }
    }

    private mutating func applyKey(
        _ configuration: inout WorkloadConfiguration, _ key: ConfigurationKey, _ value: YAMLValue
    ) {
        let names = WorkloadNameContext(namespace: namespace, trustDomain: trustDomain)
        switch key.form {
        // These keys were already read, before all others.
        case .schema, .workload, .namespace: break
        case .command:
            let words = parseCommandWords(value, key.name)
            if key.name == "command" {
                configuration.command = words
            } else {
                configuration.image.entrypoint = words
            }
        case .text:
            let text = recordingProblems { () throws(ConfigurationProblem) -> String in
                let text = try ConfigurationCompiler.requireString(value, key.name)
                try value.attachingLineToErrors { () throws(ConfigurationError) in
                    try key.read(text, names, &configuration)
                }
                return text
            }
            lines[key.name] = [value.line]
            if let text { noteUnexpandedSyntax(in: text, of: key, line: value.line) }
        case .health:
            recordingProblems { () throws(ConfigurationProblem) in
                if key.name == "ready" {
                    let word = value.text?.lowercased()
                    configuration.readiness =
                        word == "health"
                        ? .healthy
                        : word == "programs"
                            ? .programs : try ConfigurationCompiler.parseHealthCheck(value).map { .check($0) }
                } else {
                    configuration.health = try ConfigurationCompiler.parseHealthCheck(value)
                }
            }
        case .programs:
            for (name, program) in programEntries(value) {
                recordingProblems { () throws(ConfigurationProblem) in
                    configuration.programs.append(try ConfigurationCompiler.parseProgram(name, program))
                }
                lines[key.name, default: []].append(name.line)
            }
        case .pairs:
            let texts = recordingProblems { () throws(ConfigurationProblem) in
                try ConfigurationCompiler.parseNameValuePairs(value, key.name)
            }
            for (text, line) in texts ?? [] {
                recordingProblems { () throws(ConfigurationProblem) in
                    try YAMLValue(content: .text(text, isPlain: false), line: line).attachingLineToErrors {
                        () throws(ConfigurationError) in try key.read(text, names, &configuration)
                    }
                }
                lines[key.name, default: []].append(line)
            }
        case .texts, .ports, .callers, .publications, .sites, .channels:
            for item in ConfigurationCompiler.mergingHostNameEntries(
                listEntries(of: value, for: key), of: key)
            {
                let entry: Void? = recordingProblems { () throws(ConfigurationProblem) in
                    try ConfigurationCompiler.addListEntry(item, of: key, names, to: &configuration)
                }
                if entry != nil { lines[key.name, default: []].append(item.line) }
            }
        }
    }

    private mutating func noteUnexpandedSyntax(in text: String, of key: ConfigurationKey, line: Int) {
        if let what = ShellSyntaxDetector.firstVariableReference(in: text)
            ?? TextFileNormalizer.unusualCharacterDescription(in: text)
        {
            notes.append(
                ConfigurationProblem(
                    line: line, "\(key.name) contains \(what), which isn't expanded",
                    fix: "use a literal value"))
        }
    }

    private static func mergingHostNameEntries(_ items: [YAMLValue], of key: ConfigurationKey) -> [YAMLValue]
    {
        let texts: [String] = key.mergingHostNamesIntoOneEntry(items.compactMap(\.text))
        guard items.allSatisfy({ $0.text != nil }), texts.count < items.count else { return items }
        return texts.map { YAMLValue(content: .text($0, isPlain: false), line: items[0].line) }
    }

    /// Parses one entry of a list-valued key, and adds it to `configuration`.
    private static func addListEntry(
        _ item: YAMLValue, of key: ConfigurationKey, _ names: WorkloadNameContext,
        to configuration: inout WorkloadConfiguration
    ) throws(ConfigurationProblem) {
        switch (key.form, item.content) {
        case (.ports, .mapping(let pairs)):
            if let range = try portRangeString(pairs) {
                return try item.attachingLineToErrors { () throws(ConfigurationError) in
                    try key.read(range, names, &configuration)
                }
            }
            let (port, target, http) = try parseServesEntry(pairs, line: item.line)
            configuration.serves.append(port)
            if let http { configuration.httpPorts[port] = http }
            for (key, value) in pairs where try requireString(key, "a key") == "balance" {
                let choice: String = try requireString(value, "balance")
                try value.attachingLineToErrors { () throws(ConfigurationError) in
                    try configuration.setBalancing(choice, of: port)
                }
            }
            if let target, target != port.port { configuration.targets[port] = target }
        case (.callers, .mapping(let pairs)) where !item.isNameAndPort:
            configuration.accepts.append(try parseAcceptsEntry(pairs, line: item.line, names))
        case (.channels, .mapping(let pairs)):
            let text = try channelEntryString(pairs, key, line: item.line)
            try item.attachingLineToErrors { () throws(ConfigurationError) in
                try key.read(text, names, &configuration)
            }
        case (.sites, .mapping(let pairs)):
            let text = try siteEntryString(pairs)
            try item.attachingLineToErrors { () throws(ConfigurationError) in
                try key.read(text, names, &configuration)
            }
        case (.publications, .mapping(let pairs)):
            let text = try publishEntryString(pairs, line: item.line)
            try item.attachingLineToErrors { () throws(ConfigurationError) in
                try key.read(text, names, &configuration)
            }
        default:
            let text = try requireString(item, key.name)
            try item.attachingLineToErrors { () throws(ConfigurationError) in
                try key.read(text, names, &configuration)
            }
        }
    }

    package static let alertsAdvice =
        "move them to a separate file with only \"mesh: 1\" and alerts:, and run mesh apply on it"

    package static func readFile(
        _ file: String, atMost maximum: Int = Limits.configurationBytesMaximum
    ) throws(ConfigurationFailure) -> [UInt8] {
        do throws(CommandError) {
            // Reading one extra byte distinguishes a file at the limit from a longer one.
            let limit = maximum + 1
            return file == "-"
                ? try FileContent.readStandardInput(atMost: limit) : try FileContent.read(file, atMost: limit)
        } catch {
            let problem = ConfigurationProblem(line: 1, error.what, fix: error.fix)
            throw ConfigurationFailure(file: file, problems: [problem])
        }
    }
}

// MARK: - Reading lists and mappings

extension ConfigurationCompiler {
    /// Records the problem and returns nil if `body` fails.
    @discardableResult
    private mutating func recordingProblems<T>(_ body: () throws(ConfigurationProblem) -> T) -> T? {
        do {
            return try body()
        } catch {
            problems.append(error)
            return nil
        }
    }

    /// Returns the entries of a list. A single value without brackets is treated as a list of one.
    private mutating func listEntries(of value: YAMLValue, for key: ConfigurationKey) -> [YAMLValue] {
        if case .list(let items) = value.content { return items }
        // Ports and names contain no spaces, so a value with spaces is probably several entries without list brackets.
        if let text = value.text, !value.isNull {
            let words = text.split { $0 == " " || $0 == "," }
            guard text.contains(" "), words.count > 1 else { return [value] }
            problems.append(
                ConfigurationProblem(
                    line: value.line, "\(key.name) must be a list, not the string \"\(text.prefix(80))\"",
                    fix: "write the list [\(words.joined(separator: ", "))]"))
            return []
        }
        guard value.isNull else { return [value] }
        problems.append(
            ConfigurationProblem(
                line: value.line, "\(key.name) must be a list, but has no value",
                fix:
                    "write \(key.name): [\(ConfigYAMLWriter.scalarText(key.example))], or \(key.name): [] for none"
            ))
        return []
    }

    /// Returns the entries of `programs`, which is a mapping or a list of mappings.
    private mutating func programEntries(_ value: YAMLValue) -> [(key: YAMLValue, value: YAMLValue)] {
        switch value.content {
        case .mapping(let pairs): return pairs
        case .list(let items): return items.flatMap { programEntries($0) }
        case .text:
            problems.append(
                ConfigurationProblem(
                    line: value.line, "programs must map names to programs, but is \(value.errorDescription)",
                    fix: "write {worker: [python3, worker.py]}"))
            return []
        }
    }

    /// Returns the values of the known keys, and records a problem for each unknown key.
    private mutating func valuesByKey(
        _ pairs: [(key: YAMLValue, value: YAMLValue)], knownKeys known: [String], context what: String
    ) throws(ConfigurationProblem) -> [String: YAMLValue] {
        var values: [String: YAMLValue] = [:]
        for pair in pairs {
            recordingProblems { () throws(ConfigurationProblem) in
                try ConfigurationCompiler.valuesByUniqueKey([pair], knownKeys: known, context: what)
            }.map { values.merge($0) { first, _ in first } }
        }
        return values
    }

    private mutating func parseCommandWords(_ value: YAMLValue, _ key: String) -> [String] {
        if case .text(let text, _) = value.content, !value.isNull {
            let words = SpellingSuggestions.splitCommandLine(text).map(ConfigYAMLWriter.scalarText)
            problems.append(
                ConfigurationProblem(
                    line: value.line, "\(key) must be a list, not the string \"\(text.prefix(80))\"",
                    fix: "write the list [\(words.joined(separator: ", "))]"))
            return []
        }
        guard case .list(let items) = value.content else {
            problems.append(
                ConfigurationProblem(
                    line: value.line, "\(key) is \(value.errorDescription), not a list",
                    fix: "write \(key): [nginx, -c, /etc/nginx/web.conf]"))
            return []
        }
        var words: [(word: String, line: Int)] = []
        for item in items {
            recordingProblems { () throws(ConfigurationProblem) in
                let word = try ConfigurationCompiler.requireString(
                    item, key, allowsEmpty: !words.isEmpty || key == "entrypoint")
                guard !word.utf8.contains(0) else {
                    throw ConfigurationProblem(
                        line: item.line, "an argument of \(key) contains a NUL byte", fix: "remove it")
                }
                return word
            }.map { words.append(($0, item.line)) }
        }
        // Don't warn about shell syntax in an image's `command`, whose words are arguments to the entrypoint, often a shell.
        if key == "entrypoint" || !named.contains("image") {
            notes += ShellSyntaxDetector.warnings(command: words)
        }
        return words.map(\.word)
    }
}
