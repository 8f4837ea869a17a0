// Keeps the records of linked pools, and spreads them among this pool's hosts.
//
// Theory of operation
//
//   The local policy lists the links. Every host stores a `PoolRecord` for each of them, which it gets from its disk, from its neighbours
//   or from the other pool. A document that changes a record is offered to all neighbours, and to the sidecars that follow the link.
//
//   Only a few hosts are connected to a linked pool: those whose sidecars call it, and the first three in the link's ranking. So a
//   host's cost depends on its pool's links and its own subscriptions, and not on the number of pools.
//
//   Files: TopicTable+PoolConnections and TopicTable+PoolMessages (the other pool's nodes), TopicTable+PoolServices (sidecars,
//   subscriptions and announcements).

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
        linked.offers[id] = nil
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
        guard let own = live.first(where: \.isOwn)?.issuerKeyID else { return }
        for id in linked.pools.keys.sorted() {
            let rank: UInt64 = PoolDialler.rank(own, id.bytes)
            let carries: Bool =
                live.count { PoolDialler.rank($0.issuerKeyID, id.bytes) < rank } < Limits.poolTrustCarriers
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
        for entry in store?.hostAnnouncements ?? [] where linked.pools.count == 1 {
            offerHostToPools(entry, effects: &effects)
        }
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
    mutating func take(
        _ document: PoolDocument, of id: PoolLinkID, from neighbour: NeighbourConnectionID?, at now: Now,
        effects: inout [Effect]
    ) throws(PoolRefusal) -> PoolRecord.Change {
        guard let link = linked.links[id] else { return .none }
        guard let change = try linked.pools[id]?.record.accept(document, at: now.wall) else {
            guard document.kind == .anchor else { return .none }
            install(try PoolRecord(link, anchor: document.bytes), at: now, effects: &effects)
            return .accepted(.anchor)
        }
        guard case .accepted(let kind) = change else { return change }
        switch kind {
        case .host: scheduleOfferOfLatestHost(of: id, at: now.monotonic, effects: &effects)
        case .ownStatement:
            // The statement may be the one that was missing between the log and this host's roster.
            if let bundle { _ = linked.pools[id]?.record.follow(ownBundle: bundle) }
            spread(kind, of: id, except: neighbour, effects: &effects)
        default:
            spread(kind, of: id, except: neighbour, effects: &effects)
            applyTrustChange(of: id, at: now, effects: &effects)
        }
        maintainConnections(of: id, at: now, effects: &effects)
        return change
    }

    private mutating func scheduleOfferOfLatestHost(
        of id: PoolLinkID, at now: MonotonicTime, effects: inout [Effect]
    ) {
        guard let host = record(of: id)?.latestHost else { return }
        linked.pools[id]?.newHosts.append(host.id)
        effects.append(.pool(.save(id, isUrgent: false)))
        guard linked.pools[id]?.hostOfferDue == nil else { return }
        linked.pools[id]?.hostOfferDue = now + Limits.poolHostOfferDelay
        linked.wake(at: now + Limits.poolHostOfferDelay)
    }

    private mutating func offerNewHosts(of id: PoolLinkID, effects: inout [Effect]) {
        guard let pool = linked.pools[id] else { return }
        linked.pools[id]?.newHosts = []
        linked.pools[id]?.hostOfferDue = nil
        let current = Set(pool.record.hosts.values.map(\.offered.id))
        for ids in Self.split(pool.newHosts.filter(current.contains)) {
            effects += sortedNeighbours.map { .tell($0, .pool(PoolMessage(id, .offer(ids)))) }
        }
    }

    /// Splits a list of IDs into those of single messages.
    private static func split(_ ids: [UInt64]) -> [[UInt64]] {
        stride(from: 0, to: ids.count, by: Limits.poolOffersInMessage).map {
            Array(ids[$0...].prefix(Limits.poolOffersInMessage))
        }
    }

    /// Saves a changed record, and offers its documents of this kind to the neighbours.
    private func spread(
        _ kind: PoolDocument.Kind, of id: PoolLinkID, except sender: NeighbourConnectionID?,
        effects: inout [Effect]
    ) {
        guard let record = record(of: id) else { return }
        effects.append(.pool(.save(id, isUrgent: true)))
        for offer in PoolMessage.offers(of: record.documents.filter { $0.document.kind == kind }) {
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
            let missing: [UInt64] = record(of: id)?.missingDocuments(among: ids) ?? ids
            guard !missing.isEmpty else { return }
            linked.offers[id, default: NeighbourOfferQueue()].add(missing, from: neighbour)
            requestNextDocuments(of: id, at: now.monotonic, effects: &effects)
        case .missing:
            linked.offers[id]?.finishRequest(to: neighbour)
            requestNextDocuments(of: id, at: now.monotonic, effects: &effects)
        case .request(let ids):
            let wanted: [PoolDocument] = (record(of: id)?.documents ?? []).filter { ids.contains($0.id) }.map(
                \.document)
            replies = wanted.flatMap(\.parts) + [.missing]
            // A host without the anchor had no record in which to keep the report that came with the offer.
            if wanted.first?.kind == .anchor, let contact = record(of: id)?.contact {
                replies.append(.contact(contact))
            }
        case .part(let kind, let total, let offset, let bytes):
            let progress = linked.assemblers[neighbour, default: PoolDocumentAssembler()].add(
                kind, total: total, offset: offset, bytes)
            guard progress != .incomplete else { return }
            linked.assemblers[neighbour] = nil
            guard case .complete(let document) = progress else { return }
            do throws(PoolRefusal) {
                if case .outdated(let newer) = try take(
                    document, of: id, from: neighbour, at: now, effects: &effects)
                {
                    replies = [.offer([newer])]
                }
            } catch {
                effects.append(
                    .log(.info, "ignoring a neighbour's document about the pool \(link.pool): \(error)"))
            }
        case .contact(let report): updateContact(report, of: id, from: neighbour, at: now, effects: &effects)
        case .subscribe, .unsubscribe, .holds, .detours, .unknown: break
        }
        effects += replies.map { .tell(neighbour, .pool(PoolMessage(id, $0))) }
    }

    private mutating func requestNextDocuments(
        of id: PoolLinkID, at now: MonotonicTime, effects: inout [Effect]
    ) {
        guard var queue = linked.offers.removeValue(forKey: id) else { return }
        let request = queue.nextRequest(at: now) { neighbour, ids in
            neighbours[neighbour] == nil ? [] : record(of: id)?.missingDocuments(among: ids) ?? ids
        }
        if queue.due != nil { linked.offers[id] = queue }
        linked.wake(at: queue.due)
        guard let request else { return }
        effects += Self.split(request.ids).map {
            .tell(request.neighbour, .pool(PoolMessage(id, .request($0))))
        }
    }

    // MARK: Timers

    mutating func handlePoolDeadline(at now: Now, effects: inout [Effect]) {
        guard let deadline = linked.nextDeadline, deadline <= now.monotonic else { return }
        func isDue(_ time: MonotonicTime?) -> Bool { time.map { $0 <= now.monotonic } == true }
        if isDue(linked.nextCheck) { checkLinks(at: now, effects: &effects) }
        for id in linked.pools.filter({ isDue($0.value.due) }).keys.sorted() {
            maintainConnections(of: id, at: now, effects: &effects)
        }
        for id in linked.pools.filter({ isDue($0.value.hostOfferDue) }).keys.sorted() {
            offerNewHosts(of: id, effects: &effects)
        }
        for id in linked.offers.filter({ isDue($0.value.due) }).keys.sorted() {
            requestNextDocuments(of: id, at: now.monotonic, effects: &effects)
        }
        let timers: [MonotonicTime?] =
            linked.pools.values.map { .earlier($0.due, $0.hostOfferDue) } + linked.offers.values.map(\.due)
        linked.nextDeadline = timers.reduce(linked.nextCheck) { .earlier($0, $1) }
        announceForeignTopicsIfDue(at: now.monotonic, effects: &effects)
    }

    private mutating func checkLinks(at now: Now, effects: inout [Effect]) {
        linked.nextCheck = linked.pools.isEmpty ? nil : now.monotonic + Limits.poolCheckInterval
        chooseTrustCarriers(at: now, effects: &effects)
        forgetUnannouncedHosts()
        forgetUnusedForeignTopics(at: now.monotonic, effects: &effects)
        for id in linked.pools.keys.sorted() {
            linked.pools[id]?.instances.removeExpired(at: now.monotonic)
            linked.pools[id]?.allowance.forgetIdlePayers(at: now.monotonic)
            if isConnected(over: id) { reportContact(with: id, at: now, effects: &effects) }
            maintainConnections(of: id, at: now, effects: &effects)
        }
    }

    mutating func reportContact(with id: PoolLinkID, at now: Now, effects: inout [Effect]) {
        guard var report = record(of: id)?.contact else { return }
        report.time = now.wall
        updateContact(report, of: id, from: nil, at: now, effects: &effects)
    }
}
