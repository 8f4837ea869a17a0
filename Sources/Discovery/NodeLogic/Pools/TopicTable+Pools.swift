// Keeps the records of linked pools, and spreads them among this pool's hosts.
//
// Theory of operation
//
//   The own policy lists the links. Every host stores a `PoolRecord` for each of them, which it gets from its disk, from its neighbours
//   or from the other pool. A document that changes a record is offered to all neighbours, and to the sidecars that follow the link.
//
//   Only a few hosts are connected to a linked pool: those whose sidecars call it, and the first three in the link's ranking. So a
//   host's cost depends on its pool's links and its own subscriptions, and not on the number of pools.
//
//   Files: TopicTable+PoolConnections (the other pool's nodes), TopicTable+PoolServices (sidecars, subscriptions and announcements).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension TopicTable {
    package func record(of link: PoolLinkID) -> PoolRecord? { linked.pools[link]?.record }

    /// The records of all links whose anchors this node has.
    package var poolRecords: [PoolRecord] { linked.pools.keys.sorted().compactMap(record(of:)) }

    mutating func handlePoolInput(_ input: PoolInput, at now: Now, effects: inout [Effect]) {
        switch input {
        case .saved(let id, let bytes):
            guard let link = linked.links[id], linked.pools[id] == nil else { return }
            do throws(PoolRefusal) {
                install(try PoolRecord(link, saved: bytes), at: now, effects: &effects)
            } catch {
                effects.append(.log(.error, "ignoring the saved record of the pool \(link.pool): \(error)"))
            }
        case .established(let id, let link, let chain, let endpoint, let clock):
            handleForeignHandshake(
                id, link, chain: chain, endpoint: endpoint, clock: clock, at: now, effects: &effects)
        case .message(let id, let message): handleForeignMessage(message, on: id, at: now, effects: &effects)
        case .closed(let id): removeConnection(id, because: nil, at: now, effects: &effects)
        }
    }

    // MARK: This pool's changes

    /// Adopts the links of a new policy, and offers that policy to the linked pools.
    mutating func updateLinks(at now: Now, effects: inout [Effect]) {
        let current = PoolLinks(of: isGuest ? [] : signedPolicies)
        guard !current.usable.isEmpty || !linked.links.isEmpty else { return }
        let former: [PoolLinkID: PoolLink] = linked.links
        linked.links = Dictionary(uniqueKeysWithValues: current.usable.map { ($0.id, $0) })
        for (id, link) in former.sorted(by: { $0.key < $1.key }) where linked.links[id] != link {
            endLink(id, at: now, effects: &effects)
            // A contested link keeps its file, because it applies again once its rival is removed.
            if !current.contested.contains(link) { effects.append(.pool(.remove(id))) }
        }
        for link in current.usable where former[link.id] != link {
            effects.append(.log(.notice, "linked to the pool \(link.pool)"))
            effects.append(.pool(.load(link.id)))
            effects += sortedNeighbours.map { .tell($0, .pool(PoolMessage(link.id, .follow))) }
        }
        offerToAllPools(signedPolicies.map(OfferedPoolDocument.init), effects: &effects)
    }

    private mutating func endLink(_ id: PoolLinkID, at now: Now, effects: inout [Effect]) {
        guard let pool = linked.pools[id] else { return }
        effects.append(.log(.notice, "no longer linked to the pool \(pool.record.link.pool)"))
        // The other pool gets the policy without the link, and can then tell its users why its calls fail.
        for connection in linked.connections(of: id, where: \.isVerified) {
            for policy in signedPolicies {
                send(PoolDocument(.policy, policy.encoded).parts, on: connection, effects: &effects)
            }
        }
        linked.pools[id] = nil
        for connection in pool.connections {
            removeConnection(connection, because: "the link has ended", at: now, effects: &effects)
        }
        effects.append(.pool(.keysChanged))
    }

    /// Records this pool's new changes of managers for each link, and offers them.
    mutating func logOwnStatements(effects: inout [Effect]) {
        guard let bundle else { return }
        for id in linked.pools.keys.sorted() where linked.pools[id]?.record.follow(ownBundle: bundle) == true
        {
            spread(.ownStatement, of: id, except: nil, effects: &effects)
        }
    }

    /// Decides again which links this host keeps connected without subscriptions, after the set of live hosts may have changed.
    mutating func chooseTrustCarriers(at now: Now, effects: inout [Effect]) {
        guard !linked.pools.isEmpty else { return }
        let live: [KnownHost] = knownHostsWithPresence(at: now).filter {
            $0.isHere && ($0.supportsPools || $0.isOwn)
        }
        let own: [UInt8]? = live.first(where: \.isOwn)?.issuerKeyID
        for id in linked.pools.keys.sorted() {
            let rank: UInt64? = own.map { PoolDialler.rank($0, id.bytes) }
            let carries: Bool =
                rank.map { rank in
                    live.count { PoolDialler.rank($0.issuerKeyID, id.bytes) < rank }
                        < Limits.poolTrustCarriers
                } ?? false
            guard linked.pools[id]?.carriesTrust != carries else { continue }
            linked.pools[id]?.carriesTrust = carries
            maintainConnections(of: id, at: now, effects: &effects)
        }
    }

    // MARK: Records

    private mutating func install(_ record: PoolRecord, at now: Now, effects: inout [Effect]) {
        let id: PoolLinkID = record.link.id
        linked.pools[id] = LinkedPool(record: record)
        if let bundle { _ = linked.pools[id]?.record.follow(ownBundle: bundle) }
        effects += [.pool(.save(id, isUrgent: true)), .pool(.keysChanged)]
        for neighbour in sortedNeighbours { offerRecord(of: id, to: neighbour, effects: &effects) }
        offerTrustToSidecars(of: id, effects: &effects)
        linked.nextCheck = linked.nextCheck ?? now.monotonic + Limits.poolCheckInterval
        linked.wake(at: linked.nextCheck)
        chooseTrustCarriers(at: now, effects: &effects)
        maintainConnections(of: id, at: now, effects: &effects)
    }

    /// Passes a document to a link's record, and acts on any change.
    ///
    /// - Parameter neighbour: the host of this pool that has sent the document; nil if the other pool has.
    /// - Returns: the ID of a newer document that the sender lacks.
    mutating func take(
        _ document: PoolDocument, of id: PoolLinkID, from neighbour: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) throws(PoolRefusal) -> UInt64? {
        guard let link = linked.links[id] else { return nil }
        guard linked.pools[id] != nil else {
            if document.kind == .anchor {
                install(try PoolRecord(link, anchor: document.bytes), at: now, effects: &effects)
            }
            return nil
        }
        switch try linked.pools[id]?.record.accept(document, at: now.wall) {
        case .outdated(let newer)?: return newer
        case .accepted(let kind)?:
            spread(kind, of: id, except: neighbour, effects: &effects)
            if kind != .host, kind != .ownStatement { applyTrustChange(of: id, at: now, effects: &effects) }
            maintainConnections(of: id, at: now, effects: &effects)
        case .none?, nil: break
        }
        return nil
    }

    /// Saves a changed record, and offers its documents of this kind to the neighbours.
    private func spread(
        _ kind: PoolDocument.Kind, of id: PoolLinkID, except sender: NeighbourConnectionID?,
        effects: inout [Effect]
    ) {
        guard let record = record(of: id) else { return }
        effects.append(.pool(.save(id, isUrgent: kind != .host)))
        // Of the hosts only the new entry is offered, because a pool's hosts arrive one by one.
        let changed: [OfferedPoolDocument] =
            kind == .host
            ? record.latestHost.map { [$0] } ?? [] : record.documents.filter { $0.document.kind == kind }
        for offer in PoolMessage.offers(of: changed) {
            for neighbour in sortedNeighbours where neighbour != sender {
                effects.append(.tell(neighbour, .pool(PoolMessage(id, offer))))
            }
        }
        guard kind == .ownStatement else { return }
        for connection in linked.connections(of: id, where: { $0.chain != nil }) {
            send(PoolMessage.offers(of: record.ownStatements), on: connection, effects: &effects)
        }
    }

    /// Merges a report about the contact with a pool, and forwards the result if it has changed.
    mutating func updateContact(
        _ report: PoolContact, of id: PoolLinkID, from sender: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) {
        guard linked.pools[id]?.record.contact.merge(report, at: now.wall) == true,
            let contact = record(of: id)?.contact
        else { return }
        effects.append(.pool(.save(id, isUrgent: false)))
        for neighbour in sortedNeighbours where neighbour != sender {
            effects.append(.tell(neighbour, .pool(PoolMessage(id, .contact(contact)))))
        }
    }

    // MARK: Neighbours

    func offerRecords(to neighbour: NeighbourConnectionID, effects: inout [Effect]) {
        for id in linked.pools.keys.sorted() { offerRecord(of: id, to: neighbour, effects: &effects) }
    }

    private func offerRecord(of id: PoolLinkID, to neighbour: NeighbourConnectionID, effects: inout [Effect])
    {
        guard let record = record(of: id) else { return }
        let bodies: [PoolMessage.Body] = PoolMessage.offers(of: record.documents) + [.contact(record.contact)]
        effects += bodies.map { .tell(neighbour, .pool(PoolMessage(id, $0))) }
    }

    mutating func handlePoolMessage(
        _ message: PoolMessage, from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        let id: PoolLinkID = message.link
        guard let link = linked.links[id] else { return }
        var replies: [PoolMessage.Body] = []
        switch message.body {
        case .follow: offerRecord(of: id, to: neighbour, effects: &effects)
        case .offer(let ids):
            let held = Set(record(of: id)?.documents.map(\.id) ?? [])
            let unknown: [UInt64] = ids.filter { !held.contains($0) }
            if !unknown.isEmpty { replies = [.request(unknown)] }
        case .request(let ids):
            replies = (record(of: id)?.documents ?? []).filter { ids.contains($0.id) }.flatMap(
                \.document.parts)
        case .part(let kind, let total, let offset, let bytes):
            let progress = linked.assemblers[neighbour, default: PoolDocumentAssembler()].add(
                kind, total: total, offset: offset, bytes)
            guard progress != .incomplete else { return }
            linked.assemblers[neighbour] = nil
            guard case .complete(let document) = progress else { return }
            do throws(PoolRefusal) {
                if let newer = try take(document, of: id, from: neighbour, at: now, effects: &effects) {
                    replies = [.offer([newer])]
                }
            } catch {
                effects.append(
                    .log(.info, "ignoring a neighbour's document about the pool \(link.pool): \(error)"))
            }
        case .contact(let report): updateContact(report, of: id, from: neighbour, at: now, effects: &effects)
        case .missing, .subscribe, .unsubscribe, .holds, .detours, .unknown: break
        }
        effects += replies.map { .tell(neighbour, .pool(PoolMessage(id, $0))) }
    }

    // MARK: Timers

    mutating func handlePoolDeadline(at now: Now, effects: inout [Effect]) {
        guard let deadline = linked.nextDeadline, deadline <= now.monotonic else { return }
        let isCheckDue: Bool = linked.nextCheck.map { $0 <= now.monotonic } ?? false
        if isCheckDue {
            linked.nextCheck = linked.pools.isEmpty ? nil : now.monotonic + Limits.poolCheckInterval
            chooseTrustCarriers(at: now, effects: &effects)
        }
        for id in linked.pools.keys.sorted() {
            if isCheckDue {
                linked.pools[id]?.instances.removeExpired(at: now.monotonic)
                linked.pools[id]?.allowance.forgetIdleHosts(at: now.monotonic)
                if !linked.connections(of: id, where: \.isVerified).isEmpty {
                    reportContact(with: id, at: now, effects: &effects)
                }
            }
            if isCheckDue || linked.pools[id]?.due.map({ $0 <= now.monotonic }) == true {
                maintainConnections(of: id, at: now, effects: &effects)
            }
        }
        linked.nextDeadline = (linked.pools.values.map(\.due) + [linked.nextCheck]).compactMap { $0 }.min()
    }

    mutating func reportContact(with id: PoolLinkID, at now: Now, effects: inout [Effect]) {
        guard var report = record(of: id)?.contact else { return }
        report.time = now.wall
        updateContact(report, of: id, from: nil, at: now, effects: &effects)
    }
}
