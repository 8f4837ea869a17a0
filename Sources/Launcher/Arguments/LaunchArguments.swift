// Parses the command line of mesh-launch. No parser library is used, because it would cost every workload more memory than the
// launcher itself.

import Workloads

/// The parsed command line, before it is merged with the config file.
package struct LaunchArguments: Equatable, Sendable {
    package enum Action: Equatable, Sendable {
        case launch
        case dryRun
        case printConfiguration
        case checkReadiness
        case withdraw
        case help
        case version
    }

    package var action = Action.launch
    package var configurationFile: String?
    package var overrides = ConfigurationOverrides()
    package var joins = false
    /// Whether the program's changes to its image's files are preserved for the next start, provided that the workload is named.
    package var keepsChanges = false
    /// Whether `--init` was given, which asks to run an image's program as a child of an init process instead of as PID 1.
    package var hasInit = false
    package var logsToStandardError = false
    /// Whether the launcher runs for `mesh forward`, which sends it the published ports' sockets over standard input.
    package var forwards = false
    /// The words after `--`; empty to run the config file's command.
    package var command: [String] = []

    package init() {}

    /// Parses `words`, the command line without the executable's name.
    package init(parsing words: [String]) throws(LaunchFailure) {
        if words == ["--version"] {
            action = .version
            return
        }
        var rest = words[...]
        while let word = rest.popFirst() {
            if word == "--" {
                command = Array(rest)
                break
            }
            // Word processors and chats turn two hyphens into a dash.
            if let dash = word.unicodeScalars.first, (0x2010...0x2015).contains(dash.value) {
                throw LaunchFailure(
                    "\"\(word)\" starts with a typographic dash",
                    fix: "type two hyphens: --\(word.drop { !$0.isASCII || $0 == "-" })")
            }
            guard word.hasPrefix("-"), word != "-" else {
                let isFile = word.hasSuffix(".yaml") || word.hasSuffix(".yml")
                throw LaunchFailure(
                    "unexpected argument \"\(word)\"",
                    fix: isFile
                        ? "pass a config file with --config, as in: mesh-launch --config \(word)"
                        : "put the command after --, as in: mesh-launch -- \(word)")
            }
            try parseOption(word, &rest)
        }
        for word in command where word.utf8.contains(0) {
            throw LaunchFailure("a command argument contains a NUL byte", fix: "remove the byte")
        }
    }

    private mutating func parseOption(_ word: String, _ rest: inout ArraySlice<String>) throws(LaunchFailure)
    {
        let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        let name = String(parts[0])
        if let set = LaunchArguments.switches[name] {
            guard parts.count == 1 else {
                throw LaunchFailure("\(name) takes no value", fix: "use \(name) without a value")
            }
            set(&self)
        } else if name == "--config" {
            configurationFile = try takeOptionValue(of: name, parts, &rest)
        } else if name == "--metrics-port" {
            let text: String = try takeOptionValue(of: name, parts, &rest)
            guard let port = UInt16(text), port > 0 else {
                throw LaunchFailure("\(name): \"\(text)\" is not a port", fix: "use a number from 1 to 65535")
            }
            overrides.metricsPort = port
        } else if let key = ConfigurationKey.all.first(where: { $0.flag?.name == name }) {
            let value = try takeOptionValue(of: name, parts, &rest)
            do throws(ConfigurationError) {
                try overrides.setValue(value, of: key)
            } catch {
                throw LaunchFailure("\(name): \(error.what)", fix: error.fix)
            }
        } else {
            throw LaunchFailure("unknown option \(name)", fix: LaunchArguments.hint(forUnknownOption: name))
        }
    }

    /// Returns a hint for an unknown option. Users often type config file keys (`--calls`) or options of `docker run`.
    private static func hint(forUnknownOption name: String) -> String {
        if name == "--version" {
            return "use --version alone, or --workload-version to set a workload's version"
        }
        let key = ConfigurationKey.named(String(name.drop { $0 == "-" }))
        let others = [
            "-p": "--publish", "-e": "--env", "-v": "--volume", "-w": "--workdir", "-u": "--user",
            "-f": "--config", "--file": "--config", "--port": "--serve", "--expose": "--serve",
            "--allow": "--accept", "--link": "--call", "--memory": "--limit", "--cpus": "--limit",
        ]
        if let flag = others[name] ?? key?.flag?.name { return "did you mean \(flag)?" }
        return key.map { "\($0.name) can only be set in a config file; pass the file with --config" }
            ?? "see mesh-launch --help; put the command's options after --"
    }

    /// An option's value: the text after an equals sign, or else the next word.
    private func takeOptionValue(
        of name: String, _ parts: [Substring], _ rest: inout ArraySlice<String>
    ) throws(LaunchFailure) -> String {
        if parts.count == 2 { return String(parts[1]) }
        guard let next = rest.popFirst(), next != "--" else {
            throw LaunchFailure("\(name) requires a value", fix: "see mesh-launch --help")
        }
        return next
    }

    private static let switches: [String: @Sendable (inout LaunchArguments) -> Void] = [
        "--help": { $0.action = .help },
        "-h": { $0.action = .help },
        "--dry-run": { $0.action = .dryRun },
        "--print-config": { $0.action = .printConfiguration },
        "--ready": { $0.action = .checkReadiness },
        "--withdraw": { $0.action = .withdraw },
        "--beside": {
            $0.overrides.isBeside = true
            $0.logsToStandardError = true
        },
        "--forward": { $0.forwards = true },
        "--init": { $0.hasInit = true },
        "--join": { $0.joins = true },
        "--keep-changes": { $0.keepsChanges = true },
        "--log-stderr": { $0.logsToStandardError = true },
    ]
}
