import Identity
import NodeLogic
import Primitives
import SidecarProtocol
import Simulator
import Testing

@Suite("Hostile pools and stolen hosts among simulated hosts")
struct HostilePoolTests {
    private let eu: Int = TwoPools.eu
    private let hq: Int = TwoPools.hq
    private let api: WorkloadName = TwoPools.api

    @Test(
        "a hostile pool changes nothing about local discovery or another link",
        arguments: PoolAttack.allCases, Seeds.through(1, long: 10))
    func attacks(attack: PoolAttack, seed: UInt64) throws {
        var pools = TwoPools(seed: seed, eu: 3, hq: 2)
        let hostile: Int = pools.world.addPool("evil", hosts: 1)
        let attacker: Int = pools.world.liveHosts(of: hostile)[0]
        pools.world.turnHostile(hostile)
        let link: PoolLinkID = pools.world.link(eu, to: hostile)
        for host in [0, attacker] { pools.world.run(api, on: host, isOffered: true) }
        pools.world.subscribe(1, to: api)
        pools.world.call(api, in: hostile, from: pools.caller)
        // The hostile pool's policy revokes every host of the honest pools.
        let revocations: [PolicyRevocation] = pools.world.nodes[..<attacker].map {
            PolicyRevocation(.issuer(keyID: $0.issuerKeyID), reason: "")
        }
        pools.world.publishPolicy(in: hostile) { $0.revocations = revocations }
        pools.world.run(for: .seconds(3))
        let announcements: Int = pools.world.nodes[0].sent["announcement", default: 0]
        for _ in 0..<2 {
            #expect(
                pools.world.nodes[attacker].foreignLinkCount > 0 || attack == .floodsChanges
                    || attack == .floodsRequests)
            pools.world.attack(attack, from: attacker, lyingAbout: api)
            pools.world.run(for: .seconds(3))
            #expect(pools.world.shortcomings == [] && pools.knownInstances == 2)
        }
        // Each of three hosts may announce itself four times a second, and this host forwards that to two neighbours.
        #expect(pools.world.nodes[0].sent["announcement", default: 0] - announcements <= 3 * 4 * 2 * 2)
        let hasArrived: Bool = pools.exchangeLocks()
        #expect(hasArrived && pools.world.hostsBehind(hostile) == [])
        for host in pools.world.liveHosts(of: eu) {
            let record: PoolRecord = try #require(pools.world.nodes[host].table.record(of: link))
            #expect(record.hosts.values.map(\.issuerKeyID) == [pools.world.nodes[attacker].issuerKeyID])
            #expect(record.contact.clockAhead == 0 && record.contact.receipt.epoch < 10)
            #expect(
                pools.world.hostNames(at: host) == ["h0", "h1", "h2"] && pools.world.absent(from: host) == [])
        }
    }

    @Test(
        "a stolen host can't keep its removal from a pool of one host behind NAT",
        arguments: [nil, PoolAttack.floodsRequests, .floodsChanges],
        Seeds.through(1, long: 10))
    func stolenHost(attack: PoolAttack?, seed: UInt64) {
        let linked = TwoPools(seed: seed, eu: 1, hq: 3, isBehindNAT: true)
        for stolen in linked.world.dialledHosts(of: 0) {
            var pools: TwoPools = linked
            pools.world.call(api, in: hq, from: 0, isWanted: false)
            for _ in 0..<5 {
                if let attack { pools.world.attack(attack, from: stolen, lyingAbout: api) }
                pools.world.run(for: .milliseconds(400))
            }
            // The stolen host never gets the policy that removes it, and so keeps offering the former policy.
            pools.world.remove(stolen)
            #expect(pools.world.runUntilTrustArrives(from: [hq], within: .seconds(2)) != nil)
            pools.world.run(for: .seconds(2))
            #expect(
                pools.world.dialledHosts(of: 0).count == 2
                    && !pools.world.dialledHosts(of: 0).contains(stolen))
        }
    }

    @Test(
        "a policy at the size limit arrives; a larger policy ends the trust on all hosts until a smaller one follows"
    )
    func oversizedPolicy() {
        var pools = TwoPools(seed: 1, eu: 2, hq: 1)
        func publish(bytes: Int) {
            // Longer reasons make up the rest. Their CBOR headers have the same size from 24 bytes on.
            func fill(_ document: inout PolicyDocument, count: Int, extra: Int) {
                document.revocations = (0..<count).map {
                    let length: Int = 24 + min(104, max(0, extra - 104 * $0))
                    return PolicyRevocation(
                        .serial(UInt64(1 << 20 + $0)), reason: String(repeating: "x", count: length))
                }
            }
            var trial: MeetingWorld = pools.world
            trial.publishPolicy(in: hq) { fill(&$0, count: 2_000, extra: 0) }
            let extra: Int = bytes - (trial.domains[hq].policies.last?.encoded.count ?? 0)
            pools.world.publishPolicy(in: hq) { fill(&$0, count: 2_000, extra: extra) }
            #expect(pools.world.domains[hq].policies.last?.encoded.count == bytes)
            pools.world.run(for: .seconds(1))
        }
        publish(bytes: Limits.poolPolicyBytesMaximum + 1)
        #expect(pools.records(in: eu).map(\.trust.obstacle) == [.oversizedPolicy, .oversizedPolicy])
        publish(bytes: Limits.poolPolicyBytesMaximum)
        #expect(pools.problems == [])
    }
}
