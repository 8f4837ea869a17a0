import AgentLogic
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import Volumes
import Workloads

struct VolumeMove: Command {
    static let configuration = CommandConfiguration(
        commandName: "move", abstract: "Move a volume to another host, with its service.",
        discussion: """
            The service keeps running while its data is copied, and is stopped to transfer the final \
            changes. Its other volumes, and services that share them, also move. If a bind mount returns to \
            its original host, its data replaces the directory there, which is renamed. Exit codes: 0 the \
            service is running on the new host; 1 failed.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind mount path such as ./data.") var volume: String
    @Argument(help: ArgumentHelp("Host name, as listed by mesh hosts.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let hosts = try DomainHosts.connectOrStart(options.directories.value)
        let group = try hosts.volumeGroup(withVolume: volume)
        let hostStatus: HostStatus
        do { hostStatus = try HostStatusLookup.hostStatus(of: host, hosts) } catch let error as CommandError {
            guard (try? StoredPoolRecords.all(options.directories.paths))?.isEmpty == false else {
                throw error
            }
            throw CommandError(
                error.what,
                fix:
                    "\(error.fix); a volume changes pools only with mesh volume backup and mesh volume restore"
            )
        }
        var outcome: OutcomeText = OutcomeText("already on \(host)", json: "is on \(host) already")
        if hosts.scope == .domain, group.home != host {
            guard group.copyCandidateHosts(in: try hosts.allHosts()).contains(host), hostStatus.duty == .open
            else {
                throw CommandError(
                    "cannot move \(group.title) to \(host): \(try group.ineligibilityReason(for: hostStatus, hosts))",
                    fix: "choose another host")
            }
            outcome = try VolumeGroupMover(group, to: host, hosts).moveAndWaitForServices(
                replacingOriginalDirectories: group.wouldReturnBindMountToOrigin(on: hostStatus))
        } else if hosts.scope == .domain, group.wouldReturnBindMountToOrigin(on: hostStatus) {
            outcome = try VolumeGroupMover(group, to: host, hosts).moveAndWaitForServices(
                replacingOriginalDirectories: true)
        }
        let facts = JSON.object([
            "volumes": .list(group.volumes.map { .text($0) }),
            "workloads": .list(group.workloads.map { .text($0) }),
            "host": .text(host), "done": .bool(true), "outcome": .text(outcome.json),
        ])
        return CommandOutput(
            text: (options.json ? "\(facts)" : Table.sanitized("\(group.title): \(outcome.text)")) + "\n")
    }
}
