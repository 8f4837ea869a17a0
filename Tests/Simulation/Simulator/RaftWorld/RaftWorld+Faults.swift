import Primitives
import ReplicatedState

extension RaftWorld {
    func perform(_ step: RaftScenario.Step) {
        switch step {
        case .crash(let index, let effects, let power, let down):
            let replica = replicas[index]
            guard replica.isRunning else { return }
            replica.crash = (power, down)
            replica.effectsLeft = effects
            if effects == 0 { end(replica) }
        case .blackout(let power, let down):
            for replica in replicas where replica.isRunning {
                replica.crash = (power, down + UInt64(replica.index) * 10)
                end(replica)
            }
        case .stop(let index, let down):
            let replica = replicas[index]
            guard replica.isRunning else { return }
            replica.crash = (nil, down)
            touch(index) { $0.turn(at: $1) { $0.transferLeadership(at: $1) } }
            queue.add(.close(index, incarnation: replica.incarnation), at: after(100))
        case .pause(let index, let duration): replicas[index].pausedUntil = after(duration)
        case .block(let from, let to, let duration): block(from, to, duration)
        case .isolate(let index, let duration): isolate(index, duration)
        case .split(let parts, let duration):
            for from in replicas.indices {
                for to in replicas.indices where (parts >> UInt64(from) ^ parts >> UInt64(to)) & 1 == 1 {
                    block(from, to, duration)
                }
            }
        case .isolateLeader(let duration): if let leader = leader { isolate(leader.index, duration) }
        case .pauseLeader(let duration): leader?.pausedUntil = after(duration)
        case .storm(let seed, let duration): storm = (SeededRandom(seed: seed), after(duration), 0)
        case .lose(let index): lose(replicas[index])
        case .members(let word): changeMembers(word)
        }
    }

    /// Crashes a new leader soon, or cuts it off with entries that it alone has.
    func strike(_ replica: SimulatedRaft) {
        guard replica.isLeading, now < storm.until, let term = replica.core?.hardState.currentTerm,
            term > storm.term
        else { return }
        storm.term = term
        if storm.random.next() % 2 == 0 {
            return isolate(replica.index, 20 + storm.random.next() % 700)
        }
        replica.effectsLeft = Int(storm.random.next() % 60)
        let power = storm.random.next() % 2 == 0 ? nil : storm.random.next()
        replica.crash = (power, storm.random.next() % 500)
    }

    private var isCalm: Bool {
        replicas.allSatisfy { $0.core != nil && $0.pausedUntil <= now }
            && blockedUntil.allSatisfy { $0 <= now }
    }

    private func lose(_ replica: SimulatedRaft) {
        // Of two replicas with a witness one is enough only if the other was in.
        let areIn =
            !scenario.hasWitness || leader?.core?.members.voters.count == 2 && ledger.voters != 1 && isCalm
        guard scenario.members > 2, scenario.spares == 0, areIn, lost == nil else { return }
        lost = replica.index
        end(replica)
    }

    /// The leader; if several replicas believe that they lead, the one with the latest term.
    var leader: SimulatedRaft? {
        replicas.filter(\.isLeading).max {
            ($0.core?.hardState.currentTerm ?? 0) < ($1.core?.hardState.currentTerm ?? 0)
        }
    }

    private func block(_ from: Int, _ to: Int, _ duration: UInt64) {
        let route = from * replicas.count + to
        blockedUntil[route] = max(blockedUntil[route], after(duration))
    }

    private func isolate(_ index: Int, _ duration: UInt64) {
        for other in replicas.indices where other != index {
            block(index, other, duration)
            block(other, index, duration)
        }
    }

    /// A replica that leaves doesn't come back.
    private func changeMembers(_ word: UInt64) {
        guard let leader, let members = leader.core?.members, !members.isJoint else { return }
        let present = members.allMembers
        let spares = replicas.filter {
            !present.contains($0.configuration.id) && !retired.contains($0.index)
        }
        var voters = members.voters
        if word % 3 != 0 || spares.isEmpty, voters.count > 1 {
            voters.remove(at: Int(word / 3 % UInt64(voters.count)))
        }
        let learners = members.learners + spares.map(\.configuration.id)
        touch(leader.index) {
            $0.turn(at: $1) { core, now in
                guard core.changeMembership(voters: voters, learners: learners, at: now) else { return }
                for id in members.voters where !voters.contains(id) { retired.insert(Int(id.number) - 1) }
            }
        }
    }

    func end(_ replica: SimulatedRaft) {
        guard replica.isRunning else { return }
        counts.crashes += 1
        var power = SeededRandom(seed: replica.crash.power ?? 0)
        replica.end(random: &power)
        dropOperations(at: replica)
        if lost != replica.index { queue.add(.start(replica.index), at: after(replica.crash.down)) }
    }

    // MARK: The end

    /// All faults are over: each member serves its clients again, and then all are equal.
    func heal() {
        isHealing = true
        storm.until = now
        network = SimulatedNetwork()
        blockedUntil = blockedUntil.map { _ in now }
        for replica in replicas {
            replica.pausedUntil = now
            replica.effectsLeft = nil
        }
        for index in clients.indices { clients[index].served = 0 }
        for _ in 0..<100 where ledger.violation == nil && !areAllServed { run(until: after(100)) }
        guard ledger.violation == nil else { return }
        if let hungry = clients.first(where: { isMember($0.replica) && $0.served == 0 }) {
            return ledger.report("replica \(hungry.replica) serves nobody 10 s after all faults")
        }
        isQuiet = true
        for _ in 0..<50 where ledger.violation == nil && !areEqual { run(until: after(100)) }
        if ledger.violation == nil, !areEqual { ledger.report("replicas differ 5 s after the last request") }
        let elections = ledger.elections
        run(until: after(1_000))
        if ledger.elections > elections { ledger.report("a leader is replaced though nothing happens") }
    }

    private func isMember(_ index: Int) -> Bool {
        index != lost && leader?.core?.members.allMembers.contains(replicas[index].configuration.id) ?? true
    }

    private var areAllServed: Bool { clients.allSatisfy { $0.served > 1 || !isMember($0.replica) } }

    private var areEqual: Bool {
        replicas.allSatisfy { replica in
            replica.configuration.isWitness || !isMember(replica.index)
                || replica.core?.commitIndex == UInt64(ledger.committed.count)
                    && replica.core?.lastPosition.index == replica.core?.commitIndex
        }
    }
}
