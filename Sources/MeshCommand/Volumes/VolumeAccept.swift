import AgentLogic
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Volumes
import Workloads

struct VolumeAccept: Command {
    static let configuration = CommandConfiguration(
        commandName: "accept",
        abstract: "Let a service that waits for its data go on with what its home has.",
        discussion: """
            A service waits if its volume is missing, empty, or older than it was. This takes the directory as it is, even if \
            nothing is there. Hosts with a copy set that aside. To go on with a copy instead, use mesh volume restore.

            If mesh check finds a volume with several homes, --on moves all its services to one of them. The other homes set \
            their data aside.

            Exit codes: 0 accepted; 1 failed, or the volume doesn't wait.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind's path such as ./data.") var volume: String
    @Option(name: .customLong("on"), help: "The home whose data counts, of a volume that has several.")
    var host: String?

    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let domain = try DomainHosts.needed(options.directories.value)
        if let host, let split = try domain.split(of: volume) { return try end(split, on: host, domain) }
        let own = DomainHosts(own: domain.runner)
        let hosts: DomainHosts = (try? own.group(withVolume: volume)) == nil ? domain : own
        let group: VolumeGroup = try hosts.group(withVolume: volume)
        if let host, host != group.home {
            throw CommandError(
                "\(volume) has one home, which isn't \(host)", fix: "mesh volume move moves it")
        }
        guard let held = try HeldVolume(among: group.volumes, home: group.home, hosts) else {
            throw CommandError("no volume of \(group.title) waits on a host that answers", fix: "see mesh ps")
        }
        try VolumeRecovery.accept(group, hosts)
        return VolumeOutcome(
            ManagedVolume(held.volume, in: options.directories.paths), "is accepted as it is"
        ).answer(json: options.json)
    }

    private func end(_ split: VolumeSplit, on host: String, _ hosts: DomainHosts) throws -> CommandOutput {
        try SplitEnd.run(split, on: host, hosts)
        var outcomes = ManagedOutcomes()
        for member in try SplitEnd.joined(split, hosts).members where !member.isStopped {
            outcomes.add(member.spec.workload, try hosts.waitUntilPlaced(member.spec.workload), hosts)
        }
        let started: CommandOutput = outcomes.answer(json: options.json)
        guard started.exitCode == 0 else { return started }
        let others: String = split.hosts.filter { $0 != host }.joined(separator: ", ")
        return VolumeOutcome(
            ManagedVolume(split.volume, in: options.directories.paths),
            "has its home on \(host), and the data on \(others) will be set aside"
        ).answer(json: options.json)
    }
}
