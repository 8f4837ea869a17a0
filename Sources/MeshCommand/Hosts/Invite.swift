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
        let patterns = try (managers && !names.contains("*/*") ? ["*/*"] : names).map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil)
        }
        let life = try PolicyGrammar.stated { () throws(ConfigurationError) in try PolicyGrammar.duration(ttl)
        }
        guard life <= Limits.invitationLife else {
            throw CommandError(
                "a join token is valid for ten minutes at most, not for \(ttl)", fix: "leave --ttl out")
        }
        // A first runner moves this user's node, and so comes before that is asked.
        if !patterns.isEmpty { _ = try? RunnerClient.started(options.directories.value) }
        let paths = options.directories.paths
        let listening = try ListeningPort(paths, desired: port)
        let named = try addresses.map { (text) throws(CommandError) in
            try HostEndpoints.read(text, port: port ?? listening.port)
        }
        try listening.write()
        let node = try RunningNode(options.directories.value)
        try DomainManagers.refuseUnlessManager(paths)
        let secret = try Invite.secret()
        let order = HostOrder.invite(
            proof: SHA256.hash(secret.proof), names: patterns, for: life, hosts: hosts, manages: managers)
        let bundle = try Invite.open(order, paths)
        try node.expect(secret, for: life)

        let places = named.isEmpty ? HostEndpoints.own(port: listening.port) : named
        guard !places.isEmpty else {
            throw CommandError(
                "this host has no address that another one could reach",
                fix: "connect it to a network, or name one by --address")
        }
        let code = JoinToken(addresses: places, bundle: bundle, secret: secret)
        var answer = answer(code, bundle, patterns, life)
        if !patterns.isEmpty {
            answer.warning += WorkloadSharing.afterInvitation(options.directories.value).map {
                Table.visible($0) + "\n"
            }
            .joined()
        }
        return answer
    }

    /// - Returns: the bundle that the issuer keeps for the guests, whose hash belongs in the join token.
    private static func open(_ invitation: HostOrder, _ paths: MeshPaths) throws(CommandError) -> TrustBundle
    {
        var before = try TrustFiles(paths)?.bundle
        while true {
            try IssuerLink.ask(invitation, paths)
            guard let bundle = try TrustFiles(paths)?.bundle else {
                throw CommandError(
                    "there is no trust domain in \(paths.trustDirectory)", fix: "see mesh check")
            }
            if bundle == before { return bundle }
            before = bundle
        }
    }

    /// Describes what invited hosts may do besides running programs.
    private func rights(_ bundle: TrustBundle, _ patterns: [IdentityPattern]) -> String {
        guard patterns.contains(.everything) else { return "" }
        let room = Limits.managersByInvitation - max(bundle.roster.managers.count, 1)
        guard managers, room > 0 else { return Invite.mayOperate }
        let subject = hosts > room ? "Each of the first \(room)" : hosts == 1 ? "It" : "Each"
        return
            "\n\(subject) becomes a manager: it can deploy, invite and remove hosts, also should this host be lost."
    }

    private func answer(
        _ code: JoinToken, _ bundle: TrustBundle, _ patterns: [IdentityPattern],
        _ life: MonotonicTime.Duration
    ) -> CommandOutput {
        let end = WallClock.rfc3339(WallClock.now() + Int(life.milliseconds / 1000))
        if options.json {
            let facts: JSON = .object([
                "code": .text(code.text), "expires": .text(end), "hosts": .number(hosts),
                "trust_domain": .text(bundle.trustDomain),
                "addresses": .list(code.addresses.map { .text($0.description) }),
                "may_run": .list(patterns.map { .text($0.description) }),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let mayRun =
            patterns.isEmpty
            ? "nothing: name workloads by --may-run '*', and make another token"
            : patterns.map(\.description).joined(separator: ", ")
        let (guests, each) = hosts == 1 ? ("One host", "It") : ("\(hosts) hosts", "Each")
        return CommandOutput(
            text: """
                \(guests) may join \(bundle.trustDomain) by this token, until \(end).
                \(each) may run \(mayRun).\(rights(bundle, patterns))
                \(each) connects to \(code.addresses.map(\.description).joined(separator: " or ")), by TCP.
                \(NodeUnit(options.directories.paths).enable().map { $0 + "\n" } ?? "")There, type mesh join and the token:

                \(code.text)

                """)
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
    private static let mayOperate =
        "\nAnd operate the domain: deploy, lock and remove hosts, also should this host be lost."

    private static func secret() throws(CommandError) -> InvitationSecret {
        let bytes = try KeyFiles.random().withUnsafeBytes { Array($0.prefix(InvitationSecret.byteCount)) }
        return InvitationSecret(bytes)!
    }
}
