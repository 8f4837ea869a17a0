// A check in progress: a command or a probe that the runner has started inside a workload.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct RunningHealthCheck {
    let slot: Slot
    /// The process ID of the workload's launcher.
    let process: pid_t
    let connection: Int32
    /// The check's output. It is read as it arrives, since a full pipe would block the check.
    let output: Int32
    private var said: [UInt8] = []

    init(
        _ check: HealthCheck, of slot: Slot, _ process: pid_t, at path: String
    ) throws(RunnerFailure) {
        self.slot = slot
        self.process = process
        connection = Socket.makeConnected(to: path, .packets, isBlocking: false) ?? -1
        guard connection >= 0 else {
            throw RunnerFailure("cannot reach the launcher to run the health check", code: errno)
        }
        var ends: [Int32] = [-1, -1]
        let null = open("/dev/null", O_RDONLY | O_CLOEXEC)
        let file = mesh_memory_file("order")
        defer { for descriptor in [null, file, ends[1]] where descriptor >= 0 { close(descriptor) } }
        let order = check.runRequest.encoded()
        guard null >= 0, file >= 0, mesh_pipe(&ends) == 0, write(file, order, order.count) == order.count
        else {
            let failure = RunnerFailure("cannot reach the launcher to run the health check", code: errno)
            close(connection)
            if ends[0] >= 0 { close(ends[0]) }
            throw failure
        }
        output = ends[0]
        // Make the pipe's write end blocking, because programs expect a write to a full pipe to block.
        _ = fcntl(ends[1], F_SETFL, 0)
        let request = ProgramControlMessage.begin.encoded()
        mesh_send(connection, request, request.count, [file, null, ends[1], ends[1]], 4)
    }

    /// Reads the check's available output. Returns false once the pipe is closed.
    mutating func readOutput() -> Bool {
        var buffer = [UInt8](repeating: 0, count: 4096)
        while true {
            let count = read(output, &buffer, buffer.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return count < 0 && errno == EAGAIN }
            said = (said + buffer[..<count]).suffix(4096)
        }
    }

    /// Returns the check's result, or nil while the check is running.
    mutating func pollResult() -> HealthTracker.HealthCheckResult? {
        var buffer = [UInt8](repeating: 0, count: 65_536)
        let count = recv(connection, &buffer, buffer.count, 0)
        if count < 0, errno == EAGAIN || errno == EINTR { return nil }
        guard count > 0 else { return .notAsked("the launcher has exited") }
        switch try? ProgramExecResult(canonical: Array(buffer[..<count])) {
        case .ended(waitStatus: 0)?: return .well
        case .ended(let status)?:
            _ = readOutput()
            return .ill(
                lastOutput ?? "the check ended with \(LauncherExitResult(waitStatus: status, said: "").text)")
        // A missing command fails the check. Code 125 means that the launcher itself failed, for example for lack of resources,
        // which isn't the program's fault.
        case .notStarted(let what, _, let code)?: return code == 125 ? .notAsked(what) : .ill(what)
        case nil: return .notAsked("the launcher is from a different mesh version")
        }
    }

    private var lastOutput: String? {
        said.split(separator: UInt8(ascii: "\n")).last { line in line.contains { $0 > 32 } }
            .map { String(String(decoding: $0, as: UTF8.self).prefix(200)) }
    }

    /// Kills the check's remaining processes, and closes its descriptors.
    func killAndClose() {
        let request = ProgramControlMessage.signal(SIGKILL, toGroup: true).encoded()
        mesh_send(connection, request, request.count, nil, 0)
        close(connection)
        close(output)
    }
}
