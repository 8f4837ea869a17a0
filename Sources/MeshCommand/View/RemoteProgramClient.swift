// The client side of a program that runs on another host. Its streams, signals and exit status are relayed over the link between
// the hosts.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct RemoteProgramClient {
    private let link: AuthenticatedHostConnection
    private let terminal: UserTerminal?
    private let signals: Int32
    private var hasInput: Bool
    /// Reads ahead in this process's standard input without consuming it, so that the input is consumed only if the remote
    /// program reads it. Nil if no input is offered to the remote program, or once that program has read the input.
    private var offer: NonConsumingStdinReader?
    private var credit = RemoteExecFrameType.window

    /// Runs the program on `target`, and exits this process with the program's exit status.
    static func runAndExit(
        queryKind kind: HostToHostQuery.Kind, request order: ProgramExecRequest, spec: WorkloadSpec? = nil,
        isInteractive: Bool,
        peekedInput given: NonConsumingStdinReader? = nil,
        at target: RemoteExecTarget, paths: MeshPaths
    ) throws -> Never {
        if !target.reportsReads { given?.warnThatHostDropsStandardInput(target.host) }
        let offer: NonConsumingStdinReader? = target.reportsReads ? given : nil
        let status = try CommandError.withHostPrefix(target.host) {
            let socket = try HostAgentSocketProvider(calling: [target.host], paths)
            defer { withExtendedLifetime(socket) {} }
            let connection = try socket.dial(
                target.host, milliseconds: ConcurrentHostQueryClient.timeoutMilliseconds, retries: true)
            let link = try AuthenticatedHostConnection(connection, to: target.host, paths)
            let terminal = order.hasTerminal ? UserTerminal(of: nil) : nil
            let size = terminal?.size ?? winsize()
            let details = JSON.object([
                "order": .text(order.encoded().hex), "instance": .text(target.instance),
                "spec": spec.map { .text($0.encoded().hex) } ?? .null,
                "interactive": .bool(isInteractive || offer != nil), "offered": .bool(offer != nil),
                "rows": .number(Int(size.ws_row)), "columns": .number(Int(size.ws_col)),
            ])
            try link.send(
                .query(HostToHostQuery(kind: kind, name: target.workload, details: details).encoded))
            var program = RemoteProgramClient(
                link: link, terminal: terminal,
                signals: InterceptedSignals.makeSignalDescriptor(
                    InterceptedSignals.ending + (order.hasTerminal ? [SIGWINCH] : [SIGUSR1, SIGUSR2])),
                hasInput: isInteractive || offer != nil, offer: offer)
            return try program.relayUntilExit()
        }
        ExecSession.exitWithProgramStatus(.program(waitStatus: status))
    }

    private mutating func relayUntilExit() throws -> Int32 {
        terminal?.enterRawMode()
        defer { terminal?.restoreMode() }
        var misses = 0
        while true {
            let wantsInput: Bool = hasInput && credit > 0 && offer?.offered == nil
            var polled = [link.stream.descriptor, signals, wantsInput ? STDIN_FILENO : -1].map(
                Poll.Source.input)
            if Poll.wait(for: &polled, milliseconds: 1_000) == .timedOut {
                misses = link.stream.isPeerAlive?() == false ? misses + 1 : 0
                guard misses < RemoteProgramClient.missesMaximum else { throw CommandError.silence }
            }
            if polled[0].isReady {
                if let status = try handleFrame(
                    try link.receiveBytesResponse(within: AuthenticatedHostConnection.silenceSeconds))
                {
                    return status
                }
            }
            // Ignore send errors here, because the next read detects a broken connection. If the program's exit status has
            // already arrived, that read returns the status first.
            if polled[1].isReady { forwardSignals() }
            if polled[2].isReady { forwardInput() }
        }
    }

    /// The number of seconds for which the remote host may be reported as dead before this client gives up. The delay lets a
    /// shell survive a brief network outage.
    private static let missesMaximum = 10

    private mutating func handleFrame(_ frame: [UInt8]) throws(CommandError) -> Int32? {
        switch frame.first.flatMap(RemoteExecFrameType.init) {
        case .output?: try StandardOutput.write(Array(frame.dropFirst()))
        case .error?: _ = FileBytes.write(Array(frame.dropFirst()), to: STDERR_FILENO)
        case .taken?: credit += 1
        case .read?:
            offer?.consumePeekedBytes()
            offer = nil
        case .end?: return Int32(RemoteExecFrameType.payloadNumber(at: 0, in: frame))
        default: break
        }
        return nil
    }

    private mutating func forwardInput() {
        guard let bytes = offer == nil ? RemoteProgramClient.readInput() : offer?.peek() else { return }
        hasInput = !bytes.isEmpty
        credit = credit - 1
        try? link.send(.bytes(RemoteExecFrameType.input.encodeFrame(payload: bytes)))
    }

    /// Reads from standard input. Returns an empty array at end of input or on an error, and nil if no data is available yet.
    private static func readInput() -> [UInt8]? {
        var buffer = [UInt8](repeating: 0, count: RemoteExecFrameType.inputBytes)
        let count = read(STDIN_FILENO, &buffer, buffer.count)
        return count < 0 && (errno == EAGAIN || errno == EINTR) ? nil : Array(buffer.prefix(max(0, count)))
    }

    private func forwardSignals() {
        var signal = mesh_signal()
        while mesh_read_signal(signals, &signal) == 0 {
            if signal.number != SIGWINCH {
                try? link.send(
                    .bytes(RemoteExecFrameType.signal.frame(numbers: [UInt16(clamping: signal.number)])))
            } else if let size = terminal?.size {
                try? link.send(.bytes(RemoteExecFrameType.size.frame(numbers: [size.ws_row, size.ws_col])))
            }
        }
    }
}
