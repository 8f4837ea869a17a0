// Discovery and trust among thousands of whole nodes in linked pools, on virtual time.

import Glibc
import Identity
import Primitives
import Simulator

/// The costs of an idle host of a small pool.
private struct IdleCost {
    let bytesPerSecond: Double
    let kilobytes: Double
}

/// Pools of 20 hosts in a ring. Each pool calls its two neighbours, and one of a few hubs of 40 hosts. The first small pool is hostile.
///
/// In every pool, two hosts run the offered service, and a third runs an instance that isn't offered. Five hosts of a small pool call
/// the other pools. The remaining hosts are the ordinary hosts.
private struct PoolRing {
    var world: MeetingWorld = MeetingWorld(seed: 1)
    let hubs: Range<Int>
    let ring: Range<Int>
    private let api: WorkloadName
    private var attacks: Int = 0

    init(hosts count: Int) throws {
        api = try WorkloadName(namespace: "shop", name: "api")
        hubs = 0..<(count + 1_999) / 2_000
        ring = hubs.count..<hubs.count + (count - 40 * hubs.count) / 20
        world.lookInterval = .seconds(60)
        world.savesPoolFiles = false
        world.passesMulticast = false
        // The pools start and link one after another, so that the simulator holds only few messages at a time.
        for pool in 0..<ring.upperBound {
            world.addPool("p\(pool)", hosts: hubs.contains(pool) ? 40 : 20)
            world.run(for: .milliseconds(40))
        }
        world.run(for: .seconds(3))
        world.turnHostile(ring.lowerBound)
        for pool in ring {
            for other in callees(of: pool).suffix(2) { world.prepareLink(pool, to: other) }
        }
        for pool in 0..<ring.upperBound {
            world.publishPolicy(in: pool)
            startWorkloads(in: pool)
            world.run(for: .milliseconds(40))
        }
        world.run(for: .seconds(15))
    }

    private func callees(of pool: Int) -> [Int] {
        [ring.count - 1, 1].map { ring.lowerBound + (pool - ring.lowerBound + $0) % ring.count } + [
            pool % hubs.count
        ]
    }

    private mutating func startWorkloads(in pool: Int) {
        let hosts: [Int] = world.liveHosts(of: pool)
        for host in hosts[1...3] { world.run(api, on: host, isOffered: host != hosts[3]) }
        world.subscribe(hosts[4], to: api)
        for host in hosts[4..<9] where ring.contains(pool) {
            for other in callees(of: pool) { world.call(api, in: other, from: host) }
        }
    }

    func hosts(_ positions: Range<Int>, of pools: Range<Int>) -> [Int] {
        pools.flatMap { world.domains[$0].members[positions] }.filter { world.nodes[$0].isAlive }
    }

    /// Removes one host from every third pool, and from each hub. Half of these hosts crash, and the others fall silent.
    mutating func loseHosts() -> Int {
        let lost: [Int] = (Array(hubs) + ring.filter { $0 % 3 == 0 }).enumerated().map {
            world.domains[$1].members[$0 % 20]
        }
        for (number, host) in lost.enumerated() where number % 2 == 0 { world.crash(host) }
        world.vanish(lost.filter { world.nodes[$0].isAlive })
        return lost.count
    }

    /// Removes a host that runs the offered service from every honest pool. Returns the time until all linked hosts know that.
    mutating func revokeHosts() -> MonotonicTime.Duration? {
        let honest: [Int] = Array(hubs) + ring.dropFirst()
        let removed: [Int] = honest.map { world.domains[$0].members[2] }
        for host in removed { world.remove(host) }
        let delay: MonotonicTime.Duration? = world.runUntilTrustArrives(from: honest, within: .seconds(60))
        for host in removed { world.crash(host) }
        return delay
    }

    /// Lets time pass, during which the hostile pool's hosts make their next attacks every 20 s.
    mutating func runUnderAttack(seconds: UInt64) {
        for _ in 0..<seconds / 20 {
            attack()
            world.run(for: .seconds(20))
        }
    }

    mutating func attack() {
        attacks += 1
        for host in world.liveHosts(of: ring.lowerBound) where (host + attacks) % 4 == 0 {
            world.attack(
                PoolAttack.allCases[(host + attacks) / 4 % PoolAttack.allCases.count], from: host,
                lyingAbout: api)
        }
    }
}

/// Runs a world of `count` hosts. Returns nil if any expectation fails.
private func simulate(hosts count: Int) throws -> IdleCost? {
    let begin: Double = machineTime()
    var isRight: Bool = true
    func report(_ step: String, _ problems: [String]) {
        print(
            "    \(step): \(problems.count) wrong views; after \(Int(machineTime() - begin)) s, \(largestMemory()) MiB"
        )
        for problem in problems.prefix(5) { print("        \(problem)") }
        fflush(nil)
        isRight = isRight && problems.isEmpty
    }
    var pools = try PoolRing(hosts: count)
    print(
        "simulated: \(pools.world.nodes.count) hosts in \(pools.ring.count) pools of 20 and \(pools.hubs.count) of 40; one pool is hostile"
    )
    func problems() -> [String] {
        pools.world.misbeliefs + pools.world.domains.indices.flatMap(pools.world.hostsBehind)
    }
    report("linked", problems())
    let lost: Int = pools.loseHosts()
    pools.attack()
    let delay: MonotonicTime.Duration? = pools.revokeHosts()
    report(
        "\(lost) hosts lost, and a removal in every honest pool has reached all linked hosts in "
            + (delay.map { "\($0.milliseconds) ms" } ?? "more than 60 s"),
        pools.world.domains.indices.flatMap(pools.world.hostsBehind))
    // The announcements of the lost hosts' instances expire during these two periods. The second period is idle.
    pools.runUnderAttack(
        seconds: (Limits.announcementLife.milliseconds - Limits.announcementRenewal.milliseconds) / 1_000)
    let meter = TrafficMeter(&pools.world)
    pools.world.run(for: Limits.announcementRenewal)
    let rates: [Double] = meter.rates(&pools.world)
    report("\(Limits.announcementLife.milliseconds / 1_000) s later", problems())
    let groups: [(name: String, hosts: [Int])] = [
        ("an ordinary host", pools.hosts(9..<20, of: pools.ring)),
        ("a calling host", pools.hosts(4..<9, of: pools.ring)),
        ("a host of a hub", pools.hosts(0..<40, of: pools.hubs)),
    ]
    let costs: [IdleCost] = groups.map { name, hosts in
        let bytes = OverlaySpread(hosts.map { rates[$0] })
        // The sample is small, because each measurement walks all free blocks of the heap.
        let sample: [Int] = stride(from: 0, to: hosts.count, by: max(1, hosts.count / 10)).map { hosts[$0] }
        let kilobytes = OverlaySpread(sample.map { tableKilobytes(of: $0, in: &pools.world) })
        print("    \(name): sent and received, B/s: \(bytes); heap of its table, kB: \(kilobytes)")
        return IdleCost(bytesPerSecond: bytes.median, kilobytes: kilobytes.median)
    }
    return isRight ? costs[0] : nil
}

/// Simulates `count` hosts and a tenth as many. Returns whether both are correct, and an ordinary host's costs differ by at most 20 %.
func measurePools(hosts count: Int) throws -> Bool {
    guard let few = try simulate(hosts: count / 10), let many = try simulate(hosts: count) else {
        return false
    }
    let ratios: [Double] = [many.bytesPerSecond / few.bytesPerSecond, many.kilobytes / few.kilobytes]
    let texts: [String] = ratios.map { "\(($0 * 100).rounded() / 100)" }
    print(
        "an ordinary host among \(count) over one among \(count / 10): bytes \(texts[0]), memory \(texts[1]); the goal is at most 1.2"
    )
    return ratios.allSatisfy { $0 <= 1.2 }
}
