// Hosts that share one lease, on virtual clocks. They are cut off, paused, reset and given orders at random.

import Placement
import Primitives
import SeededInput
import Workloads

struct LeaseWorld {
    struct Order {
        var time: Int
        var term: LeaseTerm
    }

    struct Host {
        let name: String
        /// The speed of the host's clock, in thousandths, and its reading at the world's start.
        var speed = 1_000
        var offset = 0
        /// Nil while its runner is dead.
        var lease: FailoverLease?
        var disk = DurableLeaseState(LeaseWorld.origin)
        var order = Order(time: 0, term: LeaseTerm(epoch: 0, holder: "h0"))
        /// When its runner starts next, and until when it is paused or its disk is full, by the world's time.
        var startsAt = 0
        var pausedUntil = 0
        var fullUntil = 0
        /// The deadline of its program, which outlives the runner; nil where none runs.
        var program: MonotonicTime?
        var heard: [String: (time: Int, status: LeaseStatus)] = [:]
        var off: Set<String> = []
        /// Since when its agent has seen the same verdict.
        var verdict = (value: LeaseAssessment.LeaseHealth.sound, since: 0)
    }

    static let origin = TakeoverLeaseID(host: "h0", time: 1)
    private static let tick = 250

    var hosts: [Host]
    var numbers: SeededNumbers
    /// In milliseconds.
    private(set) var time = 0
    /// For each pair of hosts, the time until which no message passes from the first to the second.
    var cuts: [[Int]]
    /// Whether messages are also lost, repeated and late.
    var isRough = false
    /// Hosts that may not run the service.
    var witnesses: Set<String> = []
    /// The copies that each host wants listed as in sync, and the session that all orders name.
    var syncedCopies: [String: Set<SyncedCopy>] = [:]
    var takeoverSession: UInt64 = 0
    private var messages: [(due: Int, to: Int, message: LeaseMessage)] = []
    /// The terms in which a program has begun, in their order.
    private(set) var terms: [LeaseTerm] = []
    private(set) var violation: String?

    init(hosts count: Int, seed: UInt64) {
        hosts = (0..<count).map { Host(name: "h\($0)") }
        numbers = SeededNumbers(state: seed)
        cuts = Array(repeating: Array(repeating: 0, count: count), count: count)
    }

    var writers: [String] { hosts.filter { $0.program != nil }.map(\.name) }

    func clock(_ index: Int) -> MonotonicTime {
        MonotonicTime(nanoseconds: UInt64(time * hosts[index].speed + hosts[index].offset * 1_000) * 1_000)
    }

    func isAwake(_ index: Int) -> Bool { hosts[index].lease != nil && hosts[index].pausedUntil <= time }

    mutating func run(seconds: Int) { for _ in 0..<seconds * 1_000 / LeaseWorld.tick { advance() } }

    /// - Returns: the milliseconds that it took; nil where it didn't happen.
    mutating func run(within seconds: Int, until isDone: (LeaseWorld) -> Bool) -> Int? {
        let begin = time
        while !isDone(self) {
            guard time - begin < seconds * 1_000 else { return nil }
            advance()
        }
        return time - begin
    }

    // MARK: Faults

    mutating func isolate(_ index: Int, for duration: Int, sending: Bool = true, receiving: Bool = true) {
        for other in hosts.indices {
            if sending { cuts[index][other] = time + duration }
            if receiving { cuts[other][index] = time + duration }
        }
    }

    mutating func killRunner(_ index: Int, for duration: Int) {
        hosts[index].lease = nil
        hosts[index].heard = [:]
        hosts[index].startsAt = max(hosts[index].startsAt, time + duration)
    }

    mutating func reset(_ index: Int, for duration: Int) {
        killRunner(index, for: duration)
        (hosts[index].program, hosts[index].offset) = (nil, numbers.below(100_000))
    }

    /// An order by a host that knows no later one.
    mutating func order(on index: Int, home: String, epoch: UInt64) {
        hosts[index].order = Order(time: time * 10 + index, term: LeaseTerm(epoch: epoch, holder: home))
    }

    // MARK: Time

    private mutating func advance() {
        time += LeaseWorld.tick
        for index in hosts.indices {
            // The kernel's timer.
            if let deadline = hosts[index].program, deadline <= clock(index) { hosts[index].program = nil }
            if hosts[index].lease == nil, hosts[index].startsAt <= time {
                hosts[index].lease = FailoverLease(
                    hosts[index].disk, host: hosts[index].name, run: numbers.next(), at: clock(index))
            }
        }
        if time % 1_000 == 0 { gossip() }
        for index in hosts.indices where isAwake(index) {
            if let next = hosts[index].lease?.nextDeadline, next <= clock(index) { step(index, nil) }
        }
        // An answer may come within the same tick. A paused host finds its messages afterwards.
        for _ in 0..<2 {
            let waiting = messages
            messages = []
            for item in waiting {
                if item.due > time || hosts[item.to].pausedUntil > time {
                    messages.append(item)
                } else {
                    step(item.to, item.message)
                }
            }
        }
    }

    private mutating func gossip() {
        for from in hosts.indices where isAwake(from) {
            guard let status = hosts[from].lease?.status else { continue }
            for to in hosts.indices where to != from && isAwake(to) && cuts[from][to] <= time {
                hosts[to].heard[hosts[from].name] = (time, status)
                if hosts[to].off.isEmpty { hosts[to].off = hosts[from].off }
                if hosts[from].order.time > hosts[to].order.time { hosts[to].order = hosts[from].order }
            }
        }
        // The first three hosts have an operator's key.
        for index in hosts.indices.prefix(3) where isAwake(index) { operate(index) }
    }

    private func living(_ index: Int) -> [String: LeaseStatus] {
        hosts[index].heard.compactMapValues { time - $0.time < 3_250 ? $0.status : nil }
    }

    /// As a volume agent does.
    private mutating func operate(_ index: Int) {
        var statuses = living(index)
        let name = hosts[index].name
        let term = hosts[index].order.term
        statuses[name] = hosts[index].lease?.status
        let view = LeaseAssessment(
            LeaseWorld.origin, term: term, takeoverSession: takeoverSession, living: statuses,
            off: hosts[index].off)
        if view.verdict != hosts[index].verdict.value { hosts[index].verdict = (view.verdict, time) }
        let duration = time - hosts[index].verdict.since
        let epoch = max(view.epoch, term.epoch) + 1
        let turn = statuses.keys.count { $0 < name }
        if case .stale(let home) = view.verdict, duration >= (turn + 1) * 4_000 {
            order(on: index, home: home, epoch: epoch)
        } else if view.verdict == .lapsed, duration >= turn * 4_000,
            let home = statuses.keys.filter({ $0 != term.holder }).min()
        {
            order(on: index, home: home, epoch: epoch)
        }
    }

    /// As a runner does.
    private mutating func step(_ index: Int, _ message: LeaseMessage?) {
        guard var lease = hosts[index].lease else { return }
        let now = clock(index)
        let term = hosts[index].order.term
        var facts = FailoverLease.LeaseInputs(term: term)
        for (name, heard) in hosts[index].heard where time - heard.time < 3_250 {
            facts.living.insert(name)
            if heard.status.record.voters.term == term { facts.ready.insert(name) }
        }
        facts.isRunning = hosts[index].program != nil
        facts.off = hosts[index].off
        facts.witnesses = witnesses
        (facts.syncedCopies, facts.takeoverSession) = (syncedCopies[hosts[index].name], takeoverSession)
        facts.mayChangeVoters = hosts[index].fullUntil <= time
        let sent = message.map { lease.receive($0, facts, at: now) } ?? lease.runLeaseTimers(facts, at: now)
        guard lease.record == hosts[index].disk || hosts[index].fullUntil <= time else { return }
        hosts[index].lease = lease
        hosts[index].disk = lease.record
        for message in sent { send(message, from: index) }
        if let deadline = lease.deadline {
            // A holder whose order raises the epoch goes on by its former term's lease, until the voters confirm the new one.
            let confirmed = lease.record.voters.term
            if hosts[index].program == nil || terms.last != confirmed {
                begin(confirmed, on: hosts[index].name)
            }
            hosts[index].program = max(deadline, hosts[index].program ?? deadline)
        } else if term.holder != hosts[index].name, numbers.below(2) == 0 {
            // A killed program takes a moment to end.
            hosts[index].program = nil
        }
    }

    private mutating func begin(_ term: LeaseTerm, on host: String) {
        if let other = (writers + [term.holder]).first(where: { $0 != host }) {
            violation = violation ?? "at \(time) ms \(host) begins beside \(other)"
        }
        if let last = terms.last, !last.equalsOrMayPrecede(term) {
            violation = violation ?? "at \(time) ms \(term) follows \(last)"
        }
        if terms.last != term { terms.append(term) }
    }

    private mutating func send(_ message: LeaseMessage, from: Int) {
        for to in hosts.indices where to != from && cuts[from][to] <= time {
            let luck = isRough ? numbers.below(40) : 39
            if luck > 1 { messages.append((time + (luck < 8 ? numbers.below(1_000) : 0), to, message)) }
            if luck == 1 || luck == 2 { messages.append((time + numbers.below(20_000), to, message)) }
        }
    }
}
