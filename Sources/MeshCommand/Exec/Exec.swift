import ArgumentParser
import CLinuxShims
import Deployments
import Glibc
import HostClient
import HostSupport
import SystemIO
import Workloads

struct Exec: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "exec", abstract: "Run a command inside a running workload.",
        discussion: """
            It is in the workload's network, sees the workload's files, and has its user and its variables. Signals to \
            this command are forwarded to the program. mesh exec -it NAME bash is a shell there. A workload that doesn't run here is looked for on \
            the other hosts of the domain.

            A file or a pipe on standard input is passed to the program, and stays unread if the program doesn't read it.

            Exit codes: the program's own, or it ends by the program's signal; 125 mesh failed; 126 the program can't be \
            executed; 127 it isn't found.
            """)

    @Flag(name: .shortAndLong, help: "Pass standard input to it, also from a terminal.")
    var interactive = false

    @Flag(name: [.customShort("t"), .customLong("tty")], help: "Give it a terminal of its own.")
    var terminal = false

    @Flag(
        name: [.customShort("T"), .customLong("no-tty"), .customLong("no-TTY")],
        help: "Give it no terminal, which is the default.")
    var noTerminal = false

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp(
            "Set a variable. A name alone passes yours on.", valueName: "VAR=VALUE"))
    var env: [String] = []

    @Option(
        name: .shortAndLong,
        help: ArgumentHelp("The working directory; by default the workload's.", valueName: "dir"))
    var workdir: String?

    @Option(
        name: [.customShort("c"), .customLong("program")],
        help: "In a workload with several programs, use the files of this one.")
    var program: String?

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var directories: DirectoryOptions

    @Argument(
        help: "NAME or NAMESPACE/NAME for its first instance, NAME.2, or an instance's id.",
        completion: .workloads)
    var workload: String

    @Argument(parsing: .captureForPassthrough, help: "The program and its arguments.")
    var command: [String] = []

    var tty: Bool { terminal && !noTerminal }

    /// An agent passes the input of another host by `-i`.
    func inputOffer() -> InputOffer? {
        interactive || tty || getenv(OrderedRun.orderVariable) != nil ? nil : InputOffer()
    }

    func validate() throws {
        guard !words.isEmpty else {
            throw ValidationError(
                "mesh exec \(workload) names no program; write mesh exec \(workload) COMMAND")
        }
        if let wrong = env.first(where: { $0.isEmpty || $0.hasPrefix("=") }) {
            throw ValidationError("-e \"\(wrong)\" names no variable; write -e VAR=VALUE")
        }
        if workdir?.isEmpty == true { throw ValidationError("--workdir names no directory") }
    }

    func run() throws {
        let offer: InputOffer? = inputOffer()
        var order = ProgramOrder(words: words)
        order.hasTerminal = tty
        let inner = program == nil ? ProgramArgument.find(self.workload, in: directories.paths) : nil
        let workload = inner?.workload ?? self.workload
        order.program = inner?.program ?? program
        order.directory = workdir.map { Array($0.utf8) }
        // Pass TERM on, so that the program can use the capabilities of the caller's terminal.
        let kind = tty ? getenv("TERM").map { ["TERM=" + String(cString: $0)] } ?? [] : []
        order.environment = (kind + env).compactMap { variable in
            if variable.contains("=") { return Array(variable.utf8) }
            return getenv(variable).map { Array("\(variable)=\(String(cString: $0))".utf8) }
        }
        order.environment += Exec.passedVariables()
        do {
            if interactive, tty, isatty(STDIN_FILENO) == 0 {
                throw CommandError("standard input is no terminal", fix: "leave -t out, and keep -i")
            }
            if let target = try ProgramTarget(toEnter: workload, hosts, directories.paths) {
                noteOtherProject(of: target.workload)
                try RemoteProgram.run(
                    .exec, order, isInteractive: interactive, offer: offer, at: target, directories.paths)
            }
            let socket = try OrdersSocket(of: workload, in: directories.paths)
            noteOtherProject(of: socket.workload)
            var program = try OrderedRun(order, isInteractive: interactive, offer: offer, at: socket)
            OrderedRun.end(try program.run())
        } catch let failure as CommandError {
            throw CommandError(
                failure.what, fix: failure.fix,
                exitCode: failure.exitCode == 1 ? OrderedRun.ownFailure : failure.exitCode)
        }
    }

    /// In a project's directory, a bare name that the project doesn't define may lead into another project.
    private func noteOtherProject(of found: String) {
        guard found.hasSuffix("/" + workload), !found.hasPrefix("default/"), !RemoteCommand.isReceived,
            let project = ProjectNames(directories.paths), !found.hasPrefix(project.namespace + "/")
        else { return }
        Notices.send("note: \(project.namespace) has no service \(workload), so this is \(found)\n")
    }

    private static func passedVariables() -> [[UInt8]] {
        guard let file = getenv(OrderedRun.orderVariable).flatMap({ Int32(String(cString: $0)) }),
            lseek(file, 0, SEEK_SET) == 0
        else { return [] }
        defer { close(file) }
        return FileBytes.read(file, upTo: 8 << 20).flatMap { try? ProgramOrder(canonical: $0) }?.environment
            ?? []
    }

    /// Byte for byte, as they stand at the end of the command line.
    private var words: [[UInt8]] {
        var words: [[UInt8]] = []
        var next = mesh_arguments()!
        while let word = next.pointee {
            words.append(Array(UnsafeRawBufferPointer(start: word, count: strlen(word))))
            next += 1
        }
        let own = words.suffix(command.count)
        // As after NAME in kubectl exec.
        return Array(command.first == "--" ? own.dropFirst() : own)
    }
}
