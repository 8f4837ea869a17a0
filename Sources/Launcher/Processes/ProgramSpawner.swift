// Starts external programs from the launcher.

import CLinuxShims
import Glibc
import SystemIO

enum ProgramSpawner {
    /// Runs a program and waits for it to exit.
    ///
    /// - Parameters:
    ///   - words: the program's path and arguments.
    ///   - input: its standard input; /dev/null by default.
    ///   - isSilent: whether to discard its standard error.
    ///   - output: receives its standard output, up to about `outputLimit` bytes.
    /// - Returns: the wait status.
    static func run(
        _ words: [String], input: Int32? = nil, isSilent: Bool = false, output: inout [UInt8],
        outputLimit: Int = 1 << 20
    ) throws(LaunchFailure) -> Int32 {
        var ends: [Int32] = [-1, -1]
        try checked(pipe(&ends), "pipe")
        let child: pid_t = try fork(words[0]) {
            let stdin = input ?? open("/dev/null", O_RDONLY)
            dup2(stdin, 0)
            dup2(ends[1], 1)
            if isSilent { dup2(open("/dev/null", O_WRONLY), 2) }
            ChildProcess.execute(words, environment: MeshProcessEnvironment.makeEnvironmentArray())
        }
        close(ends[1])
        defer { close(ends[0]) }
        var chunk = [UInt8](repeating: 0, count: 16_384)
        while true {
            let count = read(ends[0], &chunk, chunk.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0, output.count <= outputLimit else { break }
            output += chunk[..<count]
        }
        return ChildProcess.wait(for: child)
    }

    /// Starts a detached daemon that outlives the launcher, without waiting for it.
    ///
    /// - Parameters:
    ///   - input: the daemon's standard input; /dev/null by default.
    ///   - output: its standard output; /dev/null by default.
    ///   - errorOutput: its standard error; /dev/null by default.
    ///   - standing: its resource limits and priority, which replace the inherited ones.
    ///   - variables: environment variables that override the launcher's.
    ///   - userNamespace: the user namespace in which the daemon runs; the launcher's by default.
    static func startDetachedDaemon(
        arguments words: [String], input: Int32? = nil, output: Int32? = nil, errorOutput: Int32? = nil,
        limits standing: mesh_standing, environmentOverrides variables: [String] = [],
        userNamespace: Int32? = nil
    ) throws(LaunchFailure) {
        let hasStarted: Bool = ChildProcess.forkDetached(inNewSession: true) {
            let null = open("/dev/null", O_RDWR)
            for (stream, source) in [input, output, errorOutput].enumerated() {
                dup2(source ?? null, Int32(stream))
            }
            chdir("/")
            var standing = standing
            mesh_take_standing(&standing)
            if let userNamespace, (try? UserNamespace.enter(userNamespace)) == nil {
                return ExitCode.ownFailure
            }
            ChildProcess.execute(
                words, environment: MeshProcessEnvironment.makeEnvironmentArray(overrides: variables))
        }
        try checked(hasStarted ? 0 : -1, "cannot start \(words[0])", fix: ProcessLimitAdvice.advice)
    }

    /// Returns the descriptor that `body` opens in a child process. The child may enter namespaces that no process can leave again.
    ///
    /// - Parameter task: completes the message "cannot …" if the child dies.
    static func openDescriptorInChild(_ task: String, _ body: () throws(LaunchFailure) -> Int32)
        throws(LaunchFailure)
        -> Int32
    {
        let (own, childs) = try UnixSocketPacket.makeSocketPair()
        defer { close(own) }
        let child: pid_t = try fork("a process", parentDeathSignal: SIGKILL) {
            do throws(LaunchFailure) {
                UnixSocketPacket.send([0], descriptors: [try body()], to: childs)
            } catch {
                UnixSocketPacket.send(Array(error.description.utf8), to: childs)
            }
            return 0
        }
        close(childs)
        let answer: UnixSocketPacket.ReceiveResult = UnixSocketPacket.receive(from: own)
        ChildProcess.wait(for: child)
        guard case .packet(let packet) = answer else {
            throw LaunchFailure("cannot \(task)", fix: "see mesh check")
        }
        guard let descriptor = packet.descriptors.first else {
            throw LaunchFailure(String(decoding: packet.bytes, as: UTF8.self), fix: "")
        }
        return descriptor
    }

    /// Calls `ChildProcess.fork`, and throws an error that names `subject` if it fails.
    static func fork(_ subject: String, parentDeathSignal: Int32? = nil, _ body: () -> Int32)
        throws(LaunchFailure) -> pid_t
    {
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: parentDeathSignal, body)
        return try checked(child ?? -1, "cannot start \(subject)", fix: ProcessLimitAdvice.advice)
    }
}

enum ProcessLimitAdvice {
    static func advice(forErrno code: Int32) -> String {
        code == EAGAIN ? "raise the process limit (ulimit -u, or the unit's TasksMax)" : ""
    }
}
