// A `mesh-launch` child process that a `mesh` command starts for its own use. For `mesh forward`, the launcher runs no program.
// Instead, the launcher takes the identity of the calling workload, and publishes ports that lead to the callees.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ChildLauncherProcess {
    /// The process id of `mesh-launch`.
    package let process: pid_t
    /// The socket that is the launcher's standard input. If ports are forwarded, the listening sockets are passed over it. The
    /// launcher then sends one byte when it is ready, and one for each client that it couldn't serve.
    package let channel: Int32
    /// The standard error of `mesh-launch`.
    package let errorOutput: Int32
    private let lines: [(port: ForwardedPort, line: PortPublication)]

    /// Starts the launcher in a separate process group. The terminal's signals then reach only the calling command, such as `mesh
    /// forward`, which stops the launcher itself.
    package init(as name: WorkloadName, calling ports: [ForwardedPort], in paths: MeshPaths)
        throws(CommandError)
    {
        var words = ["--name", name.description, "--join", "--forward"]
        for call in Set(ports.map { "\($0.callee):\($0.calleePort)" }).sorted() { words += ["--call", call] }
        let lines: [(port: ForwardedPort, line: PortPublication)] = ports.enumerated().map { index, port in
            // Each `--publish` option needs a port number. If a forwarded port has no port number on the host, make one up.
            let number = ServicePort(port.port ?? UInt16(index + 1), .tcp)
            return (
                port,
                PortPublication(
                    address: port.address, port: number, target: port.calleePort,
                    callee: port.callee)
            )
        }
        for (_, line) in lines { words += ["--publish", line.spellingWithOptions] }
        try self.init(words, lines: lines, in: paths)
    }

    /// Starts `mesh-launch` with `options`. The options must make the launcher signal readiness on its standard input, and exit
    /// when that socket is closed.
    init(_ options: [String], lines: [(port: ForwardedPort, line: PortPublication)] = [], in paths: MeshPaths)
        throws(CommandError)
    {
        self.lines = lines
        let words = ["\(ProgramSearch.ownDirectory)/mesh-launch"] + options
        var pipe: [Int32] = [-1, -1]
        guard let ends = Socket.pair(.packets, isBlocking: true), mesh_pipe(&pipe) == 0 else {
            throw CommandError(
                "cannot create a socket pair or pipe: \(errorText(errno))", fix: "raise the open file limit")
        }
        // Make the launcher's end of the pipe blocking, so that the launcher waits if the pipe is full.
        _ = fcntl(pipe[1], F_SETFL, 0)
        defer {
            close(ends.1)
            close(pipe[1])
        }
        channel = ends.0
        errorOutput = pipe[0]
        _ = fcntl(channel, F_SETFL, O_NONBLOCK)
        process = try ChildLauncherProcess.spawnLauncher(words, input: ends.1, output: pipe[1], paths)
    }

    private static func spawnLauncher(
        _ words: [String], input: Int32, output: Int32, _ paths: MeshPaths
    ) throws(CommandError) -> pid_t {
        // Start in `/`, because this process's working directory may be invisible to workloads.
        var start = ChildProcess(
            ["/usr/bin/env", "-C", "/"] + words,
            descriptors: [
                .copy(input, to: STDIN_FILENO), .copy(output, to: STDOUT_FILENO),
                .copy(output, to: STDERR_FILENO),
            ])
        start.group = .own
        setenv("MESH_RUNTIME_DIR", paths.runtime, 1)
        setenv("MESH_STATE_DIR", paths.state, 1)
        guard let process = start.spawn() else {
            throw CommandError(
                "cannot start \(words[0]): \(errorText(errno))", fix: "install mesh with make install")
        }
        return process
    }

    /// Waits until the sidecar is ready. Throws the launcher's error message if the launcher exits first.
    package func waitUntilReady() throws(CommandError) {
        var buffer = [UInt8](repeating: 0, count: 64)
        var said = ""
        while true {
            var polled = [channel, errorOutput].map(Poll.Source.input)
            Poll.wait(for: &polled)
            if polled[1].isReady { said += drainStandardError() }
            guard polled[0].isReady else { continue }
            if recv(channel, &buffer, buffer.count, 0) > 0 { return }
            // Wait for the exit, because the launcher's end of the channel closes before its last output can be read.
            _ = waitForExit(within: 5_000)
            throw ChildLauncherProcess.error(fromLauncherOutput: said + drainStandardError())
        }
    }

    private static func error(fromLauncherOutput said: String) -> CommandError {
        let lines = said.split(separator: "\n")
        let line = lines.last.map(String.init) ?? "mesh-launch exited without a message"
        let parts = line.split(separator: ";", maxSplits: 1).map(String.init)
        let what = parts[0].hasPrefix("mesh-launch: ") ? String(parts[0].dropFirst(13)) : parts[0]
        return CommandError(what, fix: parts.count > 1 ? String(parts[1].dropFirst()) : "see mesh check")
    }

    /// Returns the launcher's error output since the last call.
    package func drainStandardError() -> String {
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 4_096)
        while case let count = read(errorOutput, &buffer, buffer.count), count > 0 {
            bytes += buffer[..<count]
        }
        return String(decoding: bytes, as: UTF8.self)
    }

    /// Passes the launcher the listening socket for one of the ports that it was started with.
    package func sendListener(_ port: ForwardedPortListener) throws(CommandError) {
        let text = Array((lines.first { $0.port == port.forwarded }?.line.spellingWithOptions ?? "").utf8)
        defer { close(port.listener) }
        guard mesh_send(channel, text, text.count, [port.listener], 1) == text.count else {
            throw CommandError("mesh-launch has exited: \(errorText(errno))", fix: "try again")
        }
    }

    /// Stops the launcher, and waits until it has cleaned up and exited.
    package func stop() {
        close(channel)
        for signal in [SIGTERM, SIGKILL] {
            if waitForExit(within: 5_000) { return }
            kill(process, signal)
        }
        _ = waitForExit(within: 1_000)
    }

    private func waitForExit(within milliseconds: Int) -> Bool {
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
        while true {
            if ChildProcess.reapIfEnded(process) != nil { return true }
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return false }
            usleep(5_000)
        }
    }
}
