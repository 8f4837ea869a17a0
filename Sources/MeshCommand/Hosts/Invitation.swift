// Makes this host accept joining hosts, and formats the join token.

import ConfigFiles
import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct Invitation {
    /// The workloads that the invited hosts may run, as patterns.
    var names: [String] = []
    var addresses: [String] = []
    var port: UInt16?
    var hosts: Int = 1
    var managers: Bool = false
    var isForGuests: Bool = false
    var ttl: String = "10m"
    let directories: MeshDirectories
    var isJSON: Bool = false

    func issueToken() throws -> CommandOutput {
        let patterns = try (managers && !names.contains("*/*") ? ["*/*"] : names).map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil)
        }
        let life = try PolicyGrammar.withParseErrorAsUsageError { () throws(ConfigurationError) in
            try PolicyGrammar.parseDuration(ttl)
        }
        do throws(JoinRefusal) {
            if isForGuests { try GuestTokenRegistry.validateWorkloadPatterns(patterns) }
        } catch {
            throw CommandError(refusal: "\(error)")
        }
        guard isForGuests || life <= Limits.invitationLife else {
            throw CommandError(
                "a join token is valid for ten minutes at most, not for \(ttl)",
                fix: "omit --ttl, or invite containers with --guests")
        }
        // Start the runner before contacting the node. When a runner first starts, it may stop the node that belongs to the login
        // session.
        if !patterns.isEmpty { _ = try? RunnerClient.connectOrStart(directories) }
        let paths = directories.paths
        let listening = try NodeListeningPort(paths, desired: port)
        let named = try addresses.map { (text) throws(CommandError) in
            try HostEndpoints.parseAddress(text, defaultPort: port ?? listening.port)
        }
        try listening.saveListenAddressToNodeConfig()
        let node = try RunningNodeClient(directories)
        try DomainManagers.requireManager(paths)
        if isForGuests, let dismissal = HostMembership.exclusionReason(paths) {
            throw CommandError(dismissal.problemDescription, fix: dismissal.fix)
        }
        let secret = try Invitation.generateSecret()
        let proof: [UInt8] = SHA256.hash(secret.proof)
        let order: HostAdminRequest =
            isForGuests
            ? .inviteGuests(proof: proof, names: patterns, for: life)
            : .invite(proof: proof, names: patterns, for: life, hosts: hosts, manages: managers)
        let places = named.isEmpty ? HostEndpoints.localAddresses(port: listening.port) : named
        guard !places.isEmpty else {
            throw CommandError(
                "this host has no address that other hosts can reach",
                fix: "connect it to a network, or specify an address with --address")
        }
        let bundle = try Invitation.registerWithIssuer(order, paths)
        if isForGuests {
            let invitation = GuestTokenIssuer(names: patterns, life: life, paths: paths, isJSON: isJSON)
            return try invitation.issueToken(secret, bundle, at: places, addsOtherHosts: named.isEmpty, node)
        }
        try node.registerInvitation(.invite(secret, for: life))
        let code = JoinToken(addresses: places, bundle: bundle, secret: secret)
        var answer = makeJoinTokenOutput(
            token: code, bundle: bundle, allowedWorkloads: patterns, lifetime: life)
        if !patterns.isEmpty {
            answer.warning += StandaloneWorkloadMigration.migrateAfterInvitingHosts(directories).map {
                Table.sanitized($0) + "\n"
            }
            .joined()
        }
        return answer
    }

    /// Registers the invitation with this host's certificate authority. Returns the list of root certificates (trust bundle) that
    /// joining hosts will receive. The join token contains the hash of that list.
    private static func registerWithIssuer(_ invitation: HostAdminRequest, _ paths: MeshPaths)
        throws(CommandError)
        -> TrustBundle
    {
        var before = try StoredTrustState(paths)?.bundle
        while true {
            try IssuerAdminClient.sendRetryingConnection(invitation, paths: paths)
            guard let bundle = try StoredTrustState(paths)?.bundle else {
                throw CommandError(
                    "there is no trust domain in \(paths.trustDirectory)", fix: "see mesh check")
            }
            if bundle == before { return bundle }
            before = bundle
        }
    }

    /// Returns text for the user on what the invited hosts may do besides running programs, such as deploying or inviting other hosts.
    private func rightsDescription(_ bundle: TrustBundle, _ patterns: [IdentityPattern]) -> String {
        guard patterns.contains(.everything) else { return "" }
        let room = Limits.managersByInvitation - max(bundle.roster.managers.count, 1)
        guard managers, room > 0 else { return Invitation.mayOperate }
        let subject = hosts > room ? "Each of the first \(room)" : hosts == 1 ? "It" : "Each"
        return
            "\n\(subject) becomes a manager: it can deploy, invite and remove hosts, even if this host "
            + "is lost."
    }

    private func makeJoinTokenOutput(
        token code: JoinToken, bundle: TrustBundle, allowedWorkloads patterns: [IdentityPattern],
        lifetime life: MonotonicTime.Duration
    ) -> CommandOutput {
        let end = WallTime.rfc3339(seconds: WallTime.currentSeconds() + Int(life.milliseconds / 1000))
        if isJSON {
            let facts: JSON = .object([
                "code": .text(code.text), "expires": .text(end),
                "hosts": .number(hosts),
                "trust_domain": .text(bundle.trustDomain),
                "addresses": .list(code.addresses.map { .text($0.description) }),
                "may_run": .list(patterns.map { .text($0.description) }),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let mayRun =
            patterns.isEmpty
            ? "nothing: create another token with --may-run '*' to allow workloads"
            : "workloads that match " + patterns.map(\.description).joined(separator: ", ")
        let (subject, each) = hosts == 1 ? ("One host", "It") : ("\(hosts) hosts", "Each")
        return CommandOutput(
            text: """
                \(subject) may join \(bundle.trustDomain) with this token until \(end).
                \(each) may run \(mayRun).\(rightsDescription(bundle, patterns))
                \(each) connects to \(code.addresses.map(\.description).joined(separator: " or ")) over TCP.
                \(MeshNodeServiceUnit(directories.paths).enableAtBoot().map { $0 + "\n" } ?? "")On the new host, run mesh \
                join with this token:

                \(code.text)

                """)
    }

    private static let mayOperate =
        "\nIt may also operate the domain: deploy, lock and remove hosts, even if this host is lost."

    static func generateSecret() throws(CommandError) -> InvitationSecret {
        let bytes = try KeyFiles.randomKey().withUnsafeBytes { Array($0.prefix(InvitationSecret.byteCount)) }
        return InvitationSecret(bytes)!
    }
}
