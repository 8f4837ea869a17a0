// Keeps `mesh volume-agent` running once a domain of several hosts has volumes. It copies and moves them, outside of the
// runner's loop, and ends with the runner.

import CLinuxShims
import Glibc
import Placement
import Primitives
import SidecarProtocol

struct VolumeAgentProcess {
    private var process: pid_t?
    private var looksAt = MonotonicTime(nanoseconds: 0)

    /// - Parameter placer: nil where this host is in no domain.
    mutating func tend(_ placer: HostPlacer?, _ launch: Launch, at now: MonotonicTime) {
        guard now >= looksAt else { return }
        looksAt = now + .milliseconds(500)
        if let running = process, waitpid(running, nil, WNOHANG) != 0 {
            (process, looksAt) = (nil, now + .seconds(5))
            return
        }
        guard let placer, !placer.others.isEmpty else {
            if placer == nil, let process { kill(process, SIGTERM) }
            return
        }
        guard process == nil,
            ([placer.sheet] + placer.others).contains(where: {
                !$0.volumes.isEmpty || !$0.details.volumeRecords.isEmpty
            })
        else { return }
        process = VolumeAgentProcess.start(launch)
    }

    private static func start(_ launch: Launch) -> pid_t? {
        let program =
            launch.program[..<(launch.program.lastIndex(of: "/") ?? launch.program.startIndex)] + "/mesh"
        let paths = launch.files.paths
        let own = [
            "MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)",
            "PATH=/usr/local/bin:/usr/bin:/bin",
        ]
        let arguments = CStrings([String(program), "volume-agent"])
        let variables = CStrings(Launch.merged([launch.environment, own]))
        defer {
            arguments.free()
            variables.free()
        }
        let child = mesh_fork()
        guard child == 0 else { return child > 0 ? child : nil }
        mesh_set_parent_death_signal(SIGKILL)
        _ = mesh_close_range(3, .max)
        var none = sigset_t()
        sigemptyset(&none)
        mesh_reset_signals(&none, &none)
        execve(String(program), arguments.pointers, variables.pointers)
        _exit(127)
    }
}
