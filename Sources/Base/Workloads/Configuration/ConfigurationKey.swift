// A key of a workload's configuration, with all its metadata.
//
// Theory of operation
//
//   `ConfigurationKey.all` is the single table of keys. A key's row determines how its value is parsed from the config file and
//   from its flag, its text in `--print-config` and `--help`, its shell completion, how a reload handles it, and its line in
//   docs/reference/config.md. To add a key, add a row there, and a property of `WorkloadConfiguration` with its field in the
//   canonical encoding.
//
//   The core modules don't depend on YAML. A row parses strings, and returns values that the command-line layer formats as YAML.

import Primitives

package struct ConfigurationKey: Sendable {
    /// The syntax of a value in the config file.
    package enum ValueSyntax: Sendable {
        /// `mesh: 1`, which every file begins with.
        case schema
        case workload
        case namespace
        /// A command, as a list of arguments.
        case command
        /// A single string.
        case text
        /// A list of strings.
        case texts
        /// Key-value pairs of strings: `{A: b}` or `[A=b]`.
        case pairs
        /// A list of ports: `8080`, `8080/udp` or `{port: 8080, protocol: udp}`.
        case ports
        /// A list of callers: `client`, `client:8080` or `{from: client, ports: [8080]}`.
        case callers
        /// A list of published ports: `443:8443`, or `{port: 443, to: 8443}`.
        case publications
        /// A list of sites: `app.example.com`, or `{name: app.example.com, port: 8080}`.
        case sites
        /// A list of channels: `orders.*`, or `{channels: orders.*, to: billing}`.
        case channels
        /// A health check: a string, a command's arguments, or `{test: …, interval: 10s}`.
        case health
        /// A map from program names to either a command or `{command: …, folder: …}`.
        case programs
    }

    /// How a changed value is handled while the workload runs.
    package enum ReloadBehavior: Sendable {
        /// `mesh reload` applies the value to the running workload.
        case live
        /// Changing the value requires a restart, and a reload rejects the change.
        case fixed
        /// The next start applies the value, and a reload ignores it.
        case atNextStart
        /// The value is for the runner, the process that starts and restarts workloads. A change takes effect through `mesh
        /// apply`; `mesh-launch` ignores most such values.
        case ofKeeping
    }

    /// A key's equivalent on the command line of mesh-launch.
    package struct CommandLineFlag: Sendable {
        package let name: String
        /// The flag's argument, as the help shows it.
        package let value: String
        package let help: String
        /// The allowed values, if the flag takes only a fixed set.
        package let words: [String]

        package init(_ name: String, _ value: String, _ help: String, words: [String] = []) {
            self.name = name
            self.value = value
            self.help = help
            self.words = words
        }
    }

    package typealias ValueParser =
        @Sendable (String, WorkloadNameContext, inout WorkloadConfiguration) throws(ConfigurationError) ->
        Void

    package let name: String
    package let form: ValueSyntax
    package let change: ReloadBehavior
    package let flag: CommandLineFlag?
    /// An example value as written in the config file; for a list, normally one entry.
    package let example: String
    /// The key's description in docs/reference/config.md.
    package let explanation: String

    /// Parses a string into the configuration, either as the key's single value or as one more entry of its list.
    package let read: ValueParser
    package let value: @Sendable (WorkloadConfiguration) -> ConfigurationValue
    package let differs: @Sendable (WorkloadConfiguration, WorkloadConfiguration) -> Bool
    /// Copies the key's value from the first configuration to the second.
    package let copy: @Sendable (WorkloadConfiguration, inout WorkloadConfiguration) -> Void
    /// Merges this key's value from the first argument into the second, `inout` configuration. For a list, adds the entries that
    /// the second configuration lacks, which may replace some of its own.
    package let extend: @Sendable (WorkloadConfiguration, inout WorkloadConfiguration) -> Void

    /// Whether the key is omitted from a generated config unless it is set. Hosts that run release 0.2.0 need this, because they
    /// reject a deployment order whose config has a key that they don't know.
    package private(set) var isWrittenOnlyIfSet = false

    package var isList: Bool {
        switch form {
        case .texts, .pairs, .ports, .callers, .publications, .sites, .channels, .programs: true
        case .schema, .workload, .namespace, .command, .text, .health: false
        }
    }

    /// The separator inside a list entry: `=` in `TZ=UTC`, `:` in `db:5432`.
    package var entrySeparator: String { example.first { "=:".contains($0) } == "=" ? "=" : ":" }

    /// Whether the key's values contain workload names that may include a trust domain.
    package var containsWorkloadNames: Bool { name == "calls" || form == .callers || form == .channels }

    package static func named(_ name: String) -> ConfigurationKey? { all.first { $0.name == name } }
}

/// The context in which a configuration's names are resolved.
package struct WorkloadNameContext: Sendable {
    package let namespace: String
    /// The workload's own trust domain, if known.
    package let trustDomain: String?

    package init(namespace: String, trustDomain: String?) {
        self.namespace = namespace
        self.trustDomain = trustDomain
    }
}

/// A key's value in a form that is independent of the output format.
package indirect enum ConfigurationValue: Sendable {
    case text(String)
    case list([ConfigurationValue])
    case fields([(name: String, value: ConfigurationValue)])
}

// MARK: - Constructing table rows

extension ConfigurationKey {
    package var requiresRestart: Bool { change == .fixed || change == .atNextStart }

    typealias Field<Value> = any WritableKeyPath<WorkloadConfiguration, Value> & Sendable

    /// Creates a key whose value is `true`, `false` or `auto`. `auto` is stored as nil, and leaves the decision to mesh.
    static func optionalBooleanKey(
        _ name: String, _ field: Field<Bool?>, _ change: ReloadBehavior, _ explanation: String
    )
        -> ConfigurationKey
    {
        let key: ConfigurationKey = singleValueKey(
            name, field, change, example: "true", explanation,
            value: { .text($0.map { $0 ? "true" : "false" } ?? "auto") },
            read: { (text, _) throws(ConfigurationError) in
                text.lowercased() == "auto" ? nil : try ConfigurationGrammar.parseBooleanValue(text, of: name)
            })
        return key.writtenOnlyIfSet
    }

    /// The same key, omitted from a printed config while the key has its default value.
    var writtenOnlyIfSet: ConfigurationKey {
        var key: ConfigurationKey = self
        key.isWrittenOnlyIfSet = true
        return key
    }

    /// Creates a key with a single value. If the key's flag is given twice, the later value wins.
    static func singleValueKey<Value: Equatable & Sendable>(
        _ name: String, _ field: Field<Value>, form: ValueSyntax = .text, _ change: ReloadBehavior,
        _ flag: CommandLineFlag? = nil,
        example: String, _ explanation: String, value: @escaping @Sendable (Value) -> ConfigurationValue,
        read: @escaping @Sendable (String, WorkloadNameContext) throws(ConfigurationError) -> Value
    ) -> ConfigurationKey {
        ConfigurationKey(
            name: name, form: form, change: change, flag: flag, example: example, explanation: explanation,
            read: { (text, names, configuration) throws(ConfigurationError) in
                configuration[keyPath: field] = try read(text, names)
            },
            value: { value($0[keyPath: field]) },
            differs: { $0[keyPath: field] != $1[keyPath: field] },
            copy: { $1[keyPath: field] = $0[keyPath: field] },
            extend: { $1[keyPath: field] = $0[keyPath: field] })
    }

    /// Creates a key with a list of entries, each parsed from one string.
    ///
    /// - Parameters:
    ///   - none: a keyword that means an empty list.
    ///   - replaces: returns whether an entry from a flag replaces an entry from the file.
    static func listKey<Entry: Equatable & Sendable>(
        _ name: String, _ field: Field<[Entry]>, form: ValueSyntax = .texts, _ change: ReloadBehavior,
        _ flag: CommandLineFlag? = nil,
        example: String, _ explanation: String, none: String? = nil,
        value: @escaping @Sendable (Entry) -> ConfigurationValue,
        replaces: @escaping @Sendable (Entry, Entry) -> Bool = { _, _ in false },
        read: @escaping @Sendable (String, WorkloadNameContext) throws(ConfigurationError) -> Entry
    ) -> ConfigurationKey {
        ConfigurationKey(
            name: name, form: form, change: change, flag: flag, example: example, explanation: explanation,
            read: { (text, names, configuration) throws(ConfigurationError) in
                if let none, text.lowercased() == none { return }
                configuration[keyPath: field].append(try read(text, names))
            },
            value: { .list($0[keyPath: field].map(value)) },
            differs: { $0[keyPath: field] != $1[keyPath: field] },
            copy: { $1[keyPath: field] = $0[keyPath: field] },
            extend: { additions, configuration in
                for entry in additions[keyPath: field] {
                    configuration[keyPath: field].removeAll { replaces(entry, $0) }
                    if !configuration[keyPath: field].contains(entry) {
                        configuration[keyPath: field].append(entry)
                    }
                }
            })
    }
}
