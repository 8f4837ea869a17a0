import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Inspection
import Workloads

struct Tap: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "tap",
        abstract: "Follow a workload's flows as they open, close or are refused.",
        discussion: """
            Prints new events until interrupted, including those of instances that start later.

            Exit codes: 1 unknown name, or standard output is closed; otherwise runs until terminated by a \
            signal.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, POOL/NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var workload: String

    @OptionGroup var options: ReportOptions

    func run() throws {
        var turn = try FlowRecordTail(
            workload: workload, paths: options.directories.paths, json: options.json)
        while true {
            try StandardOutput.write(Array(turn.readNewEventsAsText().utf8))
            usleep(50_000)
        }
    }
}

/// Follows the flow record files of one workload, for `mesh tap`.
struct FlowRecordTail {
    private let selection: FlowSelection
    private let paths: MeshPaths
    private let json: Bool
    private var followers: [String: (file: FlowRecordFile, follower: FlowRecordFileFollower)] = [:]

    /// Starts following the existing record files from their current end.
    init(workload: String, paths: MeshPaths, json: Bool) throws(CommandError) {
        selection = FlowSelection(WorkloadArgument.resolved(workload, in: paths))
        self.paths = paths
        self.json = json
        let files = FlowRecordTail.activeRecordFiles(selection, paths)
        if files.isEmpty, selection.reporter != nil {
            let instances = try Instance.instances(matching: workload, in: paths)
            // Reject another user's workload. Root can see the workload's socket here, but the flow records are in the other
            // user's state directory.
            guard instances.contains(where: { $0.directory.hasPrefix(paths.instancesDirectory + "/") }) else {
                throw CommandError(
                    "\(workload) and its flow records belong to another user",
                    fix: "specify that user's state directory with --state-dir")
            }
        }
        for file in files {
            followers[file.path] = (file, FlowRecordFileFollower(path: file.path, fromEnd: true))
        }
    }

    private static func activeRecordFiles(_ selection: FlowSelection, _ paths: MeshPaths) -> [FlowRecordFile]
    {
        FlowRecordFile.all(in: paths).filter {
            !$0.isRotated && selection.reporter.map($0.matchesName) ?? true
        }
    }

    /// Returns the formatted events that were recorded since the last call.
    mutating func readNewEventsAsText() -> String {
        for file in FlowRecordTail.activeRecordFiles(selection, paths) where followers[file.path] == nil {
            followers[file.path] = (file, FlowRecordFileFollower(path: file.path, fromEnd: false))
        }
        var text = ""
        for path in followers.keys.sorted() {
            guard let (file, follower) = followers[path] else { continue }
            for line in follower.readNewLines() {
                guard let tapped = FlowEventLine(line), selection.includes(tapped.flow) else { continue }
                text +=
                    json
                    ? tapped.json(reportedBy: file.workload, instance: file.instance)
                    : tapped.text(reportedBy: file.workload)
            }
        }
        return text
    }
}
