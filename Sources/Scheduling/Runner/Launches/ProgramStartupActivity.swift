// Determines whether a newly started program has run long enough to reveal a failure at startup. Elapsed time doesn't show this,
// because on a busy host the program may wait seconds for a CPU.

import Glibc
import SystemIO

struct ProgramStartupActivity {
    /// The CPU time that a program must have used before its startup counts as successful, in kernel ticks of 10 ms.
    private static let provingTicks: UInt64 = 10
    /// The kernel's flag PF_EXITING.
    private static let exitingFlag: UInt64 = 0x4
    private static let processesMaximum: Int = 256

    private var isRunnable: Bool = false
    private var isEnding: Bool = false
    private var ticks: UInt64 = 0
    private var count: Int = 0

    /// Whether the program is exiting, or has used little CPU time so far and is waiting for a CPU or a disk.
    var mayStillFailAtStartup: Bool { isEnding || isRunnable && ticks < ProgramStartupActivity.provingTicks }

    init(below launcher: pid_t) {
        for (child, name) in PreLaunchSetupExecutor.children(of: launcher)
        where name == "mesh-launch" || name == "init" {
            samplePrograms(underInit: child)
        }
    }

    private mutating func samplePrograms(underInit initial: pid_t) {
        for (child, name) in PreLaunchSetupExecutor.children(of: initial) {
            if name == "mesh-launch" || name == "init" && !PreLaunchSetupExecutor.hasCalledExec(child) {
                // This child is a fork of the init process that hasn't called exec, so examine the child's own children instead.
                samplePrograms(underInit: child)
            } else {
                sampleActivityOfProcessTree(child, isProgram: true)
            }
        }
    }

    private mutating func sampleActivityOfProcessTree(_ process: pid_t, isProgram: Bool) {
        count += 1
        // In `/proc/PID/stat`, the name is followed by the state, five numbers, the flags, four fault counts, and four CPU times.
        guard count <= ProgramStartupActivity.processesMaximum,
            let bytes = FileBytes.read("/proc/\(process)/stat", limit: 4_096),
            let end = bytes.lastIndex(of: UInt8(ascii: ")")),
            case let fields = String(decoding: bytes[(end + 1)...], as: UTF8.self).split(separator: " "),
            fields.count > 17
        else { return }
        isRunnable = isRunnable || fields[0] == "R" || fields[0] == "D"
        ticks += fields[11...14].reduce(0) { $0 + (UInt64($1) ?? 0) }
        // Require a thread count of 1, because a main thread may exit while the program's other threads keep running.
        if isProgram, fields[17] == "1", (UInt64(fields[6]) ?? 0) & ProgramStartupActivity.exitingFlag != 0 {
            isEnding = true
        }
        for (child, _) in PreLaunchSetupExecutor.children(of: process) {
            sampleActivityOfProcessTree(child, isProgram: false)
        }
    }
}
