// Starts mesh-sidecar. A launch's first sidecar normally creates the outer user namespace (see `EarlySidecarAndDirectory`). A
// sidecar that is started later enters that existing namespace.

import CLinuxShims
import Glibc
import SystemIO

/// The executable and descriptors with which a sidecar is started.
struct SidecarSpawnPlan {
    let executable: String
    /// The sidecar's end of the control socket.
    let control: Int32
    /// The file for the sidecar's stdout and stderr, or nil to use the launcher's stderr.
    let log: Int32?
    let launcher: pid_t

    /// The descriptor number at which the sidecar expects its control socket.
    static let controlDescriptor: Int32 = 3

    /// Executes the sidecar in this process, which must be a child that is already in the sidecar's user namespace.
    func execSidecar() -> Never {
        // Start a new process group, so that the sidecar doesn't receive the terminal's signals.
        setpgid(0, 0)
        let null = open("/dev/null", O_RDONLY)
        dup2(null, 0)
        if let log { dup2(log, 2) }
        // Redirect stdout to stderr, because the sidecar may outlive the program and must not hold the program's stdout pipe open.
        dup2(2, 1)
        if control == SidecarSpawnPlan.controlDescriptor {
            _ = fcntl(control, F_SETFD, 0)
        } else {
            dup2(control, SidecarSpawnPlan.controlDescriptor)
        }
        _ = mesh_close_range(4, .max)
        ChildProcess.resetSignals()
        mesh_set_parent_death_signal(SIGTERM)
        // Exit if the launcher died before the parent-death signal was set.
        guard getppid() == launcher else { _exit(ExitCode.ownFailure) }
        let arguments = CStringArray([executable])
        execve(executable, arguments.pointers, MeshProcessEnvironment.makeEnvironmentArray())
        StandardStreams.printError("cannot execute \(executable): \(errorText(errno))")
        _exit(ExitCode.notExecutable)
    }

    /// Forks a sidecar into `userNamespace`. If the descriptor is -1, the sidecar stays in the launcher's user namespace.
    func start(in userNamespace: Int32) throws(LaunchFailure) -> pid_t {
        try ProgramSpawner.fork(executable) {
            guard userNamespace >= 0 else {
                // Drop capabilities, because without a user namespace they would apply to the host. Keep only the capability to
                // read all files, which root may need to reach the executable. The sidecar drops that capability itself.
                guard mesh_keep_capabilities(1 << UInt64(MESH_CAN_READ_ALL)) == 0,
                    mesh_set_no_new_privileges() == 0
                else {
                    StandardStreams.printError("cannot drop capabilities: \(errorText(errno))")
                    _exit(ExitCode.ownFailure)
                }
                execSidecar()
            }
            guard mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)) == 0 else {
                StandardStreams.printError("cannot enter the user namespace: \(errorText(errno))")
                _exit(ExitCode.ownFailure)
            }
            execSidecar()
        }
    }
}
