// Replicas of a strong state on virtual time, with clients at each, and faults.
//
// Theory of operation
//
//   One queue of events, ordered by time and then by number, moves everything: a client's request, one operation of a
//   disk, a message's arrival, a deadline, a fault. What an event causes at its replica happens at once, effect by
//   effect; a crash falls between any two of them, or between any two operations of a disk. `RaftLedger` checks each
//   effect as it happens.
//
//   Messages are lost, doubled, late and out of order, which is worse than what the mesh does. When the scenario is
//   over all faults end: each member has to serve its clients again, and all have to become equal. Last, the clients'
//   history has to be linearizable.

import Histories
import Primitives
import ReplicatedState

package final class RaftWorld {
    enum Event {
        case step(Int)
        case start(Int)
        case end(Int, incarnation: UInt64)
        case close(Int, incarnation: UInt64)
        case wake(Int, incarnation: UInt64)
        case disk(Int, incarnation: UInt64)
        case message(from: Int, to: Int, RaftMessage)
        case client(Int)
        case timeout(Int, operation: Int)
    }

    package struct Counts: Equatable, Sendable {
        package var events = 0
        package var messages = 0
        package var operations = 0
        package var answered = 0
        package var crashes = 0
        package var elections = 0
        package var snapshots = 0
        package var memberships = 0
        package var entries = 0

        package init() {}

        package static func += (sum: inout Counts, one: Counts) {
            for path in [
                \Counts.events, \.messages, \.operations, \.answered, \.crashes, \.elections, \.snapshots,
                \.memberships, \.entries,
            ] { sum[keyPath: path] += one[keyPath: path] }
        }
    }

    let scenario: RaftScenario
    let replicas: [SimulatedRaft]
    let ledger = RaftLedger()
    var now = MonotonicTime(nanoseconds: 1_000_000_000)
    var queue = EventQueue<Event>()
    var network = SimulatedNetwork()
    /// By route.
    var blockedUntil: [MonotonicTime]
    var random: SeededRandom
    var clientRandom: SeededRandom
    var clients: [RegisterClient] = []
    var history = RegisterHistory()
    var lastValue: UInt32 = 0
    var lastRead: UInt64 = 0
    var trace = Trace(keepsLines: false)
    var counts = Counts()
    var isHealing = false
    var isQuiet = false
    /// Replicas that left the group, or are leaving it.
    var retired: Set<Int> = []
    var storm: (random: SeededRandom, until: MonotonicTime, term: UInt64)
    /// The replica that is permanently lost.
    var lost: Int?

    package init(_ scenario: RaftScenario, _ mutant: InjectedRaftDefect = .none) {
        self.scenario = scenario
        let count = scenario.members + scenario.spares
        let ids = (0..<scenario.members).map { RaftNodeID(UInt64($0 + 1)) }
        let members = RaftMembership(
            voters: scenario.hasWitness ? ids.dropLast() : ids, witness: scenario.hasWitness ? ids.last : nil)
        let ledger = ledger
        replicas = (0..<count).map {
            SimulatedRaft(
                $0, isWitness: scenario.hasWitness && $0 == scenario.members - 1,
                members: $0 < scenario.members ? members : nil, ledger: ledger, mutant: mutant,
                isSparing: scenario.isSparing)
        }
        blockedUntil = Array(repeating: now, count: count * count)
        random = SeededRandom(seed: scenario.seed)
        storm = (SeededRandom(seed: 0), now, 0)
        clientRandom = SeededRandom(seed: scenario.seed ^ 0xC11E47)
        network.lossPerMille = scenario.lost
        network.duplicatesPerMille = scenario.doubled
        network.latePerMille = scenario.late
        for replica in replicas {
            queue.add(.start(replica.index), at: now)
            guard !replica.configuration.isWitness else { continue }
            for _ in 0..<2 {
                clients.append(RegisterClient(replica: replica.index))
                queue.add(.client(clients.count - 1), at: after(300 + UInt64(clients.count)))
            }
        }
    }

    func after(_ milliseconds: UInt64) -> MonotonicTime { now + .milliseconds(milliseconds) }

    // MARK: Running

    package func run() -> RaftScenario.Outcome {
        for (index, timed) in scenario.steps.enumerated() { queue.add(.step(index), at: after(timed.at)) }
        run(until: after(scenario.milliseconds))
        if ledger.violation == nil { heal() }
        if ledger.violation == nil, let violation = history.violation { ledger.report(violation) }
        counts.operations = history.operations.count
        counts.answered = history.answered
        counts.elections = ledger.elections
        counts.snapshots = ledger.snapshots
        counts.memberships = ledger.memberships
        counts.entries = ledger.committed.count
        return RaftScenario.Outcome(violation: ledger.violation, hash: trace.hash, counts: counts)
    }

    func run(until end: MonotonicTime) {
        while ledger.violation == nil, let next = queue.next, next <= end,
            let (time, event) = queue.popFirst()
        {
            now = max(now, time)
            counts.events += 1
            handle(event, due: time)
        }
        now = max(now, end)
    }

    private func handle(_ event: Event, due time: MonotonicTime) {
        if let replica = subject(event), now < replica.pausedUntil {
            if case .wake(_, let incarnation) = event, incarnation == replica.incarnation {
                replica.wakesAt = replica.pausedUntil
            }
            // Messages that arrived during the pause are read before or after the first deadline.
            var slack: UInt64 = 0
            if case .message = event { slack = random.next() % 3 }
            return queue.add(event, at: replica.pausedUntil + .milliseconds(slack))
        }
        trace.mix(now.nanoseconds)
        switch event {
        case .step(let index): perform(scenario.steps[index].step)
        case .start(let index): if index != lost { touch(index) { if !$0.isRunning { $0.start(at: $1) } } }
        case .end(let index, let incarnation):
            if replicas[index].incarnation == incarnation { end(replicas[index]) }
        case .close(let index, let incarnation):
            // A pause can delay this fault until after the scenario's end.
            guard replicas[index].incarnation == incarnation, !isHealing else { return }
            // A replica that still reads its log just ends.
            if replicas[index].core == nil { end(replicas[index]) } else { touch(index) { $0.close(at: $1) } }
        case .wake(let index, let incarnation):
            // Ignores a wake-up that an earlier one has replaced.
            guard replicas[index].incarnation == incarnation, replicas[index].wakesAt == time else { return }
            replicas[index].wakesAt = nil
            touch(index) { $0.wake(at: $1) }
        case .disk(let index, let incarnation):
            guard replicas[index].incarnation == incarnation else { return }
            replicas[index].isDiskBusy = false
            touch(index) { $0.stepDisk(at: $1) }
        case .message(let from, let to, let message):
            guard replicas[to].core != nil else { return }
            counts.messages += 1
            let sender = replicas[from].configuration.id
            touch(to) { $0.turn(at: $1) { $0.receive(message, from: sender, at: $1) } }
        case .client(let index): act(index)
        case .timeout(let index, let operation): giveUp(index, operation)
        }
    }

    /// The replica whose pause delays this event.
    private func subject(_ event: Event) -> SimulatedRaft? {
        switch event {
        case .wake(let index, _), .disk(let index, _), .message(_, let index, _), .close(let index, _):
            replicas[index]
        case .client(let index): replicas[clients[index].replica]
        case .step, .start, .end, .timeout: nil
        }
    }

    /// Runs an action at a replica, and handles all its immediate effects.
    func touch(_ index: Int, _ action: (SimulatedRaft, MonotonicTime) -> Void) {
        let replica = replicas[index]
        action(replica, replica.clock.now(at: now).monotonic)
        let outputs = replica.outputs
        replica.outputs = []
        for output in outputs {
            switch output {
            case .send(let to, let message): carry(message, from: index, to: to)
            case .answered(let number, let answer): take(answer, number, at: replica)
            case .readable(let ids): take(ids, at: replica)
            case .closed: return end(replica)
            }
        }
        trace.mix((replica.core?.commitIndex ?? 0) << 16 ^ (replica.core?.hardState.currentTerm ?? 0))
        if replica.isOver { return end(replica) }
        strike(replica)
        if replica.isRunning { schedule(replica) }
    }

    private func schedule(_ replica: SimulatedRaft) {
        if !replica.isDiskBusy, !replica.queue.isIdle {
            replica.isDiskBusy = true
            queue.add(
                .disk(replica.index, incarnation: replica.incarnation), at: now + replica.queue.duration)
        }
        guard !replica.isClosing, let deadline = replica.nextDeadline else { return }
        let soonest = now + MonotonicTime.Duration(nanoseconds: 100_000)
        let time = max(replica.clock.time(of: deadline, after: now), soonest)
        if let wakesAt = replica.wakesAt, wakesAt <= time { return }
        replica.wakesAt = time
        queue.add(.wake(replica.index, incarnation: replica.incarnation), at: time)
    }

    private func carry(_ message: RaftMessage, from: Int, to: Int) {
        guard blockedUntil[from * replicas.count + to] <= now else { return }
        if case .installSnapshot = message.body { ledger.countSnapshot() }
        var message = message
        if scenario.seed % 8 == 0 {
            let bytes = message.encoded()
            guard let read = try? RaftMessage(encoded: bytes), read == message, read.encoded() == bytes else {
                return ledger.report("a message isn't read as it was written: \(message)")
            }
            message = read
        }
        for duration in network.deliveries(.init(from: from, to: to), &random) {
            queue.add(.message(from: from, to: to, message), at: now + duration)
        }
    }
}
