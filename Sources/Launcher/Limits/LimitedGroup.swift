// The control groups in which a workload's processes are, and mesh's own aren't.
//
// Theory of operation
//
//   The launcher makes them before anything else, while it is still who it was started as, and opens their lists of
//   processes. The workload's first process writes itself there as its first act; all that the workload runs are its
//   descendants. Sidecar and launcher stay outside, so that they never are what the kernel ends for the program's
//   memory.

import Glibc
import Primitives
import SystemIO
import Workloads

final class LimitedGroup {
    let limits: ResourceLimits
    /// Lists of processes, open for writing.
    private(set) var entries: [Int32] = []
    private var directories: [String] = []
    /// Where the kernel counts the processes that it has ended for their memory.
    private var counter = ""
    private var counted: UInt64 = 0

    /// Nil if nothing is limited. A limit that can't be set is reported, and the workload runs all the same.
    static func make(_ configuration: WorkloadConfiguration) -> LimitedGroup? {
        guard configuration.limits.isSet else { return nil }
        let group = LimitedGroup(configuration.limits)
        let name = "mesh-\(getpid())-\(MonotonicTime.current().nanoseconds % 1_000_000_007)"
        let controllers = Controller.allCases.filter { configuration.limits[$0] > 0 }
        var targets = LimitTargets()
        if let socket = controllers.compactMap({ targets.target(of: $0).manager }).first {
            do throws(LaunchFailure) {
                try ScopeRequest(name: name + ".scope", process: getpid()).send(to: socket)
                targets = LimitTargets(isGiven: true)
            } catch { StandardStreams.printError("resource limits not applied: \(error)") }
        }
        // All targets are found first: a group that is divided is no longer this process's own.
        for (controller, target) in controllers.map({ ($0, targets.target(of: $0)) }) {
            do throws(LaunchFailure) { try group.limit(controller, at: target, name) } catch {
                StandardStreams.printError("\(controller) limit not applied: \(error)")
            }
        }
        return group
    }

    private init(_ limits: ResourceLimits) { self.limits = limits }

    // MARK: Making

    private func limit(
        _ controller: Controller, at target: LimitTarget, _ name: String
    ) throws(LaunchFailure) {
        var directory = ""
        switch target {
        case .below(let own): directory = own + "/" + name
        case .own(let own):
            directory = own + "/workload"
            // Mesh's own processes go aside, since limits begin below a group without any.
            let aside = own + "/mesh"
            if mkdir(aside, 0o755) == 0 { try LimitedGroup.set(aside + "/cgroup.procs", to: "0") }
            try LimitedGroup.set(own + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .top(let top):
            directory = top + "/" + name
            try LimitedGroup.set(top + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .scope: throw LaunchFailure("systemd did not provide a cgroup", fix: "")
        case .nowhere(let why, let fix): throw LaunchFailure(why, fix: fix)
        }
        if !directories.contains(directory) {
            LimitedGroup.sweep(beside: directory)
            try checked(mkdir(directory, 0o755), "cannot create the control group \(directory)")
            directories.append(directory)
            entries.append(
                try checked(
                    open(directory + "/cgroup.procs", O_WRONLY | O_CLOEXEC),
                    "cannot open the control group \(directory)"))
        }
        if case .below = target {
            try setOlder(controller, in: directory)
        } else {
            try setUnified(controller, in: directory)
        }
    }

    private func setUnified(_ controller: Controller, in directory: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try LimitedGroup.set(directory + "/memory.max", to: "\(limits.memory)")
            // As much swap as memory, as in docker; a kernel may have no swap to limit.
            _ = FileBytes.set(directory + "/memory.swap.max", to: "\(limits.memory)")
            counter = directory + "/memory.events"
        case .processors:
            try LimitedGroup.set(directory + "/cpu.max", to: "\(limits.processors * 100) 100000")
        case .processes: try setProcesses(in: directory)
        }
    }

    private func setOlder(_ controller: Controller, in directory: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try LimitedGroup.set(directory + "/memory.limit_in_bytes", to: "\(limits.memory)")
            _ = FileBytes.set(directory + "/memory.memsw.limit_in_bytes", to: "\(limits.memory * 2)")
            counter = directory + "/memory.oom_control"
        case .processors:
            try LimitedGroup.set(directory + "/cpu.cfs_period_us", to: "100000")
            try LimitedGroup.set(directory + "/cpu.cfs_quota_us", to: "\(limits.processors * 100)")
        case .processes: try setProcesses(in: directory)
        }
    }

    /// Allows one extra process, since the workload's first process is mesh's.
    private func setProcesses(in directory: String) throws(LaunchFailure) {
        try LimitedGroup.set(directory + "/pids.max", to: "\(limits.processes + 1)")
    }

    private static func set(_ file: String, to value: String) throws(LaunchFailure) {
        guard !FileBytes.set(file, to: value) else { return }
        let code = errno
        throw LaunchFailure("cannot write \(value) to \(file): \(errorText(code))", fix: "")
    }

    /// Removes the groups of killed launchers. A group that has processes can't be removed, and a new one is spared.
    private static func sweep(beside directory: String) {
        let parent = directory[..<(directory.lastIndex(of: "/") ?? directory.endIndex)]
        for name in FileBytes.names(in: String(parent)) where name.hasPrefix("mesh-") {
            var status = stat()
            guard stat("\(parent)/\(name)", &status) == 0, status.st_ctim.tv_sec < time(nil) - 60 else {
                continue
            }
            rmdir("\(parent)/\(name)")
        }
    }

    // MARK: The workload

    /// For the workload's first process, before anything of it counts.
    func enter() {
        for entry in entries where write(entry, "0", 1) < 0 {
            StandardStreams.printError(
                "resource limits not applied: cannot join the cgroup: \(errorText(errno))")
        }
    }

    /// Why the kernel has killed a process since the last call; nil if it hasn't.
    func newKillReason() -> String? {
        let line = (FileBytes.text(counter) ?? "").split(separator: "\n").first { $0.hasPrefix("oom_kill ") }
        guard let count = line.flatMap({ UInt64($0.dropFirst(9)) }), count > counted else { return nil }
        counted = count
        return limits.exceededMemory
    }

    /// Once no process of the workload is left.
    func remove() { for directory in directories { rmdir(directory) } }
}

extension ResourceLimits {
    fileprivate subscript(controller: Controller) -> UInt64 {
        switch controller {
        case .memory: memory
        case .processors: processors
        case .processes: processes
        }
    }
}
