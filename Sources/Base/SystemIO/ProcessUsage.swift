// The resource usage of a workload, read from /proc: all descendants of its mesh-launch process, except its sidecar.

import Glibc

package struct ProcessUsage: Hashable {
    /// The total processor time of the processes and their reaped children, in kernel clock ticks.
    package var ticks: UInt64 = 0
    /// The memory use in bytes, excluding file-backed pages.
    package var memory: UInt64 = 0

    package static let ticksPerSecond = UInt64(max(1, sysconf(Int32(_SC_CLK_TCK))))

    package init(ticks: UInt64 = 0, memory: UInt64 = 0) {
        self.ticks = ticks
        self.memory = memory
    }

    /// Measures the descendants of a mesh-launch process.
    ///
    /// - Parameter isExact: whether to count pages that the processes share only once, as a memory limit does. That makes the
    ///   kernel walk all pages.
    package init(below launch: pid_t, isExact: Bool = false) {
        for child in ProcessUsage.children(of: launch)
        where !ProcessUsage.readText("/proc/\(child)/comm").hasPrefix("mesh-sidecar") {
            addUsageOfProcessTree(child, depth: 0, countsSharedPagesOnce: isExact)
        }
    }

    private mutating func addUsageOfProcessTree(
        _ process: pid_t, depth: Int, countsSharedPagesOnce isExact: Bool
    ) {
        ticks += ProcessUsage.cpuTicks(
            fromProcStat: FileBytes.read("/proc/\(process)/stat", limit: 4096) ?? [])
        memory +=
            (isExact ? ProcessUsage.proportionalMemory(of: process) : nil)
            ?? ProcessUsage.residentMemory(of: process)
        // Limit the depth, because process ids may be reused during the walk and could form a cycle.
        guard depth < 64 else { return }
        for child in ProcessUsage.children(of: process) {
            addUsageOfProcessTree(child, depth: depth + 1, countsSharedPagesOnce: isExact)
        }
    }

    private static func residentMemory(of process: pid_t) -> UInt64 {
        let pages = readText("/proc/\(process)/statm").split(separator: " ").compactMap { UInt64($0) }
        return pages.count > 2 ? (pages[1] - min(pages[1], pages[2])) * UInt64(getpagesize()) : 0
    }

    /// Returns the process's proportional share (PSS) of anonymous and shared memory in bytes. Returns nil if this user can't
    /// read it, or the kernel doesn't report it.
    private static func proportionalMemory(of process: pid_t) -> UInt64? {
        let lines = readText("/proc/\(process)/smaps_rollup").split(separator: "\n")
            .filter { $0.hasPrefix("Pss_Anon:") || $0.hasPrefix("Pss_Shmem:") }
        let amounts = lines.compactMap { UInt64($0.filter(\.isNumber)) }
        return amounts.isEmpty ? nil : amounts.reduce(0, +) << 10
    }

    /// Parses the processor time from the contents of /proc/PID/stat, including that of the process's reaped children.
    package static func cpuTicks(fromProcStat status: [UInt8]) -> UInt64 {
        // Search from the end, because the process name may itself contain parentheses.
        guard let end = status.lastIndex(of: UInt8(ascii: ")")) else { return 0 }
        let fields = String(decoding: status[(end + 1)...], as: UTF8.self).split(separator: " ")
        return fields.count > 14 ? fields[11...14].compactMap { UInt64($0) }.reduce(0, +) : 0
    }

    /// Returns the number of a process's children that have exited and not been reaped yet.
    package static func zombieCount(below process: pid_t) -> Int {
        children(of: process).count { child in
            readText("/proc/\(child)/stat").split(separator: ")").last?.hasPrefix(" Z") == true
        }
    }

    private static func children(of process: pid_t) -> [pid_t] {
        FileBytes.entryNames(inDirectory: "/proc/\(process)/task").flatMap { thread in
            readText("/proc/\(process)/task/\(thread)/children").split(separator: " ").compactMap {
                pid_t($0)
            }
        }
    }

    private static func readText(_ path: String) -> String {
        String(decoding: FileBytes.read(path, limit: 1 << 16) ?? [], as: UTF8.self)
    }
}
