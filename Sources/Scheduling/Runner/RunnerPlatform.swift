// Abstracts the runner's operations that a simulator can't intercept as system calls: fork(2) returns twice, and execve(2)
// doesn't return.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

/// A process that the runner starts.
package enum RunnerChildProcess {
    /// The launcher process that supervises an instance. The child writes its `LauncherProcessRecord` to the path `record` before
    /// it releases the lock that it inherited from the runner.
    case launch(WorkloadSpec, variables: [String], record: String)
    /// A subcommand of `mesh`.
    case command([String], variables: [String], parentDeathSignal: Int32?)
}

package protocol RunnerPlatform {
    /// Starts a child process. Returns nil and sets errno on failure.
    ///
    /// - Parameter execute: runs in the forked process, and executes the child's program.
    func startChildProcess(_ child: RunnerChildProcess, execute: () -> Never) -> pid_t?

    /// Returns unused memory to the system.
    func releaseMemory()
}

struct LinuxPlatform: RunnerPlatform {
    func startChildProcess(_ child: RunnerChildProcess, execute: () -> Never) -> pid_t? {
        let signal: Int32? = if case .command(_, _, let signal) = child { signal } else { nil }
        return ChildProcess.fork(parentDeathSignal: signal) { execute() }
    }

    func releaseMemory() { mesh_release_start_memory() }
}
