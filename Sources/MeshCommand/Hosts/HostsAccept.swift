import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol

struct HostsAccept: Command {
    static let configuration = CommandConfiguration(
        commandName: "accept", abstract: "Confirm that another host has taken over the domain.",
        discussion: """
            mesh hosts remove --take-over prints this command to run on each other host. Only use the code \
            from that output: the host that you confirm can run anything on this host.

            Exit codes: 0 the host is accepted as a manager; 1 failed.
            """)

    @Argument(help: ArgumentHelp("The host that has taken over.", valueName: "host")) var name: String
    @Argument(help: "The confirmation code printed on that host.") var code: String
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard [UInt8](hex: code.lowercased())?.count == 10 else {
            throw ValidationError("invalid code \(code): expected 20 hexadecimal digits")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let name = name.lowercased()
        let code = code.lowercased()
        let paths = options.directories.paths
        _ = try RunningNodeClient(options.directories.value)
        try IssuerAdminClient.sendRetryingConnection(.confirm(code: code), paths: paths)
        // Reload the node, so that it again offers the signed changes to the domain's list of managers that it has received from
        // other nodes.
        _ = try RunningNodeClient(options.directories.value)
        var found: ManagerChangeStatement?
        _ = DomainManagers.waitForRoster(paths, seconds: 15) { roster in
            found = roster.managers.first { $0.confirmationCode == code }
            return found != nil
        }
        guard let found else {
            throw CommandError(
                "no takeover with the code \(code) was received from \(name)",
                fix: "check the code, and run mesh hosts to see whether \(name) is connected")
        }
        try DomainManagers.announceTrustBundle(paths)
        guard !options.json else {
            return CommandOutput(
                text: "\(JSON.object(["host": .text(found.host), "manager": .bool(true)]))\n")
        }
        return CommandOutput(text: "this host now accepts \(found.host) as a manager\n")
    }
}
