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
        abstract: "Make a replica of a workload from an export.",
        discussion: """
            The workload must have no state on this host; its next start finds the exported data, and merges it with \
            its other replicas'. An export belongs to one workload of one trust domain; --adopt takes another's.

            A replica that the others refuse, since they have given it up, comes back with --anew: a new replica \
            writes the export's data again. Their own data stays, but data that they have \
            removed since comes back.

            --consistency makes a strong state of an eventual one, or the other way round. Each import of a strong state \
            begins a new group, which other replicas join with empty directories.

            Exit codes: 0 done; 1 it belongs to another workload, or can't be written; 2 the file isn't whole, or \
            there is a state already.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @Argument(help: "A file of `mesh state export`.", completion: .file())
    var file: String

    @Flag(help: "Take the state of another workload, or of another trust domain.")
    var adopt = false

    @Flag(
        name: .customLong("anew"),
        help: "Write the state's data as new changes, for replicas that refuse the old ones.")
    var writesAsNew = false

    @Flag(help: "Leave out the users of ACL SETUSER, as when their passwords are lost.")
    var withoutUsers = false

    @Option(help: "strong or eventual: as in its workload's config; by default as it was exported.")
    var consistency: StateContents.Kind?

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let workload = try StateSubject(subject, in: paths).workload()
        let contents = try StateExportFile.read(file)
        let kind = consistency ?? contents.kind
        let group = try StateGroup.files(of: workload, kind, paths)
        let home = try StateGroup.files(of: workload, contents.kind, paths)
        guard adopt || contents.group == home else {
            throw CommandError(
                "\(file) is the state of another workload or trust domain, group \(contents.group)",
                fix: "name its workload, or add --adopt")
        }
        let directory = paths.stateDataDirectory(workload)
        guard FileBytes.names(in: directory).isEmpty else {
            throw CommandError(
                "\(directory) holds a state already, or what an import left that failed",
                fix: "move it away, or start the workload, which has it", exitCode: 2)
        }
        var log = try StateLogRun("\(directory)/slot-0", StateLogConfiguration(group: group, fsync: .none))
        var taken = contents
        if kind == .strong || contents.kind == .strong || withoutUsers {
            try InitialState(kind: kind, files: group, hasUsers: !withoutUsers).write(
                contents, to: &log, beneath: directory)
        } else {
            if writesAsNew { taken = try renewed(contents, log.directory) }
            try log.take(taken)
        }
        let json = JSON.object([
            "folder": .text("\(directory)/slot-0"), "records": .number(String(taken.records.count)),
        ])
        let text = "\(directory)/slot-0 holds the state; the next start of \(workload) finds it\n"
        return CommandOutput(text: options.json ? "\(json)\n" : text)
    }

    private func renewed(
        _ contents: StateContents, _ directory: StateDirectory
    ) throws(CommandError) -> StateContents {
        let seed = UInt64.random(in: .min ... .max)
        let now = Now(monotonic: MonotonicTime(nanoseconds: 0), wall: WallTime.current())
        do { return try contents.reimported(as: directory.replicaName(), at: now, seed: seed) } catch {
            throw CommandError(
                "\(file) can't be written again: \(error)", fix: "update mesh, or check the disk")
        }
    }
}
