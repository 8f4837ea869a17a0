import HostSupport
import Identity
import SystemIO
import Workloads

/// Whose state a command is about: a workload of this host, or a replica's directory.
struct StateSubject {
    private let text: String
    private let paths: MeshPaths

    init(_ text: String, in paths: MeshPaths) {
        self.text = text
        self.paths = paths
    }

    /// The directories of its replicas here, one at least.
    func slots() throws(CommandError) -> [String] {
        if isPath {
            if let status = FileStatus(text), status.isDirectory { return [text] }
            throw CommandError(
                "there is no directory \(text), or it is not accessible",
                fix: "specify a workload or a replica directory",
                exitCode: 2)
        }
        let directory = paths.stateDataDirectory(try workload())
        let slots = FileBytes.names(in: directory).filter { $0.hasPrefix("slot-") }.sorted()
        guard !slots.isEmpty else {
            throw CommandError(
                "\"\(text)\" has no state in \(directory)",
                fix: "specify a workload with `consistency: eventual` that ran here, or a replica directory",
                exitCode: 2)
        }
        return slots.map { "\(directory)/\($0)" }
    }

    /// The state's only replica directory. A launch that was refused leaves a directory with nothing but a name.
    func slot() throws(CommandError) -> String {
        var slots = try slots()
        let written = slots.filter { slot in
            FileBytes.names(in: slot).contains { $0 != "lock" && $0 != "replica" }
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

    /// Whether a directory is meant, and not a workload whose name a directory may have by chance.
    var isPath: Bool { text.hasPrefix("/") || text.hasPrefix(".") }

    func workload() throws(CommandError) -> WorkloadName { try WorkloadName(argument: text) }
}
