import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PoolInvite: Command {
    static let configuration = CommandConfiguration(
        commandName: "invite", abstract: "Print a token that links another pool, and wait for that pool.",
        discussion: """
            Run this command on a host that the other pool can reach on port 7400/tcp, and that has a policy \
            key. Pass the token to mesh pool link in the other pool. The token works once, for ten minutes, \
            and only while this command runs. Keep it secret.

            A link allows no calls until a workload's accepts or the policy names the other pool. Linking the \
            same pool again replaces the link.

            Exit codes: 0 linked; 1 failed and nothing was changed, or linked but not yet connected.
            """)

    @Argument(help: "The other pool's name.", completion: .list([])) var name: String
    @Option(
        name: .customLong("address"),
        help: """
            Address at which the other pool can reach this host, such as 192.0.2.7 or a.example.org:7400 \
            (default: advertise in the node's config file, or else this host's addresses). May be repeated.
            """)
    var addresses: [String] = []
    @OptionGroup var linking: PoolLinkOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let pool = try PoolName(argument: name)
        let linker = try PoolLinker(options.directories.value, linking)
        guard pool != linker.name else {
            throw CommandError("this host is in the pool \(pool)", fix: "name the other pool", exitCode: 64)
        }
        let places: [JoinToken.Address] = try tokenAddresses(port: linker.listening.port)
        let node: RunningNodeClient = try linker.startNode()
        let secret: InvitationSecret = try Invitation.generateSecret()
        let listener = try PoolLinkListener(secret, node, options.directories.paths)
        let own: PoolIntroduction = try linker.introduction()
        let token = JoinToken(addresses: places, bundle: own.bundle, secret: secret, isForPools: true)
        try StandardOutput.write(Array(instructions(token, for: pool, linker).utf8))

        while let request = try listener.waitForNextRequest() {
            guard request.content.pool.name == pool else {
                let problem: String =
                    "the token is for the pool \(pool), not for \(request.content.pool.name)"
                request.send(.refused("\(problem); use it on a host of \(pool), or create another token"))
                StandardError.write("mesh: refused \(request.peer.address): \(problem); still waiting\n")
                continue
            }
            do {
                try linker.check(request.content.pool)
                guard request.content.isConfirmed else {
                    request.send(.introduced(own))
                    continue
                }
                let id: PoolLinkID = PoolLinkID(Array(try Self.randomBytes().prefix(16)))!
                let key: [UInt8] = try Self.randomBytes()
                let link: PoolLink = try linker.link(
                    id, key: key, from: own, to: request.content.pool, peer: request.peer)
                request.send(.linked(id, key: key))
                listener.stop()
                return try linker.makeOutput(for: link, json: options.json)
            } catch {
                let failure = CommandError(error)
                request.send(.refused("\(failure.what); \(failure.fix)"))
                throw failure
            }
        }
        throw CommandError(
            "\(pool) hasn't used the token within ten minutes; nothing was changed",
            fix: "run this command again")
    }

    private func tokenAddresses(port: UInt16) throws(CommandError) -> [JoinToken.Address] {
        let advertised: [String] = try NodeConfigFile.readConfiguration(
            from: options.directories.paths.nodeConfigurationFile
        ).advertise
        let named: [JoinToken.Address] = try (addresses.isEmpty ? advertised : addresses).map {
            text throws(CommandError) in
            try HostEndpoints.parseAddress(text, defaultPort: linking.port ?? port)
        }
        let places: [JoinToken.Address] = named.isEmpty ? HostEndpoints.localAddresses(port: port) : named
        guard !places.isEmpty else {
            throw CommandError(
                "this host has no address that another pool can reach",
                fix: "connect it to a network, or specify an address with --address")
        }
        return places
    }

    private func instructions(_ token: JoinToken, for pool: PoolName, _ linker: PoolLinker) -> String {
        let end: String = (KeyFiles.nowInWholeSeconds() + Limits.invitationLife).rfc3339
        let granted: [String] = linker.inheritedPermissions(of: pool)
        guard !options.json else {
            let facts: JSON = .object([
                "code": .text(token.text), "expires": .text(end), "pool": .text(pool.description),
                "addresses": .list(token.addresses.map { .text($0.description) }),
                "permissions": .list(granted.map(JSON.text)),
            ])
            return "\(facts)\n"
        }
        let places: String = token.addresses.map(\.description).joined(separator: " or ")
        let lines: [String] =
            (granted.isEmpty ? [] : ["The pool that uses this token gets these permissions:"])
            + granted.map { "  " + $0 } + [
                "\(pool) may link to \(linker.name) until \(end), while this command waits.",
                "\(pool) connects to \(places) over TCP.",
                "On a host of \(pool), run mesh pool link with this token:",
                token.text,
            ]
        return lines.map { Table.sanitized($0) + "\n" }.joined()
    }

    private static func randomBytes() throws(CommandError) -> [UInt8] {
        try KeyFiles.randomKey().withUnsafeBytes { Array($0) }
    }
}
