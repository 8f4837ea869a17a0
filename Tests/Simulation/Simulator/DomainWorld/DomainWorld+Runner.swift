// A host's runner and its programs. Follows `Runner.settle`, `Runner+Volumes` and `Runner+Leases`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// Each program acknowledges its last write, which is synced by now, and makes the next one.
    func write(on host: DomainMachine) {
        for index in host.data.directories.values.indices {
            host.data.directories.values[index].synced = host.data.directories.values[index].writes.count
        }
        guard !host.memory.instances.isEmpty else { return }
        for name in specs.map(\.workload) {
            guard let instance = host.memory.instances[name], instance.isRunning else { continue }
            for write in instance.pending { ledger.writes[write].isAcknowledged = true }
            host.memory.instances[name]?.pending = []
            guard instance.launch.standing != .ending, instance.deadline ?? now >= now, !isFull(host) else {
                continue
            }
            for volume in instance.spec.volumes {
                let write: Int = ledger.add(
                    epoch: host.system.lineages[volume]?.lineage?.point.epoch ?? 0, at: wallSeconds)
                host.data.directories[volume]?.writes.append(write)
                host.memory.instances[name]?.pending.append(write)
            }
        }
    }

    func settle(_ host: DomainMachine) throws {
        for spec in specs { try watch(spec.workload, on: host) }
        decide(on: host)
        for spec in specs { try startIfAdmitted(spec.workload, on: host) }
        decide(on: host)
    }

    // MARK: The placer

    private func decide(on host: DomainMachine) {
        host.memory.placer.stayAwake(at: now)
        if host.memory.surveysAt <= time { survey(host) }
        let isDue: Bool = host.memory.placer.next.map { $0 <= now } ?? false
        guard host.memory.isOutdated || isDue || host.memory.heardAt == time else { return }
        var facts: HostPlacer.Facts = host.memory.facts
        var launches: [Slot: HostPlacer.Launch] = [:]
        for (name, instance) in host.memory.instances {
            launches[Slot(name)] = instance.launch
            if instance.launch.standing != .ending { facts.volumes.formUnion(instance.spec.volumes) }
        }
        for volume in facts.volumes {
            let changed: UInt64? = host.isInUse([volume]) ? nil : host.data.directories[volume]?.changedAt
            facts.details.volumeTimes[volume] = [host.system.uses[volume], changed].compactMap { $0 }.max()
        }
        facts.isNewcomer = !isHeard(host)
        let orders: [HostPlacer.Order] = host.memory.placer.decide(launches, facts, at: now)
        host.memory.isOutdated = !orders.isEmpty
        let status: HostStatus = host.memory.placer.hostStatus
        let shown: HostStatus? = host.memory.store.statuses[host.name]
        if shown?.number != status.number || shown?.begun != status.begun {
            host.memory.store.statuses[host.name] = status
            host.memory.revision = nextRevision()
        }
        for order in orders { carryOut(order, on: host) }
    }

    /// As `VolumeUses.survey`.
    private func survey(_ host: DomainMachine) {
        host.memory.surveysAt = time + 10
        let (volumes, records) = (Set(host.data.directories.keys), host.data.allRecords)
        if volumes != host.memory.facts.volumes || records != host.memory.facts.details.volumeRecords {
            host.memory.isOutdated = true
        }
        host.memory.facts.volumes = volumes
        host.memory.facts.details.volumeRecords = records
        host.memory.facts.details.copiesVolumes = true
        guard !host.isEarlier else { return }
        host.memory.facts.details.operates = ["*/*"]
        host.memory.facts.details.machine = host.system.machine
        noteLineages(of: host)
    }

    /// As `Placing.noteLineages`.
    private func noteLineages(of host: DomainMachine) {
        guard host.system.lineages != host.memory.facts.details.lineages else { return }
        (host.memory.facts.details.lineages, host.memory.isOutdated) = (host.system.lineages, true)
        let held = Set(host.system.lineages.filter { $0.value.hold != nil }.keys)
        if held != host.memory.heldVolumes {
            (host.memory.heldVolumes, host.memory.areLeasesOutdated) = (held, true)
        }
    }

    private func carryOut(_ order: HostPlacer.Order, on host: DomainMachine) {
        switch order {
        case .start(let slot, let epoch, let version):
            guard let spec = host.order(of: slot.workload)?.spec else { return }
            try? endProgram(slot.workload, on: host)
            host.memory.instances[slot.workload] = DomainMachine.Instance(
                spec: spec, launch: HostPlacer.Launch(epoch: epoch, version: version, standing: .starting))
        case .end(let slot, _):
            if host.memory.instances[slot.workload]?.isRunning == true {
                host.memory.instances[slot.workload]?.launch.standing = .ending
            } else {
                host.memory.instances[slot.workload] = nil
            }
        }
    }

    // MARK: Programs

    /// Ends a program that was told to, or that has lost its lease.
    private func watch(_ name: WorkloadName, on host: DomainMachine) throws {
        guard let instance = host.memory.instances[name], instance.isRunning else { return }
        if instance.launch.standing == .ending {
            try endProgram(name, on: host)
            host.memory.instances[name] = nil
            return
        }
        if let needed = host.memory.neededLeases[name], defect != .ignoresLease {
            let isSucceeded: Bool = host.memory.works.contains {
                needed.contains($0.workload) && $0.home != host.name
            }
            guard let told = instance.deadline, told > now, !isSucceeded else {
                return try endProgram(name, on: host)
            }
            let deadline: MonotonicTime = max(told, leaseDeadline(of: name, on: host) ?? told)
            host.memory.instances[name]?.deadline = deadline
        }
        guard !instance.isNoted else { return }
        host.memory.instances[name]?.isNoted = true
        try noteUse(of: instance.spec, on: host)
        noteLineages(of: host)
    }

    private func endProgram(_ name: WorkloadName, on host: DomainMachine) throws {
        guard let instance = host.memory.instances[name], instance.isRunning else { return }
        trace(host, "ends \(name)")
        var launch: HostPlacer.Launch = instance.launch
        launch.standing = .starting
        host.memory.instances[name] = DomainMachine.Instance(spec: instance.spec, launch: launch)
        host.memory.isOutdated = true
        for volume in instance.spec.volumes { host.system.uses[volume] = UInt64(wallSeconds) }
        try noteUse(of: instance.spec, on: host)
        noteLineages(of: host)
    }

    /// As `slotsWithoutVolumes` and `slotsWithoutLease`.
    private func startIfAdmitted(_ name: WorkloadName, on host: DomainMachine) throws {
        guard host.isUp, let instance = host.memory.instances[name], !instance.isRunning else { return }
        let request = VolumeExamination(instance.spec)
        if instance.passed.map({ $0.request != request || $0.until <= time }) ?? true {
            guard instance.examinesAt <= time, let isAdmitted = try admit(instance.spec, on: host) else {
                return
            }
            noteLineages(of: host)
            host.memory.instances[name]?.passed = isAdmitted ? (request, time + 2) : nil
            guard isAdmitted || defect == .skipsGate else {
                host.memory.instances[name]?.examinesAt = time + 2
                return
            }
            host.memory.admitted.insert(name)
        }
        var deadline: MonotonicTime?
        if host.memory.neededLeases[name] != nil, defect != .ignoresLease {
            deadline = leaseDeadline(of: name, on: host)
            guard deadline ?? now > now + Limits.leaseRenewalInterval else { return }
        }
        // The launcher makes a volume that isn't there.
        for volume in instance.spec.volumes where host.data.directories[volume] == nil {
            try changeData(of: host, needsRoom: true) {
                $0.directories[volume] = VolumeDirectory(changedAt: UInt64(wallSeconds))
            }
        }
        trace(host, "starts \(name) on \(wording(of: host.data.content(of: instance.spec.volumes)))")
        for volume in instance.spec.volumes {
            if !host.isInUse([volume]) { checkStart(on: volume, of: host) }
            host.system.uses[volume] = UInt64(wallSeconds)
        }
        host.memory.instances[name]?.isRunning = true
        host.memory.instances[name]?.deadline = deadline
        host.memory.instances[name]?.launch.standing = .ready
        host.memory.isOutdated = true
    }
}
