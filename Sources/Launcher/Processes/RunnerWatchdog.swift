// Restarts the host's mesh-runner if it was killed and no service manager restarts it.
//
// Theory of operation
//
// The launcher of every managed workload watches the runner. A runner that exits cleanly deletes its socket, and isn't restarted.
// A killed runner leaves the socket behind. The service manager gets the first chance to restart the runner. Then each launcher
// checks after a different delay, and the earliest launcher starts a new runner. If several runners start concurrently, a lock
// lets only one survive.

import CLinuxShims
import Glibc
import Workloads

struct RunnerWatchdog {
    /// A pidfd that becomes readable when the runner exits, or -1 if no runner is known.
    private(set) var process: Int32 = -1
    /// The monotonic time at which `restartRunnerIfNeeded` should be called, in nanoseconds.
    private(set) var next: UInt64?

    private let paths: MeshPaths
    private let program: String
    private var pause = RunnerWatchdog.pauseMinimum
    private var foundAt: UInt64 = 0

    private static let pauseMinimum: UInt64 = 1_000_000_000
    private static let pauseMaximum: UInt64 = 60_000_000_000

    /// Returns nil if the launch isn't managed by a runner, or mesh-runner can't be found.
    init?(_ paths: MeshPaths, at now: UInt64) {
        guard getenv(MeshPaths.instanceNumberName) != nil,
            let program = try? ExecutableLocator.forCurrentExecutable().meshExecutablePath("mesh-runner")
        else { return nil }
        self.paths = paths
        self.program = program
        next = now &+ RunnerWatchdog.pauseMinimum
    }

    /// Schedules a check after the runner has exited. Call this when `process` becomes readable.
    mutating func handleRunnerExit(at now: UInt64) {
        close(process)
        process = -1
        let isManaged = access("/run/systemd/system", F_OK) == 0
        let ownShare = UInt64(getpid() % 1_000) * 1_000_000
        // Reset the backoff only if the runner stayed up long enough, so that one that keeps crashing is restarted less and less often.
        if now &- foundAt > RunnerWatchdog.pauseMaximum { pause = RunnerWatchdog.pauseMinimum }
        next = now &+ max(pause, (isManaged ? 10 : 1) * RunnerWatchdog.pauseMinimum) &+ ownShare
    }

    mutating func restartRunnerIfNeeded(at now: UInt64) {
        guard let due = next, now >= due else { return }
        if let runner = NodeStarter.pidOfListeningProcess(socketPath: paths.runnerSocket) {
            process = runner > 0 ? mesh_pidfd_open(runner) : -1
            foundAt = now
            next = process >= 0 ? nil : now &+ RunnerWatchdog.pauseMaximum
            return
        }
        var status = stat()
        guard lstat(paths.runnerSocket, &status) == 0 else {
            next = now &+ RunnerWatchdog.pauseMaximum
            return
        }
        // Errors are ignored, because a later attempt may succeed.
        try? ProgramSpawner.startDetachedDaemon(
            arguments: [program, "--detach"], limits: NodeStarter.wanted,
            environmentOverrides: MeshProcessEnvironment.homeAndMeshDirectoryVariables(for: paths))
        next = now &+ pause
        pause = min(pause * 2, RunnerWatchdog.pauseMaximum)
    }
}
