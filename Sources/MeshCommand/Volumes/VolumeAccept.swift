import AgentLogic
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Primitives
import Volumes
import Workloads

struct VolumeAccept: Command {
    static let configuration = CommandConfiguration(
        commandName: "accept",
        abstract: "Start a blocked service with the data now on its host.",
        discussion: """
            A service is blocked if its volume is missing, empty, or older than expected. This command \
            accepts the directory as it is, even if it is empty. Copies on other hosts are set aside. To \
            start from a copy instead, use mesh volume restore.

            If mesh check reports a volume with several home hosts, --on moves all its services to one of \
            them. The data on the other hosts is set aside.

            Exit codes: 0 accepted; 1 failed, or the volume is not blocked.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind mount path such as ./data.") var volume: String
    @Option(
        name: .customLong("on"), help: "The host whose data to use, if the volume has several home hosts.")
    var host: String?

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let domain = try DomainHosts.connectOrStart(options.directories.value)
        if let host, let split = try domain.homeHostConflict(forVolume: volume) {
            return try resolveSplit(split, on: host, domain)
        }
        let own = DomainHosts(own: domain.runner)
        let hosts: DomainHosts = (try? own.volumeGroup(withVolume: volume)) == nil ? domain : own
        let group: VolumeGroup = try hosts.volumeGroup(withVolume: volume)
        if let host, host != group.home {
            throw CommandError(
                "there is no conflict for --on to resolve: "
                    + "\(volume) has only one home host, which isn't \(host)",
                fix: "use mesh volume move to move it")
        }
        guard let held = try BlockedVolumeDiagnosis(among: group.volumes, home: group.home, hosts) else {
            throw CommandError(
                "no volume of \(group.title) is blocked on a reachable host "
                    + "by missing or outdated data, so there is nothing to accept", fix: "see mesh ps")
        }
        try VolumeRecovery.unblockVolumesWithCurrentData(of: group, hosts)
        return VolumeCommandResult(
            ManagedVolume(held.volume, in: options.directories.paths),
            OutcomeText(
                "the service may now start with this volume, although its data isn't what mesh last recorded",
                json: "is accepted as it is")
        ).makeOutput(json: options.json)
    }

    private func resolveSplit(_ split: SplitHomeVolume, on host: String, _ hosts: DomainHosts) throws
        -> CommandOutput
    {
        try VolumeSplitResolution.resolve(split, inFavorOf: host, hosts)
        var outcomes = WorkloadOutcomes()
        for member in try VolumeSplitResolution.groupOfServicesSharingVolumes(split, hosts).members
        where !member.isStopped {
            outcomes.addDeploymentOutcome(
                of: member.spec.workload, try hosts.waitUntilPlaced(member.spec.workload), hosts: hosts)
        }
        let started: CommandOutput = outcomes.output(json: options.json)
        guard started.exitCode == 0 else { return started }
        let others: String = split.hosts.filter { $0 != host }.joined(separator: ", ")
        return VolumeCommandResult(
            ManagedVolume(split.volume, in: options.directories.paths),
            OutcomeText(
                "of its conflicting versions, the one on \(host) is used from now on; the one on \(others) will "
                    + "be kept as a renamed volume",
                json: "has its home on \(host), and the data on \(others) will be set aside")
        ).makeOutput(json: options.json)
    }
}
