// Parses the `programs:` key of a config file.

import HostSupport
import Identity
import Workloads

extension ConfigurationCompiler {
    /// Parses a program given as `worker: python3 worker.py`, `worker: [python3, worker.py]` or `worker: {command: …}`.
    static func parseProgram(
        _ name: YAMLValue, _ value: YAMLValue
    ) throws(ConfigurationProblem) -> WorkloadProgram {
        let label = try requireString(name, "programs")
        let checked = try name.attachingLineToErrors { () throws(ConfigurationError) in
            try ConfigurationGrammar.validateProgramName(label)
        }
        guard case .mapping(let pairs) = value.content else {
            return WorkloadProgram(name: checked, command: try parseProgramCommand(value, of: checked))
        }
        let known = ["command", "environment", "folder", "restart", "needs", "helper", "health", "ready"]
        let values = try valuesByUniqueKey(
            pairs, knownKeys: known + WorkloadProgram.imageKeys, context: "the program \(checked)")
        guard values["command"] != nil || values["image"] != nil else {
            throw ConfigurationProblem(
                line: value.line, "the program \(checked) has no command",
                fix: "add command: [PROGRAM, ARGUMENT]")
        }
        var program = WorkloadProgram(name: checked, command: [])
        if let given = values["command"] { program.command = try parseProgramCommand(given, of: checked) }
        try readImageSettings(values, of: value, into: &program)
        for item in values["needs"].map(listItemsOrSingleValue) ?? [] {
            let text = try requireString(item, "needs")
            program.needs.append(
                try item.attachingLineToErrors { () throws(ConfigurationError) in
                    try WorkloadProgram.ProgramDependency(parsing: text)
                })
        }
        if let value = values["helper"] { program.isHelper = try parseBoolean(value, "helper") }
        if let variables = values["environment"] { program.environment = try parseEnvironment(variables) }
        program.directory = try values["folder"].map { (value) throws(ConfigurationProblem) in
            try requireString(value, "folder")
        }
        if let value = values["restart"] {
            let word = try requireString(value, "restart")
            program.restart = try value.attachingLineToErrors { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseRestartPolicy(word)
            }
        }
        if let value = values["health"] { program.health = try parseHealthCheck(value) }
        if let value = values["ready"] {
            let isHealth = value.text?.lowercased() == "health"
            program.readiness = isHealth ? program.health : try parseHealthCheck(value)
            program.readiness?.restarts = false
        }
        return program
    }

    /// Returns the entries of a list, or a single value as a list of one.
    private static func listItemsOrSingleValue(_ value: YAMLValue) -> [YAMLValue] {
        if case .list(let items) = value.content { items } else { [value] }
    }

    /// Reads a program's image settings, using the parsers of the workload-level keys with the same names.
    private static func readImageSettings(
        _ values: [String: YAMLValue], of program: YAMLValue, into result: inout WorkloadProgram
    ) throws(ConfigurationProblem) {
        guard let place = try? WorkloadName(namespace: "default", name: "program") else { return }
        var own = WorkloadConfiguration(workload: place)
        let names = WorkloadNameContext(namespace: "default", trustDomain: nil)
        for name in WorkloadProgram.imageKeys {
            guard let value = values[name], let key = ConfigurationKey.named(name) else { continue }
            guard values["image"] != nil else {
                throw ConfigurationProblem(
                    line: value.line, "\(name) requires the program to have its own image",
                    fix: "add image: NAME to the program, or remove \(name)")
            }
            for item in listItemsOrSingleValue(value) {
                let text = try requireString(item, name, allowsEmpty: name == "entrypoint")
                try item.attachingLineToErrors { () throws(ConfigurationError) in
                    try key.read(text, names, &own)
                }
            }
        }
        result.image = own.image
        result.user = own.user
    }

    private static func parseProgramCommand(_ value: YAMLValue, of name: String) throws(ConfigurationProblem)
        -> [String]
    {
        var words: [String] = []
        if case .list(let items) = value.content {
            for item in items { words.append(try requireString(item, name, allowsEmpty: !words.isEmpty)) }
        } else {
            words = ConfigurationGrammar.commandArguments(from: try requireString(value, name))
        }
        guard !words.isEmpty, !words.contains(where: { $0.utf8.contains(0) }) else {
            throw ConfigurationProblem(
                line: value.line, "the command of \(name) is \(words.isEmpty ? "empty" : "not valid text")",
                fix: "write [PROGRAM, ARGUMENT]")
        }
        return words
    }

    private static func parseEnvironment(_ value: YAMLValue) throws(ConfigurationProblem) -> [String] {
        var variables: [String] = []
        for (text, line) in try parseNameValuePairs(value, "environment") {
            guard let variable = try? ConfigurationGrammar.parseEnvironmentVariable(text) else {
                throw ConfigurationProblem(
                    line: line, "\"\(text)\" is not a valid environment variable",
                    fix: "write {NAME: value}")
            }
            variables.append(variable)
        }
        return variables
    }

    /// Parses `{NAME: value}` or Docker's list form `[NAME=value]`, and returns `NAME=value` strings with their line numbers.
    static func parseNameValuePairs(
        _ value: YAMLValue, _ key: String
    ) throws(ConfigurationProblem) -> [(text: String, line: Int)] {
        var texts: [(text: String, line: Int)] = []
        switch value.content {
        case .mapping(let pairs):
            for (name, value) in pairs {
                let text = value.isNull ? "" : try requireString(value, key, allowsEmpty: true)
                texts.append(("\(try ConfigurationCompiler.requireString(name, key))=\(text)", name.line))
            }
        case .list(let items): for item in items { texts.append((try requireString(item, key), item.line)) }
        case .text: texts.append((try requireString(value, key), value.line))
        }
        return texts
    }
}
