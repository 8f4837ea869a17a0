// The program's process id.
//
// A namespace counts from 1 again, so each run of a program would have the same id: a server that crashed finds its
// own in its pidfile and takes itself for running, and several JVMs want the same file of /tmp/hsperfdata_*.

import Glibc
import SystemIO

enum ProcessIDs {
    /// The launcher has a smaller pid only inside a container, where pids repeat as well.
    private static let ordinary: pid_t = 300
    /// The pid limit that every kernel supports.
    private static let defaultPIDMax: Int32 = 32_768

    /// Gives the next process of this namespace the launcher's own pid, which no other launch has meanwhile. So a pidfile even
    /// leads to the launcher from outside, which passes signals on. Where the kernel can't, ids stay as they are.
    static func begin(launcher: pid_t) {
        let number = launcher > ordinary ? launcher : .random(in: ordinary..<defaultPIDMax)
        _ = FileBytes.set("/proc/sys/kernel/ns_last_pid", to: "\(number - 1)")
    }
}
