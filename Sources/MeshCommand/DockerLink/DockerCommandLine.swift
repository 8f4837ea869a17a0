// Finds the containers and volumes that a `docker` command line refers to. Performs no I/O.

import HostSupport

struct DockerCommandLine {
    enum DockerObjectReference: Equatable {
        /// A container's name or id.
        case container(String)
        case volume(String)
        /// A `name=` filter of a list command. This case and the next three represent `--filter` values.
        case containerPattern(String)
        case volumePattern(String)
        case project(String)
        case service(String)
    }

    /// The environment variables that are equivalent to the options before the subcommand.
    let variables: [String: String]
    /// The normalized subcommand: for example `volume rm`, or `exec` for both `docker exec` and `docker container exec`.
    let verb: String
    /// The arguments after the subcommand.
    let arguments: [String]

    private static let containerVerbs: Set<String> = [
        "attach", "commit", "diff", "export", "inspect", "kill", "pause", "port", "rename", "restart", "rm",
        "start",
        "stats", "stop", "top", "unpause", "update", "wait", "network connect", "network disconnect",
    ]
    private static let aliases: [String: String] = [
        "container ls": "ps", "container list": "ps", "container remove": "rm", "volume list": "volume ls",
        "volume remove": "volume rm", "system events": "events",
    ]
    /// The options of `docker run` that take no value. All others take one.
    private static let runFlags: Set<String> = [
        "d", "i", "P", "q", "t", "detach", "disable-content-trust", "help", "init", "interactive",
        "no-healthcheck",
        "oom-kill-disable", "privileged", "publish-all", "quiet", "read-only", "rm", "sig-proxy", "tty",
        "use-api-socket",
    ]

    /// Returns nil if `words` has no subcommand, or if the subcommand is preceded by `--help` or by an option that mesh doesn't know.
    init?(_ words: [String]) {
        guard
            let leading = try? ComposeArguments(
                words, options: ComposeSubcommand.clientOptions, endingAtOperand: true),
            !leading.wantsHelp, let first = leading.operands.first
        else { return nil }
        let count: Int = ["container", "volume", "network", "system", "service"].contains(first) ? 2 : 1
        let typed: String = leading.operands.prefix(count).joined(separator: " ")
        variables = leading.variables
        verb =
            DockerCommandLine.aliases[typed]
            ?? (first == "container" ? String(typed.dropFirst("container ".count)) : typed)
        arguments = Array(leading.operands.dropFirst(count))
    }

    /// The arguments that don't start with `-`. Option values given as separate arguments are included.
    private var operands: [String] { arguments.filter { !$0.hasPrefix("-") } }

    /// The subcommand without a leading `image`, such as `rm` for `docker image rm`.
    var imageAction: String? { verb == "image" ? operands.first : verb }

    private var imageOperands: [String] { Array(operands.dropFirst(verb == "image" ? 1 : 0)) }

    var removedImages: [String] {
        verb == "rmi" || verb == "image" && ["rm", "remove"].contains(imageAction) ? imageOperands : []
    }

    /// The arguments that may name an image that the command reads.
    var images: [String] {
        switch imageAction {
        case "run", "create": return [runArguments.image].compactMap { $0 }
        case "tag": return Array(operands.suffix(2).prefix(1))
        case "save", "push", "inspect", "history": return imageOperands
        default: return []
        }
    }

    var references: [DockerObjectReference] {
        switch verb {
        case "run", "create", "service create":
            return runArguments.options.flatMap(DockerCommandLine.references)
        case "exec", "logs", "cp":
            // An unknown option makes parsing fail. In that case, treat every argument that doesn't start with `-` as a possible
            // container name.
            let named: [String] = (try? parseArguments())?.operands ?? operands
            let names: [String] =
                verb == "cp"
                ? named.compactMap { CopyLocation($0).workload }
                : (try? parseArguments()) == nil ? named : Array(named.prefix(1))
            return names.map(DockerObjectReference.container)
        case "inspect": return operands.flatMap { [.container($0), .volume($0)] }
        case "volume create", "volume inspect", "volume rm", "volume update":
            return (operands + arguments.compactMap { $0.value(after: "--name=") }).map(
                DockerObjectReference.volume)
        case "ps", "events", "volume ls": return arguments.compactMap(filterReference)
        default:
            return DockerCommandLine.containerVerbs.contains(verb)
                ? operands.map(DockerObjectReference.container) : []
        }
    }

    /// Parses the arguments of `exec`, `logs` or `cp`, the subcommands that mesh implements.
    func parseArguments() throws(CommandError) -> ComposeArguments {
        let rows: [[ComposeOption]] =
            switch verb {
            case "exec":
                [
                    .flagOption(.detach, names: "d"), .flagOption(.interactive, names: "i"),
                    .flagOption(.tty, names: "t"), .valueOption(.env, names: "e"),
                    .valueOption(.envFromFile, names: "env-file"), .valueOption(.user, names: "u"),
                    .valueOption(.workdir, names: "w"),
                    .ignoredOptions("detach-keys="),
                    .unsupportedOptions("privileged", fix: "add the capability with cap_add in the file"),
                ]
            case "logs":
                [
                    .flagOption(.follow, names: "f"), .valueOption(.tail, names: "n"),
                    .flagOption(.timestamps, names: "t"), .valueOption(.since),
                    .valueOption(.until),
                    .ignoredOptions("details"),
                ]
            default:
                [
                    .flagOption(.archive, names: "a"), .flagOption(.followLink, names: "L"),
                    .ignoredOptions("q quiet"),
                ]
            }
        return try ComposeArguments(arguments, options: rows.flatMap { $0 }, endingAtOperand: verb == "exec")
    }

    private func filterReference(in word: String) -> DockerObjectReference? {
        let text: String = ["--filter=", "-f=", "-f"].lazy.compactMap(word.value).first ?? word
        if let project = text.value(after: "label=com.docker.compose.project=") { return .project(project) }
        if let service = text.value(after: "label=com.docker.compose.service=") {
            // If the command filters by both compose project and service, ignore the service. The project filter alone determines
            // what the command refers to.
            return arguments.contains { $0.contains("label=com.docker.compose.project=") }
                ? nil : .service(service)
        }
        if let volume = text.value(after: "volume=") { return .volume(volume) }
        if let container = text.value(after: "id=") ?? text.value(after: "container=") {
            return .container(container)
        }
        return text.value(after: "name=").map {
            verb == "volume ls" ? .volumePattern($0) : .containerPattern($0)
        }
    }

    /// The parts of a `docker run` command line: the image, and those options before the image that take a value.
    private var runArguments: (options: [(name: String, value: String)], image: String?) {
        var (rest, found): (ArraySlice<String>, [(name: String, value: String)]) = (arguments[...], [])
        while let word = rest.popFirst() {
            guard word.hasPrefix("-"), word != "--" else { return (found, word == "--" ? rest.first : word) }
            let isLong: Bool = word.hasPrefix("--")
            let text: Substring =
                isLong
                ? word.dropFirst(2) : word.dropFirst().drop { DockerCommandLine.runFlags.contains("\($0)") }
            let name = String(isLong ? text.prefix { $0 != "=" } : text.prefix(1))
            guard !["", "="].contains(name), !DockerCommandLine.runFlags.contains(name) else { continue }
            let attached: Substring = text.dropFirst(name.count)
            found.append(
                (
                    name,
                    attached.isEmpty
                        ? rest.popFirst() ?? "" : String(attached.dropFirst(attached.first == "=" ? 1 : 0))
                ))
        }
        return (found, nil)
    }

    private static func references(in option: (name: String, value: String)) -> [DockerObjectReference] {
        let first = String(option.value.prefix { $0 != ":" })
        switch option.name {
        case "v", "volume": return option.value.contains(":") ? [volumeReference(forMountSource: first)] : []
        case "mount":
            return option.value.split(separator: ",").compactMap { field in
                ["source=", "src="].lazy.compactMap(String(field).value).first.map(volumeReference)
            }
        case "volumes-from", "link", "name": return [.container(first)]
        case "network", "net", "pid", "ipc":
            return option.value.value(after: "container:").map { [.container($0)] } ?? []
        default: return []
        }
    }

    /// Returns the volume that a mount source refers to. Scripts may also mount a volume by its path in docker's data directory.
    private static func volumeReference(forMountSource source: String) -> DockerObjectReference {
        let parts: [Substring] = source.split(separator: "/")
        guard let index = parts.firstIndex(of: "volumes"), index > 0, parts[index - 1] == "docker",
            index + 1 < parts.count
        else { return .volume(source) }
        return .volume(String(parts[index + 1]))
    }
}

extension String {
    fileprivate func value(after prefix: String) -> String? {
        hasPrefix(prefix) ? String(dropFirst(prefix.count)) : nil
    }
}
