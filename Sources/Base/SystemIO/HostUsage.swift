// The kernel's resource usage statistics for the whole machine.

import Glibc

package struct HostUsage {
    /// The disk's free and total space in bytes; both are 0 if the disk can't be queried.
    package private(set) var diskFree: UInt64 = 0
    package private(set) var diskTotal: UInt64 = 0
    /// The first 128 bytes of /proc/meminfo and of /proc/pressure/memory.
    package let memory = HostUsage.readFileStart("/proc/meminfo")
    package let stalls = HostUsage.readFileStart("/proc/pressure/memory")

    /// Reads the current statistics.
    ///
    /// - Parameter directory: a directory on the disk to measure.
    package init(diskOf directory: String) {
        var disk = statvfs()
        guard statvfs(directory, &disk) == 0 else { return }
        diskFree = UInt64(disk.f_bavail) * UInt64(disk.f_frsize)
        diskTotal = UInt64(disk.f_blocks) * UInt64(disk.f_frsize)
    }

    package static var processors: Int { max(1, sysconf(Int32(_SC_NPROCESSORS_ONLN))) }

    /// The one-minute load average.
    package static var load: Double { Double(readFileStart("/proc/loadavg").prefix { $0 != " " }) ?? 0 }

    package static var machineName: String {
        var name = [CChar](repeating: 0, count: 256)
        gethostname(&name, name.count - 1)
        return String(decoding: name.prefix { $0 != 0 }.map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    }

    private static func readFileStart(_ path: String) -> String {
        String(decoding: (FileBytes.read(path, limit: 8_192) ?? []).prefix(128), as: UTF8.self)
    }
}
