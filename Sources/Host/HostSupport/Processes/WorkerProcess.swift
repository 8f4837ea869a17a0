import Glibc
import SystemIO

/// Starts the child processes for operations on volume data. The simulator runs those operations unchanged and intercepts their
/// system calls, but it can't imitate fork(2), which returns twice. So it replaces this one function.
package enum WorkerProcess {
    /// Forks a child. The arguments are the signal that the child gets when its parent exits, and a body that returns the exit code.
    nonisolated(unsafe) package static var start: (Int32?, @escaping () -> Int32) -> pid_t? = {
        ChildProcess.fork(parentDeathSignal: $0, $1)
    }
}
