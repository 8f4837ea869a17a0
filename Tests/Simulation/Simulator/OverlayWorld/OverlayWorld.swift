// Up to a million nodes of a domain that hear of updates from each other, on virtual time.
//
// Theory of operation
//
//   Each node runs the product's OverlayPeerSelector and Gossip; this world is their shell: it connects, carries what they say and
//   keeps what is new, as an AnnouncementStore does, without the signatures. Packets take as long as between the cities of
//   LatencyMap. Nodes speak by TCP: a lost packet comes later. A node that dies says nothing, which its neighbours notice
//   after 45 s; the same goes for a partition.

import Overlay
import Primitives

package struct OverlayWorld {
    enum Event {
        case item(UInt32, from: UInt32, to: UInt32)
        case word(GossipControlMessage, from: UInt32, to: UInt32)
        /// A first flight, and its answer; nil: refused.
        case call(from: UInt32, to: UInt32)
        case answer(from: UInt32, to: UInt32, isWilling: Bool)
        case close(from: UInt32, to: UInt32)
        /// A neighbour's silence has reached the timeout.
        case silence(of: UInt32, at: UInt32)
        case timer(UInt32)
        case change
    }

    package let settings: OverlaySettings
    package private(set) var now: UInt32 = 0
    package internal(set) var nodes: [OverlayNode] = []
    package internal(set) var items: [OverlayItem] = []
    /// Neighbours that were replaced for their faults, and those of them that had none.
    package internal(set) var replacements = 0
    package internal(set) var honestReplacements = 0
    var random: SeededRandom
    private var events: [UInt32: [Event]] = [:]
    private var effects: [Gossip.Effect] = []
    private var isChanging = false

    package init(_ settings: OverlaySettings) {
        self.settings = settings
        random = SeededRandom(seed: settings.seed)
        nodes.reserveCapacity(settings.nodes)
        for _ in 0..<settings.nodes { nodes.append(makeNode()) }
        for index in nodes.indices { begin(index) }
    }

    private mutating func makeNode() -> OverlayNode {
        let kind = random.next()
        let hostile = kind % 1_000
        let version = kind / 1_000 % 1_000
        var conduct = OverlayNode.Conduct.honest
        if hostile < settings.hostilePerMille { conduct = .init(rawValue: UInt8(1 + kind / 1_000_000 % 4))! }
        var release = OverlayNode.Release.current
        if version < settings.formerPerMille {
            release = .former
        } else if version < settings.formerPerMille + settings.laterPerMille {
            release = .later
        }
        return OverlayNode(
            gossip: Gossip(capacity: 32), views: views(release),
            held: [UInt32](repeating: 0, count: settings.subjects),
            city: UInt8(random.next() % UInt64(settings.cities)),
            domain: random.chance(perMille: settings.othersPerMille) ? 1 : 0, release: release,
            conduct: conduct)
    }

    /// A node of a former release connects to all nodes that it knows, and drops none.
    private mutating func views(_ release: OverlayNode.Release) -> OverlayPeerSelector {
        guard release == .former else { return OverlayPeerSelector(chance: random.next()) }
        return OverlayPeerSelector(chance: random.next(), links: Limits.overlayCandidatesMaximum...128)
    }

    /// A node starts, and knows some others from its disk.
    private mutating func begin(_ index: Int) {
        let known = min(nodes.count - 1, Limits.overlayCandidatesMaximum)
        for _ in 0..<known { nodes[index].views.addCandidate(random.next() % UInt64(nodes.count)) }
        setTimer(UInt32(index), at: now + UInt32(random.next() % 2_000))
    }

    var time: MonotonicTime { MonotonicTime(nanoseconds: UInt64(now) * 1_000_000 + 1_000_000_000) }

    // MARK: Time

    package mutating func run(milliseconds: UInt32) {
        let end = now + milliseconds
        if !isChanging, settings.changesPerMille > 0 {
            isChanging = true
            add(.change, after: 1_000)
        }
        while now < end {
            while let due = events.removeValue(forKey: now) {
                for event in due { take(event) }
            }
            now += 1
        }
    }

    mutating func add(_ event: Event, after milliseconds: UInt32) {
        events[now + milliseconds, default: []].append(event)
    }

    private mutating func setTimer(_ index: UInt32, at time: UInt32) {
        guard time < nodes[Int(index)].timer else { return }
        nodes[Int(index)].timer = time
        events[max(time, now), default: []].append(.timer(index))
    }

    private mutating func take(_ event: Event) {
        switch event {
        case .item(let item, let from, let to): arrive(Int(item), from: from, to: to)
        case .word(let message, let from, let to):
            guard isOpen(from, to) else { return }
            nodes[Int(to)].receivedBytes += UInt32(OverlayWorld.bytes(of: message))
            heard(message, from: from, at: to)
        case .call(let from, let to): called(by: from, to)
        case .answer(let from, let to, let isWilling): answered(by: from, to, isWilling)
        case .close(let from, let to): part(to, from: from, isLost: false)
        case .silence(let of, let at):
            if !nodes[Int(of)].isAlive || nodes[Int(of)].side != nodes[Int(at)].side {
                part(at, from: of, isLost: true)
            }
        case .timer(let index):
            guard nodes[Int(index)].timer == now else { return }
            nodes[Int(index)].timer = .max
            if nodes[Int(index)].isAlive { passTime(index) }
        case .change: change()
        }
    }

    private mutating func passTime(_ index: UInt32) {
        let place = Int(index)
        if nodes[place].release != .former {
            act(index) { $0.gossip.handleTimers(at: $1, effects: &$2) }
        }
        review(index)
    }

    /// Has the node's gossip do something, and carries what comes of it.
    mutating func act(
        _ index: UInt32, _ body: (inout OverlayNode, MonotonicTime, inout [Gossip.Effect]) -> Void
    ) {
        var effects: [Gossip.Effect] = []
        swap(&effects, &self.effects)
        body(&nodes[Int(index)], time, &effects)
        for effect in effects { follow(effect, of: index) }
        effects.removeAll(keepingCapacity: true)
        swap(&effects, &self.effects)
        if let next = nodes[Int(index)].nextGossip() { setTimer(index, at: milliseconds(next)) }
    }

    private func milliseconds(_ time: MonotonicTime) -> UInt32 {
        UInt32(max(time.nanoseconds + 999_999, 1_000_000_000) / 1_000_000 - 1_000)
    }

    private mutating func follow(_ effect: Gossip.Effect, of index: UInt32) {
        switch effect {
        case .push(let id, let link): push(id, from: index, to: UInt32(link))
        case .say(let message, let link): say(message, from: index, to: UInt32(link))
        case .compare(let link):
            say(.sums(inventory(of: index).sums), from: index, to: UInt32(link))
        case .replace(let link, _):
            replacements += 1
            if nodes[Int(link)].isHonest { honestReplacements += 1 }
            nodes[Int(index)].views.exclude(link, at: time)
            close(index, UInt32(link))
        }
    }

    // MARK: Links

    mutating func review(_ index: UInt32) {
        let place = Int(index)
        let (dial, part) = nodes[place].views.choosePeersToDialAndDisconnect(at: time)
        for peer in dial where peer != index {
            let delay = delay(index, UInt32(peer))
            add(.call(from: index, to: UInt32(peer)), after: delay * 3)
        }
        for peer in part { close(index, UInt32(peer)) }
        if let next = nodes[place].nextReview() { setTimer(index, at: milliseconds(next)) }
    }

    private mutating func called(by caller: UInt32, _ callee: UInt32) {
        let from = nodes[Int(caller)]
        let to = nodes[Int(callee)]
        guard to.isAlive, to.side == from.side else {
            return add(.answer(from: callee, to: caller, isWilling: false), after: 3_000)
        }
        let isWilling = to.domain == from.domain && !to.views.isExcluded(UInt64(caller), at: time)
        if isWilling { meet(callee, caller) }
        add(.answer(from: callee, to: caller, isWilling: isWilling), after: delay(callee, caller))
    }

    private mutating func answered(by callee: UInt32, _ caller: UInt32, _ isWilling: Bool) {
        guard nodes[Int(caller)].isAlive else {
            return add(.silence(of: caller, at: callee), after: OverlayWorld.silence)
        }
        guard isWilling else {
            nodes[Int(caller)].views.recordConnectionClosed(
                to: UInt64(callee), shouldRetry: nodes[Int(callee)].domain == 0)
            return setTimer(caller, at: now + 100)
        }
        meet(caller, callee)
    }

    private mutating func meet(_ index: UInt32, _ other: UInt32) {
        let place = Int(index)
        nodes[place].views.addCandidate(UInt64(other))
        guard !nodes[place].views.linked.contains(UInt64(other)) else { return }
        nodes[place].views.recordConnectionEstablished(to: UInt64(other))
        if nodes[place].release == .former || nodes[Int(other)].release == .former {
            nodes[place].plain.append(other)
            for item in nodes[place].held where item > 0 { send(Int(item - 1), from: index, to: other) }
        } else {
            act(index) { _ = $0.gossip.addNeighbour(UInt64(other), at: $1, effects: &$2) }
        }
        if nodes[place].views.linked.count > Limits.overlayLinksMaximum { setTimer(index, at: now + 1_000) }
    }

    private mutating func close(_ index: UInt32, _ other: UInt32) {
        part(index, from: other, isLost: false)
        add(.close(from: index, to: other), after: delay(index, other))
    }

    private mutating func part(_ index: UInt32, from other: UInt32, isLost: Bool) {
        let place = Int(index)
        guard nodes[place].isAlive, nodes[place].views.linked.contains(UInt64(other)) else { return }
        nodes[place].views.recordConnectionClosed(to: UInt64(other), shouldRetry: isLost)
        nodes[place].gossip.removeNeighbour(UInt64(other))
        nodes[place].plain.removeAll { $0 == other }
        setTimer(index, at: now + 1 + UInt32(random.next() % 100))
    }

    func isOpen(_ from: UInt32, _ to: UInt32) -> Bool {
        nodes[Int(to)].isAlive && nodes[Int(to)].side == nodes[Int(from)].side
            && nodes[Int(to)].views.linked.contains(UInt64(from))
    }

    /// The one-way delay, in ms. Linux sends again after 200 ms and a round trip.
    mutating func delay(_ from: UInt32, _ to: UInt32) -> UInt32 {
        let cities = LatencyMap.cities.count
        let way = LatencyMap.oneWay[Int(nodes[Int(from)].city) * cities + Int(nodes[Int(to)].city)]
        let chance = random.next()
        var microseconds = way + chance % 1_000
        if chance >> 32 % 1_000 < settings.lostPerMille { microseconds += 200_000 + 2 * way }
        return UInt32(microseconds / 1_000 + 1)
    }

    /// The time that a session between nodes takes to notice silence, in ms.
    static let silence: UInt32 = 45_000

    // MARK: Nodes that come and go

    private mutating func change() {
        let hourly = UInt64(nodes.count) * settings.changesPerMille / 1_000
        var count = hourly / 3_600
        if random.next() % 3_600 < hourly % 3_600 { count += 1 }
        for _ in 0..<count {
            kill(Int(random.next() % UInt64(nodes.count)))
            let index = Int(random.next() % UInt64(nodes.count))
            if !nodes[index].isAlive { revive(index) }
        }
        add(.change, after: 1_000)
    }

    /// Stops a node. Unless `silently`, its neighbours notice at once half of the time.
    package mutating func kill(_ index: Int, silently: Bool = false) {
        guard nodes[index].isAlive else { return }
        nodes[index].isAlive = false
        let isSeen = !silently && random.next() % 2 == 0
        for other in nodes[index].views.linked {
            let delay = isSeen ? delay(UInt32(index), UInt32(other)) : OverlayWorld.silence
            add(.silence(of: UInt32(index), at: UInt32(other)), after: delay)
        }
    }

    package mutating func revive(_ index: Int) {
        guard !nodes[index].isAlive else { return }
        nodes[index].gossip = Gossip(capacity: 32)
        nodes[index].views = views(nodes[index].release)
        nodes[index].plain = []
        nodes[index].timer = .max
        nodes[index].held = [UInt32](repeating: 0, count: settings.subjects)
        nodes[index].isAlive = true
        begin(index)
    }

    /// Partitions the network: each node hears only its own side, until all are on the same side.
    package mutating func cut(_ sideOf: (Int) -> UInt8) {
        for index in nodes.indices { nodes[index].side = sideOf(index) }
        for index in nodes.indices where nodes[index].isAlive {
            for other in nodes[index].views.linked where nodes[Int(other)].side != nodes[index].side {
                add(.silence(of: UInt32(other), at: UInt32(index)), after: OverlayWorld.silence)
            }
        }
    }
}
