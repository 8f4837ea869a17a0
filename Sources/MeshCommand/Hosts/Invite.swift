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

            With --guests, the token admits any number of containers for up to a year. Guests run only the \
            named workloads, take no part in placement, and disappear when they stop. Any manager honours the \
            token, which by default has the addresses of all managers. Cancelling it cuts its guests' open \
            connections.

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

    @Flag(help: "Create a long-lived token for containers, which join as guests.") var guests: Bool = false

    @Option(help: "Token lifetime, such as 90s. The default and maximum is 10m, or 365d with --guests.")
    var ttl: String?

    @Flag(help: "List the domain's guest tokens instead of creating a token.") var list: Bool = false

    @Flag(help: "Cancel the given guest token, or else all join tokens that this host has created.")
    var cancel = false

    @Argument(help: "With --cancel: a guest token's ID (see --list), or the token itself.") var token: String?

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard token == nil || cancel else {
            throw ValidationError("an argument is accepted only with --cancel; name workloads with --may-run")
        }
        guard !(list && cancel) else { throw ValidationError("--list and --cancel cannot be combined") }
        guard !(guests && cancel) || token != nil else {
            throw ValidationError("name the guest token to cancel; see mesh invite --list")
        }
        guard !guests || !managers && hosts == 1 else {
            throw ValidationError("--guests cannot be combined with --managers or --hosts")
        }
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

    func makeOutput() throws -> CommandOutput {
        if list { return try GuestTokenCommands(options).listOutput() }
        if let token { return try GuestTokenCommands(options).cancelToken(token) }
        if cancel { return try cancelJoinTokens() }
        return try Invitation(
            names: names, addresses: addresses, port: port, hosts: hosts, managers: managers,
            isForGuests: guests, ttl: ttl ?? (guests ? "365d" : "10m"),
            directories: options.directories.value, isJSON: options.json
        ).issueToken()
    }

    private func cancelJoinTokens() throws -> CommandOutput {
        _ = try RunningNodeClient(options.directories.value)
        let managers: DomainManagers? = try DomainManagers.requireManager(options.directories.paths)
        try IssuerAdminClient.sendRetryingConnection(.endInvitations, paths: options.directories.paths)
        let hasGuests: Bool =
            (try? GuestTokenCommands(options))?.rows.contains { $0.state == .active } == true
        let own: String? = ImageServerWorkload.localHostName(options.directories.paths)
        let others: [String] = Set(managers?.roster.managers.map(\.host) ?? []).filter { $0 != own }.sorted()
        var warning: String =
            hasGuests
            ? "mesh: guest tokens stay valid; see mesh invite --list, and cancel each by its ID\n" : ""
        if !others.isEmpty {
            warning +=
                Table.sanitized(
                    "mesh: tokens that other managers have created stay valid; run this command there too: "
                        + others.joined(separator: ", ")) + "\n"
        }
        return CommandOutput(
            text: options.json
                ? "\(JSON.object(["cancelled": .bool(true), "other_managers": .list(others.map(JSON.text))]))\n"
                : "cancelled all join tokens that this host has issued\n",
            warning: warning)
    }
}
