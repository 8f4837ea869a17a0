// Detects that systemd is shutting down the host or all of the user's services, which would kill the processes in the runner's
// unit without a graceful stop.

import CLinuxShims
import Glibc
import SystemIO

enum SystemShutdownDetector {
    /// Whether systemd is shutting down. Always false without the variable `INVOCATION_ID`, which systemd sets for a unit's processes.
    static var isInProgress: Bool {
        guard getenv("INVOCATION_ID") != nil else { return false }
        var ends: [Int32] = [-1, -1]
        guard pipe(&ends) == 0 else { return false }
        let words = ["systemctl"] + (geteuid() == 0 ? [] : ["--user"]) + ["is-system-running"]
        let child: pid_t? = ChildProcess.fork {
            dup2(ends[1], 1)
            _ = mesh_close_range(3, .max)
            _ = mesh_execute(words[0], CStringArray(words).pointers, mesh_environment())
            return 127
        }
        Glibc.close(ends[1])
        defer { Glibc.close(ends[0]) }
        guard let child else { return false }
        var answer = [UInt8](repeating: 0, count: 64)
        let count = read(ends[0], &answer, answer.count)
        ChildProcess.wait(for: child)
        return answer.prefix(max(0, count)).starts(with: "stopping".utf8)
    }
}
