// The connections with the nodes of linked pools. Such a node is neither a neighbour nor a guest: it can send only the documents of
// its own pool, and subscribe to offered services.
//
// A handshake proves only that the peer has the link's key. If the peer's certificate can't be verified, this host may have missed
// changes of that pool's managers. The two nodes then exchange statements for a few seconds, and nothing else.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension TopicTable {
    /// The number of connections with the nodes of other pools, including dials.
    package var foreignConnectionCount: Int { linked.connections.count }

    /// Whether this host has a verified connection with the other pool of a link.
    package func isConnected(over link: PoolLinkID) -> Bool {
        !linked.connections(of: link, where: \.isVerified).isEmpty
    }

    func send(_ bodies: [PoolMessage.Body], on id: PoolConnectionID, effects: inout [Effect]) {
        guard let link = linked.connections[id]?.link else { return }
        effects += bodies.map { .pool(.send(id, PoolMessage(link, $0))) }
    }

    // MARK: Dialling

    /// Dials or closes connections until a link has as many as this host needs, and sets the link's timer.
    mutating func maintainConnections(of link: PoolLinkID, at now: Now, effects: inout [Effect]) {
        guard let pool = linked.pools[link] else { return }
        let isNeeded: Bool = pool.carriesTrust == true || !linked.wantedServices(of: link).isEmpty
        let wanted: Int = isNeeded ? Limits.poolDialledConnections : 0
        let usable: [PoolConnectionID] = linked.connections(of: link, where: \.isUsableForCalls)
        var due: [MonotonicTime] = []
        for id in pool.connections {
            guard let connection = linked.connections[id] else { continue }
            let isOnTrial: Bool =
                connection.chain != nil && !connection.isVerified || !connection.replaces.isEmpty
            let end: MonotonicTime? = isOnTrial ? connection.since + Limits.poolCatchUpDuration : nil
            if let end, end <= now.monotonic {
                endTrial(of: id, at: now, effects: &effects)
            } else if connection.address != nil, usable.count >= wanted, !usable.prefix(wanted).contains(id) {
                forgetConnection(
                    id, because: "no longer needed", isFailure: false, at: now, effects: &effects)
            } else if let end {
                due.append(end)
            }
        }
        if usable.count < wanted,
            let next = dialNextAddress(of: link, isConnected: !usable.isEmpty, at: now, effects: &effects)
        {
            due.append(next)
        }
        linked.pools[link]?.due = due.min()
        linked.wake(at: due.min())
        updateDetours(of: link, effects: &effects)
    }

    /// Closes a connection whose peer still isn't verified. A verified connection instead replaces its host's earlier connections.
    private mutating func endTrial(of id: PoolConnectionID, at now: Now, effects: inout [Effect]) {
        guard let connection = linked.connections[id], connection.isVerified else {
            return forgetConnection(
                id, because: "its certificate can't be verified", at: now, effects: &effects)
        }
        linked.connections[id]?.replaces = []
        for earlier in connection.replaces {
            forgetConnection(earlier, because: "the host has connected again", at: now, effects: &effects)
        }
    }

    /// Returns the time at which another address may be dialled.
    private mutating func dialNextAddress(
        of link: PoolLinkID, isConnected: Bool, at now: Now, effects: inout [Effect]
    ) -> MonotonicTime? {
        guard let record = record(of: link), case .host(let name)? = ownHost?.subject,
            let own = knownHosts?.hosts[name]
        else { return nil }
        let all: [PoolDialler.Candidate] = PoolDialler.candidates(
            in: record, ownKeyID: own.issuerKeyID, ownAddresses: reachableEndpoints.map(\.address))
        let dialled: [ForeignConnection] = linked.connections(of: link) { $0.address != nil }.compactMap {
            linked.connections[$0]
        }
        let free: [PoolDialler.Candidate] = all.filter { candidate in
            !dialled.contains {
                $0.address == candidate.address || $0.isVerified && $0.issuerKeyID == candidate.host
            }
        }
        linked.pools[link]?.dialler.keepHistory(of: all)
        let pending: Int = dialled.count { !$0.isVerified }
        guard
            let (dial, due) = linked.pools[link]?.dialler.next(
                among: free, pending: pending, isUrgent: !isConnected && !record.isOneSided, at: now.monotonic
            )
        else { return nil }
        guard let dial else { return due }
        linked.lastDial += 1
        let id = PoolConnectionID(number: linked.lastDial)
        linked.connections[id] = ForeignConnection(link: link, address: dial.address, since: now.monotonic)
        linked.pools[link]?.connections.append(id)
        effects.append(.pool(.dial(id, link, dial.address)))
        return due
    }

    // MARK: Opening and closing

    mutating func handleForeignHandshake(
        _ id: PoolConnectionID, _ link: PoolLinkID, chain: CertificateChain, endpoint: Endpoint?,
        clock: WallTime?, at now: Now,
        effects: inout [Effect]
    ) {
        guard let record = record(of: link),
            id.number >= PoolConnectionID.firstAccepted || linked.connections[id] != nil
        else {
            return effects.append(.pool(.close(id, because: "no longer needed")))
        }
        if linked.connections[id] == nil {
            linked.connections[id] = ForeignConnection(link: link, since: now.monotonic)
            linked.pools[link]?.connections.append(id)
        }
        linked.connections[id]?.chain = chain
        linked.connections[id]?.endpoint = endpoint
        linked.connections[id]?.since = now.monotonic
        verifyConnection(id, at: now, effects: &effects)
        if linked.connections[id]?.isVerified == false {
            limitUnverifiedConnections(after: id, over: link, at: now, effects: &effects)
        }
        // The peer may need these statements to verify this host.
        send(PoolMessage.offers(of: record.ownStatements), on: id, effects: &effects)
        if let clock { compareClock(clock, of: chain, on: id, at: now, effects: &effects) }
        maintainConnections(of: link, at: now, effects: &effects)
    }

    private mutating func limitUnverifiedConnections(
        after id: PoolConnectionID, over link: PoolLinkID, at now: Now, effects: inout [Effect]
    ) {
        guard hasBudget(id, at: now) else {
            return forgetConnection(id, because: "too many messages", at: now, effects: &effects)
        }
        spend(PoolAllowance.Cost.handshake, on: id, at: now)
        // Dials aren't counted, so that a removed host can't displace them with its own connections.
        let accepted: [PoolConnectionID] = linked.connections(of: link) {
            $0.address == nil && !$0.isVerified
        }
        for other in accepted.dropLast(Limits.poolCatchUpsMaximum) {
            forgetConnection(other, because: "too many unverified connections", at: now, effects: &effects)
        }
    }

    /// Reports the other pool's clock. The clock is also believed if the certificate is valid only by that clock, because that is the
    /// case to be reported.
    private mutating func compareClock(
        _ clock: WallTime, of chain: CertificateChain, on id: PoolConnectionID, at now: Now,
        effects: inout [Effect]
    ) {
        guard let link = linked.connections[id]?.link, let record = record(of: link) else { return }
        var report: PoolContact = record.contact
        (report.clockAhead, report.clockReadAt) = (
            (clock.milliseconds &- now.wall.milliseconds) / 1_000, now.wall
        )
        var merged: PoolContact = record.contact
        guard merged.merge(report, at: now.wall), (try? record.trust.verify(chain, at: clock)) != nil else {
            return
        }
        spend(PoolAllowance.Cost.newContact, on: id, at: now)
        updateContact(report, of: link, from: nil, at: now, effects: &effects)
    }

    /// Checks a peer against its pool's current trust. Starts the full exchange once the peer is valid, and closes the connection once
    /// the peer no longer is.
    private mutating func verifyConnection(_ id: PoolConnectionID, at now: Now, effects: inout [Effect]) {
        guard let connection = linked.connections[id], let chain = connection.chain,
            let record = record(of: connection.link), !connection.isVerified || !record.stillTrusts(chain)
        else { return }
        do throws(PoolRefusal) { _ = try record.trust.verify(chain, at: now.wall) } catch {
            if connection.isVerified || record.trust.isRevoked(chain) {
                forgetConnection(id, because: "\(error)", at: now, effects: &effects)
            }
            return
        }
        guard !connection.isVerified else { return }
        if let reason = admit(id, connection, at: now, effects: &effects) {
            return forgetConnection(id, because: reason, at: now, effects: &effects)
        }
        effects.append(
            .log(.info, "connected to host \(chain.issuer.hostName ?? "") of the pool \(record.link.pool)"))
        // The peer offers its documents only when asked, because this host would drop them before it has verified the peer.
        send([.follow], on: id, effects: &effects)
        if connection.isFollowing { introducePool(on: id, at: now, effects: &effects) }
        sendSubscriptions(on: id, effects: &effects)
        for name in connection.subscriptions.sorted() {
            serveSubscription(to: name, on: id, at: now, effects: &effects)
        }
        reportContact(with: connection.link, at: now, effects: &effects)
    }

    /// Marks a connection as verified if the limits allow that. Otherwise returns the reason to close the connection.
    private mutating func admit(
        _ id: PoolConnectionID, _ connection: ForeignConnection, at now: Now, effects: inout [Effect]
    ) -> String? {
        let payer = PoolAllowance.Payer.host(connection.issuerKeyID ?? [])
        guard linked.pools[connection.link]?.allowance.hasBudget(payer, at: now.monotonic) == true else {
            return "too many messages"
        }
        linked.pools[connection.link]?.allowance.spend(
            PoolAllowance.Cost.handshake, by: payer, at: now.monotonic)
        var earlier: [PoolConnectionID] = linked.connections(of: connection.link) {
            $0.isVerified && $0.issuerKeyID == connection.issuerKeyID
                && ($0.address == nil) == (connection.address == nil)
        }
        if connection.address != nil {
            guard earlier.isEmpty else { return "already connected" }
        } else {
            // The host may have lost its earlier connection. But it may also have dialled a second address of this host, and will then
            // close the new connection at once. So the earlier connection stays for a few seconds.
            if earlier.count >= Limits.poolConnectionsOfHostMaximum
                || !hasRoomForConnection(over: connection.link),
                let last = earlier.popLast()
            {
                forgetConnection(last, because: "the host has connected again", at: now, effects: &effects)
            }
            guard hasRoomForConnection(over: connection.link) else {
                return "too many connections with other pools"
            }
        }
        linked.connections[id]?.replaces = earlier
        linked.connections[id]?.isVerified = true
        return nil
    }

    private func hasRoomForConnection(over link: PoolLinkID) -> Bool {
        func isAccepted(_ connection: ForeignConnection) -> Bool {
            connection.isVerified && connection.address == nil
        }
        return linked.connections(of: link, where: isAccepted).count < Limits.connectionsOfOnePoolMaximum
            && (linked.connections.count <= Limits.foreignConnectionsMaximum
                || linked.connections.values.count(where: isAccepted) < Limits.foreignConnectionsMaximum)
    }

    /// Forgets a connection, and dials another if this host needs one.
    ///
    /// - Parameter reason: the reason to close the connection; nil if it has already closed.
    mutating func removeConnection(
        _ id: PoolConnectionID, because reason: String?, at now: Now, effects: inout [Effect]
    ) {
        guard let link = linked.connections[id]?.link else { return }
        forgetConnection(id, because: reason, at: now, effects: &effects)
        maintainConnections(of: link, at: now, effects: &effects)
    }

    private mutating func forgetConnection(
        _ id: PoolConnectionID, because reason: String?, isFailure: Bool = true, at now: Now,
        effects: inout [Effect]
    ) {
        guard let connection = linked.connections[id] else { return }
        for name in connection.subscriptions { endSubscription(to: name, on: id) }
        linked.connections[id] = nil
        linked.pools[connection.link]?.connections.removeAll { $0 == id }
        if let reason { effects.append(.pool(.close(id, because: reason))) }
        guard let address = connection.address, isFailure else { return }
        // A peer that can't verify this host closes the connection after the exchange of statements, which must count as a failure.
        if connection.isVerified, reason == nil,
            now.monotonic - connection.since > Limits.poolCatchUpDuration * 2
        {
            linked.pools[connection.link]?.dialler.recordSuccess(of: address)
        } else {
            linked.pools[connection.link]?.dialler.recordFailure(of: address, at: now.monotonic)
        }
    }

    /// Applies a change of a pool's managers or policy to connections, instances and sidecars.
    mutating func applyTrustChange(of link: PoolLinkID, at now: Now, effects: inout [Effect]) {
        guard let record = record(of: link) else { return }
        offerTrustToSidecars(of: link, effects: &effects)
        let hasDropped: Bool = linked.pools[link]?.instances.removeUntrusted(by: record) == true
        let hadRefused: Bool = linked.pools[link]?.hasRefusedInstances == true
        linked.pools[link]?.hasRefusedInstances = hasDropped
        let before: [PoolConnectionID] = linked.connections(of: link, where: \.isVerified)
        for id in linked.pools[link]?.connections ?? [] { verifyConnection(id, at: now, effects: &effects) }
        let receipt = PoolPolicyReceipt(of: record.trust.policies)
        for id in before where linked.connections[id] != nil {
            send([.holds(receipt)], on: id, effects: &effects)
            // The peer then sends all instances again, including those that this node couldn't verify before.
            if hadRefused { sendSubscriptions(on: id, effects: &effects) }
        }
    }
}
