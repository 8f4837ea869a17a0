// The client side of a program run inside a workload: handles its streams, signals and exit.
//
// Theory of operation
//
//   With -t, the program gets a dedicated pseudo-terminal. Otherwise, if this process's standard output or error is a file or a
//   pipe, the program writes to it directly, and any other output stream is replaced by a pipe. This process forwards the data of
//   that pipe or pseudo-terminal. So a workload gets neither a socket of the host nor the user's terminal.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct ExecSession {
    package enum ExitReason: Equatable {
        /// The program exited with this wait(2) status.
        case program(waitStatus: Int32)
        /// The workload exited before the program did.
        case workload
    }

    private let socket: LauncherCommandConnection
    private let terminal: UserTerminal?
    private let signals: Int32
    private var input: StreamRelay?
    private var outputs: [StreamRelay] = []

    package init(
        _ order: ProgramExecRequest, isInteractive: Bool, offer: NonConsumingStdinReader? = nil,
        at socket: LauncherCommandConnection
    )
        throws(CommandError)
    {
        self.socket = socket
        // Block the signals before changing the terminal's mode, so that no signal leaves it changed.
        signals = InterceptedSignals.makeSignalDescriptor(
            order.hasTerminal
                ? InterceptedSignals.ending + [SIGWINCH] : InterceptedSignals.ending + [SIGUSR1, SIGUSR2])
        var streams = try ProgramStreams(owner: socket.owner)
        if order.hasTerminal {
            let pseudo = try PseudoTerminal(owner: socket.owner)
            streams.connectStreamsToTerminal(pseudo, isInteractive: isInteractive)
            terminal = UserTerminal(of: pseudo)
        } else {
            try streams.usePipes(isInteractive: isInteractive, offer: offer)
            terminal = nil
        }
        input = streams.input
        outputs = streams.outputs
        let file = mesh_memory_file("order")
        guard file >= 0, FileBytes.write(order.encoded(), to: file) else {
            throw CommandError("the request is too large: \(errorText(errno))", fix: "shorten the command")
        }
        let request = ProgramControlMessage.begin.encoded()
        // A send error is ignored, because it means that the other end has closed, which the next read detects.
        mesh_send(socket.descriptor, request, request.count, [file] + streams.program, 4)
        close(file)
        streams.close()
    }

    // MARK: Forwarding streams and signals

    package mutating func run() throws(CommandError) -> ExitReason {
        terminal?.enterRawMode()
        defer { terminal?.restoreMode() }
        while true {
            var polled = [signals, socket.descriptor].map(Poll.Source.input)
            polled += outputs.map(\.readPollSource)
            if let input { polled += [input.readPollSource, input.writePollSource] }
            Poll.wait(for: &polled)
            if polled[0].isReady { forwardSignals() }
            for index in outputs.indices where polled[2 + index].isReady { outputs[index].transferBytes() }
            if polled[(2 + outputs.count)...].contains(where: { $0.isReady }) { input?.transferBytes() }
            if polled[1].isReady, let end = try receiveExitReport() {
                for index in outputs.indices { outputs[index].copyRemainingBytes() }
                input?.consumeStdinIfProgramReadIt()
                try throwIfOutputFailed()
                return end
            }
            try throwIfOutputFailed()
        }
    }

    /// Throws if the program's output couldn't be written. The program would otherwise block forever, or succeed although its
    /// output was lost.
    private func throwIfOutputFailed() throws(CommandError) {
        // Ignore EIO, which a terminal reports after a hangup; the program then gets SIGHUP.
        guard let code = outputs.compactMap(\.writeError).first(where: { $0 != EIO }) else { return }
        throw CommandError(
            "cannot write the program's output: \(errorText(code))", fix: "check where it is redirected to")
    }

    private func forwardSignals() {
        var signal = mesh_signal()
        while mesh_read_signal(signals, &signal) == 0 {
            if signal.number == SIGWINCH {
                terminal?.forwardWindowSize()
                continue
            }
            // Signals from the keyboard go to the program's whole process group.
            let request = ProgramControlMessage.signal(signal.number, toGroup: signal.code > 0).encoded()
            mesh_send(socket.descriptor, request, request.count, nil, 0)
        }
    }

    private func receiveExitReport() throws(CommandError) -> ExitReason? {
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = recv(socket.descriptor, &buffer, buffer.count, 0)
        if count < 0, errno == EINTR { return nil }
        guard count > 0 else { return .workload }
        switch try? ProgramExecResult(canonical: Array(buffer[..<count])) {
        case .ended(let status)?: return .program(waitStatus: status)
        case .notStarted(let what, let fix, let code)?:
            throw CommandError(
                what, fix: fix.isEmpty ? "see mesh status \(socket.workload)" : fix, exitCode: code)
        case nil:
            throw CommandError(
                "unrecognized response from \(socket.workload)",
                fix: "restart it, or use the mesh release that started it")
        }
    }

    // MARK: Exiting

    /// Terminates this process with the program's exit code or signal.
    package static func exitWithProgramStatus(_ end: ExitReason) -> Never {
        switch end {
        case .workload:
            UserNotices.send("mesh: the program was terminated because the workload exited\n")
            exit(128 + SIGKILL)
        case .program(let status):
            let signal = status & 0x7F
            guard signal != 0 else { exit(status >> 8 & 0xFF) }
            var none = rlimit(rlim_cur: 0, rlim_max: 0)
            setrlimit(__rlimit_resource_t(RLIMIT_CORE.rawValue), &none)
            ChildProcess.resetSignals()
            kill(getpid(), signal)
            exit(128 + signal)
        }
    }

    package static let ownFailure: Int32 = 125

    /// The environment variable with the descriptor of an exec request from another host (`RemoteExecServer`).
    package static let orderVariable = "MESH_EXEC_ORDER"
    /// The environment variable with the descriptor of the spec for a `mesh run` from another host.
    package static let specVariable: String = "MESH_RUN_SPEC"
}

/// Redirects signals to a signalfd, except those that are ignored, for example under nohup(1).
package enum InterceptedSignals {
    package static let ending = [SIGINT, SIGQUIT, SIGTERM, SIGHUP]

    package static func makeSignalDescriptor(_ signals: [Int32]) -> Int32 {
        var taken = sigset_t()
        sigemptyset(&taken)
        for signal in signals {
            var action = sigaction()
            sigaction(signal, nil, &action)
            if unsafeBitCast(action.__sigaction_handler.sa_handler, to: Int.self) != 1 {
                sigaddset(&taken, signal)
            }
        }
        sigprocmask(SIG_BLOCK, &taken, nil)
        return mesh_signal_descriptor(&taken)
    }
}
