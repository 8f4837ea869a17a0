import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import SystemIO
import Workloads

struct Exec: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "exec", abstract: "Run a command inside a running workload.",
        discussion: """
            The command uses the workload's network, files, user and environment, and signals are forwarded \
            to it. To open a shell, run mesh exec -it NAME bash. If the workload is not running on this \
            host, the other hosts of the domain are searched.

            A file or pipe on standard input is passed to the program, and is consumed only if the program \
            reads it.

            Exit codes: the program's exit code or terminating signal; 125 mesh failed; 126 the program \
            cannot be executed; 127 program not found.
            """)

    @Flag(name: .shortAndLong, help: "Attach standard input, even if it is a terminal.")
    var interactive = false

    @Flag(name: [.customShort("t"), .customLong("tty")], help: "Allocate a pseudo-TTY.")
    var terminal = false

    @Flag(
        name: [.customShort("T"), .customLong("no-tty"), .customLong("no-TTY")],
        help: "Don't allocate a pseudo-TTY (the default).")
    var noTerminal = false

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp(
            "Set an environment variable; a name alone passes its current value.", valueName: "VAR=VALUE"))
    var env: [String] = []

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp("Working directory (default: the workload's).", valueName: "dir"))
    var workdir: String?

    @Option(name: .shortAndLong, help: ProjectRequestOption.user.help) var user: String?
    @Flag(name: .shortAndLong, help: "Run the command in the background, without input or output.")
    var detach: Bool = false
    @Option(help: ProjectRequestOption.index.help) var index: UInt32?

    @Option(
        name: [.customShort("c"), .customLong("program")],
        help: "In a workload with several programs, use this program's filesystem.")
    var program: String?

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(
        help: "NAME or NAMESPACE/NAME (the first instance), NAME.2, or an instance ID.",
        completion: .workloads)
    var workload: String

    @Argument(parsing: .captureForPassthrough, help: "The program and its arguments.")
    var command: [String] = []

    var tty: Bool { terminal && !noTerminal && !detach }

    /// Returns a reader that consumes standard input only if the program reads it. Returns nil with `-i`, `-t` or `-d`. Also
    /// returns nil if the command came from another host, because this host's agent process then uses `-i` to pass any input.
    func makeOnDemandStandardInput() -> NonConsumingStdinReader? {
        interactive || tty || detach || getenv(ExecSession.orderVariable) != nil
            ? nil : NonConsumingStdinReader()
    }

    func validate() throws {
        guard !rawCommand.isEmpty else {
            throw ValidationError(
                "mesh exec \(workload) requires a command; use mesh exec \(workload) COMMAND")
        }
        if command.first == "--privileged",
            let refusal = ComposeSubcommand.exec.unsupportedOptionError(among: ["--privileged"])
        {
            throw ValidationError(refusal.description)
        }
        if let wrong = env.first(where: { $0.isEmpty || $0.hasPrefix("=") }) {
            throw ValidationError("-e \"\(wrong)\" has no variable name; use -e VAR=VALUE")
        }
        if workdir?.isEmpty == true { throw ValidationError("--workdir must not be empty") }
    }

    func run() throws {
        let name: String = workload + (index.flatMap { $0 > 0 ? ".\($0)" : nil } ?? "")
        let inner =
            program == nil
            ? ProgramNameResolver.findWorkloadAndProgram(named: name, in: directories.paths) : nil
        var order: ProgramExecRequest = Exec.execRequestFromAgent() ?? execRequestFromArguments()
        order.program = order.program ?? inner?.program
        do { try runExecRequest(order, inWorkload: inner?.workload ?? name) } catch let failure
            as CommandError
        {
            throw CommandError(
                failure.what, fix: failure.fix,
                exitCode: failure.exitCode == 1 ? ExecSession.ownFailure : failure.exitCode)
        }
    }

    private func execRequestFromArguments() -> ProgramExecRequest {
        var order = ProgramExecRequest(words: rawCommand)
        (order.hasTerminal, order.program, order.user, order.isDetached) = (tty, program, user, detach)
        order.directory = workdir.map { Array($0.utf8) }
        order.transfer = getenv(FileTransfer.variableName).flatMap {
            FileTransfer(variableValue: String(cString: $0))
        }
        // Pass TERM on, so that the program can use the capabilities of the user's terminal.
        let kind = tty ? getenv("TERM").map { ["TERM=" + String(cString: $0)] } ?? [] : []
        order.environment = (kind + env).compactMap { variable in
            if variable.contains("=") { return Array(variable.utf8) }
            return getenv(variable).map { Array("\(variable)=\(String(cString: $0))".utf8) }
        }
        return order
    }

    private func runExecRequest(_ order: ProgramExecRequest, inWorkload name: String) throws -> Never {
        let (offer, paths): (NonConsumingStdinReader?, MeshPaths) = (
            makeOnDemandStandardInput(), directories.paths
        )
        if interactive, tty, isatty(STDIN_FILENO) == 0 {
            throw CommandError("standard input is not a terminal", fix: "use -i without -t")
        }
        if order.transfer?.action == .unpack { warnIfOnlyOneInstanceGetsFiles(of: name) }
        var target: RemoteExecTarget? = try RemoteExecTarget(toEnter: name, hosts, paths)
        if target == nil, let transfer = order.transfer,
            let files = try StoppedInstanceFileCopier(of: name, paths)
        {
            target = hosts.local ? nil : try files.remoteHostHoldingFiles()
            if target == nil { try files.perform(transfer) }
        }
        if let target {
            guard target.reportsReads || order.user == nil && !order.isDetached else {
                throw CommandError(
                    "\(name) runs on \(target.host), whose earlier release does not support -u or -d",
                    fix: "see mesh upgrade")
            }
            printNoteIfInOtherProject(resolvedName: target.workload)
            try RemoteProgramClient.runAndExit(
                queryKind: .exec, request: order, isInteractive: interactive, peekedInput: offer, at: target,
                paths: paths)
        }
        let socket = try LauncherCommandConnection(of: name, in: paths)
        printNoteIfInOtherProject(resolvedName: socket.workload)
        var program = try ExecSession(order, isInteractive: interactive, offer: offer, at: socket)
        ExecSession.exitWithProgramStatus(try program.run())
    }

    private func warnIfOnlyOneInstanceGetsFiles(of name: String) {
        guard InstanceName(name).number == nil, !hosts.local, let whole = try? WorkloadName(argument: name),
            let count = DeploymentOrderDiskReader.readWorkloadSpec(of: whole, in: directories.paths)?
                .placement.count,
            count != .number(1)
        else { return }
        UserNotices.send(
            "note: only one instance of \(whole) gets these files; --all copies them into each\n")
    }

    /// Prints a note if the user's unqualified name resolved to a workload outside the current directory's project.
    private func printNoteIfInOtherProject(resolvedName found: String) {
        guard found.hasSuffix("/" + workload), !found.hasPrefix("default/"), !RemoteCommand.isReceived,
            let project = try? ProjectNameQualifier(directories.paths),
            !found.hasPrefix(project.namespace + "/")
        else { return }
        UserNotices.send("note: \(project.namespace) has no service \(workload); using \(found)\n")
    }

    /// Returns the exec request that this host's agent has received from another host and passed to this process, if any.
    private static func execRequestFromAgent() -> ProgramExecRequest? {
        guard let file = getenv(ExecSession.orderVariable).flatMap({ Int32(String(cString: $0)) }),
            lseek(file, 0, SEEK_SET) == 0
        else { return nil }
        defer { close(file) }
        return FileBytes.read(file, upTo: 8 << 20).flatMap { try? ProgramExecRequest(canonical: $0) }
    }

    /// The program and its arguments as raw bytes, taken from the end of the command line.
    private var rawCommand: [[UInt8]] {
        var words: [[UInt8]] = []
        var next = mesh_arguments()!
        while let word = next.pointee {
            words.append(Array(UnsafeRawBufferPointer(start: word, count: strlen(word))))
            next += 1
        }
        let own = words.suffix(command.count)
        // Allow `--` after the workload's name, as kubectl exec does.
        return Array(command.first == "--" ? own.dropFirst() : own)
    }
}
