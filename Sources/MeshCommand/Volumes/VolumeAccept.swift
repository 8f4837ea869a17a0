import AgentLogic
import ArgumentParser
import HostClient
import HostSupport
import Volumes

struct VolumeAccept: Command {
    static let configuration = CommandConfiguration(
        commandName: "accept",
        abstract: "Let a service that waits for its data go on with what its home has.",
        discussion: """
            A service waits if its volume is missing, empty, or older than it was. This takes the directory as it is, even if \
            nothing is there. Hosts with a copy set that aside. To go on with a copy instead, use mesh volume restore.
            Exit codes: 0 accepted; 1 failed, or the volume doesn't wait.
            """)

    @Argument(help: "NAME or NAMESPACE/NAME, as mesh ps shows it.") var volume: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let domain = try DomainHosts.needed(options.directories.value)
        let own = DomainHosts(own: domain.runner)
        let hosts: DomainHosts = (try? own.group(withVolume: volume)) == nil ? domain : own
        let group: VolumeGroup = try hosts.group(withVolume: volume)
        guard let held = try HeldVolume(among: group.volumes, home: group.home, hosts) else {
            throw CommandError("no volume of \(group.title) waits on a host that answers", fix: "see mesh ps")
        }
        try VolumeRecovery.accept(group, hosts)
        return VolumeOutcome(
            ManagedVolume(held.volume, in: options.directories.paths), "is accepted as it is"
        ).answer(json: options.json)
    }
}
