// Chooses the PID of the workload's program.
//
// A new PID namespace starts counting at 1, so every run would get the same PID. A server that had crashed would then find its
// own PID in its PID file and assume that it is already running, and several JVMs would use the same file in /tmp/hsperfdata_*.

import Glibc
import SystemIO

enum ProgramPIDChooser {
    /// The program gets the launcher's PID only if that PID exceeds this value, and otherwise a random PID. Low launcher PIDs are
    /// typical of containers, where they repeat in every run.
    private static let ordinary: pid_t = 300
    /// The kernel's default pid limit.
    private static let defaultPIDMax: Int32 = 32_768

    /// Makes the next process in this PID namespace get the launcher's PID, or a random one if that PID is low. In the first
    /// case, the program's PID file refers on the host to the launcher, which forwards signals. Does nothing if the kernel lacks
    /// support.
    static func setNextPID(preferringLauncherPID launcher: pid_t) {
        let number = launcher > ordinary ? launcher : .random(in: ordinary..<defaultPIDMax)
        _ = FileBytes.writeKernelSetting("/proc/sys/kernel/ns_last_pid", to: "\(number - 1)")
    }
}
