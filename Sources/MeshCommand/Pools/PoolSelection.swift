// Sends a command to the pool that `--pool` names, and keeps a compose file out of other pools than the one that it names.
//
// Theory of operation
//
//   `--pool` chooses a destination before the command starts, and exports it as `MESH_HOST`. The command then takes the usual path
//   by ssh, so a command that has begun is never repeated at another destination. Each ssh call starts with `--only-in-pool`, which
//   the receiving host checks before it reads any input. A destination's name may lead to several machines, so one check at the
//   start wouldn't be enough.

import Applications
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import SystemIO
import Workloads

enum PoolSelection {
    static let option: String = "--pool"
    /// The hidden option that makes a command fail unless this host belongs to the pool. Earlier releases refuse the option.
    static let receivedOption: String = "--only-in-pool"
    /// The variable that passes the selected pool on to `SSHHost`, also in child processes.
    private static let variable: String = "MESH_SELECTED_POOL"
    /// The exit code of a host that gets `receivedOption` for another pool. ssh, sh and usage errors have other codes.
    private static let otherPoolCode: Int32 = 69
    /// How long to wait for one destination before trying the next, in seconds.
    private static let connectTimeout: Int = 10

    /// The pool that this command has selected; nil without `--pool`.
    static var selected: PoolName? { getenv(variable).flatMap { PoolName(parsing: String(cString: $0)) } }

    /// Whether this command was given `--pool` or `receivedOption`. Only the main thread uses this value.
    nonisolated(unsafe) private(set) static var isRestricted: Bool = false

    // MARK: Commands

    /// Splits a leading `--pool NAME`, `--pool=NAME` or `--only-in-pool NAME` from the command's other words.
    static func parse(_ words: [String]) throws(CommandError) -> (
        pool: PoolName, isReceived: Bool, rest: [String]
    )? {
        guard let first = words.first else { return nil }
        let isJoined: Bool = first.hasPrefix(option + "=")
        guard isJoined || first == option || first == receivedOption else { return nil }
        guard let text = isJoined ? String(first.dropFirst(option.count + 1)) : words.dropFirst().first else {
            throw CommandError(
                "\(option) needs the name of a pool", fix: "use mesh \(option) NAME COMMAND", exitCode: 64)
        }
        let pool = try PoolName(argument: text)
        let rest: [String] = Array(words.dropFirst(isJoined ? 1 : 2))
        guard !rest.isEmpty || first == receivedOption else {
            throw CommandError(
                "\(option) \(pool) needs a command", fix: "use mesh \(option) \(pool) COMMAND", exitCode: 64)
        }
        return (pool, first == receivedOption, rest)
    }

    /// Handles a leading option that selects a pool.
    ///
    /// - Returns: the command's remaining words; nil if the caller has only asked whether this host is in the pool.
    static func select(by words: [String]) throws -> [String]? {
        guard let (pool, isReceived, rest) = try parse(words) else { return words }
        isRestricted = true
        if isReceived {
            let own: PoolName? = try StoredPolicyReader.poolName(.current())
            guard own == pool else {
                throw CommandError(
                    "the remote host \(membership(own)), not in \(pool)", fix: "", exitCode: otherPoolCode)
            }
            return rest.isEmpty ? nil : rest
        }
        setenv(variable, pool.description, 1)
        if let host = try SSHHost.fromEnvironment() {
            if let reason = try reasonToSkip(host) {
                throw CommandError(
                    "\(SSHHost.variable) names \(host.name), which \(reason); nothing was changed",
                    fix: "unset \(SSHHost.variable), or set it to a host of \(pool)")
            }
        } else if try StoredPolicyReader.poolName(.current()) != pool {
            setenv(SSHHost.variable, try firstUsableDestination(of: pool).url, 1)
        }
        return rest
    }

    private static func firstUsableDestination(of pool: PoolName) throws -> SSHDestination {
        let file: String = MeshPaths.current().poolsFile
        let pools: [PoolName: [SSHDestination]] =
            FileStatus(file) == nil
            ? [:] : try PoolsFile.compile(try ConfigurationCompiler.readFile(file), file: file)
        guard let destinations = pools[pool] else {
            let known: String = pools.keys.sorted().map(\.description).joined(separator: ", ")
            throw CommandError(
                "this host isn't in the pool \(pool), and \(file) "
                    + (known.isEmpty ? "lists no pools" : "lists only \(known)"),
                fix: "add its hosts there, as in {mesh: 1, pools: {\(pool): [USER@MACHINE]}}")
        }
        for destination in destinations {
            var host = try SSHHost(destination)
            host.pool = pool
            guard let reason = try reasonToSkip(host) else { return destination }
            UserNotices.send(Table.sanitized("mesh: skipping \(destination.name), which \(reason)") + "\n")
        }
        throw CommandError(
            "no destination of the pool \(pool) is usable; nothing was changed",
            fix: "correct \(file), or check those hosts")
    }

    /// Asks a host whether it is in the pool that it is expected in. Returns nil if it is.
    private static func reasonToSkip(_ host: SSHHost) throws(CommandError) -> String? {
        let words: [String] = host.commandLine(
            ofMesh: [], options: ["-T", "-n", "-o", "ConnectTimeout=\(connectTimeout)"])
        guard let process = ChildProcess(words, descriptors: [.null(STDOUT_FILENO)]).spawn() else {
            throw SSHHost.startFailure
        }
        return switch SSHHost.exitCode(ofWaitStatus: ChildProcess.wait(for: process)) {
        case 0: nil
        case otherPoolCode: "isn't in the pool \(host.pool?.description ?? "")"
        case 64: "runs a release without pools"
        case SSHHost.failureCode: "can't be reached by ssh"
        case let code: "has failed with exit code \(code)"
        }
    }

    // MARK: Files

    /// Throws if the project's file names a pool, and the machine that would run the command isn't in that pool.
    ///
    /// - Parameter host: the remote machine, or nil for this one, whose directories are `paths`.
    static func requirePool(of project: LoadedComposeProject?, on host: SSHHost?, _ paths: MeshPaths)
        throws(CommandError)
    {
        guard let project else { return }
        try require(project.plan.pool, of: project.source, on: host, paths)
    }

    /// Does the same for the project in the current directory, before a command uses that project to select workloads or volumes.
    static func requirePool(of project: ProjectNameQualifier) throws {
        try require(
            project.pool, of: "the project in \(project.checkout ?? ".")", on: try SSHHost.fromEnvironment(),
            .current())
    }

    /// Does the same for the arguments that are compose files.
    static func requirePools(ofFilesAmong names: [String]) throws {
        for name in names where name.contains(".") && FileStatus(name) != nil {
            let file: String = SymlinkPreservingPath.absolute(name)
            let pool: ProjectPool =
                (try? ApplyInputFiles([file], trustDomain: nil)).map {
                    $0.compose?.plan.pool ?? .unrestricted
                }
                ?? ProjectNameQualifier.pool(ofUnloadableFiles: [file])
            try require(pool, of: file, on: try SSHHost.fromEnvironment(), .current())
        }
    }

    private static func require(
        _ restriction: ProjectPool, of source: String, on host: SSHHost?, _ paths: MeshPaths
    )
        throws(CommandError)
    {
        if case .unknown(let reason) = restriction {
            throw CommandError(
                "cannot tell which pool \(source) belongs to: \(reason); nothing was changed",
                fix:
                    "correct x-mesh.pool or set its variable, or select services by their full names, as in shop/web",
                exitCode: 2)
        }
        guard case .named(let pool) = restriction else { return }
        let problem: String
        if var host {
            guard host.pool != pool else { return }
            if let other = host.pool {
                problem = "the command selects the pool \(other)"
            } else {
                host.pool = pool
                guard let reason = try reasonToSkip(host) else { return }
                problem = "\(host.name) \(reason)"
            }
        } else {
            let own: PoolName? = try StoredPolicyReader.poolName(paths)
            guard own != pool else { return }
            problem = "this host \(membership(own))"
        }
        throw CommandError(
            "\(source) belongs to the pool \(pool), but \(problem); nothing was changed",
            fix: "run mesh \(option) \(pool) \(typedCommand)")
    }

    private static func membership(_ pool: PoolName?) -> String {
        pool.map { "is in the pool \($0)" } ?? "is in no pool"
    }

    /// The command as the user has typed it, without the selection of a pool.
    private static var typedCommand: String {
        let given: [String] = Array(CommandLine.arguments.dropFirst())
        let words: [String] = (try? parse(given))?.rest ?? given
        guard DockerSymlinkName(calledAs: CommandLine.arguments.first) == nil else {
            return "compose COMMAND"
        }
        guard words.first != RemoteProjectCommandHandler.subcommand,
            words.first != RemoteProjectCommandHandler.earlierSubcommand
        else { return "COMMAND" }
        return words.map(ShellWord.quoted).joined(separator: " ")
    }
}
