import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

struct PoolLinkCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "link", abstract: "Link this pool to another, using a token from mesh pool invite.",
        discussion: """
            Requires a policy key on this host. This host needs no reachable address. If no token is given, it \
            is read from standard input.

            A link allows no calls until a workload's accepts or the policy names the other pool.

            Exit codes: 0 linked; 1 failed and nothing was changed, or linked but not yet connected.
            """)

    @Argument(help: ArgumentHelp("Token from mesh pool invite; spaces are ignored.", valueName: "token"))
    var words: [String] = []
    @OptionGroup var linking: PoolLinkOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let linker = try PoolLinker(options.directories.value, linking)
        let token: JoinToken = try JoinTokenInput.read(words, for: .pools).code
        let own: PoolIntroduction = try linker.introduction()
        let first = try Self.ask(PoolLinkRequest(own, isConfirmed: false), at: token.addresses, token)
        guard case .introduced(let other) = first.answer, token.matchesTrustBundle(other.bundle) else {
            throw CommandError(
                "the pool at \(first.address) doesn't match the token",
                fix: "don't trust that host; create a new token on the intended host")
        }
        guard first.peer.address.canBelongToRemoteHost,
            !HostEndpoints.localAddresses(port: first.peer.port).contains(.endpoint(first.peer))
        else {
            throw CommandError(
                "\(other.name) answers at \(first.peer), which is on this machine; nothing was changed",
                fix: "link pools on different machines, or in different network namespaces")
        }
        try check(other, linker)
        _ = try linker.startNode()
        let second = try Self.ask(PoolLinkRequest(own, isConfirmed: true), at: [first.address], token)
        guard case .linked(let id, let key) = second.answer else {
            throw CommandError("\(other.name) hasn't confirmed the link", fix: "create a new token")
        }
        let link: PoolLink = try linker.link(
            id, key: key, from: own, to: other, peer: second.peer, seeds: token.addresses)
        return try linker.makeOutput(for: link, json: options.json)
    }

    /// Checks the other pool. A refusal to replace a link lists what the new pool would inherit, so that the user can decide.
    private func check(_ other: PoolIntroduction, _ linker: PoolLinker) throws(CommandError) {
        do throws(CommandError) { try linker.check(other) } catch {
            let granted: [String] = linker.inheritedPermissions(of: other.name)
            if !granted.isEmpty {
                let lines: [String] =
                    ["mesh: a pool that is linked as \(other.name) gets these permissions:"]
                    + granted.map { "  " + $0 }
                StandardError.write(lines.map { Table.sanitized($0) + "\n" }.joined())
            }
            throw error
        }
    }

    private static func ask(_ request: PoolLinkRequest, at addresses: [JoinToken.Address], _ token: JoinToken)
        throws(CommandError) -> (answer: PoolLinkAnswer, address: JoinToken.Address, peer: Endpoint)
    {
        let handshake = ParallelJoinConnector.Handshake(secret: token.secret, request: request.encoded)
        var connector = ParallelJoinConnector(addresses.map { .init(address: $0, handshakes: [handshake]) })
        while let (address, _, message) = connector.waitForNextAnswer() {
            guard let answer = try? PoolLinkAnswer(canonical: message), let peer = connector.answeringEndpoint
            else { continue }
            if case .refused(let reason) = answer { throw CommandError(refusal: Table.sanitized(reason)) }
            return (answer, address, peer)
        }
        throw connector.connectionError(for: .pools)
    }
}
