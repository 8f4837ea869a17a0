import Glibc
import SystemIO

/// Starts the children that the steps about data need. The simulator runs these steps unchanged and answers their system calls, but
/// it can't imitate fork(2), which returns twice. So it replaces this one function.
package enum WorkerProcess {
    /// Takes the signal that the child gets when its parent ends, and a body that returns the exit code.
    nonisolated(unsafe) package static var start: (Int32?, @escaping () -> Int32) -> pid_t? = {
        ChildProcess.fork(parentDeathSignal: $0, $1)
    }
}
