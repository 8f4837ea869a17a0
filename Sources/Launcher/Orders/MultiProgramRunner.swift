// The programs of a multi-program workload. The launcher supervises them, and init starts them like any other requested program.
//
// Theory of operation
//
//   launcher ── a connection for each run of a program ──► init ── fork ──► the program
//       ◄───────────────────── exit status ─────────────────┘
//
//   The workload's first process runs no program, and only keeps the namespaces alive. A `ProgramSupervisor` decides which
//   programs start, and when the workload exits.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct MultiProgramRunner {
    private struct ProgramHandles {
        /// The connection to init while the program runs; else -1.
        var connection: Int32 = -1
        var log: ProgramOutputLogger?
        /// The program's standard input, if the program has a `PersistentStandardInput` (one that never reaches end-of-file). All
        /// runs of the program share the descriptor.
        var input: Int32?
        /// The signal that the program gets in place of SIGTERM.
        var stopSignal = SIGTERM
    }

    private var programs: ProgramSupervisor
    private var members: [ProgramHandles] = []
    @Boxed private var plan: LaunchPlan
    private let channel: Int32
    private let standingsFile: String
    private var hasComplained = false

    /// Creates the group and opens each program's log. `channel` is the socket to init.
    init(_ plan: LaunchPlan, channel: Int32) {
        let wanted = plan.configuration.programs
        programs = ProgramSupervisor(wanted, ends: plan.configuration.ends, at: MonotonicTime.current())
        self.channel = channel
        self.plan = plan
        standingsFile = plan.instanceDirectory + "/" + MeshPaths.programsName
        for program in wanted {
            do throws(LaunchFailure) {
                members.append(ProgramHandles(log: try ProgramOutputLogger.make(plan, program: program.name)))
            } catch {
                members.append(ProgramHandles())
                StandardStreams.printError("cannot open the log of \(program.name): \(error)")
            }
            let part = plan.parts.first { $0.name == program.name }
            members[members.count - 1].stopSignal = part?.image.program.stopSignal ?? plan.stopSignal
        }
    }

    // MARK: Event loop

    /// The descriptors that the launcher polls.
    var descriptors: [Int32] { members.flatMap { [$0.connection] + ($0.log?.readers ?? []) } }

    /// The next time at which a program is due to be started or killed, in nanoseconds.
    var nextDeadline: UInt64? { programs.nextDeadline?.nanoseconds }

    /// The workload's wait status, once it has ended.
    var outcome: Int32? { programs.outcome }

    mutating func handleReadable(_ descriptor: Int32) {
        for index in members.indices {
            if members[index].connection == descriptor { readExitStatus(ofProgramAt: index) }
            for stream in 0...1 where members[index].log?.readers[stream] == descriptor {
                members[index].log?.copyPipeOutputToLog(streamIndex: stream)
            }
        }
    }

    /// Starts and signals programs as `ProgramSupervisor` directs, until nothing more is due.
    mutating func performDueActions() {
        // Repeat, because starting one program may unblock another.
        while true {
            let orders = programs.takeDueActions(at: MonotonicTime.current())
            for order in orders {
                switch order {
                case .start(let index): startProgram(at: index)
                case .signal(let number): signalAllPrograms(number)
                }
            }
            if orders.isEmpty { return }
        }
    }

    /// Forwards a signal that the launcher received to every running program.
    ///
    /// - Parameter isLast: if true, no more programs are started afterwards.
    mutating func forwardSignal(_ number: Int32, preventsFurtherStarts isLast: Bool) {
        signalAllPrograms(number)
        if isLast { programs.beginStopping() }
    }

    private func signalAllPrograms(_ number: Int32) {
        for member in members where member.connection >= 0 {
            let meant = number == SIGTERM ? member.stopSignal : number
            UnixSocketPacket.send(
                ProgramControlMessage.signal(meant, toGroup: false).encoded(), to: member.connection)
        }
    }

    // MARK: Running a single program

    private mutating func startProgram(at index: Int) {
        do throws(LaunchFailure) {
            if members[index].input == nil {
                members[index].input = try PersistentStandardInput.openStandardInput(
                    forProgram: programs.entries[index].program.name)
            }
            members[index].connection = try askInitToStartProgram(at: index)
            programs.recordProgramStart(index, at: MonotonicTime.current())
            saveStatuses()
        } catch { handleExit(index, ExitCode.ownFailure << 8, "failed to start: \(error)") }
    }

    /// Asks init to start the program at `index`, and returns the connection on which init reports its exit.
    private func askInitToStartProgram(at index: Int) throws(LaunchFailure) -> Int32 {
        let program = programs.entries[index].program
        var order = ProgramExecRequest(words: program.command.map { Array($0.utf8) })
        if program.hasImage {
            // For a program with an image, send no environment or working directory. The init process takes both from the
            // program's `ProgramExecutionContext`.
            let part = plan.parts.first { $0.name == program.name }
            order.words = (part?.command ?? plan.command).map(\.bytes)
            order.program = program.name
        } else {
            order.environment = program.environment.map { Array($0.utf8) }
            order.directory = program.directory.map { Array($0.utf8) }
        }
        order.run = program.name
        order.stopSignal = members[index].stopSignal
        let bytes = order.encoded()
        let (own, inits) = try UnixSocketPacket.makeSocketPair()
        let null = open("/dev/null", O_RDONLY | O_CLOEXEC)
        let file = mesh_memory_file("order")
        defer { for descriptor in [inits, null, file] where descriptor >= 0 { close(descriptor) } }
        for end in [own, inits] { FileDescriptorCleanup.makeNonBlocking(end) }
        let streams = [members[index].input ?? null] + (members[index].log?.writers ?? [1, 2])
        guard null >= 0, file >= 0, write(file, bytes, bytes.count) == bytes.count,
            UnixSocketPacket.send(LauncherToInitCommand.serve.encoded(), descriptors: [inits], to: channel),
            UnixSocketPacket.send(
                ProgramControlMessage.begin.encoded(), descriptors: [file] + streams, to: own)
        else {
            let code = errno
            close(own)
            throw LaunchFailure(
                "cannot ask the workload's init process to start a program: \(errorText(code))", fix: "")
        }
        return own
    }

    private mutating func readExitStatus(ofProgramAt index: Int) {
        guard case .packet(let packet) = UnixSocketPacket.receive(from: members[index].connection) else {
            return
        }
        switch try? ProgramExecResult(canonical: packet.bytes) {
        case .ended(let status)?: handleExit(index, status, "ended with \(WaitStatus(raw: status).text)")
        case .notStarted(let what, let fix, let code)?:
            handleExit(index, code << 8, "failed to start: \(LaunchFailure(what, fix: fix))")
        case nil: return
        }
    }

    private mutating func handleExit(_ index: Int, _ status: Int32, _ text: String) {
        if members[index].connection >= 0 { close(members[index].connection) }
        members[index].connection = -1
        let now = MonotonicTime.current()
        programs.recordProgramExit(index, waitStatus: status, at: now)
        var text = text + (plan.limited?.takeOOMKillMessage().map { ": it \($0)" } ?? "")
        if case .idle(let due?) = programs.entries[index].phase {
            text += "; restarting in \(Double((due - now).milliseconds) / 1000) s"
        }
        if members[index].log != nil {
            members[index].log?.logMessage(text)
        } else {
            StandardStreams.printError("\(programs.entries[index].program.name) \(text)")
        }
        saveStatuses()
    }

    /// Saves the programs' statuses for `mesh ps`.
    private func saveStatuses() {
        let wall = WallTime.current()
        let standings = programs.programStatuses(
            at: MonotonicTime.current(), wallMilliseconds: UInt64(max(0, wall.milliseconds)))
        // Errors are ignored: if the disk is full, the previous statuses remain.
        try? FileBytes.replace(standingsFile, with: ProgramStatus.encodeList(standings), isDurable: false)
    }

    /// Drains the remaining output. Call this after all of the workload's processes have exited.
    mutating func drainLogs() { for index in members.indices { members[index].log?.drain() } }
}
