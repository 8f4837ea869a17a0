import AgentLogic
import ArgumentParser
import HostClient
import HostSupport
import Volumes
import Workloads

struct VolumeCopy: Command {
    static let configuration = CommandConfiguration(
        commandName: "copy", abstract: "Update the copies of a volume now.",
        discussion: """
            Applies to services with copies: in their files. Copies are otherwise updated every 10 to 60 s. \
            A synchronous copy is audited instead: it is compared with the volume, and repaired if it differs.

            Exit codes: 0 all copies are up to date; 1 failed, an audit found a difference, or a host with a \
            copy can't run the service.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind mount path such as ./data.") var volume: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let hosts = try DomainHosts.connectOrStart(options.directories.value)
        let group = try hosts.volumeGroup(withVolume: volume)
        guard group.copies > 1 else {
            throw CommandError(
                "\(group.title) has no copies",
                fix: "add copies: 2 to its file (under x-mesh in a compose file)")
        }
        guard !group.home.isEmpty else {
            throw CommandError(
                "no other host can keep a copy of \(group.title)'s data", fix: "add a host with mesh invite")
        }
        let link = try CommandError.withHostPrefix(group.home) {
            try AuthenticatedHostConnection(to: group.home, options.directories.paths)
        }
        guard
            case .renewed(let holders, _, let pause) = try link.requestVolumeCopyUpdate(
                group.volumes[0], targetHost: "", isFinalPass: false)
        else { throw HostMessage.unexpected }
        let problems: String = holders.compactMap { prefetchImages($0, for: group, hosts) }.joined()
        let facts = JSON.object([
            "volumes": .list(group.volumes.map { .text($0) }), "hosts": .list(holders.map { .text($0) }),
            "pause_ms": .number(Int(clamping: pause)), "done": .bool(problems.isEmpty),
        ])
        let text =
            "\(group.volumes.joined(separator: ", ")): copied to \(holders.joined(separator: ", ")); the service "
            + (pause == 0 ? "didn't need to pause" : "was paused for \(pause) ms")
        return CommandOutput(
            text: (options.json ? "\(facts)" : Table.sanitized(text)) + "\n",
            exitCode: problems.isEmpty ? 0 : 1, warning: problems)
    }

    /// Waits until `host`, which has a copy of the volumes, also has the container images of the services in `group`. `host`
    /// fetches the images in the background too, but a user may shut down the services' current host right after this command.
    /// Does nothing if the local host may not operate all these services, or if one of their mounts can't move to another host.
    ///
    /// - Returns: an error message if `host` isn't ready to run the services.
    private func prefetchImages(_ host: String, for group: VolumeGroup, _ hosts: DomainHosts) -> String? {
        guard group.fixedMount == nil, hosts.mayOperateAllServices(in: group) else {
            return nil
        }
        do {
            try AuthenticatedHostConnection(to: host, options.directories.paths).request(
                .prepare(volume: group.volumes[0]))
            return nil
        } catch {
            let risk: String = "\(host) has the copy, but may be unable to start \(group.title)"
            return Table.sanitized("mesh: \(risk): \(CommandError(error))") + "\n"
        }
    }
}
