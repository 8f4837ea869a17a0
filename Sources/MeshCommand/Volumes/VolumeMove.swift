import AgentLogic
import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Placement
import Volumes
import Workloads

struct VolumeMove: Command {
    static let configuration = CommandConfiguration(
        commandName: "move", abstract: "Move a volume to another host, with its service.",
        discussion: """
            The service runs while its data is copied, and stops for the last changes. Its other volumes go with it, and so \
            do services that share them. On the host where a bind began, its data takes the place of the directory there, which \
            is renamed. Exit codes: 0 it runs there; 1 failed.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind's path such as ./data.") var volume: String
    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let hosts = try DomainHosts.needed(options.directories.value)
        let group = try hosts.group(withVolume: volume)
        let hostStatus = try HostDuty.hostStatus(of: host, hosts)
        var outcome = "is on \(host) already"
        if hosts.scope == .domain, group.home != host {
            guard group.candidates(among: try hosts.all()).contains(host), hostStatus.duty == .open else {
                throw CommandError(
                    "\(host) can't have \(group.title): \(try group.objection(to: hostStatus, hosts))",
                    fix: "name another host")
            }
            outcome = try GroupMove(group, to: host, hosts).carryOut(
                returns: group.isReturn(to: hostStatus))
        } else if hosts.scope == .domain, group.isReturn(to: hostStatus) {
            outcome = try GroupMove(group, to: host, hosts).carryOut(returns: true)
        }
        let facts = JSON.object([
            "volumes": .list(group.volumes.map { .text($0) }),
            "workloads": .list(group.workloads.map { .text($0) }),
            "host": .text(host), "done": .bool(true), "outcome": .text(outcome),
        ])
        return CommandOutput(
            text: (options.json ? "\(facts)" : Table.visible("\(group.title): \(outcome)")) + "\n")
    }
}
