// Hosts of one local network whose nodes meet, part and tell each other what runs, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's Neighbourhood and TopicTable; this world is their shell: it dials, carries messages and LAN
//   announcements, and looks at addresses every few seconds. A connection keeps its order. Across a partition, or by an address
//   that its host no longer has, nothing arrives; after 45 s of silence both ends give it up.
//
//   A world can also have several domains, which are then named pools that can be linked (MeetingWorld+Pools).

import Identity
import NodeLogic
import Primitives
import SidecarProtocol

package struct MeetingWorld {
    enum Event {
        case look(Int, run: Int)
        case announce(Int, run: Int)
        case renew(Int, run: Int)
        case arrive(from: Int, run: Int, address: String)
        case fail(Int, run: Int, address: String)
        case word(Int, fromFirst: Bool, [UInt8])
        case silence(Int)
        case lanAnnouncement(Int, run: Int, LANAnnouncement)
        case silent(Int, run: Int, host: String)
        case dismiss(Int)
        case register(Int, run: Int, TopicTable.ClientConnectionID)
        case arriveInPool(from: Int, run: Int, PoolConnectionID, PoolLinkID, address: String)
        case pool(Int, run: Int, PoolInput)
        case save(Int, run: Int, PoolLinkID)
    }

    struct End {
        let node: Int
        let run: Int
        let link: TopicTable.NeighbourConnectionID
        /// The host's own address of the connection.
        let address: IPAddress
        /// The dialled address; nil at the accepting end.
        let dialled: String?
        /// The table's number for a connection with another pool; nil within a domain.
        var foreign: PoolConnectionID?
    }

    struct Connection {
        let ends: [End]
        let delay: MonotonicTime.Duration
        var isOpen = true
        /// Messages that were sent, and wait while the path is broken.
        var waiting: [(fromFirst: Bool, [UInt8])] = []
        var silence: MonotonicTime?
    }

    package private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    package internal(set) var nodes: [MeetingNode]
    package private(set) var dials = 0
    /// Whether the network passes multicast on.
    package var passesMulticast = true
    /// How often nodes look at their addresses. A large world whose hosts don't move saves much time with a longer interval.
    package var lookInterval: MonotonicTime.Duration = .seconds(3)
    /// Whether hosts keep the files of their policies and links, without which they can't restart.
    package var savesPoolFiles: Bool = true
    package internal(set) var domains: [MeetingDomain] = []
    /// The addresses that hosts have dialled in order to reach other pools, with the number of dials.
    package internal(set) var foreignDials: [String: Int] = [:]
    /// Descriptions of the instances that a host has sent or accepted although they must not cross the link.
    var leaks: [String] = []
    var random: SeededRandom
    var connections: [Connection] = []
    var events = EventQueue<Event>()
    var lastNumber: UInt64 = 100
    /// Maps each current endpoint to the index of its host.
    private(set) var hostsByEndpoint: [String: Int] = [:]
    private var addressCount: UInt32 = 0
    private var leftAddresses: [IPAddress] = []
    private let capacity: NodeCapacity
    /// The nodes by their deadlines. An entry is outdated unless its time is the node's `deadline`.
    private var timers = EventQueue<Int>()
    /// The nodes whose deadlines may have changed.
    private var changed: [Int] = []

    static let start = WallTime(seconds: 1_800_000_000)
    package var time: Now { Now(monotonic: now, wall: Self.start + (now - MonotonicTime(nanoseconds: 0))) }

    /// Creates a world without hosts, to which `addPool` adds some.
    package init(seed: UInt64, capacity: NodeCapacity = NodeCapacity()) {
        self.capacity = capacity
        random = SeededRandom(seed: seed)
        nodes = []
    }

    /// Creates a world with one domain that has no name.
    package init(hosts count: Int, seed: UInt64, capacity: NodeCapacity = NodeCapacity()) {
        self.init(seed: seed, capacity: capacity)
        domains = [MeetingDomain(random: &random, at: Self.start)]
        for _ in 0..<count { addHost(to: 0) }
    }

    // MARK: What happens to it

    /// Starts a new host, and returns its index. Its seed is the address of the domain's first live host, as after `mesh join`.
    ///
    /// - Parameter isPublic: whether the host has a public address. Other domains can't connect to a private address.
    @discardableResult
    package mutating func addHost(to domain: Int, isPublic: Bool = false) -> Int {
        addNode("h\(domains[domain].members.count)", to: domain, isPublic: isPublic, isGuest: false)
    }

    /// Starts a guest that the first host has invited, and returns its index.
    package mutating func addGuest() -> Int {
        domains[0].guests.insert("g\(nodes.count)")
        return addNode("g\(nodes.count)", to: 0, isPublic: false, isGuest: true)
    }

    private mutating func addNode(_ name: String, to domain: Int, isPublic: Bool, isGuest: Bool) -> Int {
        let index: Int = nodes.count
        let seeds: [String] = liveHosts(of: domain).prefix(1).map { "\(nodes[$0].endpoint)" }
        nodes.append(
            MeetingNode(name, in: domain, at: newAddress(isPublic: isPublic), seeds: seeds, isGuest: isGuest))
        domains[domain].members.append(index)
        hostsByEndpoint["\(nodes[index].endpoint)"] = index
        start(index)
        return index
    }

    package func liveHosts(of domain: Int) -> [Int] { domains[domain].members.filter { nodes[$0].isAlive } }

    private mutating func newAddress(isPublic: Bool) -> IPAddress {
        addressCount += 1
        return IPAddress(v4: (isPublic ? 0x0B00_0000 : 0x0A4F_0000) + addressCount)
    }

    private mutating func setAddress(_ address: IPAddress, of index: Int) {
        leftAddresses.append(nodes[index].address)
        hostsByEndpoint["\(nodes[index].endpoint)"] = nil
        nodes[index].address = address
        hostsByEndpoint["\(nodes[index].endpoint)"] = index
        noticeSilence()
    }

    package mutating func start(_ index: Int) {
        guard !nodes[index].isAlive else { return }
        let old = nodes[index]
        nodes[index].isAlive = true
        nodes[index].run += 1
        nodes[index].table = TopicTable(ownUserID: 0, capacity: capacity)
        nodes[index].neighbourhood =
            old.isGuest ? NodeConnectionPlanner(guest: old.name) : NodeConnectionPlanner()
        nodes[index].credential = domains[old.domain].credential(
            .host(old.name), on: old.name, at: time.wall, &random)
        nodes[index].sequence = 0
        nodes[index].topics = TopicBloomFilter()
        hand(.trust(domains[old.domain].bundle, domains[old.domain].discoveryKey), to: index)
        hand(.saved((try? ExitedInstanceRecord.decodeList(old.savedMemories).memories) ?? []), to: index)
        for policy in old.savedPolicies { hand(.savedPolicy(policy), to: index) }
        if let saved = old.savedHosts { hand(.savedHosts(saved), to: index) }
        let run = nodes[index].run
        for event in [Event.look(index, run: run), .announce(index, run: run), .renew(index, run: run)] {
            take(event)
        }
        follow(nodes[index].neighbourhood.applyConfiguration(nodes[index].configuration, at: now), index)
        know(index)
        hand(.connected(MeetingNode.listener, userID: 0), to: index)
        for name in old.listensTo.sorted() { subscribe(index, to: name) }
        for link in old.calls.keys.sorted() {
            for name in old.calls[link]?.sorted() ?? [] { tellNode(index, link, .subscribe(name)) }
        }
    }

    package mutating func crash(_ index: Int) {
        guard nodes[index].isAlive else { return }
        nodes[index].isAlive = false
        changed.append(index)
        for place in nodes[index].links.values.sorted() + nodes[index].foreignLinks.values.sorted() {
            close(place)
        }
        nodes[index].links = [:]
        nodes[index].foreignLinks = [:]
        nodes[index].guestLinks = []
    }

    /// Removes hosts permanently and without a sign, as a power cut does. Their peers notice only the silence.
    package mutating func vanish(_ indices: [Int]) {
        for index in indices {
            nodes[index].isAlive = false
            nodes[index].side = -1 - index
            changed.append(index)
        }
        noticeSilence()
    }

    /// Moves a host to an address that has never been used.
    package mutating func move(_ index: Int) {
        setAddress(newAddress(isPublic: !nodes[index].address.isInternal), of: index)
    }

    /// Moves a host to a previously used address, as routers reassign them.
    package mutating func moveToLeftAddress(_ index: Int) {
        if !leftAddresses.isEmpty { setAddress(leftAddresses.removeFirst(), of: index) }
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
            while let index = changed.popLast() {
                if let deadline = nodes[index].takeNewDeadline() { timers.add(index, at: deadline) }
            }
            guard let due: MonotonicTime = .earlier(events.next, timers.next), due <= end else { break }
            now = max(now, due)
            if events.next == due, let event = events.popFirst()?.event {
                take(event)
            } else if let index = timers.popFirst()?.event, nodes[index].deadline == due {
                nodes[index].deadline = nil
                hand(.deadline, to: index)
                follow(nodes[index].neighbourhood.handleTimers(at: now), index)
            }
        }
        now = end
    }

    func isCurrent(_ index: Int, _ run: Int) -> Bool {
        nodes[index].isAlive && nodes[index].run == run
    }

    private mutating func take(_ event: Event) {
        switch event {
        case .look(let index, let run):
            guard isCurrent(index, run) else { return }
            look(index)
            events.add(event, at: now + lookInterval)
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
        case .word(let place, let fromFirst, let bytes): deliver(bytes, on: place, fromFirst: fromFirst)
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
        case .arriveInPool(let index, let run, let id, let link, let address):
            if isCurrent(index, run) { arriveInPool(from: index, id, link, address) }
        case .pool(let index, let run, let input):
            if isCurrent(index, run) { hand(.pool(input), to: index) }
        case .save(let index, let run, let link):
            if isCurrent(index, run) { save(link, on: index) }
        }
    }

    private mutating func look(_ index: Int) {
        let (address, endpoints): (IPAddress, [Endpoint]) = (nodes[index].address, nodes[index].endpoints)
        let hosts: [KnownHost] = nodes[index].knownHosts(at: time)
        follow(nodes[index].neighbourhood.updateKnownHosts(hosts, at: now), index)
        follow(nodes[index].neighbourhood.updateOwnAddresses([address], endpoints: endpoints, at: now), index)
        if !nodes[index].isGuest { hand(.reachable([nodes[index].endpoint]), to: index) }
        guard let own = hosts.first(where: \.isOwn), own.endpoints != endpoints else { return }
        announce(index)
        announceOnLAN(index)
    }

    // MARK: The shell of a node

    mutating func follow(_ effects: [NodeConnectionPlanner.Effect], _ index: Int) {
        if changed.last != index { changed.append(index) }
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

    mutating func know(_ index: Int) {
        let hosts = nodes[index].knownHosts(at: time)
        follow(nodes[index].neighbourhood.updateKnownHosts(hosts, at: now), index)
    }

    mutating func announce(_ index: Int) {
        nodes[index].sequence += 1
        let credential = nodes[index].credential!
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: credential.discoveryKey),
            certificate: credential.certificate, incarnation: 1, sequence: nodes[index].sequence,
            timeToLive: Limits.announcementLife, endpoints: nodes[index].endpoints, versions: 1...1)
        announcement.capabilities = Announcement.acceptsGuests | Announcement.supportsPools
        announcement.extensions[TopicBloomFilter.key] = nodes[index].topics.bytes
        announcement.extensions[KnownHost.missedKey] = nodes[index].missed.isEmpty ? nil : nodes[index].missed
        let chain: CertificateChain = credential.certificateChain
        let bytes = try! announcement.signed(by: credential.signingKey)
        nodes[index].lanAnnouncement = LANAnnouncement(announcement: bytes, chain: chain)
        hand(.announceHost(bytes, chain), to: index)
    }

    private mutating func announceOnLAN(_ index: Int) {
        guard passesMulticast, !nodes[index].isGuest, let lanAnnouncement = nodes[index].lanAnnouncement
        else { return }
        for other in domains[nodes[index].domain].members
        where other != index && !nodes[other].isGuest && nodes[other].side == nodes[index].side {
            events.add(.lanAnnouncement(other, run: nodes[other].run, lanAnnouncement), at: now + delay())
        }
    }

    mutating func hand(_ input: TopicTable.Input, to index: Int) {
        if changed.last != index { changed.append(index) }
        var effects: [TopicTable.Effect] = []
        nodes[index].table.handle(input, at: time, effects: &effects)
        for effect in effects {
            switch effect {
            case .tell(let link, let message):
                if let place = nodes[index].links[link] { say(message, on: place, from: index) }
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
            case .persistPolicy: adoptPolicies(on: index)
            case .pool(let effect): perform(effect, on: index)
            default: break
            }
        }
    }

    /// Whether anybody there takes a connection.
    private mutating func seek(_ host: String, at endpoints: [Endpoint], _ index: Int) {
        let isThere: Bool = endpoints.compactMap { hostsByEndpoint["\($0)"] }.contains {
            nodes[$0].isAlive && nodes[$0].side == nodes[index].side
        }
        if !isThere { events.add(.silent(index, run: nodes[index].run, host: host), at: now + .seconds(3)) }
    }

    // MARK: What it should come to

    /// The differences from the expected state of a network without faults; empty once all is well.
    package var shortcomings: [String] {
        var problems: [String] = []
        for (index, node) in nodes.enumerated() where node.isAlive {
            let met = Set(
                node.links.values.flatMap { connections[$0].ends }.map(\.node).filter { $0 != index })
            for other in domains[node.domain].members
            where other != index && nodes[other].isAlive && !met.contains(other) {
                problems.append("\(node.name) and \(nodes[other].name) aren't connected")
            }
        }
        return problems + misbeliefs
    }
}
