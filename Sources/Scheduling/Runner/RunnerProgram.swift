// The entry point of mesh-runner: parses its arguments, detaches, and takes the lock that allows only one runner.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

package enum RunnerProgram {
    private static let failure: Int32 = 125

    package static func run(_ arguments: [String]) -> Never {
        switch Array(arguments.dropFirst()) {
        case []: exit(runRunner(readyPipe: nil))
        case ["--detach"]: startInBackgroundAndExit()
        case let words where words.starts(with: ["hold", "--"]) && words.count > 2:
            exit(DaemonizingProgramReaper.run(Array(words.dropFirst(2))))
        case let words where words.count == 2 && words[0] == "place":
            exit(DomainStoreRelayProgram.run(words[1]))
        case ["--help"], ["-h"]:
            print(usage)
            exit(0)
        case let other:
            printError("unknown arguments: \(other.joined(separator: " "))\n\(usage)")
            exit(failure)
        }
    }

    // MARK: Serving

    /// Runs the runner, and returns the process's exit code.
    ///
    /// - Parameter ready: a pipe that receives one byte once a runner accepts requests. From then on, this runner logs to its
    ///   file instead of the waiting parent's stderr.
    private static func runRunner(readyPipe ready: Int32?) -> Int32 {
        // Drop the AppArmor profile inherited from `mesh`. Otherwise the setup commands that the runner runs for workloads would
        // inherit that profile too.
        LinuxSecurityModule.dropUnconfinedModeAppArmorProfile()
        // Don't default to /run/user, because it is removed when the user's last session ends.
        let paths = MeshPaths.fromEnvironment(isRuntimeDirectoryUsable: { _ in false })
        do throws(RunnerFailure) {
            try makePrivateDirectory(paths.state)
            try makePrivateDirectory(paths.runtime)
            // Look up the login session's paths before creating the runner's directory. Once that directory exists, the same
            // lookup normally returns the runner's runtime directory instead, also in this user's other processes.
            let session = MeshPaths.fromEnvironment(isRuntimeDirectoryUsable: { Directory.isPrivate($0) })
            try makePrivateDirectory(paths.runnerDirectory)
            guard let lock = try acquireLock(paths) else {
                if let ready { _ = write(ready, [1], 1) }
                return 0
            }
            try RuntimeDirectoryMigration.migrate(from: session, to: paths)
            let runner: Runner = try makeRunner(paths, holding: lock, on: LinuxPlatform(), log: writeLogLine)
            {
                () throws(RunnerFailure) in
                guard let ready else { return }
                try redirectStderrToLog(paths.runnerLog)
                _ = write(ready, [1], 1)
                close(ready)
            }
            runner.run()
            if runner.launch.holdsLock { unlink(paths.runnerSocket) }
            return 0
        } catch {
            printError(error.description)
            return failure
        }
    }

    /// Opens the control socket, and loads the stored orders.
    ///
    /// - Parameter whenListening: runs before the orders are loaded, which may take long and may write to the log.
    package static func makeRunner(
        _ paths: MeshPaths, holding lock: Int32, on platform: any RunnerPlatform,
        log: @escaping (String) -> Void, whenListening: () throws(RunnerFailure) -> Void = {}
    ) throws(RunnerFailure) -> Runner {
        let files = ManagedInstanceFiles(paths: paths)
        let launch = LauncherSpawner(
            files: files, program: try launcherPath(),
            environment: LauncherEnvironment.variablesInheritedFromRunner(),
            lock: lock,
            platform: platform)
        let listener: Int32 = try RunnerSocket.listen(at: paths.runnerSocket)
        let signals: Int32 = makeSignalDescriptor()
        try whenListening()
        return Runner(files: files, launch: launch, listener: listener, signals: signals, log: log)
    }

    /// Takes the runner's lock, waiting up to ten seconds. Returns nil if another runner is serving. The lock is held until this
    /// process exits, and briefly by launchers that are being started.
    package static func acquireLock(_ paths: MeshPaths) throws(RunnerFailure) -> Int32? {
        let lock = open(paths.runnerLock, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard lock >= 0 else { throw RunnerFailure("cannot create \(paths.runnerLock)", code: errno) }
        for _ in 0..<2_000 {
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { return lock }
            if RunnerSocket.isListening(at: paths.runnerSocket) {
                close(lock)
                return nil
            }
            usleep(5_000)
        }
        throw RunnerFailure(
            "another process holds \(paths.runnerLock) and is not responding",
            fix: "stop that process; find it with fuser \(paths.runnerLock)")
    }

    static func ownExecutablePath() throws(RunnerFailure) -> String {
        var buffer = [UInt8](repeating: 0, count: Int(PATH_MAX))
        let count = readlink("/proc/self/exe", &buffer, buffer.count)
        guard count > 0 else { throw RunnerFailure("cannot find the path of mesh-runner", code: errno) }
        return String(decoding: buffer[..<count], as: UTF8.self)
    }

    private static func launcherPath() throws(RunnerFailure) -> String {
        let own = try ownExecutablePath()
        let path = own[..<(own.lastIndex(of: "/") ?? own.startIndex)] + "/mesh-launch"
        guard access(String(path), X_OK) == 0 else {
            throw RunnerFailure("\(path) does not exist", fix: "install all of mesh's programs together")
        }
        return String(path)
    }

    private static func makeSignalDescriptor() -> Int32 {
        var signals = sigset_t()
        sigemptyset(&signals)
        for signal in [SIGTERM, SIGINT, SIGHUP, SIGIO] { sigaddset(&signals, signal) }
        sigprocmask(SIG_BLOCK, &signals, nil)
        return mesh_signal_descriptor(&signals)
    }

    // MARK: Running in the background

    /// Starts the runner in the background. This process exits once a runner accepts requests, or with the error that prevented it.
    private static func startInBackgroundAndExit() -> Never {
        var ends: [Int32] = [-1, -1]
        guard pipe(&ends) == 0 else { exit(failure) }
        ChildProcess.forkDetached(inNewSession: true) {
            close(ends[0])
            let null = open("/dev/null", O_RDWR)
            for stream: Int32 in 0...1 { dup2(null, stream) }
            close(null)
            _ = chdir("/")
            var standing = RunnerProgram.standing
            mesh_take_standing(&standing)
            exit(runRunner(readyPipe: ends[1]))
        }
        close(ends[1])
        var byte: UInt8 = 0
        while read(ends[0], &byte, 1) < 0, errno == EINTR {}
        exit(byte == 1 ? 0 : failure)
    }

    /// The resource limits and priority of a runner in the background. The values are meant to resemble those of a new login. A
    /// hard limit inherited from the process that started the runner may keep a limit lower.
    private static let standing = mesh_standing(
        open_files: 1024, address_space: .max, data: .max, file_size: .max, processor_seconds: .max,
        processes: .max, nice: 0)

    private static func redirectStderrToLog(_ path: String) throws(RunnerFailure) {
        var status = stat()
        if stat(path, &status) == 0, status.st_size > Limits.runnerLogBytesMaximum {
            rename(path, path + ".1")
        }
        let log = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard log >= 0 else { throw RunnerFailure("cannot write \(path)", code: errno) }
        dup2(log, 2)
        close(log)
        logPath = path
    }

    /// The path of the log file, or nil while standard error is still the inherited one. Unsynchronized access is safe because
    /// the runner has one thread.
    private nonisolated(unsafe) static var logPath: String?

    private static func printError(_ text: String) {
        let line = Array("mesh-runner: \(text)\n".utf8)
        _ = write(2, line, line.count)
    }

    /// Writes a timestamped line to the log, rotating the log if it is too large.
    private static func writeLogLine(_ text: String) {
        var status = stat()
        if let logPath, fstat(2, &status) == 0, status.st_size > Limits.runnerLogBytesMaximum {
            try? redirectStderrToLog(logPath)
        }
        var now = time(nil)
        var parts = tm()
        gmtime_r(&now, &parts)
        var buffer = [CChar](repeating: 0, count: 32)
        let count = strftime(&buffer, buffer.count, "%Y-%m-%dT%H:%M:%SZ", &parts)
        let stamp = String(decoding: buffer[..<count].map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
        let line = Array("\(stamp) \(text)\n".utf8)
        _ = write(2, line, line.count)
    }

    private static let usage = """
        usage: mesh-runner [--detach]
               mesh-runner hold -- COMMAND [ARGUMENT…]
               mesh-runner place SOCKET

        Keeps the workloads of `mesh apply` running. `mesh` starts it on demand, and it exits when it has
        nothing to manage. It can be restarted at any time: workloads keep running without it.

          --detach   run in the background; return once the runner accepts requests
          place      relay the hosts' shared state (state.mesh) to the runner at SOCKET; used internally
          hold       run a command that daemonizes, and exit when its last process exits

        Environment: MESH_STATE_DIR, MESH_RUNTIME_DIR (see `mesh check`).
        """
}

extension MeshPaths {
    /// This user's paths, from the environment.
    fileprivate static func fromEnvironment(isRuntimeDirectoryUsable isUsable: (String) -> Bool) -> MeshPaths
    {
        func variable(_ name: String) -> String? {
            getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
        }
        let home = variable("HOME") ?? getpwuid(geteuid()).map { String(cString: $0.pointee.pw_dir) }
        return MeshPaths(userID: geteuid(), home: home, environment: variable, isUsable: isUsable)
    }
}
