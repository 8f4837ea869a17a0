import ArgumentParser
import HostSupport
import ReplicatedState

struct StateRepair: Command {
    static let configuration = CommandConfiguration(
        commandName: "repair",
        abstract: "Truncate a replica's log at its first damaged record.",
        discussion: """
            Everything before the damage is kept; later files are renamed to damaged-… . The rest is \
            restored from other replicas, if they have it. Writes that only this replica had are lost.

            Exit codes: 0 the log is usable; 1 repair failed; 2 the state does not exist or is in use.
            """)

    @Argument(
        help: "A workload with one replica on this host, or a replica directory (/… or ./…).",
        completion: .workloads)
    var subject: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let slot = try StateCommandTarget(subject, in: options.directories.paths).singleReplicaDirectory()
        guard let group = try StateVerificationReport(reading: slot).group else {
            throw CommandError(
                "\(slot) holds no state", fix: "specify another workload or directory", exitCode: 2)
        }
        var log = try SynchronousStateLog(
            slot, StateLogConfiguration(group: group, fsync: .always, repair: .keepPrefix))
        let opening = log.opening
        try log.close()
        let damage = opening?.damage.map(\.description)
        let json = JSON.object([
            "folder": .text(slot), "given_up": damage.map { .text($0) } ?? .null,
            "records": opening.map { .number(String($0.last)) } ?? .null,
        ])
        let text = damage.map { "discarded: \($0)\n" } ?? "found no damage, so nothing was discarded\n"
        return CommandOutput(
            text: options.json ? "\(json)\n" : text + "\(slot): the log has \(opening?.last ?? 0) records\n")
    }
}
