// Hosts of one local network whose nodes meet, part and tell each other what runs, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's Neighbourhood and TopicTable; this world is their shell: it dials, carries messages and
//   greetings, and looks at addresses every few seconds. A connection keeps its order. Across a cut, or by an address
//   that its host no longer has, nothing arrives; after 45 s without a word both ends give it up.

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
        case greeting(Int, run: Int, LANAnnouncement)
        case silent(Int, run: Int, host: String)
    }

    private struct End {
        let node: Int
        let run: Int
        let link: TopicTable.Neighbour
        /// The host's own address of the connection.
        let address: IPAddress
        /// Where it was dialled; nil at the side that was.
        let dialled: String?
    }

    private struct Connection {
        let ends: [End]
        let delay: MonotonicTime.Span
        var isOpen = true
        /// Said, and not arrived: the way is cut.
        var waiting: [(fromFirst: Bool, NodeMessage)] = []
        var silence: MonotonicTime?
    }

    package private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    package internal(set) var nodes: [MeetingNode]
    package private(set) var dials = 0
    /// Whether the network passes multicast on.
    package var passesGreetings = true
    var random: SeededRandom
    private(set) var domain: MeetingDomain
    private var connections: [Connection] = []
    private var events = EventQueue<Event>()
    private var lastNumber: UInt64 = 100
    private var lastAddress: UInt32 = 0x0A4F_0000
    private var leftAddresses: [IPAddress] = []

    static let start = WallTime(seconds: 1_800_000_000)
    var time: Now { Now(monotonic: now, wall: Self.start + (now - MonotonicTime(nanoseconds: 0))) }

    /// All but the first have its first address for a seed, as after `mesh join`.
    package init(hosts count: Int, seed: UInt64) {
        random = SeededRandom(seed: seed)
        domain = MeetingDomain(random: &random, at: Self.start)
        nodes = []
        for number in 0..<count {
            lastAddress += 1
            let seeds = number == 0 ? [] : ["\(nodes[0].place)"]
            nodes.append(MeetingNode("h\(number)", at: IPAddress(v4: lastAddress), seeds: seeds))
        }
        for index in nodes.indices { start(index) }
    }

    // MARK: What happens to it

    package mutating func start(_ index: Int) {
        guard !nodes[index].isAlive else { return }
        let old = nodes[index]
        nodes[index].isAlive = true
        nodes[index].run += 1
        nodes[index].table = TopicTable(ownUserID: 0)
        nodes[index].neighbourhood = Neighbourhood()
        nodes[index].credential = domain.credential(.host(old.name), on: old.name, &random)
        (nodes[index].sequence, nodes[index].topics) = (0, HostTopics())
        hand(.trust(domain.bundle, domain.discoveryKey), to: index)
        hand(.saved((try? SavedMemory.list(old.savedMemories).memories) ?? []), to: index)
        if let saved = old.savedHosts { hand(.savedHosts(saved), to: index) }
        let run = nodes[index].run
        for event in [Event.look(index, run: run), .announce(index, run: run), .renew(index, run: run)] {
            take(event)
        }
        follow(nodes[index].neighbourhood.follow(nodes[index].configuration, at: now), index)
        know(index)
        hand(.connected(MeetingNode.listener, userID: 0), to: index)
        for name in old.listensTo.sorted() { subscribe(index, to: name) }
    }

    package mutating func crash(_ index: Int) {
        guard nodes[index].isAlive else { return }
        nodes[index].isAlive = false
        for place in nodes[index].links.values.sorted() { close(place) }
        nodes[index].links = [:]
    }

    /// To an address that nobody has had.
    package mutating func move(_ index: Int) {
        leftAddresses.append(nodes[index].address)
        lastAddress += 1
        nodes[index].address = IPAddress(v4: lastAddress)
        noticeSilence()
    }

    /// To one that a host had once, as routers give them out again.
    package mutating func moveToLeftAddress(_ index: Int) {
        guard !leftAddresses.isEmpty else { return }
        let old = nodes[index].address
        nodes[index].address = leftAddresses.removeFirst()
        leftAddresses.append(old)
        noticeSilence()
    }

    /// Each host on its side hears only those of the same.
    package mutating func cut(_ sides: [Int]) {
        for (index, side) in sides.enumerated() { nodes[index].side = side }
        noticeSilence()
    }

    package mutating func run(_ name: WorkloadName, on index: Int) {
        guard nodes[index].isAlive else { return }
        lastNumber += 1
        let credential = domain.credential(.workload(name), on: nodes[index].name, &random)
        nodes[index].workloads.append(
            .init(name: name, credential: credential, client: TopicTable.Client(number: lastNumber)))
        register(index, nodes[index].workloads.count - 1)
    }

    /// On all hosts, each of which listens to the others'.
    package mutating func runEverywhere(_ name: String) {
        guard let name = try? WorkloadName(namespace: "mesh", name: name) else { return }
        for index in nodes.indices {
            subscribe(index, to: name)
            run(name, on: index)
        }
    }

    package mutating func end(workload place: Int, on index: Int) {
        guard nodes[index].isAlive, nodes[index].workloads.indices.contains(place) else { return }
        let workload = nodes[index].workloads.remove(at: place)
        hand(.disconnected(workload.client), to: index)
        hand(.processEnded(workload.client), to: index)
    }

    package mutating func subscribe(_ index: Int, to name: WorkloadName) {
        nodes[index].listensTo.insert(name)
        if nodes[index].isAlive {
            hand(.message(MeetingNode.listener, .subscribe(domain.topic(name))), to: index)
        }
    }

    // MARK: Time

    package mutating func run(for span: MonotonicTime.Span) {
        let end = now + span
        while true {
            var due: (time: MonotonicTime, node: Int?)? = events.next.map { ($0, nil) }
            for index in nodes.indices where nodes[index].isAlive {
                let deadlines = [nodes[index].table.nextDeadline, nodes[index].neighbourhood.nextDeadline]
                if let next = deadlines.compactMap({ $0 }).min(), next < due?.time ?? next + .seconds(1) {
                    due = (next, index)
                }
            }
            guard let due, due.time <= end else { break }
            now = max(now, due.time)
            if let index = due.node {
                hand(.deadline, to: index)
                follow(nodes[index].neighbourhood.passTime(to: now), index)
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
                nodes[index].neighbourhood.stand(at: [node.address], called: [node.place], at: now), index)
            if node.table.hosts(at: time).first(where: \.isOwn).map({ $0.endpoints != [node.place] }) ?? false
            {
                announce(index)
                greet(index)
            }
            events.add(event, at: now + .seconds(3))
        case .announce(let index, let run):
            guard isCurrent(index, run) else { return }
            announce(index)
            greet(index)
            events.add(event, at: now + Limits.announcementRenewal)
        case .renew(let index, let run):
            guard isCurrent(index, run) else { return }
            for place in nodes[index].workloads.indices { register(index, place) }
            events.add(event, at: now + Limits.announcementRenewal)
        case .arrive(let index, let run, let address): arrive(index, run, address)
        case .fail(let index, let run, let address):
            guard isCurrent(index, run) else { return }
            follow(
                nodes[index].neighbourhood.parted(
                    nil, from: address, because: "nobody is there", at: now, chance: random.next()), index)
        case .word(let place, let fromFirst, let message):
            guard connections[place].isOpen else { return }
            guard isWhole(place) else { return connections[place].waiting.append((fromFirst, message)) }
            let end = connections[place].ends[fromFirst ? 1 : 0]
            nodes[end.node].sentBytes += MeetingNode.acknowledgementBytes
            hand(.neighbourSaid(end.link, message), to: end.node)
        case .silence(let place):
            if let since = connections[place].silence, since + Limits.silenceSpan <= now { close(place) }
        case .greeting(let index, let run, let greeting):
            if isCurrent(index, run) { hand(.greeted(greeting), to: index) }
        case .silent(let index, let run, let host):
            if isCurrent(index, run) { hand(.hostIsSilent(host), to: index) }
        }
    }

    // MARK: Connections

    /// Whether what is said on it arrives.
    private func isWhole(_ place: Int) -> Bool {
        let ends = connections[place].ends
        return nodes[ends[0].node].side == nodes[ends[1].node].side
            && ends.allSatisfy { nodes[$0.node].address == $0.address }
    }

    /// After something has moved: connections fall silent, or go on with what has waited.
    private mutating func noticeSilence() {
        for place in connections.indices where connections[place].isOpen {
            let isHalf = connections[place].ends.contains { nodes[$0.node].links[$0.link] == nil }
            if isWhole(place), isHalf {
                close(place)
            } else if isWhole(place) {
                connections[place].silence = nil
                let waiting = connections[place].waiting
                connections[place].waiting = []
                for word in waiting { events.add(.word(place, fromFirst: word.fromFirst, word.1), at: now) }
            } else if connections[place].silence == nil {
                connections[place].silence = now
                events.add(.silence(place), at: now + Limits.silenceSpan)
            }
        }
    }

    private mutating func delay() -> MonotonicTime.Span {
        .init(nanoseconds: 200_000 + random.next() % 20_000_000)
    }

    private mutating func arrive(_ index: Int, _ run: Int, _ address: String) {
        guard isCurrent(index, run) else { return }
        let callee = nodes.indices.first {
            "\(nodes[$0].place)" == address && nodes[$0].side == nodes[index].side
        }
        guard let callee, nodes[callee].isAlive, callee != index else {
            // Refused by a host, or by nobody.
            let span = callee == nil ? MonotonicTime.Span.seconds(3) : .milliseconds(1)
            return events.add(.fail(index, run: run, address: address), at: now + span)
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
            meet(end, nodes[other.node].name, place)
        }
    }

    private mutating func meet(_ end: End, _ host: String, _ place: Int) {
        let index = end.node
        if let dialled = end.dialled, !nodes[index].neighbourhood.isWanted(dialled) {
            connections[place].isOpen = false
            return leave(end)
        }
        if nodes[index].neighbourhood.avoids(host, at: now) {
            close(place)
            return leave(end)
        }
        nodes[index].links[end.link] = place
        follow(
            nodes[index].neighbourhood.met(end.link, host, at: end.dialled, from: end.address, at: now), index
        )
        hand(.neighbourCame(end.link, host: host), to: index)
        hand(.hostIsLinked(host, issuerKeyID: keyID(of: host), true), to: index)
        know(index)
    }

    private func keyID(of host: String) -> [UInt8] {
        nodes.first { $0.name == host }!.credential.certificate.issuerKeyID
    }

    private mutating func close(_ place: Int) {
        guard connections[place].isOpen else { return }
        connections[place].isOpen = false
        for end in connections[place].ends { part(end, from: place) }
    }

    /// One end is closed. The other hears of it only where the way is whole.
    private mutating func part(_ end: End, from place: Int) {
        let index = end.node
        guard isCurrent(index, end.run), nodes[index].links.removeValue(forKey: end.link) != nil else {
            return
        }
        let other = connections[place].ends.first { $0.link != end.link }!
        let host = nodes[other.node].name
        hand(.neighbourLeft(end.link), to: index)
        hand(.hostIsLinked(host, issuerKeyID: keyID(of: host), false), to: index)
        know(index)
        leave(end)
    }

    private mutating func leave(_ end: End) {
        follow(
            nodes[end.node].neighbourhood.parted(
                end.link, from: end.dialled, because: "closed", at: now, chance: random.next()), end.node)
    }

    // MARK: The shell of a node

    private mutating func follow(_ effects: [Neighbourhood.Effect], _ index: Int) {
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
            case .greet: greet(index)
            case .tell: break
            }
        }
    }

    private mutating func know(_ index: Int) {
        let hosts = nodes[index].table.hosts(at: time)
        follow(nodes[index].neighbourhood.know(hosts, at: now), index)
    }

    private mutating func announce(_ index: Int) {
        nodes[index].sequence += 1
        let (node, credential) = (nodes[index], nodes[index].credential!)
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: domain.discoveryKey),
            certificate: credential.certificate, incarnation: 1, sequence: node.sequence,
            timeToLive: Limits.announcementLife, endpoints: [node.place], versions: 1...1)
        announcement.extensions[HostTopics.key] = node.topics.bytes
        announcement.extensions[KnownHost.missedKey] = node.missed.isEmpty ? nil : node.missed
        let chain = CertificateChain(leaf: credential.certificate, issuer: credential.chain[0])
        let bytes = try! announcement.signed(by: credential.signingKey)
        nodes[index].greeting = LANAnnouncement(announcement: bytes, chain: chain)
        hand(.announceHost(bytes, chain), to: index)
    }

    private mutating func greet(_ index: Int) {
        guard passesGreetings, let greeting = nodes[index].greeting else { return }
        for other in nodes.indices where other != index && nodes[other].side == nodes[index].side {
            events.add(.greeting(other, run: nodes[other].run, greeting), at: now + delay())
        }
    }

    private mutating func register(_ index: Int, _ place: Int) {
        nodes[index].workloads[place].sequence += 1
        let workload = nodes[index].workloads[place]
        let credential = workload.credential
        let announcement = Announcement(
            topic: domain.topic(workload.name), certificate: credential.certificate, incarnation: 1,
            sequence: workload.sequence, timeToLive: Limits.announcementLife, endpoints: [nodes[index].place],
            versions: 1...1)
        let tombstone = Tombstone(
            certificate: credential.certificate, incarnation: 1, sequence: workload.sequence)
        hand(.connected(workload.client, userID: 0), to: index)
        let registration = NodeRegistration(
            announcements: [try! announcement.signed(by: credential.signingKey)],
            leaf: credential.certificate.encoded, issuer: credential.chain[0].encoded,
            tombstone: tombstone.signed(by: credential.signingKey), instanceFolder: "/run/instance",
            launcherProcessID: 1)
        hand(.message(workload.client, .register(registration)), to: index)
    }

    private mutating func hand(_ input: TopicTable.Input, to index: Int) {
        var effects: [TopicTable.Effect] = []
        nodes[index].table.handle(input, at: time, effects: &effects)
        for effect in effects {
            switch effect {
            case .tell(let link, let message): say(message, on: link, from: index)
            case .replace(let link, let fault):
                nodes[index].replacements += 1
                follow(nodes[index].neighbourhood.avoid(link, because: fault, at: now), index)
            case .send(MeetingNode.listener, let message): told(message, index)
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
    private mutating func seek(_ host: String, at places: [Endpoint], _ index: Int) {
        let isThere = nodes.contains {
            $0.isAlive && $0.side == nodes[index].side && places.contains($0.place)
        }
        if !isThere { events.add(.silent(index, run: nodes[index].run, host: host), at: now + .seconds(3)) }
    }

    private mutating func say(_ message: NodeMessage, on link: TopicTable.Neighbour, from index: Int) {
        guard let place = nodes[index].links[link], connections[place].isOpen else { return }
        let fromFirst = connections[place].ends[0].link == link
        nodes[index].showLife(on: link, until: now)
        let isOwn = nodes[index].speaksOfItself(message)
        for (word, later) in nodes[index].malice.words(for: message, isOwn: isOwn) {
            nodes[index].sentBytes += MeetingNode.packetBytes + word.encoded().count
            nodes[index].sent[word.sort, default: 0] += 1
            events.add(.word(place, fromFirst: fromFirst, word), at: now + connections[place].delay + later)
        }
    }

    private mutating func told(_ message: NodeMessage, _ index: Int) {
        switch message {
        case .announcement(let bytes, _):
            guard let announcement = try? Announcement(canonical: bytes) else { return }
            nodes[index].told[announcement.instance] = .init(
                topic: announcement.topic, until: now + announcement.timeToLive)
        case .tombstone(let bytes):
            if let ended = try? Tombstone(canonical: bytes) { nodes[index].told[ended.instance] = nil }
        default: break
        }
    }

    // MARK: What it should come to

    /// What isn't as it should be in a network without faults; empty once all is well.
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
