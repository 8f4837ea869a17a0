// Children that run mesh's own code: as workers, or to prepare what posix_spawn(3) can't before they execute a program.
// Only a process with one thread may fork, since a lock that another thread holds would stay locked in the child.

import CLinuxShims
import Glibc

extension ChildProcess {
    /// Runs `body` in a copy of this process, which has its descriptors and its signal mask, and never returns to the caller's code.
    ///
    /// - Parameters:
    ///   - parentDeathSignal: the child gets it when this process ends.
    ///   - body: returns the child's exit code.
    /// - Returns: nil with errno where no process can be started.
    @discardableResult
    package static func fork(parentDeathSignal: Int32? = nil, _ body: () -> Int32) -> pid_t? {
        let child: pid_t = mesh_fork()
        guard child == 0 else { return child > 0 ? child : nil }
        if let parentDeathSignal { mesh_set_parent_death_signal(parentDeathSignal) }
        _exit(body())
    }

    /// As `fork`, in an orphan that the caller needn't reap. False with errno where the first of its two forks fails.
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

    /// Leaves no signal of this process blocked or ignored. A program that it executes would inherit both.
    package static func resetSignals() {
        var none = sigset_t()
        sigemptyset(&none)
        mesh_reset_signals(&none, &none)
    }

    /// Turns a forked child into a program that inherits only the standard streams. It exits with 127 where that fails.
    ///
    /// - Parameter words: the program's path and its arguments.
    package static func execute(
        _ words: [String], environment: UnsafePointer<UnsafeMutablePointer<CChar>?>
    ) -> Never {
        _ = mesh_close_range(3, .max)
        resetSignals()
        execve(words[0], CStrings(words).pointers, environment)
        _exit(127)
    }
}
