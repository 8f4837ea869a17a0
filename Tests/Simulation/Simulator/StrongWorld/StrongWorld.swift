// Whole replicas of a strong state on virtual time: real commands of clients at each, sessions that break, and faults.
//
// Theory of operation
//
//   `RaftWorld` tries the log alone, on a network that is worse than a session. Here the same log carries the keyspace:
//   clients read, write and swap registers (by WATCH and MULTI), count, and hand elements to each other by a list that
//   they wait at. Their history has to be linearizable, no count and no element may come twice or be lost, and in the
//   end all replicas have the same keys. Clocks differ by hours, and are stepped.

import Primitives
import ReplicatedState

package final class StrongWorld {
    enum Event {
        case step(Int)
        case start(Int)
        case wake(Int, incarnation: Int)
        case disk(Int, incarnation: Int)
        case up(Int, Int)
        case breaks(Int, Int, session: UInt64)
        case message(from: Int, to: Int, session: UInt64, [UInt8])
        case client(Int)
        case timeout(Int, turn: Int)
        case beat(Int, incarnation: Int)
    }

    package struct Counts: Sendable {
        package var (answered, crashes, leaderships, messages) = (0, 0, 0, 0)
        package init() {}
        package static func += (sum: inout Counts, one: Counts) {
            sum.answered += one.answered
            sum.crashes += one.crashes
            sum.leaderships += one.leaderships
            sum.messages += one.messages
        }
    }

    let scenario: StrongScenario
    let replicas: [SimulatedStrong]
    var now = MonotonicTime(nanoseconds: 1_000_000_000)
    var queue = EventQueue<Event>()
    var random: SeededRandom
    var clientRandom: SeededRandom
    var clients: [CommandClient] = []
    var record = CommandRecord()
    var trace = Trace(keepsLines: false)
    var counts = Counts()
    private(set) var violation: String?
    var isQuiet = false
    /// A session's bandwidth; nil: unlimited.
    var bytesPerMillisecond: Int?
    /// The bytes sent on all sessions.
    var bytesCarried = 0
    /// Replicas of the first release, as the others know them.
    var oldReplicas: Set<Int> = []
    /// By pair: the session, 0 without one, and when its last message arrives, each way.
    private var sessions: [UInt64]
    private var arrivals: [MonotonicTime]
    private var isolatedUntil: [MonotonicTime]
    private var lastSession: UInt64 = 0

    package init(_ scenario: StrongScenario, log: ((String) -> Void)? = nil) {
        self.scenario = scenario
        let count = scenario.replicas
        replicas = (0..<count).map {
            SimulatedStrong(
                $0, voters: count == 5 ? 3 : count, isWitness: scenario.hasWitness && $0 == count - 1)
        }
        sessions = Array(repeating: 0, count: count * count)
        arrivals = Array(repeating: now, count: count * count)
        isolatedUntil = Array(repeating: now, count: count)
        random = SeededRandom(seed: scenario.seed)
        clientRandom = SeededRandom(seed: scenario.seed ^ 0xC11E47)
        for index in 0..<count {
            replicas[index].log = log
            queue.add(.start(index), at: after(UInt64(index) * 40))
            guard !replicas[index].settings.core.isWitness else { continue }
            for _ in 0..<3 {
                clients.append(CommandClient(replica: index))
                queue.add(.client(clients.count - 1), at: after(300 + UInt64(clients.count)))
            }
        }
    }

    func after(_ milliseconds: UInt64) -> MonotonicTime { now + .milliseconds(milliseconds) }
    func report(_ text: String) { if violation == nil { violation = text } }

    // MARK: Running

    package func run() -> StrongScenario.Outcome {
        for (index, timed) in scenario.steps.enumerated() { queue.add(.step(index), at: after(timed.at)) }
        run(until: after(scenario.milliseconds))
        if violation == nil { heal() }
        if violation == nil {
            let list = list()
            if let found = record.violation(list: list) { report(found) }
        }
        counts.answered = record.answered
        counts.leaderships = replicas.reduce(0) { $0 + $1.leaderships }
        return .init(violation: violation, hash: trace.hash, counts: counts)
    }

    func run(until end: MonotonicTime) {
        while violation == nil, let next = queue.next, next <= end, let (time, event) = queue.popFirst() {
            now = max(now, time)
            handle(event, due: time)
        }
        now = max(now, end)
    }

    func deliver(_ event: Event, due time: MonotonicTime) { handle(event, due: time) }

    private func handle(_ event: Event, due time: MonotonicTime) {
        if let replica = subject(event), now < replica.pausedUntil {
            if case .wake(_, let incarnation) = event, incarnation == replica.incarnation {
                replica.wakesAt = replica.pausedUntil
            }
            return queue.add(event, at: replica.pausedUntil)
        }
        trace.mix(now.nanoseconds)
        switch event {
        case .step(let index): perform(scenario.steps[index].step)
        case .start(let index):
            guard !replicas[index].isRunning else { return }
            touch(index) { $0.start(at: $1) }
            for other in replicas.indices where other != index { queue.add(.up(index, other), at: after(20)) }
        case .wake(let index, let incarnation):
            guard replicas[index].incarnation == incarnation, replicas[index].wakesAt == time else { return }
            replicas[index].wakesAt = nil
            touch(index) { $0.turn(at: $1) { _, _, _ in } }
        case .disk(let index, let incarnation):
            guard replicas[index].incarnation == incarnation else { return }
            replicas[index].isDiskBusy = false
            touch(index) { $0.stepDisk(at: $1) }
        case .up(let one, let other): connect(one, other)
        case .breaks(let one, let other, let session):
            if sessions[pair(one, other)] == session { part(one, other) }
        case .message(let from, let to, let session, let bytes):
            guard sessions[pair(from, to)] == session else { return }
            counts.messages += 1
            let sender = replicas[from].instance
            touch(to) { $0.turn(at: $1) { $0.receive(bytes, from: sender, at: $1, effects: &$2) } }
        case .client(let index): act(index)
        case .timeout(let index, let turn): giveUp(index, turn)
        case .beat(let index, let incarnation):
            let replica = replicas[index]
            guard replica.incarnation == incarnation, now < replica.worksUntil else { return }
            replica.beat(at: now)
            carryMessages(of: replica)
            queue.add(event, at: now + replica.settings.core.heartbeatInterval)
        }
    }

    private func subject(_ event: Event) -> SimulatedStrong? {
        switch event {
        case .wake(let index, _), .disk(let index, _), .message(_, let index, _, _): replicas[index]
        case .client(let index): replicas[clients[index].replica]
        case .step, .start, .up, .breaks, .timeout, .beat: nil
        }
    }

    /// Runs an action at a replica, and handles all its immediate effects.
    func touch(_ index: Int, _ action: (SimulatedStrong, MonotonicTime) -> Void) {
        let replica = replicas[index]
        action(replica, now)
        if let failure = replica.failure { return report("replica \(index) ends: \(failure)") }
        carryMessages(of: replica)
        if replica.isOver { return end(replica, power: nil, down: 100) }
        takeReplies(at: replica)
        if replica.isRunning { schedule(replica) }
    }

    private func schedule(_ replica: SimulatedStrong) {
        if !replica.isDiskBusy, !replica.queue.isIdle {
            replica.isDiskBusy = true
            queue.add(
                .disk(replica.index, incarnation: replica.incarnation), at: now + replica.queue.duration)
        }
        guard let deadline = replica.deadline(at: now) else { return }
        let soonest = now + MonotonicTime.Duration(nanoseconds: 100_000)
        let time = max(replica.clock.time(of: deadline, after: now), soonest)
        if let wakesAt = replica.wakesAt, wakesAt <= time { return }
        replica.wakesAt = time
        queue.add(.wake(replica.index, incarnation: replica.incarnation), at: time)
    }

    // MARK: Sessions: nothing is lost or overtaken in one, until it breaks

    private func pair(_ one: Int, _ other: Int) -> Int { min(one, other) * replicas.count + max(one, other) }

    private func connect(_ one: Int, _ other: Int) {
        guard replicas[one].isRunning, replicas[other].isRunning, sessions[pair(one, other)] == 0 else {
            return
        }
        let free = max(isolatedUntil[one], isolatedUntil[other])
        guard free <= now else { return queue.add(.up(one, other), at: free + .milliseconds(30)) }
        lastSession += 1
        sessions[pair(one, other)] = lastSession
        for (index, peer) in [(one, other), (other, one)] {
            let instance = replicas[peer].instance
            touch(index) { $0.turn(at: $1) { $0.handleReplicaConnected(instance, at: $1, effects: &$2) } }
        }
    }

    func part(_ one: Int, _ other: Int) {
        guard sessions[pair(one, other)] > 0 else { return }
        sessions[pair(one, other)] = 0
        for (index, peer) in [(one, other), (other, one)] where replicas[index].isRunning {
            let instance = replicas[peer].instance
            touch(index) { $0.turn(at: $1) { $0.handleReplicaDisconnected(instance, at: $1, effects: &$2) } }
        }
        queue.add(.up(one, other), at: after(30))
    }

    private func carryMessages(of replica: SimulatedStrong) {
        let messages = replica.outbox
        replica.outbox = []
        for (instance, message) in messages {
            guard let to = replicas.firstIndex(where: { $0.isRunning && $0.instance == instance }),
                sessions[pair(replica.index, to)] > 0
            else { continue }
            if message.count > Limits.stateMessageBytesMaximum {
                report("no session carries \(message.count) bytes")
            }
            let isOld = oldReplicas.contains(replica.index) || oldReplicas.contains(to)
            let bytes = isOld ? StrongWorld.inFirstRelease(message) : message
            trace.mix(UInt64(bytes.count))
            bytesCarried += bytes.count
            let route = replica.index * replicas.count + to
            let delay = MonotonicTime.Duration(nanoseconds: 50_000 + random.next() % 1_500_000)
            let free = max(now, isolatedUntil[replica.index], isolatedUntil[to])
            if let rate = bytesPerMillisecond {
                let duration = MonotonicTime.Duration(nanoseconds: UInt64(bytes.count * 1_000_000 / rate))
                arrivals[route] = max(arrivals[route], free) + duration
            } else {
                arrivals[route] = max(arrivals[route], free + delay)
            }
            let session = sessions[pair(replica.index, to)]
            queue.add(.message(from: replica.index, to: to, session: session, bytes), at: arrivals[route])
        }
    }

    /// A message as the first release sends it: its hello doesn't mention pieces.
    private static func inFirstRelease(_ message: [UInt8]) -> [UInt8] {
        guard message[0] == 3 else { return message }
        // Without the events that it publishes, of which there are none.
        var message = Array(message.dropLast())
        message[2] &= 3
        return message
    }

    // MARK: Faults

    func perform(_ step: StrongScenario.Step) {
        let leader = replicas.first(where: \.isLeading)?.index
        switch step {
        case .crash(let index, let effects, let power, let down): crash(index, effects, power, down)
        case .crashLeader(let effects, let down): if let leader { crash(leader, effects, nil, down) }
        case .pause(let index, let duration): replicas[index].pausedUntil = after(duration)
        case .work(let index, let duration): work(index, duration)
        case .workLeader(let duration): if let leader { work(leader, duration) }
        case .isolate(let index, let duration): isolate(index, duration)
        case .isolateLeader(let duration): if let leader { isolate(leader, duration) }
        case .stepClock(let index, let duration): replicas[index].clock.step(by: duration)
        }
    }

    private func work(_ index: Int, _ duration: UInt64) {
        let replica = replicas[index]
        (replica.worksSince, replica.worksUntil, replica.pausedUntil) = (
            now, after(duration), after(duration)
        )
        queue.add(
            .beat(index, incarnation: replica.incarnation), at: now + replica.settings.core.heartbeatInterval)
    }

    private func crash(_ index: Int, _ effects: Int, _ power: UInt64?, _ down: UInt64) {
        guard replicas[index].isRunning else { return }
        if power != nil || effects == 0 {
            end(replicas[index], power: power, down: down)
        } else {
            replicas[index].effectsLeft = effects
        }
    }

    private func isolate(_ index: Int, _ duration: UInt64) {
        isolatedUntil[index] = max(isolatedUntil[index], after(duration))
        guard duration > 500 else { return }
        for other in replicas.indices where other != index {
            queue.add(.breaks(index, other, session: sessions[pair(index, other)]), at: after(500))
        }
    }

    private func end(_ replica: SimulatedStrong, power: UInt64?, down: UInt64) {
        counts.crashes += 1
        let others = replicas.indices.filter { $0 != replica.index && sessions[pair(replica.index, $0)] > 0 }
        let instance = replica.instance
        replica.end(power: power)
        loseClients(of: replica.index)
        for other in others {
            sessions[pair(replica.index, other)] = 0
            touch(other) { $0.turn(at: $1) { $0.handleReplicaDisconnected(instance, at: $1, effects: &$2) } }
        }
        queue.add(.start(replica.index), at: after(down))
    }

    // MARK: The end

    private func heal() {
        isolatedUntil = isolatedUntil.map { _ in now }
        for replica in replicas {
            replica.pausedUntil = now
            replica.effectsLeft = nil
        }
        for index in clients.indices { clients[index].served = 0 }
        for _ in 0..<100 where violation == nil && !clients.allSatisfy({ $0.served > 1 }) {
            run(until: after(100))
        }
        guard violation == nil else { return }
        if let hungry = clients.first(where: { $0.served == 0 }) {
            let all = replicas.map { "\n  \($0.index): \($0.status)" }.joined()
            return report("replica \(hungry.replica) serves nobody 10 s after all faults\(all)")
        }
        isQuiet = true
        for _ in 0..<50 where violation == nil && !areEqual { run(until: after(100)) }
        if violation == nil, !areEqual { report("replicas differ 5 s after the last request") }
    }

    private var areEqual: Bool {
        let holders = replicas.filter { !$0.settings.core.isWitness }
        return clients.allSatisfy { $0.waiting == nil } && Set(holders.map(\.position)).count == 1
            && Set(holders.map(\.digest)).count == 1
    }
}
