// A host's examinations of its volumes, and their replacement. Follows `VolumeExaminer`, `HostInventory` and `ManagedVolume`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// As `HostInventory.own`.
    func inventory(of host: DomainMachine) -> HostStatus {
        var status = HostStatus(host: host.name, begun: 0)
        status.details.copiesVolumes = true
        status.details.lineages = host.system.lineages
        status.details.volumeRecords = host.data.allRecords
        status.volumes = Set(host.data.directories.keys)
        return status
    }

    /// The lineages of the directories that are what their records say.
    func presentLineages(on host: DomainMachine) -> [String: Lineage] {
        host.system.lineages.filter { volume, record in
            guard record.hold == nil, let directory = host.data.directories[volume] else { return false }
            var gate = VolumeGate(sighting: directory.sighting)
            gate.isInUse = host.isInUse([volume])
            return defect == .trustsRecords || gate.examine(record, nonce: 0).hold == nil
        }.compactMapValues(\.lineage)
    }

    private func statuses(on host: DomainMachine) -> [HostStatus] {
        host.memory.placer.allHosts.filter { $0.host != host.name }
    }

    /// As `VolumeExaminer.admit`.
    ///
    /// - Returns: nil while the host waits for the answers of holders.
    func admit(_ spec: WorkloadSpec, on host: DomainMachine) throws -> Bool? {
        let new: [String] = spec.volumes.filter {
            host.system.lineages[$0]?.lineage == nil && host.data.directories[$0] == nil
        }
        guard new.allSatisfy({ view(of: host).mayCreate($0, in: spec.placement.data.epoch) }) else {
            return false
        }
        var others: [HostStatus] = statuses(on: host)
        let settled: [Lineage] = spec.volumes.compactMap { host.system.lineages[$0] }
            .filter { $0.chosenOver == nil }.compactMap(\.lineage)
        let holders = Set(settled.flatMap(\.history.keys))
        if !host.memory.admitted.contains(spec.workload), !settled.isEmpty,
            VolumeExamination(spec).isCopied || !holders.isEmpty
        {
            let deadline: Int = host.memory.instances[spec.workload]?.asksUntil ?? time + 10
            host.memory.instances[spec.workload]?.asksUntil = deadline
            for (index, status) in others.enumerated() where status.details.lineages != nil {
                if let other = self.host(status.host), areLinked(host, other) {
                    others[index] = inventory(of: other)
                } else if time < deadline, holders.isEmpty || holders.contains(status.host) {
                    return nil
                }
            }
        }
        guard try passes([spec], on: host, among: others, prepares: true) else { return false }
        return !view(of: host).isHandedOver(spec.volumes, after: spec.placement.data.epoch)
    }

    /// As `VolumeExaminer.noteUse`.
    func noteUse(of spec: WorkloadSpec, on host: DomainMachine) throws {
        let isRunning: Bool = host.isInUse(spec.volumes)
        for volume in spec.volumes
        where isRunning || host.system.lineages[volume].map({ $0.chosenOver == nil }) == true {
            var gate: VolumeGate = gate(of: volume, for: [spec], on: host)
            gate.isInUse = true
            _ = try examine(volume, by: gate, on: host, prepares: false)
        }
    }

    /// As `VolumeExaminer.verify`.
    func verify(_ group: VolumeGroup, on host: DomainMachine) throws {
        guard try passes(group.members.map(\.spec), on: host, among: statuses(on: host), prepares: false)
        else {
            throw DomainFailure.held
        }
        for volume in group.volumes where host.data.directories[volume] != nil {
            guard host.data.records[volume].map({ $0.epoch < group.epoch }) ?? true else { continue }
            try changeData(of: host, needsRoom: true) {
                $0.records[volume] = VolumeRecord(volumes: [volume], epoch: group.epoch)
            }
        }
    }

    private func passes(
        _ specs: [WorkloadSpec], on host: DomainMachine, among others: [HostStatus], prepares: Bool
    )
        throws -> Bool
    {
        let volumes: [String] = Set(specs.flatMap(\.volumes)).sorted()
        let all: [HostStatus] = others + [inventory(of: host)]
        var hasPassed = true
        for volume in volumes {
            var gate: VolumeGate = gate(of: volume, for: specs, on: host)
            gate.others = VolumeInstance.all(of: volume, on: all, besides: host.name)
            gate.isInUse = host.isInUse(defect == .sharesUse ? volumes : [volume])
            gate.epoch = specs.map(\.placement.data.epoch).max()
            if try examine(volume, by: gate, on: host, prepares: prepares) != nil { hasPassed = false }
        }
        return hasPassed
    }

    private func gate(of volume: String, for specs: [WorkloadSpec], on host: DomainMachine) -> VolumeGate {
        var gate = VolumeGate(sighting: host.data.directories[volume]?.sighting)
        gate.wasHere = host.data.records[volume] != nil || gate.sighting != nil
        gate.isOtherMachine = specs.contains {
            ![0, host.system.machine].contains($0.placement.data.homeMachine)
        }
        return gate
    }

    private func examine(_ volume: String, by gate: VolumeGate, on host: DomainMachine, prepares: Bool) throws
        -> LineageRecord.Hold?
    {
        let stored: LineageRecord? = host.system.lineages[volume]
        var record: LineageRecord = gate.examine(stored, nonce: random.next())
        if record.hold == nil, gate.sighting == nil, !prepares { return nil }
        if let marker = record.markerToWrite, gate.sighting != nil {
            try mark(volume, with: marker, on: host)
            record.marked = marker.point
        }
        if let hold = record.hold, gate.isInUse, !prepares { return hold }
        if record != stored, stored != nil || !isFull(host) {
            if record.hold != nil, stored?.hold == nil { outcome.counts[.hold, default: 0] += 1 }
            try store(record, of: volume, on: host)
        }
        return record.hold
    }

    func mark(_ volume: String, with marker: VolumeMarker, on host: DomainMachine) throws {
        try persist(on: host)
        host.data.directories[volume]?.marker = marker
        host.data.directories[volume]?.changedAt = UInt64(wallSeconds)
    }

    /// As `LineageRecords.write`: a record that exists needs no room.
    func store(_ record: LineageRecord, of volume: String, on host: DomainMachine) throws {
        let former: LineageRecord? = host.system.lineages[volume]
        try persist(on: host, needsRoom: former == nil)
        host.system.lineages[volume] = record
        if former?.hold != record.hold || former?.lineage?.marker != record.lineage?.marker {
            let hold: LineageRecord.Hold? = record.hold
            trace(
                host,
                "has \(volume) at \(wording(of: record.lineage))"
                    + (hold.map { ", held as \($0.reason) \($0.host)" } ?? ""))
        }
    }

    // MARK: Other content

    /// As `VolumeExaminer.accept`.
    func accept(_ group: VolumeGroup, onlyHeld: Bool, on host: DomainMachine) throws {
        upgrade(host)
        guard defect != .acceptsNothing else { return }
        for volume in group.volumes where !onlyHeld || host.system.lineages[volume]?.hold != nil {
            let gate = VolumeGate(sighting: host.data.directories[volume]?.sighting)
            let highest: UInt64 = max(group.epoch, highestEpoch(of: volume, on: host))
            let record = gate.accept(host.system.lineages[volume], over: highest, nonce: random.next())
            try store(record, of: volume, on: host)
            note(.directory, of: [volume], on: host, epoch: (record.chosenOver ?? highest) + 1, by: host)
        }
    }

    private func highestEpoch(of volume: String, on host: DomainMachine) -> UInt64 {
        let ordered: [UInt64] = host.memory.works.filter { $0.volumes.contains(volume) }.map(
            \.placement.data.epoch)
        let all: [HostStatus] = [inventory(of: host)] + host.memory.store.statuses.values
        return max(ordered.max() ?? 0, VolumeGroup.highestEpoch(of: [volume], all))
    }

    /// As `ManagedVolume.replace`.
    func replace(_ volume: String, by writes: [Int], of lineage: Lineage?, on host: DomainMachine) throws {
        var record = LineageRecord(
            adopting: lineage, over: highestEpoch(of: volume, on: host), nonce: random.next())
        var directory = VolumeDirectory(writes: writes, synced: writes.count, changedAt: UInt64(wallSeconds))
        if defect != .adoptsUnmarked {
            directory.marker = record.markerToWrite
            (record.marked, record.hadEntries) = (directory.marker?.point, !writes.isEmpty)
        }
        try setAside(volume, on: host)
        // A directory without its record would count as a volume that somebody has filled by hand.
        try store(record, of: volume, on: host)
        try changeData(of: host) { $0.directories[volume] = directory }
    }

    /// As `ManagedVolume.setAside`.
    func setAside(_ volume: String, on host: DomainMachine) throws {
        if let directory = host.data.directories[volume] {
            try changeData(of: host) {
                $0.aside[volume, default: []].append(directory.writes)
                $0.directories[volume] = nil
            }
            trace(host, "sets \(volume) aside")
        }
        try forget(volume, on: host)
    }

    /// As `VolumeRecords.forget`.
    func forget(_ volume: String, on host: DomainMachine) throws {
        try persist(on: host)
        host.system.lineages[volume] = nil
        try changeData(of: host) { $0.records[volume] = nil }
    }
}
