import Identity
import NodeLogic
import Primitives
import SidecarProtocol
import Simulator
import Testing

/// The pools eu and hq, which are linked. hq offers `api` on its last two hosts, and eu's last host calls that service.
struct TwoPools {
    static let api: WorkloadName = try! WorkloadName(namespace: "shop", name: "api")
    static let db: WorkloadName = try! WorkloadName(namespace: "shop", name: "db")
    static let eu: Int = 0
    static let hq: Int = 1

    var world: MeetingWorld
    let link: PoolLinkID
    let caller: Int

    /// - Parameter isBehindNAT: whether eu can only make outbound connections.
    init(
        seed: UInt64, eu: Int = 4, hq: Int = 4, reachable: Int? = nil, isBehindNAT: Bool = false,
        seeds: [JoinToken.Address]? = nil
    ) {
        world = MeetingWorld(seed: seed)
        world.addPool("eu", hosts: eu, reachable: isBehindNAT ? 0 : nil)
        world.addPool("hq", hosts: hq, reachable: reachable)
        world.run(for: .seconds(2))
        link = world.link(Self.eu, to: Self.hq, seeds: seeds)
        caller = eu - 1
        for host in world.liveHosts(of: Self.hq).suffix(2) { world.run(Self.api, on: host, isOffered: true) }
        world.call(Self.api, in: Self.hq, from: caller)
        world.run(for: .seconds(5))
    }

    /// The differences from the expected state, in both pools' knowledge of instances and of each other's trust.
    var problems: [String] { world.misbeliefs + world.hostsBehind(Self.eu) + world.hostsBehind(Self.hq) }

    var knownInstances: Int {
        world.nodes[caller].table.foreignInstances(over: link, at: world.now)[Self.api]?.count ?? 0
    }

    func records(in domain: Int) -> [PoolRecord] {
        world.liveHosts(of: domain).compactMap { world.nodes[$0].table.record(of: link) }
    }

    /// Publishes a lock in both pools, and returns whether all hosts of the other pool have it within `timeout`.
    mutating func exchangeLocks(within timeout: MonotonicTime.Duration = .seconds(2)) -> Bool {
        let lock = PolicyLock(
            peers: PeerPattern(PeerName(Self.db)), until: world.time.wall + .seconds(3_600), reason: "test")
        for domain in [Self.eu, Self.hq] { world.publishPolicy(in: domain) { $0.locks = [lock] } }
        return world.runUntilTrustArrives(from: [Self.eu, Self.hq], within: timeout) != nil
    }
}

@Suite("Linked pools of simulated hosts")
struct PoolWorldTests {
    private static let seeds: ClosedRange<UInt64> = Seeds.through(2, long: 40)
    private let eu: Int = TwoPools.eu
    private let hq: Int = TwoPools.hq
    private let api: WorkloadName = TwoPools.api
    private let db: WorkloadName = TwoPools.db

    @Test(
        "a subscriber knows exactly the offered instances of its services, and other hosts know none",
        arguments: seeds)
    func subscriptions(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 6)
        #expect(pools.problems == [] && pools.knownInstances == 2)
        let callee: Int = pools.world.liveHosts(of: hq)[0]
        pools.world.run(api, on: callee)
        pools.world.run(db, on: callee, isOffered: true)
        pools.world.run(api, on: 0, isOffered: true)
        pools.world.run(api, on: callee, isOffered: true)
        pools.world.run(for: .seconds(1))
        #expect(pools.problems == [] && pools.knownInstances == 3)
        for position in [2, 0] { pools.world.end(workload: position, on: callee) }
        pools.world.run(for: .seconds(1))
        #expect(pools.problems == [] && pools.knownInstances == 2)
        pools.world.call(api, in: hq, from: pools.caller, isWanted: false)
        pools.world.run(for: .seconds(1))
        #expect(pools.problems == [] && pools.knownInstances == 0)
        // Only the three trust carriers stay connected.
        #expect(
            pools.world.liveHosts(of: eu).map { pools.world.dialledHosts(of: $0).count }.sorted() == [
                0, 0, 0, 2, 2, 2,
            ])
    }

    @Test(
        "a removal reaches all linked hosts within a second, and its receipt and the time of contact come back",
        arguments: seeds)
    func removal(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 6, hq: 6)
        let removed: Int = pools.world.liveHosts(of: hq)[5]
        pools.world.remove(removed)
        #expect(pools.world.runUntilTrustArrives(from: [hq], within: .seconds(1)) != nil)
        #expect(pools.problems == [] && pools.knownInstances == 1)
        #expect(pools.records(in: eu).allSatisfy { $0.hosts.count == 5 })
        pools.world.crash(removed)
        pools.world.run(for: .seconds(1))
        let receipt = PoolPolicyReceipt(of: pools.world.domains[hq].policies.suffix(1))
        #expect(pools.records(in: hq).map(\.contact.receipt) == Array(repeating: receipt, count: 5))
        pools.world.run(for: .seconds(400))
        let recently: WallTime = pools.world.time.wall - .seconds(200)
        #expect(
            (pools.records(in: eu) + pools.records(in: hq)).count { $0.contact.time ?? recently > recently }
                == 11)
    }

    @Test(
        "the link survives the loss of the linking hosts, the connected hosts and the trust carriers",
        arguments: seeds)
    func losses(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 7, hq: 6, isBehindNAT: true)
        func lose(_ hosts: [Int]) {
            if seed % 2 == 0 {
                pools.world.vanish(hosts)
            } else {
                for host in hosts { pools.world.crash(host) }
            }
            pools.world.run(for: seed % 2 == 0 ? .seconds(55) : .seconds(3))
            let hasArrived: Bool = pools.exchangeLocks()
            #expect(hasArrived && pools.world.dialledHosts(of: pools.caller).count == 2)
        }
        lose([0, 7])
        lose(pools.world.dialledHosts(of: pools.caller))
        lose(
            pools.world.liveHosts(of: eu).filter {
                $0 != pools.caller && pools.world.nodes[$0].foreignLinkCount > 0
            })
        pools.world.run(api, on: pools.world.liveHosts(of: hq)[0], isOffered: true)
        pools.world.run(for: Limits.announcementLife)
        #expect(pools.problems == [] && pools.knownInstances > 0)
        // Trust also travels once the last subscription has ended.
        pools.world.crash(pools.caller)
        pools.world.run(for: .seconds(2))
        let hasArrived: Bool = pools.exchangeLocks()
        #expect(hasArrived)
    }

    @Test(
        "a pool behind NAT stays linked while every manager and every address on both sides is replaced",
        arguments: seeds)
    func replacements(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 3, hq: 3, reachable: 2, isBehindNAT: true)
        for number in 0..<3 {
            for domain in [eu, hq] {
                for _ in 0..<3 {
                    pools.world.replaceManager(of: domain)
                    pools.world.run(for: .seconds(1))
                }
                pools.world.move(pools.world.liveHosts(of: domain)[number])
                pools.world.run(for: .seconds(60))
            }
        }
        pools.world.run(api, on: 3, isOffered: true)
        let hasArrived: Bool = pools.exchangeLocks()
        pools.world.run(for: .seconds(1))
        #expect(hasArrived && pools.problems == [] && pools.knownInstances == 3)
        #expect(pools.world.dialledHosts(of: pools.caller) == [3, 4])
    }

    @Test(
        "a DNS name in the token finds a pool whose only address has changed, and a second dial to a connected host interrupts nothing",
        arguments: seeds)
    func dnsName(seed: UInt64) {
        var pools = TwoPools(
            seed: seed, eu: 1, hq: 2, reachable: 1, isBehindNAT: true, seeds: [.name("h0.hq", port: 7400)])
        // After a restart the node connects to the saved address first, and then dials the name in search of a second host.
        pools.world.crash(0)
        pools.world.start(0)
        pools.world.run(for: .milliseconds(200))
        let interruptions: Int = (0..<300).count { _ in
            pools.world.run(for: .milliseconds(100))
            return !pools.world.nodes[0].table.isConnected(over: pools.link)
        }
        #expect(interruptions == 0 && pools.world.foreignDials["\(pools.world.nodes[1].endpoint)"] == 1)
        #expect(pools.world.foreignDials["h0.hq:7400", default: 0] > 2)
        pools.world.move(1)
        pools.world.run(for: .seconds(60))
        let hasArrived: Bool = pools.exchangeLocks()
        #expect(hasArrived && pools.problems == [])
    }

    @Test(
        "pools catch up after 20 unseen changes of manager each, and a restart of every node",
        arguments: Seeds.through(1, long: 20))
    func catchUp(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 2, hq: 2, isBehindNAT: seed % 2 == 1)
        pools.world.cut(pools.world.nodes.map(\.domain))
        for _ in 0..<20 {
            for domain in [eu, hq] { pools.world.replaceManager(of: domain) }
            pools.world.run(for: .seconds(3))
        }
        #expect(pools.world.domains[hq].bundle.roster.statements.count < 40)
        for index in pools.world.nodes.indices {
            pools.world.crash(index)
            pools.world.start(index)
        }
        pools.world.run(for: .seconds(5))
        pools.world.cut(pools.world.nodes.map { _ in 0 })
        #expect(pools.world.runUntilTrustArrives(from: [eu, hq], within: .seconds(20)) != nil)
        pools.world.run(for: .seconds(15))
        #expect(pools.problems == [] && pools.knownInstances == 2)
        #expect(
            (pools.records(in: eu) + pools.records(in: hq)).map(\.trust.log.statements.count) == [
                40, 40, 40, 40,
            ])
    }

    @Test("a node restarts from its file, with the other pool's revocations and addresses", arguments: seeds)
    func restart(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 1, isBehindNAT: true)
        pools.world.remove(1)
        pools.world.run(for: .seconds(1))
        for index in [0, 1] { pools.world.crash(index) }
        pools.world.cut(pools.world.nodes.map(\.domain))
        pools.world.start(0)
        pools.world.run(for: .seconds(1))
        #expect(pools.world.hostsBehind(hq) == [] && pools.knownInstances == 0)
        pools.world.cut(pools.world.nodes.map { _ in 0 })
        pools.world.run(for: .seconds(10))
        #expect(pools.problems == [] && pools.knownInstances == 2)
    }

    @Test(
        "hosts that join later get the link from their neighbours, and can replace all earlier hosts",
        arguments: seeds)
    func newHosts(seed: UInt64) {
        var pools = TwoPools(seed: seed, eu: 2, hq: 2, isBehindNAT: true)
        for domain in [eu, hq] { pools.world.replaceManager(of: domain) }
        pools.world.run(for: .seconds(1))
        let (caller, callee): (Int, Int) = (
            pools.world.addHost(to: eu), pools.world.addHost(to: hq, isPublic: true)
        )
        pools.world.run(for: .seconds(3))
        for index in 0..<4 { pools.world.crash(index) }
        pools.world.run(db, on: callee, isOffered: true)
        pools.world.call(db, in: hq, from: caller)
        pools.world.run(for: .seconds(3))
        let hasArrived: Bool = pools.exchangeLocks()
        #expect(hasArrived && pools.problems == [] && pools.world.dialledHosts(of: caller) == [callee])
    }

    @Test(
        "a one-sided unlink ends all connections and is visible in the other pool; linking again works",
        arguments: seeds)
    func unlink(seed: UInt64) {
        var pools = TwoPools(seed: seed)
        pools.world.unlink(hq, from: eu)
        pools.world.run(for: .seconds(2))
        #expect(pools.records(in: hq).isEmpty && pools.records(in: eu).count(where: \.isOneSided) == 4)
        #expect(
            pools.world.nodes.allSatisfy {
                $0.foreignLinkCount == 0 && ($0.domain == eu || $0.savedPools.isEmpty)
            })
        pools.world.run(for: .seconds(600))
        let dials: Int = pools.world.foreignDials.values.reduce(0, +)
        pools.world.run(for: .seconds(300))
        // Each of at most four hosts tries four addresses, about once in five minutes.
        #expect(pools.world.foreignDials.values.reduce(0, +) - dials <= 32 && pools.knownInstances == 0)
        pools.world.link(eu, to: hq)
        pools.world.call(api, in: hq, from: pools.caller)
        pools.world.run(for: .seconds(5))
        #expect(pools.problems == [] && pools.records(in: eu).isEmpty)
    }

    @Test(
        "forbidden addresses are never dialled, and private addresses only if the link was made over one",
        arguments: [false, true])
    func addresses(isOverVPN: Bool) throws {
        var world = MeetingWorld(seed: 1)
        world.addPool("eu", hosts: 1)
        world.addPool("hq", hosts: 1, reachable: isOverVPN ? 0 : 1)
        let forbidden: [Endpoint] =
            [0x7F00_0001, 0xA9FE_A9FE, 0xA83F_8110, 0xE000_0001].map { Endpoint(IPAddress(v4: $0), 80) }
            + [Endpoint(IPAddress(high: 0, low: 1), 80), Endpoint(world.nodes[0].endpoint.address, 80)]
        let inward = Endpoint(IPAddress(v4: 0xC0A8_0101), 80)
        world.claim(forbidden + [inward], on: 1)
        world.run(for: .seconds(4))
        let link: PoolLinkID = world.link(
            eu, to: hq, seeds: [world.nodes[1].endpoint, forbidden[1], inward].map { .endpoint($0) })
        world.run(for: .seconds(60))
        #expect(try #require(world.nodes[0].table.record(of: link)).hosts["h0"]?.endpoints.count == 8)
        // Once the connection is lost, all permitted addresses get their turn.
        world.crash(1)
        world.run(for: .seconds(60))
        let dialled: Set<String> = Set(world.foreignDials.keys).subtracting(
            world.nodes.map { "\($0.endpoint)" })
        #expect(dialled == (isOverVPN ? ["\(inward)"] : []))
    }

    @Test("a domain without links has no effect and no message about pools, with or without a name")
    func withoutLinks() throws {
        var history = try MeetingHistory(seed: 3)
        let named: Int = history.world.addPool("eu", hosts: 3)
        history.world.run(api, on: history.world.liveHosts(of: named)[0], isOffered: true)
        history.world.replaceManager(of: named)
        #expect(history.heal(within: .seconds(240)) != nil)
        history.world.run(for: .seconds(120))
        #expect(history.world.nodes.allSatisfy { $0.poolEffectCount == 0 })
    }
}
