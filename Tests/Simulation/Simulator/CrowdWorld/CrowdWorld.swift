// Hosts whose work takes processor time, so that their queues fill when they get too little of it.
//
// Theory of operation
//
//   Time goes in steps. In each one a host's replica takes messages and requests from its queue, for as long as its share of a
//   processor lasts. The runner's timers are never late, since a kernel prefers a process that mostly sleeps. No message is lost.

import Identity
import Placement
import Primitives
import ReplicatedState
import Workloads

package struct CrowdWorld {
    private static let stepMilliseconds = 50
    /// The processor time of one message, and of each of its bytes, in microseconds.
    private static let messageCost = 300
    private static let byteCost = 1

    /// The most inputs that have waited at one host.
    package private(set) var longestQueue = 0
    private var now = MonotonicTime(nanoseconds: 1_000_000_000)
    private let hosts: [CrowdHost]
    private let wire = CrowdWire()
    private var random: SeededRandom
    private var slots: [Slot] = []

    /// - Parameter isGuarded: false for the rules of 0.2.0.
    package init(hosts count: Int, workloads: Int, isGuarded: Bool, seed: UInt64) throws {
        random = SeededRandom(seed: seed)
        hosts = (0..<count).map { CrowdHost($0, isGuarded: isGuarded) }
        for host in hosts {
            for other in hosts where other !== host { host.replica.meet(other.replica.id) }
        }
        run(seconds: 5, perMille: 1_000)
        for number in 0..<workloads {
            let spec = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: "w\(number)"), version: 1)
            slots.append(Slot(spec.workload))
            for host in hosts { host.take(spec) }
            run(steps: 4, perMille: 1_000)
        }
        run(seconds: 15, perMille: 1_000)
        longestQueue = 0
    }

    package var starts: Int { hosts.reduce(0) { $0 + $1.starts } }
    /// How often each workload runs.
    package var instances: [Int] { slots.map { slot in hosts.count { $0.launches[slot] != nil } } }
    package var waitingInputs: Int { hosts.reduce(0) { $0 + $1.queue.count } }
    /// The deltas that replicas have sent again, or sent for others.
    package var repairs: UInt64 {
        hosts.reduce(0) { $0 + $1.replica.gossip.relayed + $1.replica.gossip.retransmissions }
    }

    /// - Parameter perMille: each host's mean share of a processor.
    package mutating func run(seconds: Int, perMille: Int) {
        run(steps: seconds * 1_000 / CrowdWorld.stepMilliseconds, perMille: perMille)
    }

    private mutating func run(steps: Int, perMille: Int) {
        let step = MonotonicTime.Duration.milliseconds(UInt64(CrowdWorld.stepMilliseconds))
        // Some hosts get less than others.
        let shares: [Int] = hosts.map { _ in
            perMille * CrowdWorld.stepMilliseconds * (50 + Int(random.next() % 100)) / 100
        }
        for _ in 0..<steps {
            now = now + step
            for (host, share) in zip(hosts, shares) {
                host.replica.pass(step)
                host.decide(wire, at: now)
                host.credit = min(host.credit, 0) + share
                while host.credit > 0, let input = host.queue.popFirst() {
                    host.credit -= CrowdWorld.messageCost
                    if case .message(let bytes, _) = input {
                        host.credit -= CrowdWorld.byteCost * bytes.count
                    }
                    host.handle(input, wire, at: now)
                }
                longestQueue = max(longestQueue, host.queue.count)
                deliver(from: host)
            }
        }
    }

    private mutating func deliver(from host: CrowdHost) {
        for (id, message) in host.replica.outbox {
            hosts[Int(id.bytes[0]) - 1].queue.append(.message(message, from: host.replica.id))
        }
        host.replica.outbox = []
    }
}
