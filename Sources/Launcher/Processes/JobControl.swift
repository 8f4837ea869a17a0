// Stopping with the workload, and giving the terminal back.

import CLinuxShims
import Glibc
import SystemIO

enum JobControl {
    /// Stops the launcher, so that the shell sees its job stop, until somebody continues it.
    ///
    /// `fg` continues the whole group. But the program may also be continued alone, or end, and a stopped
    /// launcher would never know: so a child watches init's socket meanwhile.
    ///
    /// - Parameter channel: becomes readable when the program goes on, or ends.
    static func stop(with signal: Int32, until channel: Int32) {
        let launcher = getpid()
        let watcher: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            // Out of the group: what continues or kills the group isn't for the watcher.
            setpgid(0, 0)
            while Poll.wait(for: .input(channel)) != .ready {}
            kill(launcher, SIGCONT)
            return 0
        }
        suspend(with: signal)
        if let watcher { ChildProcess.killAndReap(watcher) }
    }

    private static func suspend(with signal: Int32) {
        var former = sigaction()
        sigaction(signal, nil, &former)
        // An ignored signal wouldn't stop anything.
        let isIgnored = unsafeBitCast(former.__sigaction_handler.sa_handler, to: Int.self) == 1
        let stop = isIgnored ? SIGSTOP : signal
        var set = InheritedSignals.set(of: stop)
        kill(getpid(), stop)
        sigprocmask(SIG_UNBLOCK, &set, nil)
        // Stopped here.
        sigprocmask(SIG_BLOCK, &set, nil)
    }

    /// Makes the launcher's group the terminal's foreground again, where a shell inside had made its own so
    /// and is gone: a group inside a pid namespace can't be named from within, so it couldn't do that.
    static func takeTerminalBack() {
        let terminal = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY)
        guard terminal >= 0 else { return }
        defer { close(terminal) }
        let foreground = tcgetpgrp(terminal)
        guard foreground > 0, foreground != getpgrp(), kill(-foreground, 0) < 0, errno == ESRCH else {
            return
        }
        // SIGTTOU is blocked, as every signal is, so a background group may do this.
        tcsetpgrp(terminal, getpgrp())
    }
}
