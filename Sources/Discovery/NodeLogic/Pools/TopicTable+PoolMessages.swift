// The messages on a connection with a node of a linked pool, and the documents that describe this pool to that node.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension TopicTable {
    // MARK: This pool's documents

    /// The documents that describe this pool to a linked pool, in the order in which they can be verified.
    private func ownDocuments(for record: PoolRecord) -> [OfferedPoolDocument] {
        record.ownStatements + signedPolicies.map(OfferedPoolDocument.init)
            + linked.ownHosts.keys.sorted().compactMap { linked.ownHosts[$0]?.offered }
    }

    /// Offers this pool's documents to a verified peer, and tells it which of its pool's policies this host holds.
    mutating func introducePool(on id: PoolConnectionID, at now: Now, effects: inout [Effect]) {
        guard let link = linked.connections[id]?.link, let record = record(of: link) else { return }
        let documents: [OfferedPoolDocument] = ownDocuments(for: record)
        spend(documents.count / 8, on: id, at: now)
        send(
            PoolMessage.offers(of: documents) + [.holds(PoolPolicyReceipt(of: record.trust.policies))],
            on: id,
            effects: &effects)
    }

    func offerToAllPools(_ documents: [OfferedPoolDocument], effects: inout [Effect]) {
        for id in linked.connections.filter({ $0.value.isVerified && $0.value.isFollowing }).keys.sorted() {
            send(PoolMessage.offers(of: documents), on: id, effects: &effects)
        }
    }

    /// Records the announcement of a host of this pool, and offers it to the linked pools if it has a new address or issuer.
    mutating func offerHostToPools(_ entry: AnnouncementStore.Entry, effects: inout [Effect]) {
        guard !linked.pools.isEmpty,
            let chain = store?.certificateChain(leafHash: entry.announcement.certificateHash)?.verified.chain,
            let host = ForeignHost(entry.announcement, bytes: entry.bytes, chain: chain),
            linked.ownHosts[host.name].map(host.isNewer) ?? true,
            linked.ownHosts.updateValue(host, forKey: host.name)?.offered.id != host.offered.id
        else { return }
        offerToAllPools([host.offered], effects: &effects)
    }

    /// Stops offering the hosts whose announcements have expired.
    mutating func forgetUnannouncedHosts() {
        let announced = Set(
            (linked.pools.isEmpty ? [] : store?.hostAnnouncements ?? []).map(\.announcement.identity.subject))
        linked.ownHosts = linked.ownHosts.filter { announced.contains(.host($0.key)) }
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
            guard hasBudget(id, at: now) else { throw PoolRefusal("too many messages") }
            spend(PoolAllowance.Cost.message, on: id, at: now)
            switch message.body {
            case .follow:
                linked.connections[id]?.isFollowing = true
                if connection.isVerified { introducePool(on: id, at: now, effects: &effects) }
            case .offer(let ids):
                let unknown: [UInt64] = record.missingDocuments(among: ids)
                if !unknown.isEmpty { send([.request(unknown)], on: id, effects: &effects) }
            case .request(let ids):
                let available: [OfferedPoolDocument] =
                    connection.isVerified ? ownDocuments(for: record) : record.ownStatements
                let parts: [PoolMessage.Body] = available.filter { ids.contains($0.id) }.flatMap(
                    \.document.parts)
                spend(parts.count + available.count / 8, on: id, at: now)
                send(parts, on: id, effects: &effects)
            case .part(let kind, let total, let offset, let bytes):
                guard
                    let progress = linked.connections[id]?.assembler.add(
                        kind, total: total, offset: offset, bytes)
                else { return }
                try handle(progress, on: id, at: now, effects: &effects)
            case .subscribe(let name): addSubscription(to: name, on: id, at: now, effects: &effects)
            case .unsubscribe(let name): endSubscription(to: name, on: id)
            case .holds(let stated):
                let receipt: PoolPolicyReceipt = stated.limited(toEpoch: signedPolicy?.head.epoch ?? 0)
                guard connection.isVerified,
                    receipt != record.contact.receipt, receipt.epoch >= record.contact.receipt.epoch
                else { return }
                spend(PoolAllowance.Cost.newContact, on: id, at: now)
                var report: PoolContact = record.contact
                (report.receipt, report.confirmedAt) = (receipt, now.wall)
                updateContact(report, of: connection.link, from: nil, at: now, effects: &effects)
            case .missing, .contact, .detours, .unknown: break
            }
        } catch {
            effects.append(.log(.warning, "closing a connection with the pool \(record.link.pool): \(error)"))
            removeConnection(id, because: "\(error)", at: now, effects: &effects)
        }
    }

    func hasBudget(_ id: PoolConnectionID, at now: Now) -> Bool {
        linked.connections[id].flatMap {
            linked.pools[$0.link]?.allowance.hasBudget($0.payer, at: now.monotonic)
        } == true
    }

    mutating func spend(_ cost: Int, on id: PoolConnectionID, at now: Now) {
        guard let connection = linked.connections[id] else { return }
        linked.pools[connection.link]?.allowance.spend(cost, by: connection.payer, at: now.monotonic)
    }

    private mutating func handle(
        _ progress: PoolDocumentAssembler.Progress, on id: PoolConnectionID, at now: Now,
        effects: inout [Effect]
    ) throws(PoolRefusal) {
        guard let connection = linked.connections[id], let name = linked.links[connection.link]?.pool else {
            return
        }
        let document: PoolDocument
        switch progress {
        case .incomplete: return
        case .outOfOrder: throw PoolRefusal("the parts of a document are out of order")
        case .tooLarge(.policy) where connection.isVerified:
            guard let notice = record(of: connection.link)?.trust.oversizedPolicyNotice else { return }
            document = notice
        case .tooLarge: throw PoolRefusal("a document is too large")
        case .complete(let whole):
            // Only this pool's own hosts may say what this pool has signed or seen.
            guard [.statement, .policy, .host, .instance, .tombstone].contains(whole.kind) else {
                throw PoolRefusal("an unexpected document")
            }
            guard connection.isVerified || whole.kind == .statement else { return }
            document = whole
        }
        var cost: Int = PoolAllowance.Cost.message + document.bytes.count / 1_024
        let isAboutInstance: Bool = document.kind == .instance || document.kind == .tombstone
        do throws(PoolRefusal) {
            if isAboutInstance {
                try learnOfInstance(document, in: connection.link, at: now, effects: &effects)
            } else if case .accepted(let kind) = try take(
                document, of: connection.link, from: nil, at: now, effects: &effects)
            {
                cost += kind == .policy ? PoolAllowance.Cost.newPolicy : PoolAllowance.Cost.newHost
            }
        } catch {
            // An honest host can also send what this host refuses, such as an instance that has just been revoked.
            cost += PoolAllowance.Cost.refusedDocument
            if isAboutInstance { linked.pools[connection.link]?.hasRefusedInstances = true }
            effects.append(.log(.info, "ignoring a document of the pool \(name): \(error)"))
        }
        linked.pools[connection.link]?.allowance.spend(cost, by: connection.payer, at: now.monotonic)
    }
}
