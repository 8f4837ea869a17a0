// Starting processes for a sidecar, whose filter of system calls lets it execute nothing: the user-space stack,
// the state, and the process that runs scripts.

import CLinuxShims
import Glibc
import SystemIO

/// The plan for starting such a process.
struct SidecarChildSpawnPlan {
    /// The executable's path and its arguments.
    let command: [String]
    /// The process gets these as descriptors 3 and up; the first is its end of the channel to the sidecar.
    let descriptors: [Int32]
    /// In its environment, as NAME=VALUE.
    let variables: [String]
    let log: Int32
    let launcher: pid_t

    /// Starts it inside A, where the sidecar is, since it makes its namespaces below that one. It is this
    /// process's child.
    func start(in userNamespace: Int32) throws(LaunchFailure) -> pid_t {
        try Spawn.fork(command[0]) {
            guard mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)) == 0 else {
                fail("cannot enter the user namespace: \(errorText(errno))")
            }
            become()
        }
    }

    private func become() -> Never {
        // A group of its own: what the terminal sends isn't for it.
        setpgid(0, 0)
        let null = open("/dev/null", O_RDWR)
        // Moves the descriptors out of the way of their target numbers.
        let sources = ([log] + descriptors).map { fcntl($0, F_DUPFD_CLOEXEC, 16) }
        guard null >= 0, !sources.contains(-1) else {
            fail("cannot set up file descriptors: \(errorText(errno))")
        }
        dup2(null, 0)
        dup2(null, 1)
        for (index, source) in sources.enumerated() { dup2(source, Int32(index) + 2) }
        _ = mesh_close_range(UInt32(sources.count) + 2, .max)
        ChildProcess.resetSignals()
        mesh_set_parent_death_signal(SIGKILL)
        guard getppid() == launcher else { _exit(ExitCode.ownFailure) }
        execve(
            command[0], CStrings(command).pointers, OwnEnvironment.pointers(for: .confined, own: variables))
        StandardStreams.printError("cannot execute \(command[0]): \(errorText(errno))")
        _exit(ExitCode.notExecutable)
    }

    private func fail(_ why: String) -> Never {
        dup2(log, 2)
        StandardStreams.printError(why)
        _exit(ExitCode.ownFailure)
    }
}
