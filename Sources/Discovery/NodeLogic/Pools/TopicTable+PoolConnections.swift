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
        let wanted: Int =
            linked.wantedServices(of: link).isEmpty
            ? (pool.carriesTrust ? 1 : 0) : Limits.poolSubscriberConnections
        let usable: [PoolConnectionID] = linked.connections(of: link, where: \.isUsableForCalls)
        var due: [MonotonicTime] = []
        for id in pool.connections {
            guard let connection = linked.connections[id] else { continue }
            let end: MonotonicTime? =
                connection.chain == nil || connection.isVerified
                ? nil : connection.since + Limits.poolCatchUpDuration
            if let end, end <= now.monotonic {
                forgetConnection(id, because: "its certificate can't be verified", at: now, effects: &effects)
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
                among: free, pending: pending, isConnected: isConnected, at: now.monotonic)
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
        // The clock is also believed if the certificate is valid only by that clock, because that is the case to be reported.
        if let clock, (try? record.trust.verify(chain, at: clock)) != nil {
            var report: PoolContact = record.contact
            (report.clockAhead, report.clockReadAt) = (
                (clock.milliseconds &- now.wall.milliseconds) / 1_000, now.wall
            )
            updateContact(report, of: link, from: nil, at: now, effects: &effects)
        }
        verifyConnection(id, at: now, effects: &effects)
        if linked.connections[id]?.isVerified == false {
            send(PoolMessage.offers(of: record.ownStatements), on: id, effects: &effects)
            let catchingUp: [PoolConnectionID] = linked.connections(of: link) {
                $0.chain != nil && !$0.isVerified
            }
            for other in catchingUp.dropLast(Limits.poolCatchUpsMaximum) {
                forgetConnection(
                    other, because: "too many unverified connections", at: now, effects: &effects)
            }
        }
        maintainConnections(of: link, at: now, effects: &effects)
    }

    /// Checks a peer against its pool's current trust. Starts the full exchange once the peer is valid, and closes the connection once
    /// the peer no longer is.
    private mutating func verifyConnection(_ id: PoolConnectionID, at now: Now, effects: inout [Effect]) {
        guard let connection = linked.connections[id], let chain = connection.chain,
            let record = record(of: connection.link)
        else { return }
        do throws(PoolRefusal) { _ = try record.trust.verify(chain, at: now.wall) } catch {
            if connection.isVerified || record.trust.isRevoked(chain) {
                forgetConnection(id, because: "\(error)", at: now, effects: &effects)
            }
            return
        }
        guard !connection.isVerified else { return }
        let rivals: [PoolConnectionID] = linked.connections(of: connection.link) {
            $0.isVerified && $0.issuerKeyID == connection.issuerKeyID
                && ($0.address == nil) == (connection.address == nil)
        }
        // A host that connects again has lost its earlier connection. A second dial has merely reached the same host.
        guard connection.address == nil || rivals.isEmpty else {
            return forgetConnection(id, because: "already connected", at: now, effects: &effects)
        }
        for rival in rivals {
            forgetConnection(rival, because: "the host has connected again", at: now, effects: &effects)
        }
        guard connection.address != nil || hasRoomForConnection(over: connection.link) else {
            return forgetConnection(
                id, because: "too many connections with other pools", at: now, effects: &effects)
        }
        linked.connections[id]?.isVerified = true
        effects.append(
            .log(.info, "connected to host \(chain.issuer.hostName ?? "") of the pool \(record.link.pool)"))
        send(
            PoolMessage.offers(of: ownDocuments(for: record)) + [
                .holds(PoolPolicyReceipt(of: record.trust.policies))
            ], on: id, effects: &effects)
        sendSubscriptions(on: id, effects: &effects)
        for name in connection.subscriptions.sorted() {
            serveSubscription(to: name, on: id, at: now, effects: &effects)
        }
        reportContact(with: connection.link, at: now, effects: &effects)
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
        for name in connection.subscriptions { endSubscription(to: name, on: id, at: now, effects: &effects) }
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
        guard let trust = record(of: link)?.trust else { return }
        offerTrustToSidecars(of: link, effects: &effects)
        linked.pools[link]?.instances.removeUntrusted(by: trust, at: now.wall)
        let before: [PoolConnectionID] = linked.connections(of: link, where: \.isVerified)
        for id in linked.pools[link]?.connections ?? [] { verifyConnection(id, at: now, effects: &effects) }
        for id in before where linked.connections[id] != nil {
            send([.holds(PoolPolicyReceipt(of: trust.policies))], on: id, effects: &effects)
            // The peer then sends all instances again, including those that this node couldn't verify before.
            sendSubscriptions(on: id, effects: &effects)
        }
    }

    // MARK: This pool's documents

    /// The documents that describe this pool to a linked pool, in the order in which they can be verified.
    private func ownDocuments(for record: PoolRecord) -> [OfferedPoolDocument] {
        var hosts: [String: ForeignHost] = [:]
        for entry in store?.hostAnnouncements ?? [] {
            guard let host = describeForOtherPools(entry), hosts[host.name].map(host.isNewer) ?? true else {
                continue
            }
            hosts[host.name] = host
        }
        return record.ownStatements + signedPolicies.map(OfferedPoolDocument.init)
            + hosts.keys.sorted().compactMap { hosts[$0]?.offered }
    }

    private func describeForOtherPools(_ entry: AnnouncementStore.Entry) -> ForeignHost? {
        store?.certificateChain(leafHash: entry.announcement.certificateHash).flatMap {
            ForeignHost(entry.announcement, bytes: entry.bytes, chain: $0.verified.chain)
        }
    }

    func offerToAllPools(_ documents: [OfferedPoolDocument], effects: inout [Effect]) {
        for id in linked.connections.keys.sorted() where linked.connections[id]?.isVerified == true {
            send(PoolMessage.offers(of: documents), on: id, effects: &effects)
        }
    }

    /// Offers a host's announcement to the linked pools, unless it merely renews the previous one.
    func offerHostToPools(_ announcement: Announcement, effects: inout [Effect]) {
        guard !linked.connections.isEmpty,
            let entry = store?.entry(announcement.instance, on: announcement.topic), !entry.isRenewal,
            let host = describeForOtherPools(entry)
        else { return }
        offerToAllPools([host.offered], effects: &effects)
    }

    // MARK: Messages

    mutating func handleForeignMessage(
        _ message: PoolMessage, on id: PoolConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard let connection = linked.connections[id], let record = record(of: connection.link) else {
            return
        }
        do throws(PoolRefusal) {
            guard message.link == connection.link else { throw PoolRefusal("a message about another link") }
            try charge(1, to: id, at: now)
            switch message.body {
            case .offer(let ids):
                let held = Set(record.documents.map(\.id))
                let unknown: [UInt64] = ids.filter { !held.contains($0) }
                if !unknown.isEmpty { send([.request(unknown)], on: id, effects: &effects) }
            case .request(let ids):
                let available: [OfferedPoolDocument] =
                    connection.isVerified ? ownDocuments(for: record) : record.ownStatements
                let parts: [PoolMessage.Body] = available.filter { ids.contains($0.id) }.flatMap(
                    \.document.parts)
                try charge(parts.count + available.count / 8, to: id, at: now)
                send(parts, on: id, effects: &effects)
            case .part(let kind, let total, let offset, let bytes):
                guard
                    let progress = linked.connections[id]?.assembler.add(
                        kind, total: total, offset: offset, bytes)
                else { return }
                try handle(progress, on: id, at: now, effects: &effects)
            case .subscribe(let name): try addSubscription(to: name, on: id, at: now, effects: &effects)
            case .unsubscribe(let name): endSubscription(to: name, on: id, at: now, effects: &effects)
            case .holds(let receipt):
                // A receipt for a policy that doesn't exist would hide every later removal.
                guard connection.isVerified, receipt.epoch <= signedPolicy?.head.epoch ?? 0 else { return }
                var report: PoolContact = record.contact
                (report.receipt, report.confirmedAt) = (receipt, now.wall)
                updateContact(report, of: connection.link, from: nil, at: now, effects: &effects)
            case .follow, .missing, .contact, .detours, .unknown: break
            }
        } catch {
            effects.append(.log(.warning, "closing a connection with the pool \(record.link.pool): \(error)"))
            removeConnection(id, because: "\(error)", at: now, effects: &effects)
        }
    }

    mutating func charge(_ count: Int, to id: PoolConnectionID, at now: Now) throws(PoolRefusal) {
        guard let connection = linked.connections[id] else { return }
        let host: [UInt8]? = connection.isVerified ? connection.issuerKeyID : nil
        guard linked.pools[connection.link]?.allowance.tryTake(count, for: host, at: now.monotonic) == true
        else {
            throw PoolRefusal("too many messages")
        }
    }

    private mutating func handle(
        _ progress: PoolDocumentAssembler.Progress, on id: PoolConnectionID, at now: Now,
        effects: inout [Effect]
    ) throws(PoolRefusal) {
        guard let connection = linked.connections[id], let record = record(of: connection.link) else {
            return
        }
        let document: PoolDocument
        switch progress {
        case .incomplete: return
        case .outOfOrder: throw PoolRefusal("the parts of a document are out of order")
        case .tooLarge(.policy) where connection.isVerified: document = record.trust.oversizedPolicyNotice
        case .tooLarge: throw PoolRefusal("a document is too large")
        case .complete(let whole):
            // Only this pool's own hosts may say what this pool has signed or seen.
            guard [.statement, .policy, .host, .instance, .tombstone].contains(whole.kind) else {
                throw PoolRefusal("an unexpected document")
            }
            guard connection.isVerified || whole.kind == .statement else { return }
            document = whole
        }
        // A policy costs most, because each of this pool's hosts saves it, and each following sidecar compiles it.
        try charge(document.kind == .policy ? 32 + document.bytes.count / 1_024 : 1, to: id, at: now)
        do throws(PoolRefusal) {
            if document.kind == .instance || document.kind == .tombstone {
                try learnOfInstance(document, in: connection.link, at: now, effects: &effects)
            } else {
                _ = try take(document, of: connection.link, from: nil, at: now, effects: &effects)
            }
        } catch {
            // An honest host can also send what this host refuses, such as an instance that has just been revoked.
            try charge(16, to: id, at: now)
            effects.append(.log(.info, "ignoring a document of the pool \(record.link.pool): \(error)"))
        }
    }
}
