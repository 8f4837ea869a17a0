// A host's runner and its programs. Follows `Runner.converge`, `VolumeAdmission` and `LeaseEnforcer`.

import Glibc
import HostClient
import Identity
import Orders
import Placement
import Primitives
import Volumes
import Workloads

extension DomainWorld {
    /// Each program syncs and acknowledges its last writes, and makes the next ones.
    func write(on host: DomainMachine) {
        for name in scenario.names {
            guard let instance = host.memory.instances[name], instance.isRunning else { continue }
            for place in instance.directories.values { place.inode[WriteLog.fileName].map(place.disk.sync) }
            for write in instance.pending { ledger.writes[write].isAcknowledged = true }
            host.memory.instances[name]?.pending = []
            guard instance.launch.standing != .ending, instance.deadline ?? now >= now, !isFull(host) else {
                continue
            }
            for (volume, place) in instance.directories.sorted(by: { $0.key < $1.key }) {
                let epoch: UInt64 = lineageRecord(of: volume, on: host)?.lineage?.point.epoch ?? 0
                ledger.writes.append(
                    .init(epoch: epoch, time: wallSeconds, named: lastWrite(besides: name, on: host)))
                append(ledger.writes.count - 1, to: volume, at: place)
                host.memory.instances[name]?.pending.append(ledger.writes.count - 1)
            }
        }
    }

    /// A write names the last one that another service has acknowledged, as a row names an uploaded file.
    private func lastWrite(besides name: WorkloadName, on host: DomainMachine) -> (
        volume: String, write: Int
    )? {
        guard let other = host.memory.instances.first(where: { $0.key != name && $0.value.isRunning })?.value,
            let (volume, place) = other.directories.min(by: { $0.key < $1.key })
        else { return nil }
        return WriteLog(in: place.inode)?.last { ledger.writes[$0].isAcknowledged }.map { (volume, $0) }
    }

    func settle(_ host: DomainMachine) {
        for name in scenario.names {
            finishExamination(of: name, on: host)
            watch(name, on: host)
        }
        decide(on: host)
        for name in scenario.names where host.isUp { startIfAdmitted(name, on: host) }
        decide(on: host)
        notifyWatchers(of: host)
    }

    // MARK: The placer

    private func decide(on host: DomainMachine) {
        host.memory.placer.stayAwake(at: now)
        if host.memory.surveysAt <= time || host.memory.surveyedRevision != host.volumes.disk.revision {
            survey(host)
        }
        let isDue: Bool = host.memory.placer.next.map { $0 <= now } ?? false
        guard host.memory.isOutdated || isDue || host.memory.heardAt == time else { return }
        var facts: HostPlacer.Facts = host.memory.facts
        var launches: [Slot: HostPlacer.Launch] = [:]
        for (name, instance) in host.memory.instances {
            launches[Slot(name)] = instance.launch
            if instance.launch.standing != .ending { facts.volumes.formUnion(instance.spec.volumes) }
        }
        for volume in facts.volumes {
            let changed: Int? = host.isInUse([volume]) ? nil : host.directory(of: volume)?.current.changed
            facts.details.volumeTimes[volume] = [
                host.disks.uses[volume], changed.map { UInt64($0 / 1_000_000_000) },
            ]
            .compactMap { $0 }.max()
        }
        facts.isNewcomer = !isHeard(host)
        let orders: [HostPlacer.Order] = host.memory.placer.decide(launches, facts, at: now)
        host.memory.isOutdated = !orders.isEmpty
        let status: HostStatus = host.memory.placer.hostStatus
        let shown: HostStatus? = host.memory.store.statuses[host.name]
        if shown?.number != status.number || shown?.begun != status.begun {
            host.memory.store.statuses[host.name] = status
            host.memory.revision = nextNumber()
        }
        for order in orders { carryOut(order, on: host) }
    }

    /// As `VolumeUses.survey`.
    private func survey(_ host: DomainMachine) {
        (host.memory.surveysAt, host.memory.surveyedRevision) = (time + 10, host.volumes.disk.revision)
        let present: Set<String> = Set(volumes.filter { host.directory(of: $0) != nil })
        let records: [VolumeRecord] = onHost(host) { VolumeRecords(paths: DomainWorld.paths).all }
        if present != host.memory.facts.volumes || records != host.memory.facts.details.volumeRecords {
            host.memory.isOutdated = true
        }
        (host.memory.facts.volumes, host.memory.facts.details.volumeRecords) = (present, records)
        host.memory.facts.details.copiesVolumes = true
        guard !host.isEarlier else { return }
        host.memory.facts.details.operates = ["*/*"]
        host.memory.facts.details.machine = host.disks.machine
        host.memory.facts.details.generation = HostStatus.Details.currentGeneration
        noteLineages(of: host)
    }

    func lineageRecord(of volume: String, on host: DomainMachine) -> LineageRecord? {
        let file: Inode? = host.disks.system.root["state"]?["lineage"]?["shop"]?[String(volume.dropFirst(5))]
        return file.flatMap { try? LineageRecord(try CBOR(canonical: $0.current.content)) }
    }

    /// As `Placing.refreshLineages`.
    private func noteLineages(of host: DomainMachine) {
        var lineages: [String: LineageRecord] = [:]
        for volume in volumes { lineages[volume] = lineageRecord(of: volume, on: host) }
        guard lineages != host.memory.facts.details.lineages else { return }
        (host.memory.facts.details.lineages, host.memory.isOutdated) = (lineages, true)
        let held: Set<String> = Set(lineages.filter { $0.value.hold != nil }.keys)
        guard held != host.memory.heldVolumes else { return }
        if !held.isEmpty { count(.hold) }
        (host.memory.heldVolumes, host.memory.areLeasesOutdated) = (held, true)
    }

    private func carryOut(_ order: HostPlacer.Order, on host: DomainMachine) {
        switch order {
        case .start(let slot, let epoch, let version):
            guard let spec = host.order(of: slot.workload)?.spec else { return }
            endProgram(slot.workload, on: host)
            host.memory.instances[slot.workload] = DomainMachine.Instance(
                spec: spec, launch: HostPlacer.Launch(epoch: epoch, version: version, standing: .starting))
        case .end(let slot, _): host.memory.instances[slot.workload]?.launch.standing = .ending
        }
    }

    // MARK: Examinations

    private func examine(
        _ request: VolumeExamination, on occasion: VolumeExamination.Occasion, _ host: DomainMachine
    ) {
        let name: WorkloadName = request.workload
        // On a busy host a process may take seconds to start.
        let delay: UInt32 = occasion == .use && number(below: 3) == 0 ? UInt32(1 + number(below: 4)) : 0
        let origin = DomainLedger.Origin(occasion == .use ? .recording : .other, at: time)
        let process: SimulatedProcess = start("the examination of \(name)", on: host, origin: origin) {
            sleep(delay)
            return VolumeExaminer.perform(request, on: occasion, DomainWorld.paths)
        }
        host.memory.examinations[name, default: .init()].running = (process, occasion)
        guard occasion != .use else { return }
        process.atEnd.append { [unowned self, unowned process] in
            guard !process.isKilled else { return }
            let hasPassed: Bool = process.exitCode == 0 || defect == .skipsGate
            host.memory.examinations[name]?.passed = hasPassed ? (request, time + 2) : nil
            host.memory.examinations[name]?.retriesAt = hasPassed ? 0 : time + 2
            if hasPassed { host.memory.examinations[name]?.hasPassed = true }
        }
    }

    private func finishExamination(of name: WorkloadName, on host: DomainMachine) {
        if host.memory.examinations[name]?.running?.process.exitCode != nil {
            host.memory.examinations[name]?.running = nil
            noteLineages(of: host)
        }
        guard host.memory.examinations[name]?.running == nil,
            let request = host.memory.examinations[name]?.queued.take()
        else { return }
        examine(request, on: .use, host)
    }

    private func noteUse(by spec: WorkloadSpec, on host: DomainMachine) {
        host.memory.examinations[spec.workload, default: .init()].passed = nil
        host.memory.examinations[spec.workload]?.queued = VolumeExamination(spec)
        finishExamination(of: spec.workload, on: host)
    }

    // MARK: Programs

    /// Ends a program that was told to, or that has lost its lease.
    private func watch(_ name: WorkloadName, on host: DomainMachine) {
        guard let instance = host.memory.instances[name] else { return }
        if instance.launch.standing == .ending {
            endProgram(name, on: host)
            guard host.memory.examinations[name]?.isRecording != true else { return }
            (host.memory.instances[name], host.memory.isOutdated) = (nil, true)
            return
        }
        guard instance.isRunning else { return }
        if let needed = host.memory.neededLeases[name], defect != .ignoresLease {
            let isSucceeded: Bool = host.memory.works.contains {
                needed.contains($0.workload) && $0.home != host.name
            }
            guard let told = instance.deadline, told > now, !isSucceeded else {
                return endProgram(name, on: host)
            }
            let deadline: MonotonicTime = max(told, leaseDeadline(of: name, on: host) ?? told)
            host.memory.instances[name]?.deadline = deadline
        }
        // The runner notes the use shortly after the start, by when the program has written.
        guard !instance.isNoted, !instance.pending.isEmpty else { return }
        host.memory.instances[name]?.isNoted = true
        noteUse(by: instance.spec, on: host)
    }

    func endProgram(_ name: WorkloadName, on host: DomainMachine) {
        guard let instance = host.memory.instances[name], instance.isRunning else { return }
        trace(host, "ends \(name)")
        var launch: HostPlacer.Launch = instance.launch
        if launch.standing != .ending { launch.standing = .starting }
        host.memory.instances[name] = DomainMachine.Instance(spec: instance.spec, launch: launch)
        host.memory.isOutdated = true
        if let directory = host.runtime.root["instances"] {
            host.runtime.apply([(directory, name.name, nil)], at: readWallClock())
        }
        for volume in instance.spec.volumes { host.disks.uses[volume] = UInt64(wallSeconds) }
        noteUse(by: instance.spec, on: host)
    }

    /// As `slotsWithoutVolumes` and `slotsWithoutLease`.
    private func startIfAdmitted(_ name: WorkloadName, on host: DomainMachine) {
        guard let instance = host.memory.instances[name], !instance.isRunning,
            instance.launch.standing != .ending
        else { return }
        let request = VolumeExamination(instance.spec)
        let state: DomainMachine.Examinations = host.memory.examinations[name] ?? .init()
        guard let passed = state.passed, passed.request == request, time < passed.until else {
            guard state.running == nil, state.queued == nil, state.retriesAt <= time else { return }
            if state.hasPassed { cleanUp(before: request, on: host) }
            return examine(request, on: state.hasPassed ? .start : .firstStart, host)
        }
        var deadline: MonotonicTime?
        if host.memory.neededLeases[name] != nil, defect != .ignoresLease {
            deadline = leaseDeadline(of: name, on: host)
            guard deadline ?? now > now + Limits.leaseRenewalInterval else { return }
        }
        guard !isFull(host) || instance.spec.volumes.allSatisfy({ host.directory(of: $0) != nil }) else {
            return
        }
        launch(instance, until: deadline, on: host)
    }

    /// Leaves the files by which the product finds the writers of a volume. The launcher makes a volume that isn't there.
    private func launch(
        _ given: DomainMachine.Instance, until deadline: MonotonicTime?, on host: DomainMachine
    ) {
        var instance: DomainMachine.Instance = given
        let name: WorkloadName = instance.spec.workload
        for volume in instance.spec.volumes {
            let place: DiskPlace = host.place(of: volume) ?? put(nil, at: volume, in: host.volumes)
            instance.directories[volume] = place
            if volume == DomainScenario.bindVolume { instance.openFile = openFiles(in: place, on: host) }
        }
        trace(host, "starts \(name) on \(instance.spec.volumes.map { wording(of: $0, on: host) })")
        checkStart(of: instance.spec, on: host)
        // Only the spec tells which volume a bind is.
        if scenario.hasBind {
            let spec: [UInt8] = CBOR.array([.bytes(instance.spec.encoded())]).encoded()
            put(spec, at: DomainWorld.paths.managedDirectory(name) + "/wish", in: host.root)
        }
        let runtime = DiskPlace(disk: host.runtime, inode: host.runtime.root)
        put(instance.spec.compiled, at: "instances/\(name.name)/\(MeshPaths.configurationName)", in: runtime)
        let record: DiskPlace = put(
            CBOR.array([.unsigned(1)]).encoded(), at: "instances/\(name.name)/launch", in: runtime)
        instance.launcher = OpenFile(record)
        record.inode.lock = instance.launcher
        (instance.deadline, instance.launch.standing) = (deadline, .ready)
        for volume in instance.spec.volumes { host.disks.uses[volume] = UInt64(wallSeconds) }
        (host.memory.instances[name], host.memory.isOutdated) = (instance, true)
    }
}
