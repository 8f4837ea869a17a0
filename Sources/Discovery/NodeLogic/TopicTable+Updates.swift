// How updates reach neighbours: by `Gossip` if they support update ids, and else in full as they come.
//
// Theory of operation
//
//   sums of what is held ──▶ a neighbour that has come; it is the first that a node says
//                            one that says anything else first, or nothing, knows no ids and is told everything
//
//   Up to some 20 hosts everybody is told everything. Beyond, a neighbour that has come is sent what it lacks by those
//   sums, and each update goes along a tree of links; the others hear its id.
//
//   There all hosts hold what any host listens to, so that two of them can compare it. What is held is judged by its
//   own signature and order: an id only says which bytes are meant.

import Identity
import Overlay
import Primitives
import SidecarProtocol

extension TopicTable {
    // MARK: Neighbours that come

    /// - Returns: whether it is to be told everything at once.
    mutating func beginUpdates(_ neighbour: Neighbour, _ host: String?, at now: Now, effects: inout [Effect])
        -> Bool
    {
        guard host != nil else { return true }
        effects.append(.tell(neighbour, .overlay(.sums(inventory(at: now).sums))))
        guard updates.isSparing else { return true }
        updates.silent[neighbour] = now.monotonic + Limits.hostSilenceTimeout
        return false
    }

    /// A neighbour's first message shows whether it supports update ids.
    mutating func heardFirst(
        _ message: NodeMessage, _ neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        guard updates.silent[neighbour] != nil else { return }
        if case .overlay(.sums) = message { return }
        updates.silent[neighbour] = nil
        tellEverything(to: neighbour, at: now, effects: &effects)
    }

    mutating func updateDeadline(at now: Now, effects: inout [Effect]) {
        for (neighbour, due) in updates.silent where due <= now.monotonic {
            updates.silent[neighbour] = nil
            tellEverything(to: neighbour, at: now, effects: &effects)
        }
        act(at: now, effects: &effects) { $0.passTime(to: now.monotonic, effects: &$1) }
    }

    /// Hosts have come, or gone.
    mutating func reviewSize(at now: MonotonicTime) {
        let count = store?.hostAnnouncements.count ?? 0
        let least = Limits.hostsAllConnected - (updates.isSparing ? Limits.hostsSparedLess : 0)
        updates.gossip.spare(count > least, at: now)
    }

    // MARK: Updates

    /// Spreads an update to the neighbours that support ids.
    ///
    /// - Parameters:
    ///   - isRenewal: the update only repeats the one that it replaces.
    ///   - isWanted: whether a neighbour is to have it.
    mutating func spread(
        _ id: UpdateID, _ subject: UpdateIndex.Subject, from sender: Neighbour?, at now: Now,
        isRenewal: Bool = false, effects: inout [Effect], isWanted: (Neighbour) -> Bool
    ) {
        note(id, subject)
        act(at: now, effects: &effects) { gossip, actions in
            gossip.learned(
                id, from: sender?.number, at: now.monotonic, isRenewal: isRenewal, effects: &actions,
                wants: { isWanted(Neighbour(number: $0)) })
        }
    }

    private mutating func note(_ id: UpdateID, _ subject: UpdateIndex.Subject) {
        updates.note(id, subject) {
            (store?.allEntries ?? []).map {
                ($0.id, .announcement($0.announcement.instance, $0.announcement.topic))
            } + (store?.burials ?? []).map { ($0.id, .end($0.tombstone.instance)) }
        }
    }

    /// Spreads the announcements on topics that had no listener, now that a host listens.
    mutating func spreadAgain(_ topics: HostTopics, at now: Now, effects: inout [Effect]) {
        let before = updates.listened
        guard !before.isSuperset(of: topics) else { return }
        updates.listened = before.union(topics)
        guard updates.isSparing else { return }
        for entry in store?.allEntries ?? [] where now.monotonic < entry.expires {
            let topic = entry.announcement.topic
            guard topics.contains(topic), !before.contains(topic), topic != store?.hostsTopic else {
                continue
            }
            act(at: now, effects: &effects) {
                $0.tellAgain(entry.id, at: now.monotonic, effects: &$1)
            }
        }
    }

    /// Something has come that is known already.
    ///
    /// - Returns: false where it isn't, and has to be looked at.
    mutating func isRepeated(
        _ bytes: [UInt8], from neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) -> Bool {
        let id = AnnouncementStore.updateID(of: bytes)
        guard let subject = updates.subject(id) else { return false }
        repeated(id, from: neighbour, at: now, effects: &effects)
        if case .announcement(let instance, _) = subject {
            tellEnd(of: instance, to: neighbour, effects: &effects)
        }
        return true
    }

    mutating func repeated(
        _ id: UpdateID, from neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        act(at: now, effects: &effects) { $0.repeated(id, from: neighbour.number, effects: &$1) }
    }

    /// The neighbour has sent a forgery.
    mutating func forged(_ neighbour: Neighbour, at now: Now, effects: inout [Effect]) {
        guard updates.isSparing else { return }
        act(at: now, effects: &effects) {
            $0.refused(from: neighbour.number, at: now.monotonic, effects: &$1)
        }
    }

    /// Sends the tombstone to a neighbour that supports ids and still announces an ended instance.
    mutating func tellEnd(of instance: InstanceID, to neighbour: Neighbour, effects: inout [Effect]) {
        guard updates.knowsIDs(neighbour), let burial = store?.burial(of: instance) else { return }
        tell(neighbour, burial, effects: &effects)
    }

    // MARK: Neighbours' gossip

    mutating func heard(
        _ message: OverlayMessage, _ neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        switch message {
        case .sums(let sums):
            if updates.knowsIDs(neighbour) {
                compare(sums, neighbour, at: now, effects: &effects)
            } else {
                meet(neighbour, sums, at: now, effects: &effects)
            }
        case .holds(let ids, let parts):
            guard mayCompare(neighbour, at: now, effects: &effects) else { return }
            let (missing, surplus) = inventory(at: now).difference(from: ids, parts: parts)
            name(surplus, to: neighbour, effects: &effects)
            for id in missing {
                guard case .announcement(let instance, _)? = updates.subject(id) else { continue }
                tellEnd(of: instance, to: neighbour, effects: &effects)
            }
            hear(.have(missing.filter { updates.subject($0) == nil }), neighbour, at: now, effects: &effects)
        case .have(let ids):
            // An update that is known, but no longer new, isn't missing.
            let open = ids.filter { updates.subject($0) == nil || updates.gossip.isKnown($0) }
            hear(.have(open), neighbour, at: now, effects: &effects)
        case .want(let ids):
            for _ in ids where neighbours[neighbour]?.asked.take(at: now.monotonic) != true {
                return act(at: now, effects: &effects) {
                    $0.flooded(by: neighbour.number, at: now.monotonic, effects: &$1)
                }
            }
            hear(message, neighbour, at: now, effects: &effects)
        case .lack, .slower, .later: hear(message, neighbour, at: now, effects: &effects)
        }
    }

    private mutating func hear(
        _ message: OverlayMessage, _ neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        act(at: now, effects: &effects) {
            $0.heard(message, from: neighbour.number, at: now.monotonic, effects: &$1)
        }
    }

    /// The neighbour supports update ids, and has sent the sums of what it holds.
    private mutating func meet(
        _ neighbour: Neighbour, _ sums: [UInt64], at now: Now, effects: inout [Effect]
    ) {
        let wasTold = updates.silent.removeValue(forKey: neighbour) == nil
        var none: [Gossip.Effect] = []
        // The own sums have gone out before.
        let isTaken = updates.gossip.came(neighbour.number, at: now.monotonic, effects: &none)
        guard !wasTold else { return }
        guard isTaken else { return tellEverything(to: neighbour, at: now, effects: &effects) }
        let inventory = inventory(at: now)
        // The neighbour has nothing of these parts, so it needn't request them by id.
        let empty = Set(sums.indices.filter { sums[$0] == 0 })
        for entry in heldByAll(at: now) where empty.contains(Inventory.part(of: entry.id)) {
            tell(neighbour, entry, at: now, effects: &effects)
        }
        let others = sums.indices.map { empty.contains($0) ? inventory.sums[$0] : sums[$0] }
        if let answer = inventory.answer(to: others) { effects.append(.tell(neighbour, .overlay(answer))) }
        name((store?.burials ?? []).map(\.id), to: neighbour, effects: &effects)
    }

    private mutating func compare(
        _ sums: [UInt64], _ neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) {
        guard updates.isSparing, mayCompare(neighbour, at: now, effects: &effects),
            let answer = inventory(at: now).answer(to: sums)
        else { return }
        effects.append(.tell(neighbour, .overlay(answer)))
    }

    /// Rate-limited, since a comparison scans everything that is held.
    private mutating func mayCompare(_ neighbour: Neighbour, at now: Now, effects: inout [Effect]) -> Bool {
        if neighbours[neighbour]?.compared.take(at: now.monotonic) == true { return true }
        act(at: now, effects: &effects) {
            $0.flooded(by: neighbour.number, at: now.monotonic, effects: &$1)
        }
        return false
    }

    private func name(_ ids: [UpdateID], to neighbour: Neighbour, effects: inout [Effect]) {
        for start in stride(from: 0, to: ids.count, by: Limits.gossipIDsInMessage) {
            let some = ids[start..<min(start + Limits.gossipIDsInMessage, ids.count)]
            effects.append(.tell(neighbour, .overlay(.have(Array(some)))))
        }
    }

    // MARK: What is held

    private func heldByAll(at now: Now) -> [AnnouncementStore.Entry] {
        (store?.allEntries ?? []).filter { entry in
            let topic = entry.announcement.topic
            return now.monotonic < entry.expires
                && (topic == store?.hostsTopic || updates.listened.contains(topic))
        }
    }

    private func inventory(at now: Now) -> Inventory { Inventory(heldByAll(at: now).lazy.map(\.id)) }

    // MARK: Effects

    mutating func act(
        at now: Now, effects: inout [Effect], _ body: (inout Gossip, inout [Gossip.Effect]) -> Void
    ) {
        var actions: [Gossip.Effect] = []
        body(&updates.gossip, &actions)
        var lacking: [UInt64: [UpdateID]] = [:]
        for action in actions {
            switch action {
            case .push(let id, let link):
                if !push(id, to: Neighbour(number: link), at: now, effects: &effects) {
                    lacking[link, default: []].append(id)
                }
            case .say(let message, let link):
                effects.append(.tell(Neighbour(number: link), .overlay(message)))
            case .compare(let link):
                updates.listened = listenedByAll(at: now.monotonic)
                effects.append(.tell(Neighbour(number: link), .overlay(.sums(inventory(at: now).sums))))
            case .replace(let link, let fault):
                effects.append(.replace(Neighbour(number: link), because: fault.rawValue))
            }
        }
        for (link, ids) in lacking.sorted(by: { $0.key < $1.key }) {
            effects.append(.tell(Neighbour(number: link), .overlay(.lack(ids))))
        }
    }

    /// - Returns: false where the update is gone; its successor is sent in its place.
    private mutating func push(
        _ id: UpdateID, to neighbour: Neighbour, at now: Now, effects: inout [Effect]
    ) -> Bool {
        switch updates.subject(id) {
        case .announcement(let instance, let topic)?:
            if let entry = store?.entry(instance, on: topic), now.monotonic < entry.expires {
                tell(neighbour, entry, at: now, effects: &effects)
                return entry.id == id
            }
            tellEnd(of: instance, to: neighbour, effects: &effects)
            return false
        case .end(let instance)?:
            guard let burial = store?.burial(of: instance) else { return false }
            tell(neighbour, burial, effects: &effects)
            return burial.id == id
        case nil: return false
        }
    }
}
