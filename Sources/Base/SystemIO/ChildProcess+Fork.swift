// Forks children that run mesh's own code. A child is either a worker, or executes a program after setup that posix_spawn(3)
// can't perform. Only a single-threaded process may fork, because a lock that another thread holds would stay locked in the
// child.

import CLinuxShims
import Glibc

extension ChildProcess {
    /// Forks, and runs `body` in the child, which inherits the descriptors and signal mask and exits when `body` returns.
    ///
    /// - Parameters:
    ///   - parentDeathSignal: the signal that the child receives when this process exits.
    ///   - body: returns the child's exit code.
    /// - Returns: the child's process id, or nil with errno set if the fork fails.
    @discardableResult
    package static func fork(parentDeathSignal: Int32? = nil, _ body: () -> Int32) -> pid_t? {
        let child: pid_t = mesh_fork()
        guard child == 0 else { return child > 0 ? child : nil }
        if let parentDeathSignal { mesh_set_parent_death_signal(parentDeathSignal) }
        _exit(body())
    }

    /// Runs `body` in a double-forked orphan process, which this process needn't reap. Returns false with errno set if the first
    /// fork fails.
    @discardableResult
    package static func forkDetached(inNewSession: Bool = false, _ body: () -> Int32) -> Bool {
        let parent: pid_t? = fork {
            if inNewSession { setsid() }
            fork(body)
            return 0
        }
        guard let parent else { return false }
        wait(for: parent)
        return true
    }

    /// Unblocks all signals and stops ignoring any, because an executed program would inherit both settings.
    package static func resetSignals() {
        var none = sigset_t()
        sigemptyset(&none)
        mesh_reset_signals(&none, &none)
    }

    /// Executes a program in a forked child, with only the standard streams left open. Exits with 127 if that fails.
    ///
    /// - Parameter words: the program's path and its arguments.
    package static func execute(
        _ words: [String], environment: UnsafePointer<UnsafeMutablePointer<CChar>?>
    ) -> Never {
        _ = mesh_close_range(3, .max)
        resetSignals()
        execve(words[0], CStringArray(words).pointers, environment)
        _exit(127)
    }
}
