import ArgumentParser
import HostSupport
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Workloads

struct StateImportCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "import",
        abstract: "Create a workload's replica from an export.",
        discussion: """
            The workload must have no state on this host. At its next start, it loads the exported data and \
            merges it with that of its other replicas. An export belongs to one workload in one trust \
            domain; use --adopt to import it into another.

            If the other replicas reject a replica because they have evicted it, use --anew: a new replica \
            writes the exported data again. The other replicas keep their own data, but data that they have \
            deleted since the export reappears.

            --consistency converts between eventual and strong state. Each import of a strong state starts a \
            new group, which other replicas join with empty directories.

            Exit codes: 0 imported; 1 the export belongs to another workload, or writing failed; 2 the file \
            is damaged, or a state already exists.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @Argument(help: "A file created by `mesh state export`.", completion: .file())
    var file: String

    @Flag(help: "Import the state of another workload or trust domain.")
    var adopt = false

    @Flag(
        name: .customLong("anew"),
        help: "Write the data as new changes, for replicas that reject the old ones.")
    var writesAsNew = false

    @Flag(help: "Omit users created with ACL SETUSER, for example if their passwords are lost.")
    var withoutUsers = false

    @Option(help: "strong or eventual, to match the workload's config (default: as exported).")
    var consistency: StateLogContents.ConsistencyMode?

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let workload = try StateCommandTarget(subject, in: paths).workload()
        let contents = try StateExportFile.read(file)
        let kind = consistency ?? contents.kind
        let group = try StateGroupID.deriveForWorkload(workload, consistency: kind, paths: paths)
        let home = try StateGroupID.deriveForWorkload(workload, consistency: contents.kind, paths: paths)
        guard adopt || contents.group == home else {
            throw CommandError(
                "\(file) is the state of another workload or trust domain, group \(contents.group)",
                fix: "specify that workload, or add --adopt")
        }
        let directory = paths.stateDataDirectory(workload)
        guard FileBytes.entryNames(inDirectory: directory).isEmpty else {
            throw CommandError(
                "\(directory) already contains a state, or files from a failed import",
                fix: "move the directory away, or start the workload to use that state", exitCode: 2)
        }
        var log = try SynchronousStateLog(
            "\(directory)/slot-0", StateLogConfiguration(group: group, fsync: .none))
        var taken = contents
        if kind == .strong || contents.kind == .strong || withoutUsers {
            try InitialReplicaContentsWriter(kind: kind, files: group, hasUsers: !withoutUsers).write(
                contents, to: &log, beneath: directory)
        } else {
            if writesAsNew { taken = try reimportedAsNewWrites(contents, into: log.directory) }
            try log.writeAndClose(taken)
        }
        let json = JSON.object([
            "folder": .text("\(directory)/slot-0"), "records": .number(String(taken.records.count)),
        ])
        let text = "imported the state into \(directory)/slot-0; \(workload) loads it at its next start\n"
        return CommandOutput(text: options.json ? "\(json)\n" : text)
    }

    private func reimportedAsNewWrites(
        _ contents: StateLogContents, into directory: StateDirectory
    ) throws(CommandError) -> StateLogContents {
        let seed = UInt64.random(in: .min ... .max)
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime.current())
        do {
            return try contents.rewrittenAsNewReplicaLog(named: directory.replicaName(), at: now, seed: seed)
        } catch {
            throw CommandError(
                "cannot import \(file) into the replicated state: \(error)",
                fix: "update mesh, or check the disk")
        }
    }
}
