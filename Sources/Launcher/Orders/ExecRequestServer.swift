// The programs that init has started on request, and the clients that requested them.
//
// Theory of operation
//
//   launcher ─ passes an authorized connection ─► init ─ fork ─► the program, in the workload's namespaces
//
//   The client then talks directly to init: it sends one request (`ProgramExecRequest`) and any signals, and receives the exit status.
//   The program's output bypasses both, using the streams sent with the request. Closing the connection while the program runs
//   acts like a terminal hangup: its process group gets SIGHUP, unless the program was started detached.

import CLinuxShims
import Glibc
import Identity
import Primitives
import Workloads

struct ExecRequestServer {
    private struct Client {
        let connection: Int32
        /// The PID of the client's program, or 0 if the client has none yet.
        var process: pid_t = 0
        var hasEnded = false
        /// The name of the workload's configured program that this client runs, if any.
        var run: String?
        var stopSignal = SIGTERM
        /// Whether the client only monitors a program that another client started.
        var isFollower = false
        var isDetached: Bool = false
    }

    private let context: ProgramExecutionContext
    /// Each program's execution context (namespaces, environment and credentials) by program name, if the workload has several
    /// programs.
    private var contexts: [String: ProgramExecutionContext]
    /// For each program that runs as PID 1 of its own PID namespace: an emulator of the default signal actions, which the kernel
    /// doesn't apply to PID 1. The key is the program's name.
    private var firstProcesses: [String: PID1SignalEmulator] = [:]
    /// The name of the workload's main program, which runs in the workload's main container image.
    private let leader: String?
    private var clients: [Client] = []
    /// The pids of the running programs, which are their session ids, too.
    private(set) var processes: Set<pid_t> = []

    init(context: ProgramExecutionContext, contexts: [String: ProgramExecutionContext], leader: String?) {
        self.context = context
        self.leader = leader
        self.contexts = contexts
    }

    /// The descriptors that init polls.
    var connections: [Int32] { clients.map(\.connection) }

    mutating func addClient(_ connection: Int32) { clients.append(Client(connection: connection)) }

    /// Handles all pending requests on a client's connection.
    mutating func readRequests(from connection: Int32) {
        while let index = clients.firstIndex(where: { $0.connection == connection }) {
            switch UnixSocketPacket.receive(from: connection) {
            case .nothing: return
            case .end: disconnectClient(index)
            case .packet(let packet):
                defer { for descriptor in packet.descriptors { close(descriptor) } }
                switch try? ProgramControlMessage(canonical: packet.bytes) {
                case .begin? where clients[index].process == 0 && packet.descriptors.count == 4:
                    startProgram(index, packet.descriptors)
                case .signal(let number, let toGroup)?:
                    signalProgram(of: clients[index], signal: number, toGroup: toGroup)
                case .follow(let program)? where clients[index].process == 0:
                    attachClient(at: index, toProgram: program)
                default: disconnectClient(index)
                }
            }
        }
    }

    /// Reports the exit of `process` to its clients. Returns false if it isn't a program that was started on request.
    mutating func handleExit(_ process: pid_t, _ status: Int32) -> Bool {
        guard processes.remove(process) != nil else { return false }
        var status: Int32 = status
        if let (name, first) = firstProcesses.first(where: { $0.value.process == process }) {
            status = first.waitStatusWithOriginalSignal(status)
            firstProcesses[name] = nil
            contexts[name]?.namespace?.closeDescriptors()
            contexts[name]?.namespace = nil
        }
        for index in clients.indices where clients[index].process == process {
            clients[index].hasEnded = true
            // Let the client close the connection. If init closed it while a signal request was still unread, the exit report
            // would be discarded.
            ExecRequestServer.sendResult(.ended(waitStatus: status), to: clients[index].connection)
        }
        return true
    }

    // MARK: Handling a request

    private mutating func startProgram(_ index: Int, _ descriptors: [Int32]) {
        let connection = clients[index].connection
        do throws(LaunchFailure) {
            guard processes.count < Limits.orderedProgramsMaximum else {
                throw LaunchFailure(
                    "the workload is at its limit of \(Limits.orderedProgramsMaximum) additional programs",
                    fix: "stop some of them")
            }
            let order = try ExecRequestServer.readExecRequest(in: descriptors[0])
            let child: pid_t = try fork(
                ExecChildProcess(
                    order: order, context: try executionContext(for: order),
                    streams: Array(descriptors[1...]),
                    connection: connection))
            clients[index].process = child
            clients[index].run = order.run
            clients[index].isDetached = order.isDetached
            clients[index].stopSignal = order.stopSignal ?? SIGTERM
            processes.insert(child)
        } catch {
            ExecRequestServer.reportStartFailure(error, to: connection)
            clients[index].hasEnded = true
        }
    }

    /// Forks the requested process. If required, the child becomes PID 1 of a new PID namespace. Otherwise the child joins the
    /// running program's PID namespace, or init's if the program has none.
    private mutating func fork(_ process: ExecChildProcess) throws(LaunchFailure) -> pid_t {
        if let name = process.order.run, name == process.order.program, let tree = process.context.tree,
            firstProcesses[name] == nil
        {
            let (child, namespace) = try ProgramPIDNamespace.forkAsPID1(
                in: tree, userNamespace: process.context.user
            ) {
                process.run(hasEnteredNamespaces: true)
            }
            firstProcesses[name] = PID1SignalEmulator(child)
            contexts[name]?.namespace = namespace
            return child
        }
        let child: pid_t =
            if let namespace = process.context.namespace { try namespace.fork() } else {
                try checked(mesh_clone(0, SIGCHLD), "cannot start a process", fix: ProcessLimitAdvice.advice)
            }
        if child == 0 { process.run() }
        return child
    }

    private func executionContext(for order: ProgramExecRequest) throws(LaunchFailure)
        -> ProgramExecutionContext
    {
        // If a configured program has no image of its own, it runs with the workload's default namespaces, environment and
        // credentials (`context`). These stay valid when the main program restarts.
        guard let program = order.program ?? (order.run == nil ? leader : nil) else { return context }
        if let context = contexts[program] { return context }
        let names = contexts.keys.sorted().joined(separator: ", ")
        throw LaunchFailure(
            "the workload has no program \(program)",
            fix: names.isEmpty ? "omit the name: there is only one program" : "use one of: \(names)")
    }

    private static func readExecRequest(in file: Int32) throws(LaunchFailure) -> ProgramExecRequest {
        var status = stat()
        guard fstat(file, &status) == 0, status.st_size <= Limits.programOrderBytesMaximum else {
            throw LaunchFailure("the command is too long", fix: "pass the data in a file")
        }
        let size = Int(status.st_size)
        let bytes = [UInt8](unsafeUninitializedCapacity: size) { buffer, count in
            count = max(0, pread(file, buffer.baseAddress, size, 0))
        }
        guard let order = try? ProgramExecRequest(canonical: bytes) else {
            throw LaunchFailure(
                "the request is from another version of mesh",
                fix: "restart the workload, or use the version that started it"
            )
        }
        return order
    }

    /// Attaches a client to the running program named `program`, so that the client can signal that program and receive its exit
    /// status.
    private mutating func attachClient(at index: Int, toProgram program: String) {
        guard let known = clients.first(where: { $0.run == program && $0.process != 0 && !$0.hasEnded })
        else {
            let failure = LaunchFailure("\(program) is not running", fix: "")
            ExecRequestServer.reportStartFailure(failure, to: clients[index].connection)
            clients[index].hasEnded = true
            return
        }
        clients[index].process = known.process
        clients[index].stopSignal = known.stopSignal
        clients[index].isFollower = true
    }

    private mutating func signalProgram(of client: Client, signal number: Int32, toGroup: Bool) {
        guard client.process != 0, !client.hasEnded else { return }
        let number = client.isFollower && number == SIGTERM ? client.stopSignal : number
        if let name = client.run, firstProcesses[name]?.emulateDefaultActionIfUnhandled(for: number) == true {
            return
        }
        // Fall back to signaling the process alone, because a newly forked process doesn't lead a group yet.
        if !toGroup || kill(-client.process, number) < 0 { ProgramSignal.send(number, to: client.process) }
    }

    private mutating func disconnectClient(_ index: Int) {
        let client = clients.remove(at: index)
        if !client.isFollower, !client.isDetached {
            for number in [SIGHUP, SIGCONT] { signalProgram(of: client, signal: number, toGroup: true) }
        }
        close(client.connection)
    }

    static func reportStartFailure(_ failure: LaunchFailure, to connection: Int32) {
        sendResult(
            .notStarted(what: failure.what, fix: failure.fix, exitCode: failure.exitCode), to: connection)
    }

    static func sendResult(_ report: ProgramExecResult, to connection: Int32) {
        UnixSocketPacket.send(report.encoded(), to: connection)
    }
}
