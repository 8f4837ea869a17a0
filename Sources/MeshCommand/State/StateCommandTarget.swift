import HostSupport
import Identity
import SystemIO
import Workloads

/// The target of a `mesh state` command: a workload on this host, or a replica's directory.
struct StateCommandTarget {
    private let text: String
    private let paths: MeshPaths

    init(_ text: String, in paths: MeshPaths) {
        self.text = text
        self.paths = paths
    }

    /// Returns the directories of the target's replicas on this host. Throws if there are none.
    func replicaDirectories() throws(CommandError) -> [String] {
        if isPath {
            if let status = FileStatus(text), status.isDirectory { return [text] }
            throw CommandError(
                "there is no directory \(text), or it is not accessible",
                fix: "specify a workload or a replica directory",
                exitCode: 2)
        }
        let directory = paths.stateDataDirectory(try workload())
        let slots = FileBytes.entryNames(inDirectory: directory).filter { $0.hasPrefix("slot-") }.sorted()
        guard !slots.isEmpty else {
            throw CommandError(
                "\"\(text)\" has no state in \(directory)",
                fix: "specify a workload with `consistency: eventual` that ran here, or a replica directory",
                exitCode: 2)
        }
        return slots.map { "\(directory)/\($0)" }
    }

    /// Returns the directory of the target's replica, and throws if there are several. Directories without data are ignored if
    /// another has data, because a rejected launch may leave a directory with just a replica name and a lock file.
    func singleReplicaDirectory() throws(CommandError) -> String {
        var slots = try replicaDirectories()
        let written = slots.filter { slot in
            FileBytes.entryNames(inDirectory: slot).contains { $0 != "lock" && $0 != "replica" }
        }
        if !written.isEmpty { slots = written }
        guard slots.count == 1 else {
            throw CommandError(
                "\"\(text)\" has \(slots.count) replicas here",
                fix: "use one of: \(slots.joined(separator: ", "))",
                exitCode: 2)
        }
        return slots[0]
    }

    /// Whether the argument is a directory path. A path must start with `/` or `.`, so that a workload's name is never mistaken
    /// for a directory.
    var isPath: Bool { text.hasPrefix("/") || text.hasPrefix(".") }

    func workload() throws(CommandError) -> WorkloadName { try WorkloadName(argument: text) }
}
