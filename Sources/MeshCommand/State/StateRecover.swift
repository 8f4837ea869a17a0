import ArgumentParser
import Glibc
import HostSupport
import ReplicatedState
import StateFiles
import SystemIO
import Workloads

struct StateRecover: Command {
    static let configuration = CommandConfiguration(
        commandName: "recover",
        abstract: "Rebuild a strong state from a surviving replica.",
        discussion: """
            A strong state is available while a majority of its voting replicas is up. If that majority is \
            permanently lost, this command creates a new group from one replica on this host. Acknowledged \
            writes that never reached this replica are lost.

            Stop all replicas of the workload first. With several hosts, run this command only on the host \
            with the most recent log (compare with `--dry-run`). Replicas on other hosts join once their \
            directories are moved away. The old directories on this host are kept under new names.

            Exit codes: 0 recovered; 1 the state cannot be read or written; 2 the state does not exist or is \
            in use.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @Flag(
        name: .customLong("dry-run"), help: "Only show which replica would be used, and its last log entry.")
    var onlyReports = false

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let text = StateCommandTarget(subject, in: paths)
        let workload = try text.workload()
        let files = try StateGroupID.deriveForWorkload(workload, consistency: .strong, paths: paths)
        let slots = try text.replicaDirectories()
        let (slot, contents, end) = try mostRecentReplica(of: slots, files)
        let location = "entry \(end.index) of term \(end.term)"
        var report = "\(slot): the log ends at \(location)\n"
        var moved: [String] = []
        if !onlyReports {
            let directory = paths.stateDataDirectory(workload)
            for old in slots { moved.append(try moveAside(old)) }
            var log = try SynchronousStateLog(
                "\(directory)/slot-0", StateLogConfiguration(group: files, fsync: .none))
            try InitialReplicaContentsWriter(kind: .strong, files: files).write(
                contents, to: &log, beneath: directory)
            report =
                "recovered the replicated state of \(workload) from its most recent replica, \(slot) "
                + "(last change: \(location)); you can start the workload now\n"
                + moved.map { "kept a replica's original files in \($0)\n" }.joined()
        }
        let json = JSON.object([
            "replica": .text(slot), "entry": .number(String(end.index)), "term": .number(String(end.term)),
            "kept": .list(moved.map { .text($0) }),
        ])
        return CommandOutput(text: options.json ? "\(json)\n" : report)
    }

    private func mostRecentReplica(
        of slots: [String], _ files: StateGroupID
    ) throws(CommandError) -> (String, StateLogContents, RaftLogPosition) {
        var best: (String, StateLogContents, RaftLogPosition)?
        for slot in slots {
            let directory: StateDirectory
            do { directory = try StateDirectory(path: slot) } catch {
                throw CommandError(error)
            }
            let found = try? StateDirectoryVerifier.readContents { operation throws(DiskFailure) in
                try directory.perform(operation)
            }
            guard let found, found.group == files, let end = found.lastRaftPosition else { continue }
            if best.map({ $0.2 < end }) ?? true { best = (slot, found, end) }
        }
        guard let best else {
            throw CommandError(
                "no replica on this host has a readable copy of the strongly consistent state",
                fix: "see `mesh state verify \(subject)`", exitCode: 2)
        }
        return best
    }

    private func moveAside(_ directory: String) throws(CommandError) -> String {
        for number in 1... {
            let target = directory.replacing("/slot-", with: "/before-recovery-\(number)-slot-")
            guard FileStatus(target) == nil else { continue }
            guard DurableFileOperations.rename(directory, to: target) else {
                throw CommandError(
                    "cannot move \(directory): \(errorText(errno))", fix: "check its directory's owner")
            }
            return target
        }
        return directory
    }
}
