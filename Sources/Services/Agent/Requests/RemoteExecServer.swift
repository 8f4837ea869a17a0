// Runs `mesh exec` or `mesh run` on this host for an operator on another host. The program is terminated if the link closes or
// the operator's key becomes invalid.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

final class RemoteExecServer {
    private let server: HostQueryServer
    private let terminal: PseudoTerminal?
    private var process: pid_t = 0
    private var input: Int32 = -1
    private var outputs: [(descriptor: Int32, frame: RemoteExecFrameType)] = []
    /// The input chunks that aren't yet written to the program. An empty chunk means end of file.
    private var waiting: [ArraySlice<UInt8>] = []
    /// Detects when the program first reads its standard input, if the client has sent that input without consuming it
    /// (`NonConsumingStdinReader`). Nil after that read.
    private var watch: FirstPipeReadDetector?
    private var written: Int = 0
    /// The secret and config files that were sent with a `mesh run`, which are deleted when it exits.
    private var sentFiles: [String] = []

    init(_ query: HostToHostQuery, _ server: HostQueryServer) throws {
        guard let workload = query.name, let instance = query.details["instance"].text,
            let order = query.details["order"].text.flatMap({ [UInt8](hex: $0) }).flatMap({
                try? ProgramExecRequest(canonical: $0, needsWords: query.kind == .exec)
            })
        else { throw HostMessage.unexpected }
        // The requesting host is authorized for `workload`. An instance that is given by ID must therefore belong to that workload.
        let isOfWorkload =
            try InstanceName(instance).workload == workload
            || query.kind == .exec
                && Instance.instances(matching: instance, in: server.paths).allSatisfy {
                    $0.workload == workload
                }
        guard workload.contains("/"), server.peerMayOperate(workload), isOfWorkload else {
            throw server.unauthorizedError(of: workload)
        }
        self.server = server
        terminal = order.hasTerminal ? try PseudoTerminal(owner: geteuid()) : nil
        terminal?.resize(
            to: winsize(
                ws_row: UInt16(clamping: query.details["rows"].integer ?? 0),
                ws_col: UInt16(clamping: query.details["columns"].integer ?? 0), ws_xpixel: 0, ws_ypixel: 0))
        // Log only the program's name, because arguments and variables may be secrets.
        let program = order.words.first.map { String(decoding: $0, as: UTF8.self) } ?? "the default command"
        AgentLog.write(
            "\(server.link.peer.host) runs \(program) in \(workload) using mesh \(query.kind.rawValue)")
        try startProgram(query, order, in: instance)
    }

    private func startProgram(_ query: HostToHostQuery, _ order: ProgramExecRequest, in instance: String)
        throws
    {
        var words = [try ProgramSearch.requireMeshProgram(), query.kind.rawValue, "--local"].map {
            Array($0.utf8)
        }
        var variables: [[UInt8]] = []
        // Pass the request in an in-memory file, because its variables may be secrets.
        let orderFile: InheritedMemoryFile? =
            query.kind == .exec ? try InheritedMemoryFile(order.encoded()) : nil
        let specFile: InheritedMemoryFile? = query.kind == .run ? try makeInMemorySpecFile(from: query) : nil
        defer { withExtendedLifetime((orderFile, specFile)) {} }
        if let orderFile {
            if query.details["interactive"].bool == true { words.append(Array("-i".utf8)) }
            if order.hasTerminal { words.append(Array("-t".utf8)) }
            variables = [Array("\(ExecSession.orderVariable)=\(orderFile.descriptor)".utf8)]
        } else if let specFile {
            variables = order.environment.filter { $0.starts(with: "TERM=".utf8) }
            variables.append(Array("\(ExecSession.specVariable)=\(specFile.descriptor)".utf8))
        } else {
            variables = order.environment.filter { $0.starts(with: "TERM=".utf8) }
            // Pin the deployed image, because the image's name may resolve to another version on this host.
            let spec: WorkloadSpec? = DeploymentOrderDiskReader.specs(in: server.paths).first {
                $0.key.description == instance
            }?.value
            variables += (spec?.environment ?? []).filter { $0.hasPrefix(MeshPaths.orderedImageName + "=") }
                .map {
                    Array($0.utf8)
                }
        }
        words += [Array(instance.utf8), Array("--".utf8)] + order.words
        var streams = [Int32](repeating: terminal?.programs ?? -1, count: 3)
        if let terminal {
            input = terminal.own
            outputs = [(terminal.own, .output)]
        } else {
            let pipes = try (0..<3).map { _ in try ProgramStreams.makePipe(owner: geteuid()) }
            streams = [pipes[0].0, pipes[1].1, pipes[2].1]
            input = pipes[0].1
            if query.details["offered"].bool == true { watch = FirstPipeReadDetector(input) }
            outputs = [(pipes[1].0, .output), (pipes[2].0, .error)]
            for own in [input] + outputs.map(\.descriptor) { _ = fcntl(own, F_SETFL, O_NONBLOCK) }
        }
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGHUP) {
            execProgramInChild(arguments: words, environment: variables, streams: streams)
        }
        guard let child else {
            throw CommandError(
                "cannot start a process: \(errorText(errno))", fix: "run mesh check on that host")
        }
        process = child
        signal(SIGPIPE, SIG_IGN)
        for stream in Set(streams) { close(stream) }
    }

    /// Returns an in-memory file with the workload spec that the requesting host sent. Returns nil if the host sent none, in
    /// which case the deployed spec is used.
    private func makeInMemorySpecFile(from query: HostToHostQuery) throws -> InheritedMemoryFile? {
        guard let text = query.details["spec"].text else { return nil }
        // The spec must be for the workload that the query names, because the peer's key was checked only for that name.
        guard let bytes = [UInt8](hex: text), let spec = try? WorkloadSpec(canonical: bytes),
            spec.workload.description == query.name, spec.decodedConfiguration?.workload == spec.workload,
            spec.files.allSatisfy({ GeneratedVolumeNaming.isSingleFileVolumeName($0.name) })
        else { throw HostMessage.unexpected }
        sentFiles = spec.files.map { server.paths.volumeDirectory($0.name, of: spec.workload.namespace) }
        return try InheritedMemoryFile(bytes)
    }

    private func execProgramInChild(
        arguments words: [[UInt8]], environment variables: [[UInt8]], streams: [Int32]
    ) -> Never {
        func copy(_ bytes: [UInt8]) -> UnsafeMutablePointer<CChar>? {
            strdup((bytes + [0]).map { CChar(truncatingIfNeeded: $0) })
        }
        setsid()
        if terminal != nil { _ = ioctl(streams[0], UInt(TIOCSCTTY), 0) }
        for (index, stream) in streams.enumerated() { dup2(stream, Int32(index)) }
        for variable in variables { if let text = copy(variable) { putenv(text) } }
        let arguments = CStringArray(copies: words.map(copy))
        execv(arguments.pointers[0]!, arguments.pointers)
        _exit(ExecSession.ownFailure)
    }

    func relayUntilExit() throws {
        let ending = mesh_pidfd_open(process)
        do {
            defer { for file in sentFiles { unlink(file) } }
            while try !runRelayIteration(pidfd: ending) { try server.reverifyPeerOperatorRights() }
        } catch {
            kill(process, SIGHUP)
            if Poll.wait(for: .input(ending), milliseconds: 5_000) == .timedOut { kill(process, SIGKILL) }
            throw error
        }
        let status = ChildProcess.wait(for: process)
        for index in outputs.indices { while try forwardOutput(streamIndex: index) {} }
        try notifyPeerOfFirstStdinRead()
        try server.send(RemoteExecFrameType.end.frame(numbers: [UInt16(truncatingIfNeeded: status)]))
        // Drain the remaining input, which would otherwise reset the connection before the peer has read the exit status.
        server.link.stream.setTimeout(seconds: AuthenticatedHostConnection.silenceSeconds)
        while (try? server.link.receive(atMost: 2 * RemoteExecFrameType.inputBytes)) != nil {}
        _exit(0)
    }

    /// Runs one iteration of the relay loop, and returns whether the program has exited.
    private func runRelayIteration(pidfd ending: Int32) throws -> Bool {
        var polled = ([ending, server.link.stream.descriptor] + outputs.map(\.descriptor)).map(
            Poll.Source.input)
        polled.append(Poll.Source.output(waiting.isEmpty && (watch == nil || written == 0) ? -1 : input))
        Poll.wait(for: &polled, milliseconds: 1_000)
        if polled[1].isReady {
            try handleFrame(try server.link.receive(atMost: 2 * RemoteExecFrameType.inputBytes))
        }
        try writePendingInput()
        try notifyPeerOfFirstStdinRead()
        for index in outputs.indices where polled[2 + index].isReady { try forwardOutput(streamIndex: index) }
        return polled[0].isReady
    }

    private func notifyPeerOfFirstStdinRead() throws {
        guard watch?.restorePipeSizeIfProgramHasRead(bytesWritten: written) == true else { return }
        watch = nil
        try server.send([RemoteExecFrameType.read.rawValue])
    }

    private func handleFrame(_ message: [UInt8]) throws {
        guard case .bytes(let frame) = try HostMessage(canonical: message),
            waiting.count <= RemoteExecFrameType.window
        else {
            throw HostMessage.unexpected
        }
        let first = RemoteExecFrameType.payloadNumber(at: 0, in: frame)
        let second = RemoteExecFrameType.payloadNumber(at: 1, in: frame)
        switch frame.first.flatMap(RemoteExecFrameType.init) {
        case .input?: waiting.append(frame.dropFirst())
        case .signal?: kill(process, Int32(first))
        case .size?: terminal?.resize(to: winsize(ws_row: first, ws_col: second, ws_xpixel: 0, ws_ypixel: 0))
        default: break
        }
    }

    private func writePendingInput() throws {
        while let bytes = waiting.first {
            let count = bytes.withUnsafeBytes { write(input, $0.baseAddress, $0.count) }
            if count < 0, errno == EAGAIN || errno == EINTR { return }
            guard count > 0 else {
                // The input has ended, or the program has stopped reading. Don't acknowledge the pending input, so that the
                // remote host sends no more.
                if terminal == nil, input >= 0 { close(input) }
                input = -1
                waiting = []
                return
            }
            written += count
            waiting[0] = bytes.dropFirst(count)
            guard waiting[0].isEmpty else { return }
            waiting.removeFirst()
            try server.send([RemoteExecFrameType.taken.rawValue])
        }
    }

    /// Forwards available output of one stream to the peer, and returns whether there was any.
    @discardableResult
    private func forwardOutput(streamIndex index: Int) throws -> Bool {
        var buffer = [UInt8](repeating: 0, count: 56 << 10)
        let count = read(outputs[index].descriptor, &buffer, buffer.count)
        if count == 0 || count < 0 && errno != EAGAIN && errno != EINTR { outputs[index].descriptor = -1 }
        if count > 0 { try server.send(outputs[index].frame.encodeFrame(payload: buffer[..<count])) }
        return count > 0
    }
}
