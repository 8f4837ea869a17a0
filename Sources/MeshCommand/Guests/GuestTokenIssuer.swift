import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// The final step of `mesh invite --guests`, which creates a token with which containers join the domain. This step shares the
/// new token with the other hosts, and prints it.
struct GuestTokenIssuer {
    let names: [IdentityPattern]
    let life: MonotonicTime.Duration
    let paths: MeshPaths
    let isJSON: Bool

    func issueToken(
        _ secret: InvitationSecret, _ bundle: TrustBundle, at own: [JoinToken.Address], addsOtherHosts: Bool,
        _ node: RunningNodeClient
    ) throws(CommandError) -> CommandOutput {
        let others: [KnownHost] = try otherHosts()
        func isManager(_ host: KnownHost) -> Bool {
            bundle.roster.managers.contains { $0.hostKeyID == host.issuerKeyID }
        }
        let addresses: [JoinToken.Address] =
            addsOtherHosts
            ? GuestToken.addressesForNewToken(own: own, others: others, isManager: isManager) : own
        let token = GuestToken(
            secret, bundle: bundle, addresses: Array(addresses.prefix(Limits.guestAddressesMaximum)))
        try node.registerInvitation(.inviteGuests(secret, addresses: token.addresses))
        try waitUntilTokenIsShared(token.id)
        var answer: CommandOutput = makeOutput(for: token, domain: bundle.trustDomain)
        let unaware: [KnownHost] = others.filter { isManager($0) && !($0.isHere && $0.sharesGuestTokens) }
        if !unaware.isEmpty {
            answer.warning +=
                "mesh: these managers honour the token only once they are connected and run this release: "
                + unaware.map(\.name).joined(separator: ", ") + "\n"
        }
        return answer
    }

    private func otherHosts() throws(CommandError) -> [KnownHost] {
        let saved: [String: KnownHost] = try KnownHosts.readSavedHosts(paths)
        return try NodeQueryConnection.hosts(paths).filter { !$0.isOwn }.map { current in
            var host: KnownHost = saved[current.name] ?? current
            host.isHere = current.isHere
            return host
        }
    }

    /// Waits until this host's node has saved the new token for containers. The node offers a token to neighbouring hosts before
    /// saving it, so a saved token has also been offered to the connected ones.
    private func waitUntilTokenIsShared(_ id: [UInt8]) throws(CommandError) {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 10_000
        while try !GuestTokenStore.savedTokens(paths).contains(where: { $0.terms.id == id }) {
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else {
                throw CommandError(
                    "the node has not shared the token with the other hosts",
                    fix:
                        "see \(paths.nodeLog); if the node runs an earlier release, run mesh node stop and try again"
                )
            }
            usleep(20_000)
        }
    }

    private func makeOutput(for token: GuestToken, domain: String) -> CommandOutput {
        let end = WallTime.rfc3339(seconds: WallTime.currentSeconds() + Int(life.milliseconds / 1000))
        let addresses: [String] = token.addresses.map(\.description)
        if isJSON {
            let facts: JSON = .object([
                "code": .text(token.text), "expires": .text(end), "hosts": .null,
                "trust_domain": .text(domain),
                "addresses": .list(addresses.map(JSON.text)),
                "may_run": .list(names.map { .text($0.description) }),
                "id": .text(token.id.hex),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        // Only the token is on standard output, so that it can be redirected into a secret file.
        return CommandOutput(
            text: token.text + "\n",
            warning: """
                Containers that aren't mesh hosts may join \(domain) with this token until \(end).
                Each container may run as \(names.map(\.description).joined(separator: ", ")).
                They join at \(addresses.joined(separator: " or ")) over TCP.
                To cancel the token and cut their connections: mesh invite --cancel \(SharedGuestToken.abbreviatedTokenID(token.id))
                \(MeshNodeServiceUnit(paths).enableAtBoot().map { $0 + "\n" } ?? "")Save the token in a secret file, and set \
                MESH_JOIN_FILE to its path in each container.

                """)
    }
}
