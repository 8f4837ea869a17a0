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
    private var folders: [String] = []
    /// Where the kernel counts the processes that it has ended for their memory.
    private var counter = ""
    private var counted: UInt64 = 0

    /// Nil where nothing is limited. What can't be is told, and the workload runs all the same.
    static func make(_ configuration: WorkloadConfiguration) -> LimitedGroup? {
        guard configuration.limits.isSet else { return nil }
        let group = LimitedGroup(configuration.limits)
        let name = "mesh-\(getpid())-\(MonotonicTime.current().nanoseconds % 1_000_000_007)"
        let controllers = Controller.allCases.filter { configuration.limits[$0] > 0 }
        var places = LimitPlaces()
        if let socket = controllers.compactMap({ places.place(of: $0).manager }).first {
            do throws(LaunchFailure) {
                try ScopeRequest(name: name + ".scope", process: getpid()).send(to: socket)
                places = LimitPlaces(isGiven: true)
            } catch { StandardStreams.complain("there are no limits: \(error)") }
        }
        // All of them first: a group that is divided is no longer this process's own.
        for (controller, place) in controllers.map({ ($0, places.place(of: $0)) }) {
            do throws(LaunchFailure) { try group.limit(controller, at: place, name) } catch {
                StandardStreams.complain("\(controller) isn't limited: \(error)")
            }
        }
        return group
    }

    private init(_ limits: ResourceLimits) { self.limits = limits }

    // MARK: Making

    private func limit(
        _ controller: Controller, at place: LimitPlace, _ name: String
    ) throws(LaunchFailure) {
        var folder = ""
        switch place {
        case .below(let own): folder = own + "/" + name
        case .own(let own):
            folder = own + "/workload"
            // Mesh's own processes go aside, since limits begin below a group without any.
            let aside = own + "/mesh"
            if mkdir(aside, 0o755) == 0 { try LimitedGroup.set(aside + "/cgroup.procs", to: "0") }
            try LimitedGroup.set(own + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .top(let top):
            folder = top + "/" + name
            try LimitedGroup.set(top + "/cgroup.subtree_control", to: "+" + controller.rawValue)
        case .scope: throw LaunchFailure("systemd has given no group", fix: "")
        case .nowhere(let why, let fix): throw LaunchFailure(why, fix: fix)
        }
        if !folders.contains(folder) {
            LimitedGroup.sweep(beside: folder)
            try checked(mkdir(folder, 0o755), "can't make the control group \(folder)")
            folders.append(folder)
            entries.append(
                try checked(
                    open(folder + "/cgroup.procs", O_WRONLY | O_CLOEXEC),
                    "can't open the control group \(folder)"))
        }
        if case .below = place {
            try setOlder(controller, in: folder)
        } else {
            try setUnified(controller, in: folder)
        }
    }

    private func setUnified(_ controller: Controller, in folder: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try LimitedGroup.set(folder + "/memory.max", to: "\(limits.memory)")
            // As much again, as docker has it; a kernel may have no swap to limit.
            _ = FileBytes.set(folder + "/memory.swap.max", to: "\(limits.memory)")
            counter = folder + "/memory.events"
        case .processors: try LimitedGroup.set(folder + "/cpu.max", to: "\(limits.processors * 100) 100000")
        case .processes: try setProcesses(in: folder)
        }
    }

    private func setOlder(_ controller: Controller, in folder: String) throws(LaunchFailure) {
        switch controller {
        case .memory:
            try LimitedGroup.set(folder + "/memory.limit_in_bytes", to: "\(limits.memory)")
            _ = FileBytes.set(folder + "/memory.memsw.limit_in_bytes", to: "\(limits.memory * 2)")
            counter = folder + "/memory.oom_control"
        case .processors:
            try LimitedGroup.set(folder + "/cpu.cfs_period_us", to: "100000")
            try LimitedGroup.set(folder + "/cpu.cfs_quota_us", to: "\(limits.processors * 100)")
        case .processes: try setProcesses(in: folder)
        }
    }

    /// One more, since the workload's first process is mesh's.
    private func setProcesses(in folder: String) throws(LaunchFailure) {
        try LimitedGroup.set(folder + "/pids.max", to: "\(limits.processes + 1)")
    }

    private static func set(_ file: String, to value: String) throws(LaunchFailure) {
        guard !FileBytes.set(file, to: value) else { return }
        let code = errno
        throw LaunchFailure("can't write \(value) to \(file): \(errorText(code))", fix: "")
    }

    /// Those that launchers left that were killed. One that has processes can't be removed, and a new one is spared.
    private static func sweep(beside folder: String) {
        let parent = folder[..<(folder.lastIndex(of: "/") ?? folder.endIndex)]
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
            StandardStreams.complain("limits don't act: \(errorText(errno)) at its control group")
        }
    }

    /// What the kernel has ended a process for since this was last asked; nil where it hasn't.
    func news() -> String? {
        let line = (FileBytes.text(counter) ?? "").split(separator: "\n").first { $0.hasPrefix("oom_kill ") }
        guard let count = line.flatMap({ UInt64($0.dropFirst(9)) }), count > counted else { return nil }
        counted = count
        return limits.exceededMemory
    }

    /// Once no process of the workload is left.
    func remove() { for folder in folders { rmdir(folder) } }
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
