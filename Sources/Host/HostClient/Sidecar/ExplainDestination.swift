// Parses the TO:PORT argument of `mesh explain`.

import HostSupport
import Identity
import Workloads

/// The destination of a connection or of a published message.
package enum ExplainDestination: Equatable {
    case workload(PeerName, ServicePort)
    case outside(host: String, ServicePort)
    /// A message to all subscribers of a channel, or to a single workload.
    case channel(String, WorkloadName?)

    /// Parses a workload (`web:8080`, `shop/web:53/udp`, `web.mesh:80`, `hq/billing/api:80`), an outside name or address (`example.com:443`), or a
    /// channel (`channel:orders.new`, `channel:orders.new@billing`).
    ///
    /// - Parameters:
    ///   - namespace: the caller's namespace, used if the name has none.
    ///   - ownPool: the pool whose name means the local workloads.
    package init(parsing text: String, namespace: String, ownPool: PoolName? = nil) throws(CommandError) {
        if let channel = try ExplainDestination.parseChannelDestination(
            text, namespace: namespace, ownPool: ownPool)
        {
            self = channel
            return
        }
        let wrong = CommandError(
            "\"\(text)\" is not TO:PORT",
            fix: "write web:8080, shop/web:53/udp, example.com:443 or channel:orders.new",
            exitCode: 64)
        guard let colon = text.lastIndex(of: ":"),
            let port = try? ServicePort(parsing: String(text[text.index(after: colon)...]))
        else { throw wrong }
        var host = text[..<colon].lowercased()
        if host.hasPrefix("["), host.hasSuffix("]") { host = String(host.dropFirst().dropLast()) }
        if NetworkAddressSyntax.isAddress(host) {
            self = .outside(host: host, port)
        } else if let name = PeerName(poolArgument: host) {
            self = .workload(name.resolved(inPool: ownPool), port)
        } else if host.contains("/") || !host.contains(".") {
            let parts = MeshDNSNames.replacingUnderscores(host).split(
                separator: "/", omittingEmptySubsequences: false
            )
            .map(String.init)
            guard parts.count <= 2,
                let name = try? WorkloadName(
                    namespace: parts.count == 2 ? parts[0] : namespace, name: parts[parts.count - 1])
            else { throw wrong }
            self = .workload(PeerName(name), port)
        } else {
            switch MeshDNSNames.parse(host, namespace: namespace) {
            case .workload(let name): self = .workload(PeerName(name), port)
            case .version(let name, _), .instance(let name, _): self = .workload(PeerName(name), port)
            case .meshOther, .foreign: throw wrong
            case .reverse, .outside: self = .outside(host: host, port)
            }
        }
    }
    /// Parses a channel destination. Returns nil for other text, including `channel:PORT`, which means a workload called `channel`.
    private static func parseChannelDestination(_ text: String, namespace: String, ownPool: PoolName?)
        throws(CommandError)
        -> ExplainDestination?
    {
        let prefix = "channel:"
        guard text.hasPrefix(prefix) else { return nil }
        let rest = text.dropFirst(prefix.count)
        if (try? ServicePort(parsing: String(rest))) != nil { return nil }
        let parts = rest.split(separator: "@", omittingEmptySubsequences: false).map(String.init)
        let name = parts.dropLast(parts.count > 1 ? 1 : 0).joined(separator: "@")
        guard !name.isEmpty else {
            throw CommandError(
                "\"\(text)\" has no channel name",
                fix: "write channel:orders.new, or channel:orders.new@billing",
                exitCode: 64)
        }
        guard parts.count > 1 else { return .channel(name, nil) }
        if let peer = PeerName(poolArgument: parts[parts.count - 1])?.resolved(inPool: ownPool) {
            guard let subscriber = peer.local else { throw channelError(reaching: peer) }
            return .channel(name, subscriber)
        }
        let ends = parts[parts.count - 1].split(separator: "/", omittingEmptySubsequences: false)
            .map(String.init)
        guard ends.count <= 2,
            let subscriber = try? WorkloadName(
                namespace: ends.count == 2 ? ends[0] : namespace, name: ends[ends.count - 1])
        else {
            throw CommandError(
                "\"\(parts[parts.count - 1])\" is not a valid workload name",
                fix: "write the subscriber after the last @, such as channel:orders.new@billing",
                exitCode: 64)
        }
        return .channel(name, subscriber)
    }

    package static func channelError(reaching peer: PeerName) -> CommandError {
        CommandError(
            "\(peer) is in another pool, and channels don't cross pools",
            fix: "call a port of the workload instead",
            exitCode: 64)
    }
}
