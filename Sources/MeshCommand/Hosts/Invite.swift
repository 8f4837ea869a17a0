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
        abstract: "Let another host join this one's trust domain: print a token for mesh join.",
        discussion: """
            The join token, the last line, admits one host, or as many as --hosts says, within ten \
            minutes, even if this host's node restarts. Anyone who has it can join: show it to nobody else, and \
            use --cancel if it has leaked. It may be typed in capitals, with blanks and line breaks.

            The other host may run only the workloads that --may-run names. Other hosts connect to one port of this one, \
            7400/tcp, which a firewall has to let in; it is written into the node's config file.

            Exit codes: 0 printed, or taken back; 1 failed, and nobody can join.
            """)

    @Option(
        name: .customLong("may-run"),
        help: """
            Workloads that the host may run: NAME or NAMESPACE/NAME, with * for a part ('*' is every name of the \
            namespace default, '*/*' everything, and then it may operate the domain, too). May be repeated.
            """)
    var names: [String] = []

    @Option(
        name: .customLong("address"),
        help: """
            Where the other host finds this one, such as 192.0.2.7 or a.example.org:7400; by default \
            its own addresses. May be repeated.
            """)
    var addresses: [String] = []

    @Option(
        help: "The port to listen at, where the node's config file names none; 7400, or the next free one.")
    var port: UInt16?

    @Option(help: "How many hosts may join by the token.") var hosts = 1

    @Flag(help: "The hosts may run everything, and become managers until the domain has five.") var managers =
        false

    @Option(help: "How long the token is valid: 90s, 10m at most.") var ttl = "10m"

    @Flag(help: "Cancel all join tokens that were made before, and make no new one.") var cancel = false

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard port != 0 else { throw ValidationError("--port must be 1 to 65535") }
        guard (1...Limits.invitationHostsMaximum).contains(hosts) else {
            throw ValidationError(
                "--hosts \(hosts) is not possible; use 1 to \(Limits.invitationHostsMaximum)")
        }
        guard !managers || names.isEmpty || names.contains("*/*") else {
            throw ValidationError("a manager may run everything; leave --may-run or --managers out")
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
