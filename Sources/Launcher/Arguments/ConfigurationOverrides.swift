// How flags complete, or stand in for, a config file.

import Identity
import Primitives
import Workloads

/// The values that flags gave. Single values override the file's; lists extend it.
package struct ConfigurationOverrides: Equatable, Sendable {
    private struct Text: Equatable, Sendable {
        let key: String
        let text: String
    }

    /// `name` or `namespace/name`.
    package private(set) var name: String?
    package private(set) var namespace: String?
    package var isBeside: Bool = false
    package var metricsPort: UInt16?
    /// The other flags in their order. They stay texts until the namespace is known that their names belong to,
    /// which may stand behind them or in the file.
    private var texts: [Text] = []

    var changesAccess: Bool { texts.contains { $0.key == "accepts" || $0.key == "publish" } }

    package init() {}

    /// Takes the value of a key's flag, and refuses what it can't be.
    package mutating func take(_ text: String, of key: ConfigurationKey) throws(ConfigurationError) {
        switch key.form {
        case .workload: name = text
        case .namespace: namespace = try ConfigurationGrammar.namespace(text)
        default:
            var flags = LaunchFlags()
            // The workload's own trust domain isn't known yet, and only names of workloads may spell it out.
            if !key.namesWorkloads {
                try flags.read(text, of: key, ConfigurationNames(namespace: "default", trustDomain: nil))
            }
            texts.append(Text(key: key.name, text: text))
        }
    }

    /// Whether a name among the flags spells out its trust domain.
    var spellsDomain: Bool {
        texts.contains { text in
            ConfigurationKey.named(text.key)?.namesWorkloads == true
                && text.text.utf8.count { $0 == UInt8(ascii: "/") } > 1
        }
    }

    /// The configuration that runs.
    ///
    /// - Parameters:
    ///   - file: what the config file says, where there is one.
    ///   - command: the words after `--`; empty to keep the file's.
    ///   - suffix: six random letters and digits, for a workload without a name.
    ///   - trustDomain: one's own, for names that spell it out.
    ///   - runs: false for a configuration that is only printed, and needs no command.
    package func configuration(
        over file: WorkloadConfiguration?, command: [String], suffix: String, trustDomain: String? = nil,
        runs: Bool = true
    ) throws(LaunchFailure) -> WorkloadConfiguration {
        let programs = command.isEmpty ? file?.programs ?? [] : []
        let command = command.isEmpty ? file?.command ?? [] : command
        // An image has a command of its own, and gives its name to a nameless workload.
        let leader = file?.leader
        let image = texts.last { $0.key == "image" }?.text ?? leader?.image.name ?? file?.image.name ?? ""
        let program =
            (try? ImageName(parsing: image))?.lastPart ?? command.first ?? programs.first?.command.first ?? ""
        let made: WorkloadConfiguration
        do throws(ConfigurationError) {
            let name = try workloadName(over: file, program: program, suffix: suffix)
            var configuration = file ?? WorkloadConfiguration(workload: name.workload)
            configuration.workload = name.workload
            configuration.isNamed = name.isNamed
            configuration.command = command
            configuration.programs = programs
            if programs.isEmpty { configuration.ends = "all" }
            // A command that replaces the programs runs in the first program's image.
            if programs.isEmpty, let file, let leader {
                configuration.image = file.alone(leader).image
                configuration.user = leader.user
            }
            try flags(in: name.workload.namespace, command: command, trustDomain: trustDomain)
                .extend(&configuration)
            (configuration.isBeside, configuration.metricsPort) = (isBeside, metricsPort)
            if isBeside {
                BesideMode.addCallAddresses(to: &configuration)
                try BesideMode.check(configuration)
            } else if metricsPort != nil {
                throw ConfigurationError(
                    "--metrics-port requires --beside", fix: "on a host, use mesh metrics --listen")
            }
            try check(configuration)
            made = configuration
        } catch {
            throw LaunchFailure(error)
        }
        guard !program.isEmpty || !runs || made.isGateway else {
            throw LaunchFailure(
                "no command specified", fix: "add a command after --, or set \"command:\" in the config file")
        }
        return made
    }

    private func workloadName(
        over file: WorkloadConfiguration?, program: String, suffix: String
    ) throws(ConfigurationError) -> (workload: WorkloadName, isNamed: Bool) {
        let space = namespace ?? file?.workload.namespace ?? "default"
        if let name {
            let parts = name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
            guard parts.count <= 2 else {
                throw ConfigurationError(
                    "--name: \"\(name)\" has \(parts.count) parts", fix: "use the form namespace/name")
            }
            if parts.count == 2, let namespace, namespace != parts[0] {
                throw ConfigurationError(
                    "--name \(name) conflicts with --namespace \(namespace)",
                    fix: "specify the namespace only once")
            }
            return (
                try ConfigurationGrammar.workload(
                    namespace: parts.count == 2 ? parts[0] : space, name: parts[parts.count - 1]),
                true
            )
        }
        if let file, file.isNamed {
            return (try ConfigurationGrammar.workload(namespace: space, name: file.workload.name), true)
        }
        let made = ConfigurationOverrides.madeUpName(program: program, suffix: suffix)
        return (try ConfigurationGrammar.workload(namespace: space, name: made), false)
    }

    /// `<basename>-<suffix>`, as a DNS label.
    static func madeUpName(program: String, suffix: String) -> String {
        let base = program.split(separator: "/").last.map(String.init) ?? program
        var label = base.lowercased().utf8.map { byte in
            let isPlain =
                (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
            return isPlain ? byte : UInt8(ascii: "-")
        }
        label = Array(label.drop { $0 == UInt8(ascii: "-") }.prefix(Limits.nameBytesMaximum - 7))
        while label.last == UInt8(ascii: "-") { label.removeLast() }
        let text = String(decoding: label, as: UTF8.self)
        return (text.isEmpty ? "workload" : text) + "-" + suffix
    }

    /// The flags that a reload applies over the file again; names mean those of the workload's own namespace.
    ///
    /// - Parameters:
    ///   - command: the words after `--`.
    ///   - trustDomain: one's own, for names that spell it out.
    package func flags(
        in space: String, command: [String], trustDomain: String? = nil
    ) throws(ConfigurationError) -> LaunchFlags {
        var flags = LaunchFlags()
        flags.givesCommand = !command.isEmpty
        for text in texts {
            guard let key = ConfigurationKey.named(text.key) else { continue }
            try flags.read(text.text, of: key, ConfigurationNames(namespace: space, trustDomain: trustDomain))
        }
        return flags
    }

    private func check(_ configuration: WorkloadConfiguration) throws(ConfigurationError) {
        if let contradiction = configuration.contradictions().first { throw contradiction.error }
        guard configuration.isNamed || !configuration.hasState else {
            throw ConfigurationError(
                "state requires a workload name",
                fix: "add --name NAME, or set \"workload:\" in the config file")
        }
        guard configuration.isNamed || configuration.log == nil else {
            throw ConfigurationError(
                "logging requires a workload name",
                fix: "add --name NAME, or set \"workload:\" in the config file")
        }
        if !configuration.isNamed, let port = configuration.serves.first {
            throw ConfigurationError(
                "serving \(port) requires a workload name", fix: "add --name NAME")
        }
        if configuration.encoded().count > Limits.configurationBytesMaximum {
            throw ConfigurationError(
                "the encoded configuration exceeds \(Limits.configurationBytesMaximum) bytes",
                fix: "shorten the command or the lists")
        }
    }
}
