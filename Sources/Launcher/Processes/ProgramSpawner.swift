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
    ///   - errorOutput: the daemon's standard error; /dev/null by default.
    ///   - standing: its resource limits and priority, which replace the inherited ones.
    ///   - variables: environment variables that override the launcher's.
    static func startDetachedDaemon(
        arguments words: [String], errorOutput: Int32? = nil, limits standing: mesh_standing,
        environmentOverrides variables: [String] = []
    ) throws(LaunchFailure) {
        let hasStarted: Bool = ChildProcess.forkDetached(inNewSession: true) {
            let null = open("/dev/null", O_RDWR)
            for stream: Int32 in 0...1 { dup2(null, stream) }
            dup2(errorOutput ?? null, 2)
            chdir("/")
            var standing = standing
            mesh_take_standing(&standing)
            ChildProcess.execute(
                words, environment: MeshProcessEnvironment.makeEnvironmentArray(overrides: variables))
        }
        try checked(hasStarted ? 0 : -1, "cannot start \(words[0])", fix: ProcessLimitAdvice.advice)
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
