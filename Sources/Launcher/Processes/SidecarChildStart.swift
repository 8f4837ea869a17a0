// Starts child processes on behalf of a sidecar, whose seccomp filter forbids exec: the user-space network stack, the state
// store, the script runner and the HTTP process.

import CLinuxShims
import Glibc
import SystemIO

/// The command, descriptors and environment of a process that the launcher starts for the sidecar.
struct SidecarChildSpawnPlan {
    /// The executable's path and its arguments.
    let command: [String]
    /// The process gets these as descriptors 3 and up; the first is its end of the channel to the sidecar.
    let descriptors: [Int32]
    /// The environment variables to set for the process, as NAME=VALUE. The process also inherits those that MESH_ENVIRONMENT lists.
    let variables: [String]
    let log: Int32
    let launcher: pid_t

    /// Starts the process as a child of the launcher, in the sidecar's user namespace. The process creates its own namespaces
    /// inside that one.
    func start(in userNamespace: Int32) throws(LaunchFailure) -> pid_t {
        try ProgramSpawner.fork(command[0]) {
            guard mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)) == 0 else {
                logErrorAndExit("cannot enter the user namespace: \(errorText(errno))")
            }
            execChild()
        }
    }

    private func execChild() -> Never {
        // Start a new process group, so that the process doesn't receive the terminal's signals.
        setpgid(0, 0)
        let null = open("/dev/null", O_RDWR)
        // Duplicate the descriptors to high numbers first, so that they don't collide with their target numbers.
        let sources = ([log] + descriptors).map { fcntl($0, F_DUPFD_CLOEXEC, 16) }
        guard null >= 0, !sources.contains(-1) else {
            logErrorAndExit("cannot set up file descriptors: \(errorText(errno))")
        }
        dup2(null, 0)
        dup2(null, 1)
        for (index, source) in sources.enumerated() { dup2(source, Int32(index) + 2) }
        _ = mesh_close_range(UInt32(sources.count) + 2, .max)
        ChildProcess.resetSignals()
        mesh_set_parent_death_signal(SIGKILL)
        guard getppid() == launcher else { _exit(ExitCode.ownFailure) }
        execve(
            command[0], CStringArray(command).pointers,
            MeshProcessEnvironment.makeEnvironmentArray(for: .confined, overrides: variables))
        StandardStreams.printError("cannot execute \(command[0]): \(errorText(errno))")
        _exit(ExitCode.notExecutable)
    }

    private func logErrorAndExit(_ why: String) -> Never {
        dup2(log, 2)
        StandardStreams.printError(why)
        _exit(ExitCode.ownFailure)
    }
}
