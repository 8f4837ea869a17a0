// Short-lived programs that the launcher waits for.

import CLinuxShims
import Glibc
import SystemIO

enum Spawn {
    /// Runs a program to its end.
    ///
    /// - Parameters:
    ///   - words: its path and its arguments.
    ///   - input: what it finds as standard input; nothing by default.
    ///   - isSilent: whether nobody sees its standard error.
    ///   - output: gets its standard output, at most `outputLimit` bytes.
    /// - Returns: its wait status.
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
            ChildProcess.execute(words, environment: OwnEnvironment.pointers())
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

    /// Starts a program that outlives the launcher, as nobody's child, and doesn't wait for it.
    ///
    /// - Parameters:
    ///   - errorOutput: a file that becomes its standard error; none by default.
    ///   - standing: the limits and the priority that it gets, whatever its starter's are.
    ///   - variables: what it finds in its environment in place of the launcher's.
    static func detach(
        _ words: [String], errorOutput: Int32? = nil, standing: mesh_standing, variables: [String] = []
    ) throws(LaunchFailure) {
        let hasStarted: Bool = ChildProcess.forkDetached(inNewSession: true) {
            let null = open("/dev/null", O_RDWR)
            for stream: Int32 in 0...1 { dup2(null, stream) }
            dup2(errorOutput ?? null, 2)
            chdir("/")
            var standing = standing
            mesh_take_standing(&standing)
            ChildProcess.execute(words, environment: OwnEnvironment.pointers(own: variables))
        }
        try checked(hasStarted ? 0 : -1, "cannot start \(words[0])", fix: ProcessLimits.fix)
    }

    /// `ChildProcess.fork`, whose failure ends the launch and names `subject`.
    static func fork(_ subject: String, parentDeathSignal: Int32? = nil, _ body: () -> Int32)
        throws(LaunchFailure) -> pid_t
    {
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: parentDeathSignal, body)
        return try checked(child ?? -1, "cannot start \(subject)", fix: ProcessLimits.fix)
    }
}

enum ProcessLimits {
    static func fix(_ code: Int32) -> String {
        code == EAGAIN ? "raise the process limit (ulimit -u, or the unit's TasksMax)" : ""
    }
}
