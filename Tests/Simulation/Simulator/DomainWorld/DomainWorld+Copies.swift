// The sending, holding and adopting of copies. Follows `CopySender`, `VolumePoints`, `HeldCopy` and `VolumeRequests`.

import AgentLogic
import Placement
import Primitives
import Workloads

extension DomainWorld {
    struct Snapshot {
        var record: VolumeRecord
        let content: DataDisk.Content
        /// The points of the content; made at its first offer.
        var points: [String: VolumePoint] = [:]
    }

    // MARK: The home

    /// As `CopySender.init`.
    func takeSnapshot(of group: VolumeGroup, on host: DomainMachine) throws -> Snapshot {
        try verify(group, on: host)
        let content: DataDisk.Content = host.data.content(of: group.volumes)
        guard !content.isEmpty else { throw DomainFailure.refused }
        let known: [UInt64] = content.keys.compactMap { host.data.records[$0]?.epoch }
        var record = VolumeRecord(volumes: content.keys.sorted(), epoch: max(group.epoch, known.max() ?? 0))
        (record.source, record.workloads, record.time) = (group.home, group.workloads, readWallClock())
        record.bytes = UInt64(content.values.map(\.count).reduce(0, +))
        return Snapshot(record: record, content: content)
    }

    /// As `CopySender.send`.
    func send(_ snapshot: inout Snapshot, to holder: String, from host: DomainMachine) throws {
        guard let other = self.host(holder), areLinked(host, other) else { throw DomainFailure.noAnswer }
        var offer: VolumeRecord = snapshot.record
        for volume in offer.volumes {
            guard var record = host.system.lineages[volume], record.hold == nil, var lineage = record.lineage
            else { throw DomainFailure.held }
            if snapshot.points[volume] == nil {
                lineage.advance(nonce: random.next())
                if host.data.directories[volume] != nil {
                    try mark(volume, with: lineage.marker, on: host)
                    record.marked = lineage.point
                }
            }
            let point: VolumePoint = snapshot.points[volume] ?? lineage.point
            lineage.offer(point, to: holder)
            record.lineage = lineage
            try store(record, of: volume, on: host)
            lineage.point = point
            (offer.lineages[volume], snapshot.points[volume]) = (lineage, point)
        }
        let content: DataDisk.Content = snapshot.content
        try call(holder, from: host) { try take(offer, content, from: host, on: $0) }
        for volume in offer.volumes {
            guard var record = host.system.lineages[volume], let point = snapshot.points[volume] else {
                continue
            }
            record.lineage?.confirm(point, by: holder)
            try store(record, of: volume, on: host)
        }
    }

    /// As `CopySender.dropSurplus`.
    func dropSurplus(
        of group: VolumeGroup, besides served: [String], _ view: VolumeView, from host: DomainMachine
    ) {
        let lineages: [String: Lineage] = host.lineages(of: group.volumes)
        guard !lineages.isEmpty else { return }
        for holder in view.surplus(of: group, besides: served) {
            for volume in group.volumes {
                try? call(holder, from: host) {
                    for copy in $0.data.copies(of: [volume]) {
                        try retire(copy, after: lineages, of: host, on: $0)
                    }
                }
            }
        }
    }

    // MARK: The holder

    /// As `VolumeRequests.take`.
    private func take(
        _ offer: VolumeRecord, _ content: DataDisk.Content, from home: DomainMachine, on host: DomainMachine
    ) throws {
        var record: VolumeRecord = offer
        if host.isEarlier { record.lineages = [:] }
        let group: VolumeGroup = try group(withVolume: record.volumes[0], on: host)
        let held: [VolumeRecord] = host.data.copies(of: record.volumes)
        guard group.home == home.name, record.volumes.allSatisfy(group.volumes.contains),
            record.workloads == group.workloads,
            !held.contains(where: { CopyRules.verdict(on: record, over: $0) == .refuse })
        else {
            trace(host, "refuses the offer of \(home.name)")
            throw DomainFailure.refused
        }
        let same: VolumeRecord? = held.first { $0.volumes == record.volumes }
        if let same, CopyRules.verdict(on: record, over: same) != .replace, defect != .overwritesCopies {
            try setAside(same, on: host)
        }
        let former: DataDisk.Content = host.data.stores[record.volumes] ?? [:]
        try changeData(of: host, needsRoom: true) { $0.stores[record.volumes] = content }
        trace(host, "has a copy of \(wording(of: content)) from \(home.name)")
        outcome.counts[.copy, default: 0] += 1
        checkEnd(of: former, on: host, hasLineage: same?.lineages.isEmpty == false)
        if defect == .publishesLater { try persist(on: host) }
        record.lineages = CopyRules.lineages(
            after: record.lineages,
            over: host.data.copies.first { $0.volumes == record.volumes }?.lineages ?? [:])
        host.data.copies = host.data.copies.filter { $0.volumes != record.volumes } + [record]
        for older in held where older.volumes != record.volumes {
            guard CopyRules.isSuperseded(older, by: record, among: host.data.copies, host.memory.groups)
            else { continue }
            try retire(older, after: record.lineages, of: home, on: host)
        }
    }

    /// As `HeldCopy.retire`.
    private func retire(
        _ record: VolumeRecord, after lineages: [String: Lineage], of home: DomainMachine,
        on host: DomainMachine
    ) throws {
        let mayDelete: Bool = CopyRules.mayDelete(record, after: lineages, among: host.data.copies) {
            presentLineages(on: home)
        }
        if mayDelete { try remove(record, on: host) } else { try setAside(record, on: host) }
    }

    /// As `VolumeRequests.adopt`.
    func adopt(_ volume: String, asOf time: UInt64, on host: DomainMachine) throws {
        let group: VolumeGroup = try group(withVolume: volume, on: host)
        guard let record = host.data.copies(of: group.volumes).first, record.time >= time else {
            throw DomainFailure.refused
        }
        try adopt(record, only: group.volumes, on: host)
    }

    /// As `HeldCopy.adopt`.
    func adopt(_ record: VolumeRecord, only wanted: [String], on host: DomainMachine) throws {
        guard !host.isInUse(wanted) else { throw DomainFailure.refused }
        upgrade(host)
        let kept: [String] = wanted.filter(record.volumes.contains)
        try unpack(record, on: host) { content in
            trace(host, "adopts \(wording(of: content))")
            for volume in kept {
                try replace(volume, by: content[volume] ?? [], of: record.lineages[volume], on: host)
            }
        }
        for volume in kept {
            try changeData(of: host) {
                $0.records[volume] = VolumeRecord(volumes: [volume], epoch: record.epoch)
            }
        }
    }

    /// As `HeldCopy.setAside`.
    private func setAside(_ record: VolumeRecord, on host: DomainMachine) throws {
        try unpack(record, on: host) { content in
            for volume in record.volumes {
                try changeData(of: host) { $0.aside[volume, default: []].append(content[volume] ?? []) }
            }
            trace(host, "sets its copy of \(wording(of: content)) aside")
        }
        outcome.counts[.copySetAside, default: 0] += 1
    }

    /// As `HeldCopy.unpack`.
    private func unpack(
        _ record: VolumeRecord, on host: DomainMachine, _ use: (DataDisk.Content) throws -> Void
    )
        throws
    {
        let key: [String] = record.volumes
        if host.data.stores[key] != nil {
            let former: DataDisk.Content = host.data.taken[key] ?? [:]
            try changeData(of: host) { $0.taken[key] = $0.stores.removeValue(forKey: key) }
            checkEnd(of: former, on: host, hasLineage: !record.lineages.isEmpty)
        }
        try persist(on: host, needsRoom: true)
        guard let content = host.data.taken[key] else { throw DomainFailure.refused }
        try use(content)
        try changeData(of: host) { $0.copies.removeAll { $0.volumes == key } }
        try changeData(of: host) { $0.taken[key] = nil }
        checkEnd(of: content, on: host, hasLineage: true)
    }

    /// As `HeldCopy.remove`.
    private func remove(_ record: VolumeRecord, on host: DomainMachine) throws {
        let key: [String] = record.volumes
        let former: [DataDisk.Content] = [host.data.stores[key], host.data.taken[key]].compactMap { $0 }
        try changeData(of: host) { $0.copies.removeAll { $0.volumes == key } }
        try changeData(of: host) {
            $0.stores[key] = nil
            $0.taken[key] = nil
        }
        trace(host, "deletes its copy of \(key)")
        outcome.counts[.deletion, default: 0] += 1
        for content in former { checkEnd(of: content, on: host, hasLineage: !record.lineages.isEmpty) }
    }
}
