// Hosts that place work among themselves, over a state that delays, loses, splits and heals, on virtual time.
//
// Theory of operation
//
//   Each host runs the product's HostPlacer. A host's writes reach the others after a moment; during a partition or a pause the
//   latest value waits, and arrives when it can, as with replicas that merge. Runners start and end programs, and lose orders at
//   times: the placer repeats them.

import Identity
import Placement
import Primitives
import Workloads

package struct PlacementWorld {
    private enum Event {
        case beat(Int)
        case heard(of: Int, Heartbeat, run: UInt64, at: Int)
        case hostStatus(of: Int, at: Int)
        /// A spec that was just applied on a host arrives, after that host's status.
        case spec(WorkloadName, of: Int, at: Int)
        case specs(of: Int, at: Int)
        /// A restarted host finds the others.
        case meet(Int)
        case decide(Int)
        /// A program has begun, ended, or failed to.
        case settle(Int, Slot, epoch: UInt64)
        /// A program that started at `begun` has run for a while: it has proved that it works, or ends.
        case prove(Int, Slot, begun: MonotonicTime)
        case vanish(Int, Slot)
    }

    /// A heartbeat with its headers and its acknowledgement, without its requests.
    private static let heartbeatBytes = 250
    /// Up to so many hosts each heartbeat brings a decision, by which changed facts are noticed.
    private static let smallHosts = 20
    private static let crowdHosts = 200

    package private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    package var hosts: [SimulatedHost]
    package private(set) var tally = PlacementTally()
    package private(set) var random: SeededRandom
    private var events = EventQueue<Event>()
    private var stamp: UInt64 = 0
    private var askedAt: [Slot: MonotonicTime] = [:]

    /// Lost messages and orders per thousand; the state's messages are repeated a second later.
    package var lossPerMille: UInt64 = 0
    package var delayMaximum = MonotonicTime.Duration.milliseconds(10)
    /// The time from a status to the decision, which serves for all statuses that have come by then.
    package var decisionDelay = MonotonicTime.Duration.milliseconds(1)
    /// After so many messages one is lost; nil for none.
    package var losesAfter: Int?
    package var startDuration = MonotonicTime.Duration.milliseconds(50)
    /// How long a program has to run to show that its version works.
    package var provingDuration = MonotonicTime.Duration.milliseconds(0)
    /// Versions whose programs end again and again, and how long each runs.
    package var brokenVersions: [UInt64: MonotonicTime.Duration] = [:]
    /// Each workload's load, in thousandths of a processor: all its instances share it.
    package var work: [WorkloadName: UInt64] = [:]

    package init(hosts count: Int, seed: UInt64, capacity: PlacementSettings.ResourceRequest) {
        random = SeededRandom(seed: seed)
        hosts = (0..<count).map { SimulatedHost("h\($0)", begun: 1_000) }
        for index in hosts.indices {
            hosts[index].facts.capacity = capacity
            let offset = random.next() % Limits.heartbeatInterval.nanoseconds
            events.add(.beat(index), at: now + .init(nanoseconds: offset))
            schedule(index, at: now)
        }
        for one in hosts.indices { tell(of: one) }
    }

    /// Gives all hosts these specs, and has them run the instances in turn. That spares a large world its first placement.
    package mutating func spread(_ specs: [SchedulingSpec]) {
        var known: [WorkloadName: (stamp: UInt64, spec: SchedulingSpec)] = [:]
        for (number, spec) in specs.enumerated() {
            known[spec.workload] = (0, spec)
            let launch = HostPlacer.LocalInstance(epoch: 1, version: spec.version, standing: .ready)
            hosts[number % hosts.count].programs[Slot(spec.workload)] = .init(launch: launch, begun: now)
        }
        for index in hosts.indices { schedule(index, at: now) }
        run(for: .seconds(3))
        for index in hosts.indices {
            hosts[index].specs = known
            for spec in specs { hosts[index].placer.updateSpec(spec) }
            schedule(index, at: now)
        }
    }

    package mutating func duration(below most: MonotonicTime.Duration) -> MonotonicTime.Duration {
        .init(nanoseconds: random.next() % max(1, most.nanoseconds))
    }

    // MARK: What happens to it

    /// `mesh apply` on one host.
    package mutating func apply(_ spec: SchedulingSpec, on index: Int) {
        stamp += 1
        hosts[index].specs[spec.workload] = (stamp, spec)
        hosts[index].placer.updateSpec(spec, wasAppliedHere: true)
        if case .number(let count) = spec.placement.count, !spec.isRemoved {
            for number in 0..<UInt32(count) {
                let slot = Slot(spec.workload, number)
                askedAt[slot] = askedAt[slot] ?? now
            }
        }
        schedule(index, at: now)
        for other in hosts.indices where other != index { send(.spec(spec.workload, of: index, at: other)) }
    }

    /// A further host joins, which knows nothing yet.
    package mutating func join() {
        var host = SimulatedHost("h\(hosts.count)", begun: 1_000)
        host.facts.capacity = hosts[0].facts.capacity
        host.listensUntil = now + .seconds(1)
        hosts.append(host)
        events.add(.beat(hosts.count - 1), at: now)
        events.add(.meet(hosts.count - 1), at: now)
        schedule(hosts.count - 1, at: now)
    }

    package mutating func crash(_ index: Int) {
        hosts[index].isAlive = false
        hosts[index].programs = [:]
    }

    /// Restarts a host, with its replica as it was, and a wall clock that may have been set back.
    ///
    /// - Parameter deaf: how long it takes to find the other hosts.
    package mutating func restart(
        _ index: Int, begun: UInt64, deaf: MonotonicTime.Duration = .milliseconds(0)
    ) {
        guard !hosts[index].isAlive else { return }
        let old = hosts[index]
        var host = SimulatedHost(old.name, begun: begun)
        host.facts = old.facts
        host.specs = old.specs
        host.side = old.side
        host.listensUntil = now + .seconds(1)
        host.deafUntil = now + deaf
        for hostStatus in old.placer.otherHostStatuses + [old.placer.hostStatus] {
            host.placer.recordHostStatus(hostStatus, at: now)
        }
        for known in old.specs.values { host.placer.updateSpec(known.spec) }
        hosts[index] = host
        events.add(.beat(index), at: now)
        schedule(index, at: now)
        events.add(.meet(index), at: now + deaf)
    }

    private func hears(_ one: Int, _ other: Int) -> Bool {
        hosts[one].side == hosts[other].side && max(hosts[one].deafUntil, hosts[other].deafUntil) <= now
    }

    package mutating func pause(_ index: Int, for duration: MonotonicTime.Duration) {
        hosts[index].pausedUntil = now + duration
    }

    /// Partitions the network: each host hears only the hosts on its side.
    package mutating func cut(_ sides: [Int]) {
        for (index, side) in sides.enumerated() { hosts[index].side = side }
    }

    package mutating func heal() {
        for index in hosts.indices { hosts[index].side = 0 }
        for index in hosts.indices { catchUp(index) }
    }

    /// Exchanges the current state between a host and all others.
    private mutating func catchUp(_ index: Int) {
        for other in hosts.indices where other != index {
            send(.hostStatus(of: other, at: index))
            send(.hostStatus(of: index, at: other))
            send(.specs(of: other, at: index))
            send(.specs(of: index, at: other))
        }
    }

    // MARK: Time

    package mutating func run(for duration: MonotonicTime.Duration) { run(until: now + duration) }

    package mutating func run(until end: MonotonicTime) {
        while let next = events.next, next <= end, let (time, event) = events.popFirst() {
            now = time
            take(event)
        }
        now = end
    }

    private mutating func schedule(_ index: Int, at time: MonotonicTime) {
        if let known = hosts[index].decidesAt, known <= time { return }
        hosts[index].decidesAt = time
        events.add(.decide(index), at: time)
    }

    private mutating func send(_ event: Event) {
        let delay = MonotonicTime.Duration.milliseconds(1) + duration(below: delayMaximum)
        let isLost = random.chance(perMille: lossPerMille) || losesAfter == 0
        losesAfter = losesAfter.flatMap { $0 == 0 ? nil : $0 - 1 }
        events.add(event, at: now + delay + (isLost ? .seconds(1) : .milliseconds(0)))
    }

    private mutating func tell(of index: Int) {
        hosts[index].shown = hosts[index].placer.hostStatus
        hosts[index].showsAt = now + hosts[index].placer.minimumStatusInterval
        for other in hosts.indices where other != index { send(.hostStatus(of: index, at: other)) }
    }

    /// False if the host is gone; a paused host handles the event when it wakes.
    private mutating func isAwake(_ index: Int, _ event: Event) -> Bool {
        guard hosts[index].isAlive else { return false }
        guard let until = hosts[index].pausedUntil else { return true }
        guard until > now else {
            hosts[index].pausedUntil = nil
            return true
        }
        events.add(event, at: until)
        return false
    }

    private mutating func take(_ event: Event) {
        switch event {
        case .beat(let index): beat(index, event)
        case .heard(let other, let beat, let run, let index):
            guard isAwake(index, event), hears(index, other) else { return }
            let isBack = hosts[index].placer.handleHeartbeat(
                hosts[other].name, beat: beat.number, of: run, hosts[other].placer.usages,
                requests: hosts[other].isEarlier ? nil : beat.requests, at: now)
            if isBack {
                schedule(index, at: hosts.count <= PlacementWorld.smallHosts ? now : now + decisionDelay)
            }
            // The decision does this too, once for all the first heartbeats of a large world.
            if !isBack || hosts.count <= PlacementWorld.crowdHosts { scheduleBeat(index) }
        case .hostStatus(let other, let index):
            guard isAwake(index, event), hears(index, other) else { return }
            hosts[index].placer.recordHostStatus(hosts[other].placer.hostStatus, at: now)
            schedule(index, at: now + decisionDelay)
        case .spec(let name, let other, let index):
            guard isAwake(index, event), hears(index, other) else { return }
            hosts[index].placer.recordHostStatus(hosts[other].placer.hostStatus, at: now)
            if let known = hosts[other].specs[name] { take(known, at: index) }
        case .specs(let other, let index):
            guard isAwake(index, event), hears(index, other) else { return }
            hosts[index].placer.recordHostStatus(hosts[other].placer.hostStatus, at: now)
            for known in hosts[other].specs.values { take(known, at: index) }
        case .meet(let index): if hosts[index].isAlive { catchUp(index) }
        case .decide(let index): decide(index, event)
        case .settle(let index, let slot, let epoch): settle(index, slot, epoch, event)
        case .prove(let index, let slot, let begun): prove(index, slot, begun, event)
        case .vanish(let index, let slot):
            guard isAwake(index, event), hosts[index].programs[slot]?.launch.standing == .ending else {
                return
            }
            hosts[index].programs[slot] = nil
            schedule(index, at: now)
        }
    }

    /// After anything that may have brought a host's next heartbeat or verdict forward.
    private mutating func scheduleBeat(_ index: Int) {
        if let next = hosts[index].placer.nextDeadline {
            schedule(index, at: max(next, now + .milliseconds(1)))
        }
        let time = max(now, hosts[index].placer.nextHeartbeatTime)
        guard let known = hosts[index].beatsAt, time < known else { return }
        hosts[index].beatsAt = time
        events.add(.beat(index), at: time)
    }

    private mutating func beat(_ index: Int, _ event: Event) {
        guard hosts[index].beatsAt ?? now <= now, isAwake(index, event) else { return }
        measure(index)
        hosts[index].placer.resetLivenessTimersAfterSuspend(at: now)
        if let beat = hosts[index].placer.makeHeartbeatIfDue(at: now) {
            hosts[index].placer.handleHeartbeat(hosts[index].name, beat: beat.number, at: now)
            // The names are h0, h1 and so on.
            let named: [Int]? =
                hosts[index].isEarlier ? nil : beat.recipients?.compactMap { Int($0.dropFirst()) }
            let recipients: [Int] = (named ?? Array(hosts.indices)).filter { $0 != index }
            let bytes: Int = PlacementWorld.heartbeatBytes + beat.requests.item.encoded().count
            tally.heartbeatBytes += bytes * recipients.count
            for other in recipients where hears(other, index) && !random.chance(perMille: lossPerMille) {
                let delay = MonotonicTime.Duration.milliseconds(1) + duration(below: delayMaximum)
                events.add(
                    .heard(of: index, beat, run: hosts[index].placer.hostStatus.begun, at: other),
                    at: now + delay)
            }
        }
        hosts[index].beatsAt = hosts[index].placer.nextHeartbeatTime
        events.add(event, at: hosts[index].placer.nextHeartbeatTime)
        if hosts.count <= PlacementWorld.smallHosts { schedule(index, at: now) }
        scheduleBeat(index)
    }

    private mutating func settle(_ index: Int, _ slot: Slot, _ epoch: UInt64, _ event: Event) {
        guard isAwake(index, event), var program = hosts[index].programs[slot],
            program.launch.epoch == epoch, program.launch.standing != .ending,
            program.launch.standing != .ready
        else { return }
        program.launch.standing = hosts[index].isSick ? .failing("no space left on device") : .ready
        let life = brokenVersions[program.launch.version]
        program.launch.isOnTrial = !hosts[index].isSick && (life ?? provingDuration) > .milliseconds(0)
        if life == .milliseconds(0) { program.launch.standing = .failing("exit code 3") }
        hosts[index].programs[slot] = program
        if program.launch.isOnTrial {
            events.add(.prove(index, slot, begun: program.begun), at: now + (life ?? provingDuration))
        }
        // The host's runner tries again.
        if program.launch.standing != .ready { events.add(event, at: now + .seconds(1)) }
        if program.launch.standing == .ready, let asked = askedAt[slot] {
            tally.delays.append((program.begun - asked).milliseconds)
            askedAt[slot] = nil
        }
        schedule(index, at: now)
    }

    private mutating func prove(_ index: Int, _ slot: Slot, _ begun: MonotonicTime, _ event: Event) {
        guard isAwake(index, event), var program = hosts[index].programs[slot], program.begun == begun,
            program.launch.standing == .ready
        else { return }
        if brokenVersions[program.launch.version] != nil {
            program.launch.standing = .failing("exit code 3")
            let epoch = program.launch.epoch
            events.add(.settle(index, slot, epoch: epoch), at: now + .milliseconds(500))
        }
        program.launch.isOnTrial = false
        hosts[index].programs[slot] = program
        schedule(index, at: now)
    }

    private mutating func measure(_ index: Int) {
        hosts[index].placer.usages = [:]
        for (name, work) in work {
            let slots = hosts.filter(\.isAlive).flatMap(\.programs).filter {
                $0.key.workload == name && $0.value.launch.standing == .ready
            }
            for (slot, program) in hosts[index].programs
            where slot.workload == name && program.launch.standing == .ready {
                hosts[index].placer.usages[slot] = WorkloadAutoscaler.Usage(
                    processors: work / UInt64(slots.count), memory: 0)
            }
        }
    }

    private mutating func take(_ known: (stamp: UInt64, spec: SchedulingSpec), at index: Int) {
        guard known.stamp > hosts[index].specs[known.spec.workload]?.stamp ?? 0 else { return }
        hosts[index].specs[known.spec.workload] = known
        hosts[index].placer.updateSpec(known.spec)
        schedule(index, at: now)
    }

    // MARK: Decisions

    private mutating func decide(_ index: Int, _ event: Event) {
        guard let due = hosts[index].decidesAt, due <= now else { return }
        guard isAwake(index, event) else { return }
        hosts[index].decidesAt = nil
        let launches = hosts[index].programs.mapValues(\.launch)
        hosts[index].facts.isNewcomer = now < hosts[index].listensUntil
        let orders = hosts[index].placer.decidePlacement(
            localInstances: launches, localState: hosts[index].facts, at: now)
        let reserved = hosts[index].placer.reservedResources
        let capacity = hosts[index].facts.capacity
        if reserved.memory > capacity.memory || reserved.processors > capacity.processors {
            tally.overbooked.append("\(hosts[index].name) at \(now.nanoseconds / 1_000_000) ms")
        }
        for order in orders where !random.chance(perMille: lossPerMille) { carryOut(order, index) }
        if hosts[index].placer.hostStatus != hosts[index].shown {
            if now < hosts[index].showsAt {
                schedule(index, at: hosts[index].showsAt)
            } else {
                tell(of: index)
            }
        }
        if now < hosts[index].listensUntil { schedule(index, at: hosts[index].listensUntil) }
        scheduleBeat(index)
    }

    private mutating func carryOut(_ order: HostPlacer.RunnerInstruction, _ index: Int) {
        switch order {
        case .start(let slot, let epoch, let version):
            guard !hosts[index].startsNothing else { return }
            let launch = HostPlacer.LocalInstance(epoch: epoch, version: version, standing: .starting)
            if let old = hosts[index].programs[slot]?.launch, old.epoch == epoch, old.version == version {
                return
            }
            if hosts[index].specs[slot.workload]?.spec.placement.home.isEmpty == false {
                for other in hosts where other.isAlive && other.name != hosts[index].name {
                    guard other.programs[slot] != nil else { continue }
                    tally.doubled.append("\(slot) at \(now.nanoseconds / 1_000_000) ms")
                }
            }
            hosts[index].programs[slot] = SimulatedHost.Program(launch: launch, begun: now)
            tally.starts += 1
            events.add(
                .settle(index, slot, epoch: epoch), at: now + startDuration + duration(below: startDuration))
        case .end(let slot, let why):
            guard var program = hosts[index].programs[slot], program.launch.standing != .ending else {
                return
            }
            program.launch.standing = .ending
            hosts[index].programs[slot] = program
            tally.ends += 1
            tally.reasons[why, default: 0] += 1
            events.add(.vanish(index, slot), at: now + .milliseconds(5) + duration(below: .milliseconds(100)))
        }
    }

    // MARK: What it should come to

    /// The differences between the specs and the running programs; empty once there are none.
    package var shortcomings: [String] {
        var wanted: [WorkloadName: (stamp: UInt64, spec: SchedulingSpec)] = [:]
        // Specs with the stamp 0 are the same on all hosts.
        for host in stamp == 0 ? [hosts[0]] : hosts {
            for (name, known) in host.specs where wanted[name].map({ known.stamp > $0.stamp }) ?? true {
                wanted[name] = known
            }
        }
        var slots: [Slot: UInt64] = [:]
        for (_, spec) in wanted.values where !spec.isRemoved {
            guard case .number(let count) = spec.placement.count else { continue }
            for number in 0..<UInt32(count) { slots[Slot(spec.workload, number)] = spec.version }
        }
        var found: [Slot: [String]] = [:]
        var problems: [String] = []
        for host in hosts where host.isAlive {
            for (slot, program) in host.programs {
                found[slot, default: []].append(host.name)
                // An older instance goes on where the newer one has failed.
                let isStopped =
                    program.launch.version != slots[slot]
                    && hosts.contains { other in
                        let refusal = other.placer.hostStatus.refusals[slot.workload]
                        return refusal?.version == slots[slot]
                            && refusal?.kind == .failed
                    }
                if program.launch.version != slots[slot], !isStopped {
                    problems.append("\(slot) runs by another wish")
                }
                if program.launch.standing != .ready {
                    problems.append("\(slot) on \(host.name) isn't ready")
                }
            }
            if !host.placer.hostStatus.reservations.isEmpty {
                problems.append("\(host.name) asks for what is taken")
            }
            if Set(host.placer.hostStatus.assignments.keys) != Set(host.programs.keys) {
                problems.append("\(host.name) claims what it hasn't got")
            }
        }
        for slot in Set(slots.keys).union(found.keys).sorted() {
            let places = found[slot] ?? []
            if places.count != (slots[slot] == nil ? 0 : 1) { problems.append("\(slot) runs on \(places)") }
        }
        return problems
    }
}
