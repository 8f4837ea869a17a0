// Shell job control: suspends the launcher when the workload is suspended, and restores the terminal's foreground group.

import CLinuxShims
import Glibc
import SystemIO

enum JobControl {
    /// Suspends the launcher until it is continued, so that the shell sees its job as stopped.
    ///
    /// `fg` continues the whole process group. But the program may also be continued individually or exit, which a stopped
    /// launcher wouldn't notice. So a child process watches init's socket and wakes the launcher.
    ///
    /// - Parameter channel: becomes readable when the program continues or exits.
    static func suspendLauncher(with signal: Int32, untilReadable channel: Int32) {
        let launcher = getpid()
        let watcher: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            // Move this watcher process out of the launcher's process group, so that signals that continue or kill the group
            // don't affect the watcher.
            setpgid(0, 0)
            while Poll.wait(for: .input(channel)) != .ready {}
            kill(launcher, SIGCONT)
            return 0
        }
        suspendCurrentProcess(with: signal)
        if let watcher { ChildProcess.killAndReap(watcher) }
    }

    private static func suspendCurrentProcess(with signal: Int32) {
        var former = sigaction()
        sigaction(signal, nil, &former)
        // Use SIGSTOP if the signal is ignored, because an ignored signal wouldn't stop the launcher.
        let isIgnored = unsafeBitCast(former.__sigaction_handler.sa_handler, to: Int.self) == 1
        let stop = isIgnored ? SIGSTOP : signal
        var set = InheritedSignals.signalSet(containing: stop)
        kill(getpid(), stop)
        sigprocmask(SIG_UNBLOCK, &set, nil)
        // The unblocked signal has stopped the process. Execution resumes here after SIGCONT.
        sigprocmask(SIG_BLOCK, &set, nil)
    }

    /// Restores the launcher's process group as the terminal's foreground group, if a shell in the workload took the terminal and
    /// has exited. The shell couldn't restore it, because the launcher's group has no ID inside the PID namespace.
    static func reclaimTerminal() {
        let terminal = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY)
        guard terminal >= 0 else { return }
        defer { close(terminal) }
        let foreground = tcgetpgrp(terminal)
        guard foreground > 0, foreground != getpgrp(), kill(-foreground, 0) < 0, errno == ESRCH else {
            return
        }
        // A background group may call tcsetpgrp here, because SIGTTOU is blocked along with all other signals.
        tcsetpgrp(terminal, getpgrp())
    }
}
