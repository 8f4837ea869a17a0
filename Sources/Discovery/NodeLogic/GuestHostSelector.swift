import Identity
import Primitives

/// Chooses the one host that a guest stays connected to.
///
/// Each guest has its own ranking of the hosts, which spreads the guests evenly. While disconnected, the guest dials the hosts by
/// rank in quick succession, and keeps the first host that responds. A new guest normally knows only the addresses in its token,
/// so ten seconds after connecting, a guest tries once to move to its top-ranked host. The old connection stays open meanwhile,
/// because the new host may be full.
///
/// A host that refuses a guest still completes the handshake, so a refusal looks like a short connection. After several of those
/// in a row, the guest pauses all dialling.
struct GuestHostSelector: Sendable {
    let name: String
    /// The time since which the guest has been connected, or nil if it isn't.
    private var connectedSince: MonotonicTime?
    private var shortConnectionCount: UInt64 = 0
    private var pausedUntil = MonotonicTime(nanoseconds: 0)

    private static let moveDelay: MonotonicTime.Duration = .seconds(10)
    private static let moveTimeout: MonotonicTime.Duration = .seconds(6)
    /// A connection that lasts less than this counts as refused. A host keeps a revoked container connected for 5 s to send it
    /// the policy, so this value is longer than that.
    private static let shortConnection: MonotonicTime.Duration = .seconds(8)
    private static let pauseMaximum: MonotonicTime.Duration = .seconds(30)

    init(name: String) { self.name = name }

    /// Returns the next time at which the result of `addressesToDial` may change merely because time has passed.
    func nextReselectionTime(after now: MonotonicTime) -> MonotonicTime? {
        guard let start = connectedSince.map({ $0 + Self.moveDelay }) else {
            return now < pausedUntil ? pausedUntil : nil
        }
        return [start, start + Self.moveTimeout].first { now < $0 }
    }

    /// Ends the pause in dialling that follows repeated refusals, for example because hosts may accept this container's new
    /// certificate.
    mutating func resumeDialling() {
        (shortConnectionCount, pausedUntil) = (0, MonotonicTime(nanoseconds: 0))
    }

    private mutating func recordDisconnection(at now: MonotonicTime) {
        guard let since = connectedSince.take() else { return }
        shortConnectionCount = now - since < Self.shortConnection ? shortConnectionCount + 1 : 0
        guard shortConnectionCount > 2 else { return }
        pausedUntil = now + min(.milliseconds(125 << min(shortConnectionCount - 2, 10)), Self.pauseMaximum)
    }

    /// Returns the addresses to dial or stay connected to, in order of preference.
    ///
    /// - Parameter linked: maps the name of each connected host to the addresses at which it was dialled.
    mutating func addressesToDial(
        hosts: [KnownHost], seeds: [String], connectedAddresses linked: [String: [String]],
        at now: MonotonicTime
    ) -> [String] {
        // Skip an address that is also announced by a host whose release doesn't let containers join. Two hosts may have the same
        // address on their container networks. This container could then reach the older host, which would list the container as
        // a host.
        let doubtful: Set<Endpoint> = Set(hosts.filter { !$0.acceptsGuests }.flatMap(\.endpoints))
        let ranked: [(rank: UInt64, addresses: [String])] = hosts.filter(\.acceptsGuests).map { host in
            (preferenceRank(of: host.name), host.endpoints.filter { !doubtful.contains($0) }.map { "\($0)" })
        }.filter { !$0.1.isEmpty }.sorted { $0.0 < $1.0 }
        guard let host = linked.keys.min(by: { preferenceRank(of: $0) < preferenceRank(of: $1) }),
            let address = linked[host]?.min()
        else {
            recordDisconnection(at: now)
            guard now >= pausedUntil else { return [] }
            let others: [String] = ranked.dropFirst().prefix(Limits.hostsAllConnected).flatMap(\.addresses)
            return (ranked.first?.addresses ?? []) + seeds + others
        }
        let since: MonotonicTime = connectedSince ?? now
        connectedSince = since
        guard (Self.moveDelay..<Self.moveDelay + Self.moveTimeout).contains(now - since) else {
            return [address]
        }
        let connected: [String] = linked.values.compactMap { $0.min() }.sorted()
        guard let first = ranked.first, first.rank < preferenceRank(of: host) else { return connected }
        return connected + first.addresses
    }

    private func preferenceRank(of host: String) -> UInt64 {
        SHA256.hash(Array("\(name)/\(host)".utf8)).prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }
}
