// The kernel's figures of this machine as a whole.

import Glibc

package struct HostUsage {
    /// In bytes; both are 0 where the disk can't be asked.
    package private(set) var diskFree: UInt64 = 0
    package private(set) var diskTotal: UInt64 = 0
    /// The beginnings of /proc/meminfo and /proc/pressure/memory.
    package let memory = HostUsage.text("/proc/meminfo")
    package let stalls = HostUsage.text("/proc/pressure/memory")

    /// - Parameter directory: on the disk that counts.
    package init(diskOf directory: String) {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return }
        diskFree = UInt64(disk.f_bavail) * UInt64(disk.f_frsize)
        diskTotal = UInt64(disk.f_blocks) * UInt64(disk.f_frsize)
    }

    package static var processors: Int { max(1, sysconf(Int32(_SC_NPROCESSORS_ONLN))) }

    /// The average of the last minute.
    package static var load: Double { Double(text("/proc/loadavg").prefix { $0 != " " }) ?? 0 }

    package static var machineName: String {
        var name = [CChar](repeating: 0, count: 256)
        gethostname(&name, name.count - 1)
        return String(decoding: name.prefix { $0 != 0 }.map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }

    private static func text(_ path: String) -> String {
        String(decoding: (FileBytes.read(path, limit: 8_192) ?? []).prefix(128), as: UTF8.self)
    }
}
