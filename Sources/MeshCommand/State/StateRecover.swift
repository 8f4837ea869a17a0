import ArgumentParser
import Glibc
import HostSupport
import ReplicatedState
import StateFiles
import Workloads

struct StateRecover: Verb {
    static let configuration = CommandConfiguration(
        commandName: "recover",
        abstract: "Rebuild a strong state from a surviving replica.",
        discussion: """
            A strong state answers while more than half of its voting replicas are up. If that majority is \
            permanently lost, this makes a new group from one replica on this host. \
            Acknowledged writes that never reached this replica are lost.

            End all replicas of the workload first. With several hosts, run it where the log goes furthest \
            (`--dry-run` says how far), and there alone: replicas elsewhere join once their directories are moved away. The old \
            directories stay on this host, under another name.

            Exit codes: 0 done; 1 the state can't be read or written; 2 there is no such state, or it is in use.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @Flag(name: .customLong("dry-run"), help: "Only say which replica it would be, and how far its log goes.")
    var isTrial = false

    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let paths = options.place.paths
        let text = StateSubject(subject, in: paths)
        let workload = try text.workload()
        let files = try StateGroup.files(of: workload, .strong, paths)
        let slots = try text.slots()
        let (slot, contents, end) = try furthest(of: slots, files)
        let place = "entry \(end.index) of term \(end.term)"
        var report = "\(slot): the log goes to \(place)\n"
        var moved: [String] = []
        if !isTrial {
            let folder = paths.stateDataFolder(workload)
            for old in slots { moved.append(try move(old)) }
            var log = try StateLogRun("\(folder)/slot-0", StateLogConfiguration(group: files, fsync: .none))
            try StateBeginning(kind: .strong, files: files).write(contents, to: &log, beneath: folder)
            report =
                "\(workload) starts over with the data of \(slot), up to \(place); start it\n"
                + moved.map { "kept: \($0)\n" }.joined()
        }
        let json = JSON.object([
            "replica": .text(slot), "entry": .number(String(end.index)), "term": .number(String(end.term)),
            "kept": .list(moved.map { .text($0) }),
        ])
        return Answer(text: options.json ? "\(json)\n" : report)
    }

    private func furthest(
        of slots: [String], _ files: StateGroup
    ) throws(Complaint) -> (String, StateContents, RaftPosition) {
        var best: (String, StateContents, RaftPosition)?
        for slot in slots {
            let folder: StateFolder
            do { folder = try StateFolder(path: slot) } catch {
                throw Complaint(error)
            }
            let found = try? StateVerifier.contents { operation throws(DiskFailure) in
                try folder.perform(operation)
            }
            guard let found, found.group == files, let end = found.end else { continue }
            if best.map({ $0.2 < end }) ?? true { best = (slot, found, end) }
        }
        guard let best else {
            throw Complaint(
                "none of the replicas here has a strong state that can be read",
                fix: "see `mesh state verify \(subject)`", exitCode: 2)
        }
        return best
    }

    private func move(_ folder: String) throws(Complaint) -> String {
        for number in 1... {
            let target = folder.replacing("/slot-", with: "/before-recovery-\(number)-slot-")
            guard FileStatus(target) == nil else { continue }
            guard rename(folder, target) == 0 else {
                throw Complaint(
                    "\(folder) can't be moved: \(errorText(errno))", fix: "check its directory's owner")
            }
            return target
        }
        return folder
    }
}
