import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Workloads

struct SocketCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "socket", abstract: "Print the path of a running workload's admin socket.",
        discussion: """
            Each sidecar serves HTTP on a unix socket, for example:
              curl --unix-socket "$(mesh socket web)" http://localhost/metrics

            The path changes when the workload restarts. If the workload has several instances on this host, \
            specify one, or list all with --json. docs/reference/admin-socket.md describes the routes.

            Exit codes: 0 success; 1 the name does not match exactly one instance, or the path is too long \
            for a unix socket.
            """)

    @Argument(
        help: "NAME, NAMESPACE/NAME, an instance such as NAME.2, or an instance ID.", completion: .workloads
    )
    var workload: String

    @OptionGroup var options: ReportOptions

    /// The maximum length in bytes of the path in a unix socket address.
    static let pathBytesMaximum: Int = 107

    func makeOutput() throws -> CommandOutput {
        let named: [Instance] = try Instance.instances(matching: workload, in: options.directories.paths)
        // Prefer instances that aren't draining. A draining instance's program has exited, but its sidecar may still run
        // alongside the replacement.
        let instances: [Instance] = named.allSatisfy(\.isDraining) ? named : named.filter { !$0.isDraining }
        if options.json {
            let list: [JSON] = instances.map {
                .object([
                    "workload": .text($0.workload), "instance": .text($0.id), "socket": .text($0.socket),
                ])
            }
            return CommandOutput(text: "\(JSON.object(["instances": .list(list)]))\n")
        }
        guard instances.count == 1 else {
            // During a rollout, an old and a new instance can have the same number, and so the same name. In that case, list the
            // instances by their short IDs.
            let titles: Set<String> = Set(instances.map(\.uniqueName))
            let names: [String] = titles.count == instances.count ? Array(titles) : instances.map(\.label)
            throw CommandError(
                "\"\(workload)\" has \(instances.count) instances on this host, each with its own socket",
                fix: "use one of: \(names.sorted().joined(separator: ", ")); or list all with --json")
        }
        return CommandOutput(text: try SocketCommand.usablePath(of: instances[0]) + "\n")
    }

    private static func usablePath(of instance: Instance) throws(CommandError) -> String {
        let path: String = instance.socket
        if path.utf8.count <= pathBytesMaximum { return path }
        if let real = realPath(path), let directory = realPath("."),
            let short = shortenedPathForUnixSocket(real, relativeTo: directory)
        {
            return short
        }
        let runtime: String = FilePath.directory(of: FilePath.directory(of: instance.directory))
        throw CommandError(
            "the path \(path) has \(path.utf8.count) bytes, but a unix socket path can have at most "
                + "\(pathBytesMaximum)",
            fix: "run this command in \(runtime) to get a relative path, or set a shorter MESH_RUNTIME_DIR")
    }

    /// Returns a form of `path` that fits in a unix socket address, relative to the client's working directory `directory` if
    /// possible. Returns nil if it is still too long.
    static func shortenedPathForUnixSocket(_ path: String, relativeTo directory: String) -> String? {
        let prefix: String = directory + "/"
        let short: String = path.hasPrefix(prefix) ? "./" + path.dropFirst(prefix.count) : path
        return short.utf8.count <= pathBytesMaximum ? short : nil
    }

    private static func realPath(_ path: String) -> String? {
        guard let real = realpath(path, nil) else { return nil }
        defer { free(real) }
        return String(cString: real)
    }
}
