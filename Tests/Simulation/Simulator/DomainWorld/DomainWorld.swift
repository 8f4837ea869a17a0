// Hosts that keep one group of services and its volumes, through faults and a person's commands, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's placer, leases, controller, schedule, gate and rules. The extensions of this type imitate the
//   shells around them, step by step, and name the functions that they follow. A host may lose power before each durable step
//   (`persist`), and each call may lose its answer (`call`). A procedure that takes time goes on by `later`.
//
//   A tick is a second. Heartbeats and leases repeat themselves while nothing happens, so `skip` moves only the wall clock and
//   the schedule of jobs. That is how minutes pass between two copies.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

/// Why a procedure has ended early.
enum DomainFailure: Error {
    case noPower, noAnswer, noRoom, refused, held
}

final class DomainWorld {
    private struct Continuation {
        let due: Int
        let host: DomainMachine
        let run: UInt64
        let body: () -> Void
    }

    let hosts: [DomainMachine]
    /// The services as their file has them.
    let specs: [WorkloadSpec]
    let volumes: [String]
    let defect: DomainDefect?
    var random: SeededRandom
    var ledger = DomainLedger()
    var outcome = DomainOutcome()
    private(set) var time = 0
    /// Until then some calls lose their answers.
    var lossyUntil = 0
    private var skipped = 0
    private var stamp: UInt64 = 0
    private var revisions = 0
    private var continuations: [Continuation] = []
    private let isTraced: Bool

    init(_ scenario: DomainScenario, _ defect: DomainDefect?, isTraced: Bool) {
        hosts = (0..<scenario.hosts).map {
            DomainMachine(index: $0, machine: UInt64($0 + 1), hosts: scenario.hosts)
        }
        specs = scenario.specs
        volumes = Set(specs.flatMap(\.volumes)).sorted()
        random = SeededRandom(seed: scenario.seed)
        self.defect = defect
        self.isTraced = isTraced
        hosts.last?.isEarlier = scenario.hasEarlierHost
    }

    func host(_ name: String) -> DomainMachine? { hosts.first { $0.name == name } }

    func trace(_ host: DomainMachine?, _ text: @autoclosure () -> String) {
        if isTraced { outcome.trace.append("\(time) \(host?.name ?? "--") \(text())") }
    }

    func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    // MARK: Clocks

    var now: MonotonicTime { MonotonicTime(nanoseconds: UInt64(time + 1_000) * 1_000_000_000) }
    var scheduleTime: MonotonicTime { now + .seconds(UInt64(skipped)) }
    /// In seconds since 1970.
    var wallSeconds: Int { 1_000_000 + time + skipped }

    /// In milliseconds since 1970. Two readings differ by enough for the orders of a `MoveStop` to fit between them.
    func readWallClock() -> UInt64 {
        stamp = max(stamp + 4, UInt64(wallSeconds) * 1_000)
        return stamp
    }

    func skip(seconds: Int) {
        skipped += seconds
        trace(nil, "\(seconds) s pass")
    }

    func nextRevision() -> Int {
        revisions += 1
        return revisions
    }

    // MARK: Procedures

    /// Comes before each change of a disk.
    func persist(on host: DomainMachine, needsRoom: Bool = false) throws {
        guard host.isUp else { throw DomainFailure.noPower }
        if let fuse = host.fuse {
            guard fuse.steps > 0 else {
                outcome.counts[.crashBetweenSteps, default: 0] += 1
                kill(host, seconds: fuse.seconds)
                throw DomainFailure.noPower
            }
            host.fuse?.steps -= 1
        }
        if needsRoom, isFull(host) { throw DomainFailure.noRoom }
    }

    /// The runner notices a change of the volumes' directory at its next heartbeat.
    func changeData(of host: DomainMachine, needsRoom: Bool = false, _ change: (inout DataDisk) -> Void)
        throws
    {
        try persist(on: host, needsRoom: needsRoom)
        change(&host.data)
        host.memory.surveysAt = 0
    }

    func isFull(_ host: DomainMachine) -> Bool { time < host.fullUntil }

    func isHeard(_ host: DomainMachine) -> Bool { host.isUp && host.memory.heardAt <= time }

    func areLinked(_ one: DomainMachine, _ other: DomainMachine) -> Bool {
        one.isUp && other.isUp && one.side == other.side
            && (one === other || !one.isRemoved && !other.isRemoved)
    }

    /// A request over a `HostLink`.
    func call<Answer>(_ name: String, from caller: DomainMachine, _ body: (DomainMachine) throws -> Answer)
        throws -> Answer
    {
        guard let callee = host(name), areLinked(caller, callee), isHeard(callee) else {
            throw DomainFailure.noAnswer
        }
        let answer: Answer = try body(callee)
        guard caller.isUp else { throw DomainFailure.noPower }
        if time < lossyUntil, caller !== callee, number(below: 3) == 0 {
            outcome.counts[.lostAnswer, default: 0] += 1
            trace(caller, "loses the answer of \(name)")
            throw DomainFailure.noAnswer
        }
        return answer
    }

    /// Goes on with a procedure, unless its host has lost power meanwhile.
    func later(on host: DomainMachine, seconds: Int, _ body: @escaping () -> Void) {
        guard host.isUp else { return }
        guard seconds > 0 else { return body() }
        continuations.append(Continuation(due: time + seconds, host: host, run: host.memory.run, body: body))
    }

    var hasProcedures: Bool { !continuations.isEmpty }

    /// Drops the procedures that are under way, which refer to this world.
    func end() { continuations = [] }

    // MARK: Time

    func run(seconds: Int) {
        for _ in 0..<seconds where outcome.violation == nil { tick() }
    }

    private func tick() {
        time += 1
        outcome.ticks += 1
        for host in hosts { endFaults(of: host) }
        for host in hosts where host.isUp {
            host.system.store = host.memory.store
            write(on: host)
        }
        for host in hosts where host.isUp { listen(on: host) }
        tendLeases()
        for host in hosts where host.isUp { try? settle(host) }
        checkWriters()
        if !continuations.isEmpty {
            let due: [Continuation] = continuations.filter { $0.due <= time }
            continuations.removeAll { $0.due <= time }
            for next in due where next.host.isUp && next.host.memory.run == next.run { next.body() }
        }
        for host in hosts where isHeard(host) && !host.isEarlier {
            if (time + host.index) % 2 == 0 || host.memory.controller.isTakeoverPending { reconcile(host) }
        }
    }
}
