// The exchange of updates between an OverlayWorld's nodes, honest and hostile.

import Overlay
import Primitives

extension OverlayWorld {
    /// Publishes a node's update about a subject.
    ///
    /// - Returns: the item's index in `items`.
    @discardableResult
    package mutating func publish(_ subject: Int, by index: Int, isEnd: Bool = false) -> Int {
        let last = items.last { $0.subject == subject && $0.isGenuine && $0.domain == nodes[index].domain }
        items.append(
            OverlayItem(
                subject: subject, order: (last?.order ?? 0) + 1, isEnd: isEnd, isGenuine: true,
                domain: nodes[index].domain, begin: now))
        learn(items.count - 1, from: nil, at: UInt32(index))
        return items.count - 1
    }

    static func id(of item: Int) -> UpdateID { (UInt64(item) + 1) &* 0x9E37_79B9_7F4A_7C15 }

    private func item(_ id: UpdateID) -> Int? {
        // The inverse of the factor, so that no table is needed.
        let item = id &* 0xF1DE_83E1_9937_733D &- 1
        return item < UInt64(items.count) ? Int(item) : nil
    }

    mutating func arrive(_ item: Int, from: UInt32, to: UInt32) {
        guard isOpen(from, to) else { return }
        let place = Int(to)
        nodes[place].receivedBytes += UInt32(settings.itemBytes)
        let updates = items[item]
        guard updates.isGenuine, updates.domain == nodes[place].domain else {
            return act(to) { $0.gossip.recordForgedUpdate(from: UInt64(from), at: $1, effects: &$2) }
        }
        let known = nodes[place].held[updates.subject]
        guard known == 0 || items[Int(known - 1)].order < updates.order else {
            return act(to) { $0.gossip.handleDuplicate(Self.id(of: item), from: UInt64(from), effects: &$2) }
        }
        learn(item, from: from, at: to)
    }

    /// Takes an item that is verified, and new to this node.
    private mutating func learn(_ item: Int, from sender: UInt32?, at index: UInt32) {
        let place = Int(index)
        let updates = items[item]
        if nodes[place].isHonest {
            items[item].arrivals[min(Int(now - updates.begin) / 100, OverlayItem.tenths - 1)] += 1
        }
        nodes[place].held[updates.subject] = UInt32(item + 1)
        switch nodes[place].conduct {
        case .withholds where sender != nil:
            // The node tells all its neighbours that it has the item.
            for other in nodes[place].views.linked {
                say(.have([Self.id(of: item)]), from: index, to: UInt32(other))
            }
            return
        case .replays: replay(updates.subject, from: index)
        case .forges: forge(updates.subject, from: index)
        case .withholds, .delays, .honest: break
        }
        for other in nodes[place].plain where other != sender { send(item, from: index, to: other) }
        guard nodes[place].release != .former else { return }
        act(index) {
            $0.gossip.recordNewUpdate(
                Self.id(of: item), from: sender.map { UInt64($0) }, at: $1, effects: &$2)
        }
    }

    private mutating func replay(_ subject: Int, from index: UInt32) {
        guard let old = items.indices.first(where: { items[$0].subject == subject && items[$0].isGenuine })
        else { return }
        for other in nodes[Int(index)].views.linked { send(old, from: index, to: UInt32(other)) }
    }

    private mutating func forge(_ subject: Int, from index: UInt32) {
        // All forgers share the forged items, so that a million forgers add no more.
        let isThere = items.indices.contains { items[$0].subject == subject && !items[$0].isGenuine }
        if !isThere {
            for (isGenuine, domain) in [(false, UInt8(0)), (true, 1)] {
                items.append(
                    OverlayItem(
                        subject: subject, order: 1 << 30, isEnd: false, isGenuine: isGenuine, domain: domain,
                        begin: now))
            }
        }
        for item in items.indices where items[item].subject == subject && items[item].order == 1 << 30 {
            for other in nodes[Int(index)].views.linked { send(item, from: index, to: UInt32(other)) }
        }
    }

    // MARK: On the wire

    mutating func push(_ id: UpdateID, from: UInt32, to: UInt32) {
        guard let item = item(id), nodes[Int(from)].held[items[item].subject] > 0 else { return }
        guard nodes[Int(from)].conduct != .withholds else { return }
        // A request for an outdated item gets its successor.
        let held = Int(nodes[Int(from)].held[items[item].subject] - 1)
        if held != item { say(.lack([id]), from: from, to: to) }
        send(held, from: from, to: to)
    }

    mutating func send(_ item: Int, from: UInt32, to: UInt32) {
        count(settings.itemBytes, of: from)
        let late: UInt32 = nodes[Int(from)].conduct == .delays ? 3_000 : 0
        add(.item(UInt32(item), from: from, to: to), after: delay(from, to) + late)
    }

    mutating func say(_ message: GossipControlMessage, from: UInt32, to: UInt32) {
        count(OverlayWorld.bytes(of: message), of: from)
        add(.word(message, from: from, to: to), after: delay(from, to))
    }

    private mutating func count(_ bytes: Int, of index: UInt32) {
        nodes[Int(index)].sentBytes += UInt32(bytes)
        nodes[Int(index)].sentMessages += 1
    }

    /// The message's size, including the record's and the packet's headers.
    static func bytes(of message: GossipControlMessage) -> Int {
        let around = 2 + 16 + 5 + 66
        return switch message {
        case .have(let ids), .want(let ids), .lack(let ids), .holds(let ids, _): around + 8 * ids.count
        case .slower, .later: around
        case .sums(let sums): around + 8 * sums.count
        }
    }

    // MARK: Comparing

    func inventory(of index: UInt32) -> GossipUpdateInventory {
        GossipUpdateInventory(nodes[Int(index)].held.lazy.filter { $0 > 0 }.map { Self.id(of: Int($0 - 1)) })
    }

    mutating func heard(_ message: GossipControlMessage, from: UInt32, at index: UInt32) {
        guard nodes[Int(index)].release != .former else { return }
        if nodes[Int(index)].conduct == .withholds, case .want = message { return }
        switch message {
        case .sums(let sums):
            if let answer = inventory(of: index).replyListingIDsOfDifferingParts(peerChecksums: sums) {
                say(answer, from: index, to: from)
            }
        case .holds(let ids, let parts):
            let (missing, surplus) = inventory(of: index).missingAndSurplusIDs(
                comparedWith: ids, inPartsMask: parts)
            if !surplus.isEmpty { say(.have(surplus), from: index, to: from) }
            if !missing.isEmpty {
                act(index) {
                    $0.gossip.handleMessage(.have(missing), from: UInt64(from), at: $1, effects: &$2)
                }
            }
        default: break
        }
        act(index) { $0.gossip.handleMessage(message, from: UInt64(from), at: $1, effects: &$2) }
    }
}
