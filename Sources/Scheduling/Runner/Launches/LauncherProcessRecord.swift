// Identifies a workload's launcher process, so that a later runner can adopt it.
//
// Theory of operation
//
//   The forked process writes the record before it executes mesh-launch, and until then holds the runner's lock,
//   which it inherited. The next runner waits for that lock. So when it reads the file, either no launcher was
//   started or its record exists, and nothing is started twice.
//
//   Process IDs are reused, but an ID, the kernel's start time and the boot ID together identify one process.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

package struct LauncherProcessRecord: Equatable {
    let process: pid_t
    /// The process's start time in clock ticks since the boot, with the boot id.
    let begun: String

    /// Creates the record of a running process. Fails if the process doesn't exist or is a zombie.
    package init?(of process: pid_t) {
        guard let stat = FileBytes.read("/proc/\(process)/stat", limit: 4096),
            let end = stat.lastIndex(of: UInt8(ascii: ")")),
            let boot = FileBytes.read("/proc/sys/kernel/random/boot_id", limit: 64)
        else { return nil }
        // Split after the command name, which may contain any character. In `stat`, the state is field 3 and the start time is
        // field 22.
        let fields = stat[(end + 1)...].split(separator: UInt8(ascii: " "))
        guard fields.count > 19, !"ZX".utf8.contains(fields[0].first ?? 0) else { return nil }
        self.process = process
        begun = String(decoding: fields[19] + [UInt8(ascii: " ")] + boot.prefix(36), as: UTF8.self)
    }

    var startTime: MonotonicTime {
        let ticks: UInt64 = UInt64(begun.prefix { $0 != " " }) ?? 0
        return MonotonicTime(nanoseconds: ticks * (1_000_000_000 / UInt64(sysconf(Int32(_SC_CLK_TCK)))))
    }

    /// The encoded record. Its length is fixed, so that it can overwrite an earlier record on a full disk.
    private var content: [UInt8] {
        let text = Array("\(process) \(begun)".utf8)
        return text + [UInt8](repeating: UInt8(ascii: " "), count: max(0, 95 - text.count)) + [
            UInt8(ascii: "\n")
        ]
    }

    /// Writes the record to `path`. Returns false and leaves errno set on failure.
    package func write(to path: String) -> Bool {
        let file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else { return false }
        defer { close(file) }
        return pwrite(file, content, content.count, 0) == content.count
    }

    /// Returns the record stored at `path` if its process is still running.
    static func readIfProcessIsRunning(at path: String) -> LauncherProcessRecord? {
        guard let content = FileBytes.read(path, limit: 256, followsLink: false) else { return nil }
        let number = content.prefix { $0 != UInt8(ascii: " ") }
        guard let process = pid_t(String(decoding: number, as: UTF8.self)),
            let record = LauncherProcessRecord(of: process), record.content == content
        else { return nil }
        return record
    }
}
