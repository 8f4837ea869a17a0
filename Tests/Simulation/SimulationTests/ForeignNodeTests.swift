import Identity
import NodeLogic
import Primitives
import SidecarProtocol
import Simulator
import Testing

/// A copy of one host's table, whose connections with other pools a test opens itself.
private struct DrivenTable {
    var table: TopicTable
    var now: Now
    private var lastNumber: UInt64 = PoolConnectionID.firstAccepted << 1

    init(_ world: MeetingWorld, host: Int) {
        table = world.nodes[host].table
        now = world.time
    }

    @discardableResult
    mutating func handle(_ input: TopicTable.Input) -> [TopicTable.Effect] {
        var effects: [TopicTable.Effect] = []
        table.handle(input, at: now, effects: &effects)
        return effects
    }

    /// Accepts a connection. Returns its ID, and the connections that the table has closed in response.
    mutating func accept(_ peer: Credential, over link: PoolLinkID, clock: WallTime? = nil) -> (
        id: PoolConnectionID, closed: [PoolConnectionID]
    ) {
        lastNumber += 1
        let id = PoolConnectionID(number: lastNumber)
        return (
            id,
            handle(.pool(.established(id, link, chain: peer.certificateChain, endpoint: nil, clock: clock)))
                .closed
        )
    }

    @discardableResult
    mutating func receive(_ bodies: [PoolMessage.Body], on id: PoolConnectionID, over link: PoolLinkID)
        -> [TopicTable.Effect]
    {
        bodies.flatMap { handle(.pool(.message(id, PoolMessage(link, $0)))) }
    }

    mutating func wait(_ duration: MonotonicTime.Duration) -> [TopicTable.Effect] {
        now = Now(monotonic: now.monotonic + duration, wall: now.wall + duration)
        return handle(.deadline)
    }
}

extension [TopicTable.Effect] {
    fileprivate var closed: [PoolConnectionID] {
        compactMap { if case .pool(.close(let id, _)) = $0 { id } else { nil } }
    }

    /// The kinds of the documents that are sent to other pools.
    fileprivate var sentDocuments: [PoolDocument.Kind] {
        compactMap {
            guard case .pool(.send(_, let message)) = $0, case .part(let kind, _, 0, _) = message.body else {
                return nil
            }
            return kind
        }
    }
}

@Suite("A node's connections with the nodes of other pools")
struct ForeignNodeTests {
    private let eu: Int = TwoPools.eu
    private let hq: Int = TwoPools.hq
    private let api: WorkloadName = TwoPools.api

    @Test("a foreign node is neither neighbour nor guest, and can state nothing about the local pool")
    func isNoNeighbour() throws {
        var pools = TwoPools(seed: 1, eu: 2, hq: 1)
        var node = DrivenTable(pools.world, host: pools.caller)
        let (status, hosts): (NodeStatus, [KnownHost]) = (
            node.table.status, node.table.knownHostsWithPresence(at: node.now)
        )
        let policies: [SignedPolicy] = node.table.signedPolicies
        let peer: Credential = pools.world.makeCredential(ofHost: "h7", in: hq)
        let id: PoolConnectionID = node.accept(peer, over: pools.link).id
        // These documents of the local pool are genuine, and would be accepted from a neighbour.
        let local: PoolDocument = pools.world.makeInstance(of: api, on: 0)
        pools.world.replaceManager(of: eu)
        let statements: [[UInt8]] = pools.world.domains[eu].bundle.roster.statements.map(\.encoded)
        let documents: [PoolDocument] =
            statements.map { PoolDocument(.statement, $0) } + [local]
            + pools.world.domains[eu].policies.suffix(1).map { PoolDocument(.policy, $0.encoded) }
        #expect(
            node.receive(documents.flatMap(\.parts), on: id, over: pools.link).allSatisfy {
                if case .log = $0 { true } else { false }
            })
        // The foreign connection's number names no neighbour or guest either.
        let alias = TopicTable.NeighbourConnectionID(number: id.number)
        for message in [
            NodeMessage.probe(port: 22), .renewal(request: [1]),
            .certificate(leaf: peer.certificate.encoded, issuer: peer.chain[0].encoded),
        ] {
            #expect(node.handle(.neighbourSaid(alias, message)) == [])
        }
        #expect(
            node.receive(PoolDocument(.ownStatement, statements[0]).parts, on: id, over: pools.link).closed
                == [id])
        let record: PoolRecord = try #require(node.table.record(of: pools.link))
        #expect(record.ownLog.statements.isEmpty && record.trust.log.statements.isEmpty)
        #expect(
            node.table.status == status && node.table.signedPolicies == policies
                && node.table.knownGuests.isEmpty)
        #expect(node.table.knownHostsWithPresence(at: node.now) == hosts)
        #expect(node.table.foreignInstances(over: pools.link, at: node.now.monotonic)[api]?.count == 1)
    }

    @Test(
        "a foreign guest, a host of the local pool and an outsider get no document, and are disconnected after 5 s"
    )
    func unverifiedPeers() {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        let outsiders: Int = pools.world.addPool("eu", hosts: 1)
        let policy: UInt64 = OfferedPoolDocument(pools.world.domains[hq].policies[1]).id
        for (domain, isGuest) in [(eu, false), (eu, true), (hq, false), (outsiders, false)] {
            var node = DrivenTable(pools.world, host: 1)
            let id: PoolConnectionID = node.accept(
                pools.world.makeCredential(ofHost: isGuest ? "g1" : "h7", in: domain, isGuest: isGuest),
                over: pools.link
            ).id
            let isHost: Bool = domain == eu && !isGuest
            let sent: [PoolDocument.Kind] = node.receive(
                [.follow, .request([policy]), .subscribe(api)], on: id, over: pools.link
            ).sentDocuments
            #expect(sent == (isHost ? [.policy, .instance] : []))
            #expect(node.wait(.milliseconds(4_999)).closed == [])
            #expect(node.wait(.milliseconds(1)).closed == (isHost ? [] : [id]))
        }
    }

    @Test(
        "the 17th unverified connection closes the oldest, and a host's new connection replaces its former one after 5 s"
    )
    func replacedConnections() {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        var node = DrivenTable(pools.world, host: 1)
        let outsider: Credential = pools.world.makeCredential(ofHost: "h7", in: hq)
        let unverified = (0...16).map { _ in node.accept(outsider, over: pools.link) }
        #expect(unverified.map(\.closed) == Array(repeating: [], count: 16) + [[unverified[0].id]])
        _ = node.wait(.seconds(5))
        let host: Credential = pools.world.makeCredential(ofHost: "h7", in: eu)
        let verified = (0...4).map { _ in node.accept(host, over: pools.link) }
        #expect(verified.map(\.closed) == [[], [], [], [], [verified[3].id]])
        #expect(node.wait(.seconds(5)).closed == verified[..<3].map(\.id))
    }

    @Test("a node accepts 256 connections from one pool, and 1,024 from all pools")
    func connectionLimits() {
        var world = MeetingWorld(seed: 1)
        let hub: Int = world.addPool("hub", hosts: 1)
        let links: [PoolLinkID] = (1...5).map {
            world.prepareLink(world.addPool("p\($0)", hosts: 1), to: hub)
        }
        world.publishPolicy(in: hub)
        world.run(for: .seconds(1))
        var node = DrivenTable(world, host: 0)
        let accepted: [Int] = links.enumerated().map { number, link in
            (0...(number < 4 ? Limits.connectionsOfOnePoolMaximum : 0)).count {
                node.accept(world.makeCredential(ofHost: "x\($0)", in: number + 1), over: link).closed.isEmpty
            }
        }
        #expect(
            accepted == [256, 256, 256, 256, 0]
                && node.table.foreignConnectionCount == Limits.foreignConnectionsMaximum)
    }

    @Test(
        "a connection has at most 1,024 subscriptions, which cause one announcement at once and one later",
        arguments: [0, 1])
    func subscriptionLimit(excess: Int) throws {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        var node = DrivenTable(pools.world, host: 1)
        let id: PoolConnectionID = node.accept(
            pools.world.makeCredential(ofHost: "h7", in: eu), over: pools.link
        ).id
        let names: [WorkloadName] = try (1..<Limits.poolSubscriptionsMaximum + excess).map {
            try WorkloadName(namespace: "shop", name: "s\($0)")
        }
        let effects: [TopicTable.Effect] = node.receive(
            (names + [api]).map { .subscribe($0) }, on: id, over: pools.link)
        #expect(effects.sentDocuments == (excess == 0 ? [.instance] : []))
        for effects in [effects, node.wait(.milliseconds(250))] {
            #expect(effects.count { if case .listen = $0 { true } else { false } } == 1)
        }
    }

    @Test("a subscriber keeps 64 instances of a service, and 1,024 of a pool")
    func instanceLimits() throws {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        let names: [WorkloadName] = try (0..<16).map { try WorkloadName(namespace: "shop", name: "s\($0)") }
        for name in names { pools.world.call(name, in: hq, from: 0) }
        var node = DrivenTable(pools.world, host: 0)
        let id: PoolConnectionID = node.accept(
            pools.world.makeCredential(ofHost: "h7", in: hq), over: pools.link
        ).id
        for name in names {
            for _ in 0...Limits.providersMaximum {
                node.receive(pools.world.makeInstance(of: name, on: 1).parts, on: id, over: pools.link)
            }
        }
        let known: [WorkloadName: Set<InstanceID>] = node.table.foreignInstances(
            over: pools.link, at: node.now.monotonic)
        #expect(names.map { known[$0]?.count } == Array(repeating: 64, count: 15) + [63])
        #expect(known.values.joined().count == Limits.poolInstancesMaximum)
    }

    @Test("a host that floods is disconnected and has to wait, while the other hosts of its pool are served")
    func flood() {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        var node = DrivenTable(pools.world, host: 1)
        let flooder: Credential = pools.world.makeCredential(ofHost: "h7", in: eu)
        let id: PoolConnectionID = node.accept(flooder, over: pools.link).id
        // The budget is 8,192 messages, of which the handshake has cost 16.
        #expect(node.receive(Array(repeating: .missing, count: 8_176), on: id, over: pools.link).closed == [])
        #expect(node.receive([.missing], on: id, over: pools.link).closed == [id])
        #expect(node.accept(flooder, over: pools.link).closed.count == 1)
        #expect(node.accept(pools.world.makeCredential(ofHost: "h8", in: eu), over: pools.link).closed == [])
        _ = node.wait(.seconds(1))
        #expect(node.accept(flooder, over: pools.link).closed == [])
    }

    @Test("the other pool's clock is recorded, unless the peer's certificate is invalid by that clock")
    func clocks() {
        var pools = TwoPools(seed: 1, eu: 1, hq: 1)
        var node = DrivenTable(pools.world, host: 1)
        let peer: Credential = pools.world.makeCredential(ofHost: "h7", in: eu)
        for clock in [
            node.now.wall + .seconds(90), WallTime(milliseconds: .max), WallTime(milliseconds: .min),
        ] {
            _ = node.wait(.seconds(1))
            _ = node.accept(peer, over: pools.link, clock: clock)
            #expect(node.table.record(of: pools.link)?.contact.clockAhead == 89)
        }
    }
}
