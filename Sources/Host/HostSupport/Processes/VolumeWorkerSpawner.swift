import Glibc
import SystemIO

/// Forks the child processes of some volume operations, such as pausing a volume's writers. The simulator replaces `start`: it
/// can intercept the other system calls of those operations, but not fork(2), which returns twice.
package enum VolumeWorkerSpawner {
    /// Forks a child. The arguments are the signal that the child gets when its parent exits, and a body that returns the exit code.
    nonisolated(unsafe) package static var start: (Int32?, @escaping () -> Int32) -> pid_t? = {
        ChildProcess.fork(parentDeathSignal: $0, $1)
    }
}
