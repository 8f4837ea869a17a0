// Starting mesh-sidecar: the first time in a process that A is made with (EarlyLaunch); later in one that enters A.

import CLinuxShims
import Glibc
import SystemIO

/// The plan for starting a sidecar.
struct SidecarSpawnPlan {
    let executable: String
    /// The sidecar's end of the control socket.
    let control: Int32
    /// Standard output and error; nil for the launcher's standard error.
    let log: Int32?
    let launcher: pid_t

    /// The sidecar finds the control socket here.
    static let controlDescriptor: Int32 = 3

    /// Becomes the sidecar; called in a child that is in A.
    func become() -> Never {
        // A group of its own: what the terminal sends isn't for it.
        setpgid(0, 0)
        let null = open("/dev/null", O_RDONLY)
        dup2(null, 0)
        if let log { dup2(log, 2) }
        // The sidecar may outlive the program, and mustn't keep a pipe on its standard output open.
        dup2(2, 1)
        if control == SidecarSpawnPlan.controlDescriptor {
            _ = fcntl(control, F_SETFD, 0)
        } else {
            dup2(control, SidecarSpawnPlan.controlDescriptor)
        }
        _ = mesh_close_range(4, .max)
        ChildProcess.resetSignals()
        mesh_set_parent_death_signal(SIGTERM)
        // The launcher may have died before the line above.
        guard getppid() == launcher else { _exit(ExitCode.ownFailure) }
        let arguments = CStrings([executable])
        execve(executable, arguments.pointers, OwnEnvironment.pointers())
        StandardStreams.printError("cannot execute \(executable): \(errorText(errno))")
        _exit(ExitCode.notExecutable)
    }

    /// Starts a sidecar from outside A, or without a user namespace if the descriptor is -1.
    func start(in userNamespace: Int32) throws(LaunchFailure) -> pid_t {
        try Spawn.fork(executable) {
            guard userNamespace >= 0 else {
                // The capabilities that a sidecar keeps for its namespaces would apply to the host here. It drops this last
                // capability itself, which root may need to reach the executable.
                guard mesh_keep_capabilities(1 << UInt64(MESH_CAN_READ_ALL)) == 0,
                    mesh_set_no_new_privileges() == 0
                else {
                    StandardStreams.printError("cannot drop capabilities: \(errorText(errno))")
                    _exit(ExitCode.ownFailure)
                }
                become()
            }
            guard mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)) == 0 else {
                StandardStreams.printError("cannot enter the user namespace: \(errorText(errno))")
                _exit(ExitCode.ownFailure)
            }
            become()
        }
    }
}
