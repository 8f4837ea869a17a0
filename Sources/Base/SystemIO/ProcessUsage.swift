// The resource usage of a workload's processes, from /proc: all below its launch, except its sidecar.

import Glibc

package struct ProcessUsage: Hashable {
    /// Processor time in ticks of the kernel's clock, since the first process began.
    package var ticks: UInt64 = 0
    /// In bytes, without what they share with files.
    package var memory: UInt64 = 0

    package static let ticksPerSecond = UInt64(max(1, sysconf(Int32(_SC_CLK_TCK))))

    package init(ticks: UInt64 = 0, memory: UInt64 = 0) {
        self.ticks = ticks
        self.memory = memory
    }

    /// The usage below a mesh-launch.
    ///
    /// - Parameter isExact: pages that its processes share count once, as they do for a limit. The kernel walks all pages for that.
    package init(below launch: pid_t, isExact: Bool = false) {
        for child in ProcessUsage.children(of: launch)
        where !ProcessUsage.text("/proc/\(child)/comm").hasPrefix("mesh-sidecar") {
            add(child, depth: 0, isExact: isExact)
        }
    }

    private mutating func add(_ process: pid_t, depth: Int, isExact: Bool) {
        ticks += ProcessUsage.ticks(ofStatus: FileBytes.read("/proc/\(process)/stat", limit: 4096) ?? [])
        memory += (isExact ? ProcessUsage.share(of: process) : nil) ?? ProcessUsage.resident(of: process)
        // Processes come and go meanwhile, and a number that is another's by now must not lead in a circle.
        guard depth < 64 else { return }
        for child in ProcessUsage.children(of: process) { add(child, depth: depth + 1, isExact: isExact) }
    }

    private static func resident(of process: pid_t) -> UInt64 {
        let pages = text("/proc/\(process)/statm").split(separator: " ").compactMap { UInt64($0) }
        return pages.count > 2 ? (pages[1] - min(pages[1], pages[2])) * UInt64(getpagesize()) : 0
    }

    /// Nil where the kernel doesn't tell this user.
    private static func share(of process: pid_t) -> UInt64? {
        let lines = text("/proc/\(process)/smaps_rollup").split(separator: "\n")
            .filter { $0.hasPrefix("Pss_Anon:") || $0.hasPrefix("Pss_Shmem:") }
        let amounts = lines.compactMap { UInt64($0.filter(\.isNumber)) }
        return amounts.isEmpty ? nil : amounts.reduce(0, +) << 10
    }

    /// Includes the ticks of the process's ended children.
    package static func ticks(ofStatus status: [UInt8]) -> UInt64 {
        // The name may hold anything, brackets too.
        guard let end = status.lastIndex(of: UInt8(ascii: ")")) else { return 0 }
        let fields = String(decoding: status[(end + 1)...], as: UTF8.self).split(separator: " ")
        return fields.count > 14 ? fields[11...14].compactMap { UInt64($0) }.reduce(0, +) : 0
    }

    /// The number of a process's children that have ended, and wait to be reaped.
    package static func zombies(below process: pid_t) -> Int {
        children(of: process).count { child in
            text("/proc/\(child)/stat").split(separator: ")").last?.hasPrefix(" Z") == true
        }
    }

    private static func children(of process: pid_t) -> [pid_t] {
        FileBytes.names(in: "/proc/\(process)/task").flatMap { thread in
            text("/proc/\(process)/task/\(thread)/children").split(separator: " ").compactMap { pid_t($0) }
        }
    }

    private static func text(_ path: String) -> String {
        String(decoding: FileBytes.read(path, limit: 1 << 16) ?? [], as: UTF8.self)
    }
}
