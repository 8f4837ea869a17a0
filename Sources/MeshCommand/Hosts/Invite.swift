import ArgumentParser
import ConfigFiles
import Deployments
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct Invite: Command {
    static let configuration = CommandConfiguration(
        commandName: "invite",
        abstract: "Create a token that lets another host join this trust domain.",
        discussion: """
            The join token is printed on the last line; pass it to mesh join. It admits one host (see \
            --hosts) within ten minutes, even if this host's node restarts. Anyone who has the token can \
            join, so keep it secret, and use --cancel if it leaks. Case, spaces and line breaks in the token \
            are ignored.

            The new host may run only the workloads given by --may-run. Other hosts connect to this host on \
            a single port, 7400/tcp, which must be open in the firewall. The port is saved in the node's \
            config file.

            Exit codes: 0 token created, or tokens cancelled; 1 failed, and no host can join.
            """)

    @Option(
        name: .customLong("may-run"),
        help: """
            Workloads that the host may run: NAME or NAMESPACE/NAME, with * as a wildcard. '*' matches the \
            default namespace; '*/*' matches everything, and also lets the host operate the domain. May be \
            repeated.
            """)
    var names: [String] = []

    @Option(
        name: .customLong("address"),
        help: """
            Address at which the new host can reach this host, such as 192.0.2.7 or a.example.org:7400 \
            (default: this host's addresses). May be repeated.
            """)
    var addresses: [String] = []

    @Option(
        help: """
            Port to listen on for other hosts, unless set in the node's config file (default: 7400, or the \
            next free port).
            """)
    var port: UInt16?

    @Option(help: "Number of hosts that may join with the token.") var hosts = 1

    @Flag(help: "Let the hosts run all workloads, and make them managers until the domain has five.")
    var managers = false

    @Option(help: "Token lifetime, such as 90s; at most 10m.") var ttl = "10m"

    @Flag(help: "Cancel all existing join tokens instead of creating one.") var cancel = false

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard port != 0 else { throw ValidationError("--port must be 1 to 65535") }
        guard (1...Limits.invitationHostsMaximum).contains(hosts) else {
            throw ValidationError(
                "--hosts \(hosts) is out of range; use 1 to \(Limits.invitationHostsMaximum)")
        }
        guard !managers || names.isEmpty || names.contains("*/*") else {
            throw ValidationError(
                "a manager cannot be limited to certain workloads; omit --may-run or --managers")
        }
        guard names.count <= Limits.certificateListMaximum else {
            throw ValidationError("--may-run may be given \(Limits.certificateListMaximum) times at most")
        }
    }

    func answer() throws -> CommandOutput {
        if cancel { return try takeBack() }
        return try Invitation(
            names: names, addresses: addresses, port: port, hosts: hosts, managers: managers, ttl: ttl,
            directories: options.directories.value, isJSON: options.json
        ).issue()
    }

    private func takeBack() throws -> CommandOutput {
        _ = try RunningNode(options.directories.value)
        try DomainManagers.refuseUnlessManager(options.directories.paths)
        try IssuerLink.ask(.endInvitations, options.directories.paths)
        return CommandOutput(
            text: options.json
                ? "\(JSON.object(["cancelled": .bool(true)]))\n"
                : "all earlier join tokens are cancelled\n")
    }
}
