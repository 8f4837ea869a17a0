// Hosts of one local network whose nodes meet, part and tell each other what runs, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's Neighbourhood and TopicTable; this world is their shell: it dials, carries messages and LAN
//   announcements, and looks at addresses every few seconds. A connection keeps its order. Across a partition, or by an address
//   that its host no longer has, nothing arrives; after 45 s of silence both ends give it up.

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

package struct MeetingWorld {
    private enum Event {
        case look(Int, run: Int)
        case announce(Int, run: Int)
        case renew(Int, run: Int)
        case arrive(from: Int, run: Int, address: String)
        case fail(Int, run: Int, address: String)
        case word(Int, fromFirst: Bool, NodeMessage)
        case silence(Int)
        case lanAnnouncement(Int, run: Int, LANAnnouncement)
        case silent(Int, run: Int, host: String)
        case dismiss(Int)
        case register(Int, run: Int, TopicTable.ClientConnectionID)
    }

    private struct End {
        let node: Int
        let run: Int
        let link: TopicTable.NeighbourConnectionID
        /// The host's own address of the connection.
        let address: IPAddress
        /// The dialled address; nil at the accepting end.
        let dialled: String?
    }

    private struct Connection {
        let ends: [End]
        let delay: MonotonicTime.Duration
        var isOpen = true
        /// Messages that were sent, and wait while the path is broken.
        var waiting: [(fromFirst: Bool, NodeMessage)] = []
        var silence: MonotonicTime?
    }

    package private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    package internal(set) var nodes: [MeetingNode]
    package private(set) var dials = 0
    /// Whether the network passes multicast on.
    package var passesMulticast = true
    var random: SeededRandom
    var domain: MeetingDomain
    private var connections: [Connection] = []
    private var events = EventQueue<Event>()
    var lastNumber: UInt64 = 100
    private var lastAddress: UInt32 = 0x0A4F_0000
    private var leftAddresses: [IPAddress] = []
    private let capacity: NodeCapacity
    /// Each node's next deadline in nanoseconds, and the nodes whose deadlines may have changed since.
    private var deadlines: [UInt64] = []
    private var changed: Set<Int> = []

    static let start = WallTime(seconds: 1_800_000_000)
    var time: Now { Now(monotonic: now, wall: Self.start + (now - MonotonicTime(nanoseconds: 0))) }

    /// All but the first have its first address for a seed, as after `mesh join`.
    package init(hosts count: Int, seed: UInt64, capacity: NodeCapacity = NodeCapacity()) {
        self.capacity = capacity
        random = SeededRandom(seed: seed)
        domain = MeetingDomain(random: &random, at: Self.start)
        nodes = []
        for number in 0..<count {
            lastAddress += 1
            let seeds = number == 0 ? [] : ["\(nodes[0].endpoint)"]
            nodes.append(MeetingNode("h\(number)", at: IPAddress(v4: lastAddress), seeds: seeds))
        }
        for index in nodes.indices { start(index) }
    }

    // MARK: What happens to it

    /// Starts a guest that the first host has invited, and returns its index.
    package mutating func addGuest() -> Int {
        lastAddress += 1
        let name = "g\(nodes.count)"
        domain.guests.insert(name)
        nodes.append(
            MeetingNode(name, at: IPAddress(v4: lastAddress), seeds: ["\(nodes[0].endpoint)"], isGuest: true))
        start(nodes.count - 1)
        return nodes.count - 1
    }

    package mutating func start(_ index: Int) {
        guard !nodes[index].isAlive else { return }
        let old = nodes[index]
        nodes[index].isAlive = true
        nodes[index].run += 1
        nodes[index].table = TopicTable(ownUserID: 0, capacity: capacity)
        nodes[index].neighbourhood =
            old.isGuest ? NodeConnectionPlanner(guest: old.name) : NodeConnectionPlanner()
        nodes[index].credential = domain.credential(.host(old.name), on: old.name, &random)
        nodes[index].sequence = 0
        nodes[index].topics = TopicBloomFilter()
        hand(.trust(domain.bundle, domain.discoveryKey), to: index)
        hand(.saved((try? ExitedInstanceRecord.decodeList(old.savedMemories).memories) ?? []), to: index)
        if let saved = old.savedHosts { hand(.savedHosts(saved), to: index) }
        let run = nodes[index].run
        for event in [Event.look(index, run: run), .announce(index, run: run), .renew(index, run: run)] {
            take(event)
        }
        follow(nodes[index].neighbourhood.applyConfiguration(nodes[index].configuration, at: now), index)
        know(index)
        hand(.connected(MeetingNode.listener, userID: 0), to: index)
        for name in old.listensTo.sorted() { subscribe(index, to: name) }
    }

    package mutating func crash(_ index: Int) {
        guard nodes[index].isAlive else { return }
        nodes[index].isAlive = false
        changed.insert(index)
        for place in nodes[index].links.values.sorted() { close(place) }
        nodes[index].links = [:]
        nodes[index].guestLinks = []
    }

    /// Moves a host to an address that has never been used.
    package mutating func move(_ index: Int) {
        leftAddresses.append(nodes[index].address)
        lastAddress += 1
        nodes[index].address = IPAddress(v4: lastAddress)
        noticeSilence()
    }

    /// Moves a host to a previously used address, as routers reassign them.
    package mutating func moveToLeftAddress(_ index: Int) {
        guard !leftAddresses.isEmpty else { return }
        let old = nodes[index].address
        nodes[index].address = leftAddresses.removeFirst()
        leftAddresses.append(old)
        noticeSilence()
    }

    /// Partitions the network: each host hears only the hosts on its side.
    package mutating func cut(_ sides: [Int]) {
        for (index, side) in sides.enumerated() { nodes[index].side = side }
        noticeSilence()
    }

    // MARK: Time

    package mutating func run(for duration: MonotonicTime.Duration) {
        let end = now + duration
        while true {
            var due: (time: MonotonicTime, node: Int?)? = events.next.map { ($0, nil) }
            deadlines += repeatElement(.max, count: nodes.count - deadlines.count)
            while let index = changed.popFirst() {
                let next = [nodes[index].table.nextDeadline, nodes[index].neighbourhood.nextDeadline]
                    .compactMap { $0 }.min()
                deadlines[index] = nodes[index].isAlive ? next?.nanoseconds ?? .max : .max
            }
            if let next = deadlines.min(), next < due?.time.nanoseconds ?? .max {
                due = (MonotonicTime(nanoseconds: next), deadlines.firstIndex(of: next))
            }
            guard let due, due.time <= end else { break }
            now = max(now, due.time)
            if let index = due.node {
                hand(.deadline, to: index)
                follow(nodes[index].neighbourhood.handleTimers(at: now), index)
            } else if let event = events.popFirst()?.event {
                take(event)
            }
        }
        now = end
    }

    private func isCurrent(_ index: Int, _ run: Int) -> Bool {
        nodes[index].isAlive && nodes[index].run == run
    }

    private mutating func take(_ event: Event) {
        switch event {
        case .look(let index, let run):
            guard isCurrent(index, run) else { return }
            let node = nodes[index]
            know(index)
            follow(
                nodes[index].neighbourhood.updateOwnAddresses(
                    [node.address], endpoints: [node.endpoint], at: now), index)
            if node.table.knownHostsWithPresence(at: time).first(where: \.isOwn).map({
                $0.endpoints != [node.endpoint]
            })
                ?? false
            {
                announce(index)
                announceOnLAN(index)
            }
            events.add(event, at: now + .seconds(3))
        case .announce(let index, let run):
            guard isCurrent(index, run) else { return }
            announce(index)
            announceOnLAN(index)
            events.add(event, at: now + Limits.announcementRenewal)
        case .renew(let index, let run):
            guard isCurrent(index, run) else { return }
            for position in nodes[index].workloads.indices { register(index, position) }
            events.add(event, at: now + Limits.announcementRenewal)
        case .arrive(let index, let run, let address): arrive(index, run, address)
        case .fail(let index, let run, let address):
            guard isCurrent(index, run) else { return }
            follow(
                nodes[index].neighbourhood.handleConnectionEnded(
                    nil, dialledAddress: address, because: "nobody is there", at: now, jitter: random.next()),
                index)
        case .word(let place, let fromFirst, let message):
            guard connections[place].isOpen else { return }
            guard isWhole(place) else { return connections[place].waiting.append((fromFirst, message)) }
            let end = connections[place].ends[fromFirst ? 1 : 0]
            let bytes = message.encoded()
            nodes[end.node].sentBytes += MeetingNode.acknowledgementBytes
            nodes[end.node].receivedBytes += MeetingNode.packetBytes + bytes.count
            // Decoding gives each node its own copy, so that its memory can be measured.
            hand(.neighbourSaid(end.link, (try? NodeMessage(canonical: bytes)) ?? message), to: end.node)
        case .dismiss(let place): close(place)
        case .register(let index, let run, let client):
            guard isCurrent(index, run),
                let position = nodes[index].workloads.firstIndex(where: { $0.client == client })
            else { return }
            register(index, position)
        case .silence(let place):
            if let since = connections[place].silence, since + Limits.silenceTimeout <= now { close(place) }
        case .lanAnnouncement(let index, let run, let lanAnnouncement):
            if isCurrent(index, run) { hand(.discovered(lanAnnouncement), to: index) }
        case .silent(let index, let run, let host):
            if isCurrent(index, run) { hand(.hostIsSilent(host), to: index) }
        }
    }

    // MARK: Connections

    /// Whether messages on this connection arrive.
    private func isWhole(_ index: Int) -> Bool {
        let ends = connections[index].ends
        return nodes[ends[0].node].side == nodes[ends[1].node].side
            && ends.allSatisfy { nodes[$0.node].address == $0.address }
    }

    /// After something has moved: connections fall silent, or go on with what has waited.
    private mutating func noticeSilence() {
        for index in connections.indices where connections[index].isOpen {
            let isHalf = connections[index].ends.contains { nodes[$0.node].links[$0.link] == nil }
            if isWhole(index), isHalf {
                close(index)
            } else if isWhole(index) {
                connections[index].silence = nil
                let waiting = connections[index].waiting
                connections[index].waiting = []
                for word in waiting { events.add(.word(index, fromFirst: word.fromFirst, word.1), at: now) }
            } else if connections[index].silence == nil {
                connections[index].silence = now
                events.add(.silence(index), at: now + Limits.silenceTimeout)
            }
        }
    }

    private mutating func delay() -> MonotonicTime.Duration {
        .init(nanoseconds: 200_000 + random.next() % 20_000_000)
    }

    private mutating func arrive(_ index: Int, _ run: Int, _ address: String) {
        guard isCurrent(index, run) else { return }
        let callee = nodes.indices.first {
            "\(nodes[$0].endpoint)" == address && nodes[$0].side == nodes[index].side
        }
        guard let callee, nodes[callee].isAlive, callee != index else {
            // A host refuses at once; without a host the dial times out.
            let duration = callee == nil ? MonotonicTime.Duration.seconds(3) : .milliseconds(1)
            return events.add(.fail(index, run: run, address: address), at: now + duration)
        }
        let ends = [(index, address as String?), (callee, nil)].map { node, dialled in
            lastNumber += 1
            return End(
                node: node, run: nodes[node].run, link: .init(number: lastNumber),
                address: nodes[node].address, dialled: dialled)
        }
        connections.append(Connection(ends: ends, delay: delay()))
        let place = connections.count - 1
        for (end, other) in [(ends[0], ends[1]), (ends[1], ends[0])] where connections[place].isOpen {
            guard nodes[other.node].isGuest else {
                meet(end, nodes[other.node].name, place)
                continue
            }
            nodes[end.node].links[end.link] = place
            nodes[end.node].guestLinks.insert(end.link)
            hand(.guestCame(end.link, issuer: nodes[other.node].credential.chain[0]), to: end.node)
        }
    }

    private mutating func meet(_ end: End, _ host: String, _ position: Int) {
        let index = end.node
        if let dialled = end.dialled, !nodes[index].neighbourhood.isDialTarget(dialled) {
            connections[position].isOpen = false
            return leave(end)
        }
        if nodes[index].neighbourhood.isHostExcluded(host, at: now) {
            close(position)
            return leave(end)
        }
        nodes[index].links[end.link] = position
        follow(
            nodes[index].neighbourhood.handleConnectionEstablished(
                end.link, host, dialledAddress: end.dialled, localAddress: end.address, at: now), index
        )
        hand(.neighbourCame(end.link, host: host), to: index)
        hand(.hostIsLinked(host, issuerKeyID: keyID(of: host), true), to: index)
        know(index)
    }

    private func keyID(of host: String) -> [UInt8] {
        nodes.first { $0.name == host }!.credential.certificate.issuerKeyID
    }

    private mutating func close(_ index: Int) {
        guard connections[index].isOpen else { return }
        connections[index].isOpen = false
        for end in connections[index].ends { part(end, from: index) }
    }

    /// Closes one end. The other end notices only if the path works.
    private mutating func part(_ end: End, from position: Int) {
        let index = end.node
        guard isCurrent(index, end.run), nodes[index].links.removeValue(forKey: end.link) != nil else {
            return
        }
        let other = connections[position].ends.first { $0.link != end.link }!
        let host = nodes[other.node].name
        hand(.neighbourLeft(end.link), to: index)
        guard nodes[index].guestLinks.remove(end.link) == nil else { return }
        hand(.hostIsLinked(host, issuerKeyID: keyID(of: host), false), to: index)
        know(index)
        leave(end)
    }

    private mutating func leave(_ end: End) {
        follow(
            nodes[end.node].neighbourhood.handleConnectionEnded(
                end.link, dialledAddress: end.dialled, because: "closed", at: now, jitter: random.next()),
            end.node)
    }

    // MARK: The shell of a node

    private mutating func follow(_ effects: [NodeConnectionPlanner.Effect], _ index: Int) {
        changed.insert(index)
        for effect in effects {
            switch effect {
            case .dial(let address):
                dials += 1
                events.add(.arrive(from: index, run: nodes[index].run, address: address), at: now + delay())
            case .drop(let address):
                for place in nodes[index].links.values.sorted()
                where connections[place].ends.contains(where: { $0.node == index && $0.dialled == address }) {
                    close(place)
                }
            case .part(let link, _):
                guard let place = nodes[index].links[link] else { continue }
                if isWhole(place) {
                    close(place)
                } else if let end = connections[place].ends.first(where: { $0.link == link }) {
                    part(end, from: place)
                }
            case .announceOnLAN: announceOnLAN(index)
            case .tell: break
            }
        }
    }

    private mutating func know(_ index: Int) {
        let hosts = nodes[index].table.knownHostsWithPresence(at: time)
        follow(nodes[index].neighbourhood.updateKnownHosts(hosts, at: now), index)
    }

    private mutating func announce(_ index: Int) {
        nodes[index].sequence += 1
        let node = nodes[index]
        let credential = nodes[index].credential!
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: domain.discoveryKey),
            certificate: credential.certificate, incarnation: 1, sequence: node.sequence,
            timeToLive: Limits.announcementLife, endpoints: [node.endpoint], versions: 1...1)
        announcement.capabilities = Announcement.acceptsGuests
        announcement.extensions[TopicBloomFilter.key] = node.topics.bytes
        announcement.extensions[KnownHost.missedKey] = node.missed.isEmpty ? nil : node.missed
        let chain = CertificateChain(leaf: credential.certificate, issuer: credential.chain[0])
        let bytes = try! announcement.signed(by: credential.signingKey)
        nodes[index].lanAnnouncement = LANAnnouncement(announcement: bytes, chain: chain)
        hand(.announceHost(bytes, chain), to: index)
    }

    private mutating func announceOnLAN(_ index: Int) {
        guard passesMulticast, !nodes[index].isGuest, let lanAnnouncement = nodes[index].lanAnnouncement
        else { return }
        for other in nodes.indices
        where other != index && !nodes[other].isGuest && nodes[other].side == nodes[index].side {
            events.add(.lanAnnouncement(other, run: nodes[other].run, lanAnnouncement), at: now + delay())
        }
    }

    mutating func hand(_ input: TopicTable.Input, to index: Int) {
        changed.insert(index)
        var effects: [TopicTable.Effect] = []
        nodes[index].table.handle(input, at: time, effects: &effects)
        for effect in effects {
            switch effect {
            case .tell(let link, let message): say(message, on: link, from: index)
            case .replace(let link, let fault):
                nodes[index].replacements += 1
                follow(
                    nodes[index].neighbourhood.disconnectAndExcludeHost(
                        ofConnection: link, because: fault, at: now), index)
            case .send(MeetingNode.listener, let message): told(message, index)
            case .send(let client, .guest(.connected)):
                events.add(.register(index, run: nodes[index].run, client), at: now)
            case .dismiss(let link, _):
                if let place = nodes[index].links[link] { events.add(.dismiss(place), at: now + .seconds(2)) }
            case .listen(let topics):
                nodes[index].topics = topics
                announce(index)
            case .seek(let host, let places): seek(host, at: places, index)
            case .miss(let hosts):
                nodes[index].missed = hosts
                announce(index)
            case .persistHosts(let bytes):
                nodes[index].savedHosts = bytes
                know(index)
            case .persist(let bytes): nodes[index].savedMemories += bytes
            default: break
            }
        }
    }

    /// Whether anybody there takes a connection.
    private mutating func seek(_ host: String, at endpoints: [Endpoint], _ index: Int) {
        let isThere = nodes.contains {
            $0.isAlive && $0.side == nodes[index].side && endpoints.contains($0.endpoint)
        }
        if !isThere { events.add(.silent(index, run: nodes[index].run, host: host), at: now + .seconds(3)) }
    }

    private mutating func say(
        _ message: NodeMessage, on link: TopicTable.NeighbourConnectionID, from index: Int
    ) {
        guard let place = nodes[index].links[link], connections[place].isOpen else { return }
        let fromFirst = connections[place].ends[0].link == link
        nodes[index].showLife(on: link, until: now)
        let isOwn = nodes[index].speaksOfItself(message)
        for (word, later) in nodes[index].malice.words(for: message, isOwn: isOwn) {
            nodes[index].sentBytes += MeetingNode.packetBytes + word.encoded().count
            nodes[index].receivedBytes += MeetingNode.acknowledgementBytes
            nodes[index].sent[word.sort, default: 0] += 1
            events.add(.word(place, fromFirst: fromFirst, word), at: now + connections[place].delay + later)
        }
    }

    // MARK: What it should come to

    /// The differences from the expected state of a network without faults; empty once all is well.
    package var shortcomings: [String] {
        var problems: [String] = []
        for (index, node) in nodes.enumerated() where node.isAlive {
            let met = Set(
                node.links.values.flatMap { connections[$0].ends }.map(\.node).filter { $0 != index })
            for other in nodes.indices where other != index && nodes[other].isAlive && !met.contains(other) {
                problems.append("\(node.name) and \(nodes[other].name) aren't connected")
            }
        }
        return problems + misbeliefs
    }
}
