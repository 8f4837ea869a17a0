// The cgroups that enforce a workload's resource limits. The launcher and the sidecar stay outside them.
//
// Theory of operation
//
//   The launcher creates the cgroups first, before it switches users, and opens their `cgroup.procs` files. The workload's init
//   process joins them before it sets up anything, and all other workload processes descend from it. The sidecar and launcher
//   stay outside, so that they aren't killed when the program exceeds its memory limit.

import Glibc
import Primitives
import SystemIO
import Workloads

final class WorkloadCgroups {
    let limits: ResourceLimits
    /// The `cgroup.procs` files of the cgroups, open for writing.
    private(set) var entries: [Int32] = []
    private var directories: [String] = []
    /// The path of the cgroup file that contains the `oom_kill` count.
    private var counter = ""
    private var counted: UInt64 = 0

    /// Creates the cgroups, or returns nil if no limit is configured. A limit that can't be set is reported, but the workload
    /// still runs.
    static func createIfLimitsConfigured(for configuration: WorkloadConfiguration) -> WorkloadCgroups? {
        guard configuration.limits.isSet else { return nil }
        let group = WorkloadCgroups(configuration.limits)
        let name = "mesh-\(getpid())-\(MonotonicTime.current().nanoseconds % 1_000_000_007)"
        let controllers = CgroupController.allCases.filter { configuration.limits[$0] > 0 }
        var targets = CgroupLocationResolver()
        if let socket = controllers.compactMap({ targets.location(for: $0).systemdSocket }).first {
            do throws(LaunchFailure) {
                try SystemdScopeRequest(name: name + ".scope", process: getpid()).send(to: socket)
                targets = CgroupLocationResolver(isGiven: true)
            } catch { StandardStreams.printError("resource limits not applied: \(error)") }
        }
        // Determine all targets first, because applying a limit may move this process to a child cgroup, which would change later
        // results.
        for (controller, target) in controllers.map({ ($0, targets.location(for: $0)) }) {
            do throws(LaunchFailure) {
                try group.createCgroupAndSetLimit(for: controller, at: target, cgroupName: name)
            } catch {
                StandardStreams.printError("\(controller) limit not applied: \(error)")
            }
        }
        return group
    }

    private init(_ limits: ResourceLimits) { self.limits = limits }

    // MARK: Creating cgroups

    private func createCgroupAndSetLimit(
        for controller: CgroupController, at target: CgroupLocation, cgroupName name: String
    ) throws(LaunchFailure) {
        var directory = ""
        switch target {
        case .below(let own): directory = own + "/" + name
        case .own(let own):
            directory = own + "/workload"
            // Move mesh's own processes to a child cgroup, because controllers can be enabled only in a cgroup without processes.
            let aside = own + "/mesh"
            if mkdir(aside, 0o755) == 0 {
                try WorkloadCgroups.writeControlFile(aside + "/cgroup.procs", to: "0")
            }
            try WorkloadCgroups.writeControlFile(
                own + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .top(let top):
            directory = top + "/" + name
            try WorkloadCgroups.writeControlFile(
                top + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .scope: throw LaunchFailure("systemd did not provide a cgroup", fix: "")
        case .nowhere(let why, let fix): throw LaunchFailure(why, fix: fix)
        }
        if !directories.contains(directory) {
            WorkloadCgroups.removeStaleGroups(beside: directory)
            try checked(mkdir(directory, 0o755), "cannot create the control group \(directory)")
            directories.append(directory)
            entries.append(
                try checked(
                    open(directory + "/cgroup.procs", O_WRONLY | O_CLOEXEC),
                    "cannot open the control group \(directory)"))
        }
        if case .below = target {
            try setV1Limit(controller, in: directory)
        } else {
            try setV2Limit(controller, in: directory)
        }
    }

    private func setV2Limit(_ controller: CgroupController, in directory: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try WorkloadCgroups.writeControlFile(directory + "/memory.max", to: "\(limits.memory)")
            // Allow as much swap as memory, as Docker does. Errors are ignored, because the kernel may not support swap limits.
            _ = FileBytes.writeKernelSetting(directory + "/memory.swap.max", to: "\(limits.memory)")
            counter = directory + "/memory.events"
        case .processors:
            try WorkloadCgroups.writeControlFile(
                directory + "/cpu.max", to: "\(limits.processors * 100) 100000")
        case .processes: try setProcessLimit(in: directory)
        }
    }

    private func setV1Limit(_ controller: CgroupController, in directory: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try WorkloadCgroups.writeControlFile(directory + "/memory.limit_in_bytes", to: "\(limits.memory)")
            _ = FileBytes.writeKernelSetting(
                directory + "/memory.memsw.limit_in_bytes", to: "\(limits.memory * 2)")
            counter = directory + "/memory.oom_control"
        case .processors:
            try WorkloadCgroups.writeControlFile(directory + "/cpu.cfs_period_us", to: "100000")
            try WorkloadCgroups.writeControlFile(
                directory + "/cpu.cfs_quota_us", to: "\(limits.processors * 100)")
        case .processes: try setProcessLimit(in: directory)
        }
    }

    /// Sets the process limit. The limit is raised by one, because mesh's init process is in the cgroup too.
    private func setProcessLimit(in directory: String) throws(LaunchFailure) {
        try WorkloadCgroups.writeControlFile(directory + "/pids.max", to: "\(limits.processes + 1)")
    }

    private static func writeControlFile(_ file: String, to value: String) throws(LaunchFailure) {
        guard !FileBytes.writeKernelSetting(file, to: value) else { return }
        let code = errno
        throw LaunchFailure("cannot write \(value) to \(file): \(errorText(code))", fix: "")
    }

    /// Removes cgroups left by killed launchers. Cgroups under a minute old are skipped, and the kernel won't remove one that has
    /// processes.
    private static func removeStaleGroups(beside directory: String) {
        let parent = directory[..<(directory.lastIndex(of: "/") ?? directory.endIndex)]
        for name in FileBytes.entryNames(inDirectory: String(parent)) where name.hasPrefix("mesh-") {
            var status = stat()
            guard stat("\(parent)/\(name)", &status) == 0, status.st_ctim.tv_sec < time(nil) - 60 else {
                continue
            }
            rmdir("\(parent)/\(name)")
        }
    }

    // MARK: Joining, monitoring and removing

    /// Moves the calling process into the cgroups. The workload's init process calls this before it uses any resources.
    func addCurrentProcess() {
        for entry in entries where write(entry, "0", 1) < 0 {
            StandardStreams.printError(
                "resource limits not applied: cannot join the cgroup: \(errorText(errno))")
        }
    }

    /// Returns a message if the OOM killer has killed a process since the last call; otherwise nil.
    func takeOOMKillMessage() -> String? {
        let line = (FileBytes.readText(counter) ?? "").split(separator: "\n").first {
            $0.hasPrefix("oom_kill ")
        }
        guard let count = line.flatMap({ UInt64($0.dropFirst(9)) }), count > counted else { return nil }
        counted = count
        return limits.memoryLimitMessage
    }

    /// Removes the cgroups. Call this after all of the workload's processes have exited.
    func remove() { for directory in directories { rmdir(directory) } }
}

extension ResourceLimits {
    fileprivate subscript(controller: CgroupController) -> UInt64 {
        switch controller {
        case .memory: memory
        case .processors: processors
        case .processes: processes
        }
    }
}
