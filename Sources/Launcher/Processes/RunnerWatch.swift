// The host's mesh-runner, started again where it was killed and no service manager does that.
//
// Theory of operation
//
//   Each launch that a runner keeps watches it. A runner that ends in order removes its socket, and stays away. One that
//   was killed leaves the socket behind. A service manager has the first turn then. Afterwards each launch looks at a time
//   of its own, and the first one starts the next runner; of several that are started at once one stays, by its lock.

import CLinuxShims
import Glibc
import Workloads

struct RunnerWatch {
    /// Readable once the runner has ended; -1 while none is known.
    private(set) var process: Int32 = -1
    /// When `act` is to be called, in nanoseconds.
    private(set) var next: UInt64?

    private let paths: MeshPaths
    private let program: String
    private var pause = RunnerWatch.pauseMinimum
    private var foundAt: UInt64 = 0

    private static let pauseMinimum: UInt64 = 1_000_000_000
    private static let pauseMaximum: UInt64 = 60_000_000_000

    /// Nil for a launch that no runner keeps.
    init?(_ paths: MeshPaths, at now: UInt64) {
        guard getenv(MeshPaths.instanceNumberName) != nil,
            let program = try? Programs.beside().own("mesh-runner")
        else { return nil }
        self.paths = paths
        self.program = program
        next = now &+ RunnerWatch.pauseMinimum
    }

    /// Call it when `process` is readable.
    mutating func runnerEnded(at now: UInt64) {
        close(process)
        process = -1
        let isManaged = access("/run/systemd/system", F_OK) == 0
        let ownShare = UInt64(getpid() % 1_000) * 1_000_000
        // A runner that dies soon after each start is started less and less often.
        if now &- foundAt > RunnerWatch.pauseMaximum { pause = RunnerWatch.pauseMinimum }
        next = now &+ max(pause, (isManaged ? 10 : 1) * RunnerWatch.pauseMinimum) &+ ownShare
    }

    mutating func act(at now: UInt64) {
        guard let due = next, now >= due else { return }
        if let runner = NodeStart.answering(paths.runnerSocket) {
            process = runner > 0 ? mesh_pidfd_open(runner) : -1
            foundAt = now
            next = process >= 0 ? nil : now &+ RunnerWatch.pauseMaximum
            return
        }
        var status = stat()
        guard lstat(paths.runnerSocket, &status) == 0 else {
            next = now &+ RunnerWatch.pauseMaximum
            return
        }
        // Where it can't be started, runner.log says why, and a later try may succeed.
        try? Spawn.detach(
            [program, "--detach"], standing: NodeStart.wanted, variables: OwnEnvironment.directories(paths))
        next = now &+ pause
        pause = min(pause * 2, RunnerWatch.pauseMaximum)
    }
}
