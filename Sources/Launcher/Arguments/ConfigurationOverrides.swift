// Merges command-line flags with a config file, or builds a configuration from the flags alone.

import Identity
import Primitives
import Workloads

/// The configuration values given as command-line flags. Single values override the config file's; lists are appended to its lists.
package struct ConfigurationOverrides: Equatable, Sendable {
    private struct RawFlag: Equatable, Sendable {
        let key: String
        let text: String
    }

    /// The value of `--name`, in the form `name` or `namespace/name`.
    package private(set) var name: String?
    package private(set) var namespace: String?
    package var isBeside: Bool = false
    package var metricsPort: UInt16?
    /// The remaining flags, in order. They are parsed again once the workload's namespace is known, because a later flag or the
    /// config file may set the namespace.
    private var texts: [RawFlag] = []

    var changesAccess: Bool { texts.contains { $0.key == "accepts" || $0.key == "publish" } }

    package init() {}

    /// Stores the value of the flag for `key`. Throws if the value is invalid; values with workload names are validated later.
    package mutating func setValue(_ text: String, of key: ConfigurationKey) throws(ConfigurationError) {
        switch key.form {
        case .workload: name = text
        case .namespace: namespace = try ConfigurationGrammar.parseNamespace(text)
        default:
            var flags = LaunchFlags()
            // Values with workload names are validated later, because they may include the trust domain, which isn't known yet.
            if !key.containsWorkloadNames {
                try flags.parseFlagValue(
                    text, for: key, WorkloadNameContext(namespace: "default", trustDomain: nil))
            }
            texts.append(RawFlag(key: key.name, text: text))
        }
    }

    /// Whether any workload name in the flags includes a trust domain.
    var includesTrustDomain: Bool {
        texts.contains { text in
            ConfigurationKey.named(text.key)?.containsWorkloadNames == true
                && text.text.utf8.count { $0 == UInt8(ascii: "/") } > 1
        }
    }

    /// Returns the effective configuration: the flags merged over the config file.
    ///
    /// - Parameters:
    ///   - file: the contents of the config file, if there is one.
    ///   - command: the arguments after `--`; empty to keep the file's command.
    ///   - suffix: six random letters and digits, used to generate a name for an unnamed workload.
    ///   - trustDomain: the local trust domain, for names that include it.
    ///   - runs: false if the configuration is only printed, and so needs no command.
    ///   - forwards: whether `mesh forward` opens the published ports.
    package func effectiveConfiguration(
        overriding file: WorkloadConfiguration?, command: [String], nameSuffix suffix: String,
        trustDomain: String? = nil,
        requiresCommand runs: Bool = true, forwards: Bool = false
    ) throws(LaunchFailure) -> WorkloadConfiguration {
        let programs = command.isEmpty ? file?.programs ?? [] : []
        let command = command.isEmpty ? file?.command ?? [] : command
        // Find the image first: an image supplies a default command, and gives its name to an unnamed workload.
        let leader = file?.primaryProgram
        let image = texts.last { $0.key == "image" }?.text ?? leader?.image.name ?? file?.image.name ?? ""
        let program =
            (try? ContainerImageName(parsing: image))?.lastPathComponent ?? command.first ?? programs.first?
            .command
            .first ?? ""
        let made: WorkloadConfiguration
        do throws(ConfigurationError) {
            let name = try resolveWorkloadName(configFile: file, program: program, randomSuffix: suffix)
            var configuration = file ?? WorkloadConfiguration(workload: name.workload)
            configuration.workload = name.workload
            configuration.isNamed = name.isNamed
            configuration.command = command
            configuration.programs = programs
            if programs.isEmpty { configuration.ends = "all" }
            // A command given on the command line replaces the config file's programs. If each of those programs has an image and
            // the workload itself has none, the command runs in the first program's image.
            if programs.isEmpty, let file, let leader {
                configuration.image = file.singleProgramConfiguration(for: leader).image
                configuration.user = leader.user
            }
            try parsedFlags(inNamespace: name.workload.namespace, command: command, trustDomain: trustDomain)
                .apply(to: &configuration)
            (configuration.isBeside, configuration.metricsPort) = (isBeside, metricsPort)
            if isBeside {
                StandaloneSidecarMode.assignCalleeAddresses(in: &configuration)
                try StandaloneSidecarMode.checkSupported(configuration)
            } else if metricsPort != nil {
                throw ConfigurationError(
                    "--metrics-port requires --beside", fix: "on a host, use mesh metrics --listen")
            }
            // Mark the ports before validation, because only a forwarded port may lead to another pool.
            if forwards, configuration.isGateway {
                for index in configuration.publish.indices { configuration.publish[index].isForwarded = true }
            }
            try validate(configuration)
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

    private func resolveWorkloadName(
        configFile file: WorkloadConfiguration?, program: String, randomSuffix suffix: String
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
                try ConfigurationGrammar.parseWorkloadName(
                    namespace: parts.count == 2 ? parts[0] : space, name: parts[parts.count - 1]),
                true
            )
        }
        if let file, file.isNamed {
            return (
                try ConfigurationGrammar.parseWorkloadName(namespace: space, name: file.workload.name), true
            )
        }
        let made = ConfigurationOverrides.generateWorkloadName(program: program, suffix: suffix)
        return (try ConfigurationGrammar.parseWorkloadName(namespace: space, name: made), false)
    }

    /// Returns a generated workload name of the form `<basename>-<suffix>`, which is a valid DNS label.
    static func generateWorkloadName(program: String, suffix: String) -> String {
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

    /// Returns the parsed flags. A reload applies them to the config file again. Unqualified names resolve in the namespace `space`.
    ///
    /// - Parameters:
    ///   - command: the arguments after `--`.
    ///   - trustDomain: the local trust domain, for names that include it.
    package func parsedFlags(
        inNamespace space: String, command: [String], trustDomain: String? = nil
    ) throws(ConfigurationError) -> LaunchFlags {
        var flags = LaunchFlags()
        flags.givesCommand = !command.isEmpty
        for text in texts {
            guard let key = ConfigurationKey.named(text.key) else { continue }
            try flags.parseFlagValue(
                text.text, for: key, WorkloadNameContext(namespace: space, trustDomain: trustDomain))
        }
        return flags
    }

    private func validate(_ configuration: WorkloadConfiguration) throws(ConfigurationError) {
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
