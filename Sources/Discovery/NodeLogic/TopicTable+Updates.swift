// Delivery of updates to neighbours. A neighbour that supports update IDs gets updates through `Gossip`. Any other neighbour gets
// each update in full as the update arrives.
//
// Theory of operation
//
// The topic table's first message to a new neighbour holds the checksums of the node's inventory (its stored updates). A
// neighbour that sends anything else first, or nothing, is assumed not to support IDs, and is sent all stored updates that it
// needs.
//
// With up to about 20 hosts, every neighbour is sent the updates that it needs in full. Above that, a new neighbour is sent only
// the updates that its checksums show to be missing. A new update is still pushed to the neighbours at once, unless it only
// renews known data. Such a renewal is pushed along a tree of connections, and neighbours outside the tree receive only its ID.
//
// In a large domain, all hosts store the announcements of every topic that any host subscribes to, so that any two hosts can
// compare their inventories. An update's own signature and ordering decide whether it is accepted; its ID only identifies the
// bytes.

import Identity
import Overlay
import Primitives
import SidecarProtocol

extension TopicTable {
    // MARK: New neighbours

    /// Sends the checksums of this node's stored updates to a new neighbour, if the neighbour's host name is known. Returns
    /// whether the neighbour must be sent all stored updates immediately.
    mutating func sendChecksumsOrRequireFullSync(
        to neighbour: NeighbourConnectionID, hostName host: String?, at now: Now, effects: inout [Effect]
    )
        -> Bool
    {
        guard host != nil else { return true }
        effects.append(.tell(neighbour, .overlay(.sums(makeUpdateInventory(at: now).sums))))
        guard updates.usesDigests else { return true }
        updates.silent[neighbour] = now.monotonic + Limits.hostSilenceTimeout
        return false
    }

    /// Sends all stored updates to a newly connected node, if its first message shows that it can't gossip by update ID.
    mutating func sendAllUpdatesIfNoIDSupport(
        firstMessage message: NodeMessage, from neighbour: NeighbourConnectionID, at now: Now,
        effects: inout [Effect]
    ) {
        guard updates.silent[neighbour] != nil else { return }
        if case .overlay(.sums) = message { return }
        updates.silent[neighbour] = nil
        sendFullState(to: neighbour, at: now, effects: &effects)
    }

    mutating func handleGossipDeadline(at now: Now, effects: inout [Effect]) {
        for (neighbour, due) in updates.silent where due <= now.monotonic {
            updates.silent[neighbour] = nil
            sendFullState(to: neighbour, at: now, effects: &effects)
        }
        withGossipApplyingEffects(at: now, effects: &effects) {
            $0.handleTimers(at: now.monotonic, effects: &$1)
        }
    }

    /// Adapts gossip after the number of hosts has changed. With few hosts, every neighbour is sent each update in full. With
    /// many hosts, some neighbours are sent only the ID of an update that renews known data.
    mutating func adaptGossipModeToHostCount(at now: MonotonicTime) {
        let count = store?.hostAnnouncements.count ?? 0
        let least = Limits.hostsAllConnected - (updates.usesDigests ? Limits.hostsSparedLess : 0)
        updates.gossip.setDigestsEnabled(count > least, at: now)
    }

    // MARK: Spreading updates

    /// Spreads an update to the neighbours that support update ids.
    ///
    /// - Parameters:
    ///   - isRenewal: whether the update only repeats the contents of the update that it replaces.
    ///   - isWanted: returns whether a given neighbour should receive the update.
    mutating func spreadUpdateViaGossip(
        _ id: UpdateID, _ subject: SeenUpdateIndex.GossipUpdateSubject, from sender: NeighbourConnectionID?,
        at now: Now,
        isRenewal: Bool = false, effects: inout [Effect], isWanted: (NeighbourConnectionID) -> Bool
    ) {
        addUpdateToIndex(id, subject: subject)
        withGossipApplyingEffects(at: now, effects: &effects) { gossip, actions in
            gossip.recordNewUpdate(
                id, from: sender?.number, at: now.monotonic, isRenewal: isRenewal, effects: &actions,
                wants: { isWanted(NeighbourConnectionID(number: $0)) })
        }
    }

    private mutating func addUpdateToIndex(_ id: UpdateID, subject: SeenUpdateIndex.GossipUpdateSubject) {
        if updates.isFull { rebuildUpdateIndex() }
        updates.recordSeenUpdate(id, subject: subject)
    }

    /// Reduces the index to the stored updates. Every stored update must be in the index, because this node offers the update to
    /// its neighbours, which disconnect a node that can't supply what it has offered.
    mutating func rebuildUpdateIndex() {
        updates.forgetSeenUpdates()
        for entry in store?.allEntries ?? [] {
            updates.recordSeenUpdate(
                entry.id, subject: .announcement(entry.announcement.instance, entry.announcement.topic))
        }
        for burial in store?.storedTombstones ?? [] {
            updates.recordSeenUpdate(burial.id, subject: .end(burial.tombstone.instance))
        }
    }

    /// Records those of `topics` that had no subscriber on any host until now. In a large domain, also gossips their stored
    /// announcements again.
    mutating func gossipNewlySubscribedTopics(
        _ topics: TopicBloomFilter, at now: Now, effects: inout [Effect]
    ) {
        let before = updates.listened
        guard !before.isSuperset(of: topics) else { return }
        updates.listened = before.union(topics)
        guard updates.usesDigests else { return }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topics.contains(topic), !before.contains(topic), topic != store?.hostsTopic else {
                continue
            }
            withGossipApplyingEffects(at: now, effects: &effects) {
                $0.gossipUpdateAgain(entry.id, at: now.monotonic, effects: &$1)
            }
        }
    }

    /// Handles a received update if it is a duplicate.
    ///
    /// - Returns: false if the update is new and still needs processing.
    mutating func consumeIfDuplicateUpdate(
        _ bytes: [UInt8], from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) -> Bool {
        let id = AnnouncementStore.gossipUpdateID(of: bytes)
        guard let subject = updates.subject(ofUpdate: id) else { return false }
        reportDuplicateToGossip(id, from: neighbour, at: now, effects: &effects)
        if case .announcement(let instance, _) = subject {
            sendTombstone(of: instance, to: neighbour, effects: &effects)
        }
        return true
    }

    mutating func reportDuplicateToGossip(
        _ id: UpdateID, from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        withGossipApplyingEffects(at: now, effects: &effects) {
            $0.handleDuplicate(id, from: neighbour.number, effects: &$1)
        }
    }

    /// Counts a fault against a neighbour that has sent a forged update. Applies only in large domains.
    mutating func penalizeForgedUpdate(
        from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard updates.usesDigests else { return }
        withGossipApplyingEffects(at: now, effects: &effects) {
            $0.recordForgedUpdate(from: neighbour.number, at: now.monotonic, effects: &$1)
        }
    }

    /// Sends the exit notice (tombstone) of a terminated instance to a neighbouring node that still advertises the instance. Does
    /// nothing unless that node can gossip by update ID.
    mutating func sendTombstone(
        of instance: InstanceID, to neighbour: NeighbourConnectionID, effects: inout [Effect]
    ) {
        guard updates.supportsUpdateIDs(neighbour), let burial = store?.storedTombstone(of: instance) else {
            return
        }
        sendTombstone(to: neighbour, burial, effects: &effects)
    }

    // MARK: Gossip messages from neighbours

    mutating func handleGossipControlMessage(
        _ message: GossipControlMessage, from neighbour: NeighbourConnectionID, at now: Now,
        effects: inout [Effect]
    ) {
        switch message {
        case .sums(let sums):
            if updates.supportsUpdateIDs(neighbour) {
                answerInventoryChecksums(sums, from: neighbour, at: now, effects: &effects)
            } else {
                addGossipPeerAndSync(neighbour, inventoryChecksums: sums, at: now, effects: &effects)
            }
        case .holds(let ids, let parts):
            guard consumeInventoryComparisonQuota(neighbour, at: now, effects: &effects) else { return }
            let (missing, surplus) = makeUpdateInventory(at: now).missingAndSurplusIDs(
                comparedWith: ids, inPartsMask: parts)
            advertiseUpdateIDs(surplus, to: neighbour, effects: &effects)
            for id in missing {
                guard case .announcement(let instance, _)? = updates.subject(ofUpdate: id) else { continue }
                sendTombstone(of: instance, to: neighbour, effects: &effects)
            }
            forwardToGossipStateMachine(
                .have(missing.filter { updates.subject(ofUpdate: $0) == nil }), from: neighbour, at: now,
                effects: &effects)
        case .have(let ids):
            // Drop the IDs of updates that this node has already seen, but that the `Gossip` state machine has forgotten.
            // `Gossip` would otherwise treat those updates as missing.
            let open = ids.filter { updates.subject(ofUpdate: $0) == nil || updates.gossip.isUpdateKnown($0) }
            forwardToGossipStateMachine(.have(open), from: neighbour, at: now, effects: &effects)
        case .want(let ids):
            for _ in ids where neighbours[neighbour]?.asked.tryTakeToken(at: now.monotonic) != true {
                return withGossipApplyingEffects(at: now, effects: &effects) {
                    $0.recordRateLimitViolation(by: neighbour.number, at: now.monotonic, effects: &$1)
                }
            }
            forwardToGossipStateMachine(message, from: neighbour, at: now, effects: &effects)
        case .lack, .slower, .later:
            forwardToGossipStateMachine(message, from: neighbour, at: now, effects: &effects)
        }
    }

    private mutating func forwardToGossipStateMachine(
        _ message: GossipControlMessage, from neighbour: NeighbourConnectionID, at now: Now,
        effects: inout [Effect]
    ) {
        withGossipApplyingEffects(at: now, effects: &effects) {
            $0.handleMessage(message, from: neighbour.number, at: now.monotonic, effects: &$1)
        }
    }

    /// Starts gossiping with a neighbouring node, and sends the updates that the neighbour lacks. `sums` holds the neighbour's
    /// first checksums of its stored updates; sending them shows that it can gossip by update ID.
    private mutating func addGossipPeerAndSync(
        _ neighbour: NeighbourConnectionID, inventoryChecksums sums: [UInt64], at now: Now,
        effects: inout [Effect]
    ) {
        let wasTold = updates.silent.removeValue(forKey: neighbour) == nil
        var none: [Gossip.Effect] = []
        // Discard the messages that `addNeighbour` wants to send, because this node has already sent the checksums of its stored
        // updates.
        let isTaken = updates.gossip.addNeighbour(neighbour.number, at: now.monotonic, effects: &none)
        guard !wasTold else { return }
        guard isTaken else { return sendFullState(to: neighbour, at: now, effects: &effects) }
        let inventory = makeUpdateInventory(at: now)
        // Each checksum covers one bucket of updates, and 0 means that the neighbour's bucket is empty. Send this node's updates
        // from such buckets without waiting for a request.
        let empty = Set(sums.indices.filter { sums[$0] == 0 })
        for entry in announcementsStoredByAllHosts(at: now)
        where empty.contains(GossipUpdateInventory.bucketIndex(of: entry.id)) {
            sendToNeighbour(neighbour, entry, at: now, effects: &effects)
        }
        let others = sums.indices.map { empty.contains($0) ? inventory.sums[$0] : sums[$0] }
        if let answer = inventory.replyListingIDsOfDifferingParts(peerChecksums: others) {
            effects.append(.tell(neighbour, .overlay(answer)))
        }
        advertiseUpdateIDs((store?.storedTombstones ?? []).map(\.id), to: neighbour, effects: &effects)
    }

    private mutating func answerInventoryChecksums(
        _ sums: [UInt64], from neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) {
        guard updates.usesDigests, consumeInventoryComparisonQuota(neighbour, at: now, effects: &effects),
            let answer = makeUpdateInventory(at: now).replyListingIDsOfDifferingParts(peerChecksums: sums)
        else { return }
        effects.append(.tell(neighbour, .overlay(answer)))
    }

    /// Returns whether the neighbour is within its rate limit for inventory comparisons, each of which scans all stored updates.
    private mutating func consumeInventoryComparisonQuota(
        _ neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    )
        -> Bool
    {
        if neighbours[neighbour]?.compared.tryTakeToken(at: now.monotonic) == true { return true }
        withGossipApplyingEffects(at: now, effects: &effects) {
            $0.recordRateLimitViolation(by: neighbour.number, at: now.monotonic, effects: &$1)
        }
        return false
    }

    private func advertiseUpdateIDs(
        _ ids: [UpdateID], to neighbour: NeighbourConnectionID, effects: inout [Effect]
    ) {
        for start in stride(from: 0, to: ids.count, by: Limits.gossipIDsInMessage) {
            let some = ids[start..<min(start + Limits.gossipIDsInMessage, ids.count)]
            effects.append(.tell(neighbour, .overlay(.have(Array(some)))))
        }
    }

    // MARK: Inventory of stored updates

    private func announcementsStoredByAllHosts(at now: Now) -> [AnnouncementStore.Entry] {
        (store?.allEntries ?? []).filter { entry in
            let topic = entry.announcement.topic
            return now.monotonic < entry.expires
                && (topic == store?.hostsTopic || updates.listened.contains(topic))
        }
    }

    private func makeUpdateInventory(at now: Now) -> GossipUpdateInventory {
        GossipUpdateInventory(announcementsStoredByAllHosts(at: now).lazy.map(\.id))
    }

    // MARK: Applying gossip effects

    mutating func withGossipApplyingEffects(
        at now: Now, effects: inout [Effect], _ body: (inout Gossip, inout [Gossip.Effect]) -> Void
    ) {
        var actions: [Gossip.Effect] = []
        body(&updates.gossip, &actions)
        var lacking: [UInt64: [UpdateID]] = [:]
        for action in actions {
            switch action {
            case .push(let id, let link):
                if !pushUpdate(id, to: NeighbourConnectionID(number: link), at: now, effects: &effects) {
                    lacking[link, default: []].append(id)
                }
            case .say(let message, let link):
                effects.append(.tell(NeighbourConnectionID(number: link), .overlay(message)))
            case .compare(let link):
                updates.listened = topicsSubscribedByAnyHost(at: now.monotonic)
                effects.append(
                    .tell(
                        NeighbourConnectionID(number: link),
                        .overlay(.sums(makeUpdateInventory(at: now).sums))))
            case .replace(let link, let fault):
                effects.append(.replace(NeighbourConnectionID(number: link), because: fault.rawValue))
            }
        }
        for (link, ids) in lacking.sorted(by: { $0.key < $1.key }) {
            effects.append(.tell(NeighbourConnectionID(number: link), .overlay(.lack(ids))))
        }
    }

    /// Sends an update to a neighbour. If the update is no longer stored, returns false and sends the update that replaced it, if any.
    private mutating func pushUpdate(
        _ id: UpdateID, to neighbour: NeighbourConnectionID, at now: Now, effects: inout [Effect]
    ) -> Bool {
        switch updates.subject(ofUpdate: id) {
        case .announcement(let instance, let topic)?:
            if let entry = store?.entry(instance, on: topic), now.monotonic < entry.expires {
                sendToNeighbour(neighbour, entry, at: now, effects: &effects)
                return entry.id == id
            }
            sendTombstone(of: instance, to: neighbour, effects: &effects)
            return false
        case .end(let instance)?:
            guard let burial = store?.storedTombstone(of: instance) else { return false }
            sendTombstone(to: neighbour, burial, effects: &effects)
            return burial.id == id
        case nil: return false
        }
    }
}
