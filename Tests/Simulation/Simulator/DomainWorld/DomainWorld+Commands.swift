// A person's commands, apart from moves. Runs `HomeChoice` and `Succession`, and follows `OrderChange` and `VolumeRecovery`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// `mesh stop` and `mesh restart`.
    func setStopped(_ isStopped: Bool, _ specs: [WorkloadSpec], from host: DomainMachine) throws {
        for name in specs.map(\.workload) {
            guard case .run(let spec, _, let turn)? = host.order(of: name)?.subject else { continue }
            try send(.run(spec, isStopped: isStopped, turn: isStopped ? turn : turn + 1), from: host)
        }
    }

    /// `mesh rm`.
    func removeServices(from host: DomainMachine) throws {
        for work in host.memory.works { try send(.remove(work.workload), from: host) }
    }

    // MARK: mesh apply

    /// Chooses the home of each service before any order is sent.
    func apply(from host: DomainMachine) throws {
        let view: VolumeView = view(of: host)
        var homes = VolumeHomes(standing: host.memory.works, applied: specs)
        var orders: [PlacementOrder.Subject] = []
        for var spec in specs {
            if case .run(let former, let isStopped, let turn)? = host.order(of: spec.workload)?.subject {
                if isStopped { orders.append(.run(former, isStopped: false, turn: turn)) }
                continue
            }
            if defect == .ignoresGroup { homes = VolumeHomes(standing: host.memory.works, applied: [spec]) }
            try HomeChoice(view).settle(&spec, former: nil, &homes)
            orders.append(.run(spec, isStopped: false, turn: 0))
        }
        checkHomes(after: orders, among: host.memory.works)
        for order in orders { try send(order, from: host) }
        guard !orders.isEmpty else { return }
        // As `Deployment.acceptOnlyInstance`.
        later(on: host, seconds: 4) { [self] in
            guard let group = host.memory.groups.first else { return }
            let view: VolumeView = self.view(of: host)
            let holds: [String: LineageRecord.Hold] = holds(of: group, from: host)
            let isOnly: Bool = holds.allSatisfy { volume, hold in
                hold.host.isEmpty
                    && view.copies(of: [volume], home: group.home).all.allSatisfy { $0.held == nil }
            }
            if isOnly { try? accept(group, from: host) }
        }
    }

    // MARK: mesh hosts drain --off

    /// - Parameters:
    ///   - insists: whether the person adds `--yes`, and `--accept-age` or `--empty` as mesh suggests.
    ///   - confirms: whether the person adds `--yes` alone.
    func declareOff(_ name: String, insists: Bool, confirms: Bool = false, from host: DomainMachine) throws {
        let view: VolumeView = view(of: host)
        guard !view.isAlive(name) else { throw DomainFailure.refused }
        let consents: [Succession.Consent?] =
            insists ? [.older(seconds: .max), .older(seconds: nil), .empty] : [nil]
        let moves: [Succession] = host.memory.groups.filter { $0.home == name }.compactMap { group in
            consents.compactMap { try? Succession(of: group, consent: $0, view) }.first
        }
        guard insists || confirms || !moves.contains(where: { $0.needsConfirmation(among: view.hosts) })
        else {
            throw DomainFailure.refused
        }
        ledger.declaredOff.insert(name)
        for move in moves {
            let (group, home): (VolumeGroup, String) = (move.group, move.home)
            do {
                if let held = move.data?.held {
                    try call(home, from: host) { try adopt(group.volumes[0], asOf: held.time, on: $0) }
                }
                if move.needsAcceptance {
                    try call(home, from: host) {
                        try accept(
                            try self.group(withVolume: group.volumes[0], on: $0), onlyHeld: false, on: $0)
                    }
                }
                try rehome(group, on: home, from: host, by: .directory)
                outcome.counts[.lostHome, default: 0] += 1
            } catch { trace(host, "can't start the group on \(home): \(error)") }
        }
        if view.status(of: name) != nil {
            try send(.host(name, duty: PlacementOrder.removedDuty, labels: [:]), from: host)
        }
    }

    /// `mesh hosts remove`. Managers that remove each other make two domains, which this world doesn't have.
    func removeHost(_ other: DomainMachine, offFor seconds: Int, from host: DomainMachine) throws {
        guard other !== host, !other.isEarlier, !hosts.contains(where: \.isRemoved) else {
            throw DomainFailure.refused
        }
        // Few histories would name a host that is silent already.
        if areLinked(host, other) {
            kill(other, seconds: 5 + seconds)
            run(seconds: 5)
        }
        guard isHeard(host) else { throw DomainFailure.noPower }
        try declareOff(other.name, insists: false, from: host)
        other.isRemoved = true
    }

    // MARK: mesh volume accept and restore

    /// The holds that `HeldVolume` finds.
    func holds(of group: VolumeGroup, from host: DomainMachine) -> [String: LineageRecord.Hold] {
        let view: VolumeView = view(of: host)
        guard view.isAlive(group.home) else { return [:] }
        let records =
            group.home == host.name ? host.system.lineages : view.status(of: group.home)?.details.lineages
        return (records ?? [:]).filter { group.volumes.contains($0.key) }.compactMapValues(\.hold)
    }

    /// As `VolumeRecovery.accept`.
    func accept(_ group: VolumeGroup, from host: DomainMachine) throws {
        guard !holds(of: group, from: host).isEmpty else { throw DomainFailure.refused }
        _ = try self.group(withVolume: group.volumes[0], on: host)
        try call(group.home, from: host) {
            try accept(try self.group(withVolume: group.volumes[0], on: $0), onlyHeld: true, on: $0)
        }
        outcome.counts[.acceptance, default: 0] += 1
        let machine: UInt64? = view(of: host).status(of: group.home)?.details.machine
        if group.members.contains(where: { ![0, machine].contains($0.spec.placement.data.homeMachine) }) {
            try rehome(group, on: group.home, from: host, by: nil)
        }
    }

    /// As `VolumeRestore` without a file, and `VolumeRecovery.useNewestCopy`.
    func restore(_ volume: String, from host: DomainMachine) throws {
        let view: VolumeView = view(of: host)
        guard let group = host.memory.groups.first(where: { $0.volumes.contains(volume) }),
            view.isAlive(group.home)
        else {
            guard var record = host.data.copies(of: [volume]).first else { throw DomainFailure.refused }
            // A new id tells a person's choice from an adoption that has broken off.
            for volume in record.volumes {
                guard let point = record.lineages[volume]?.point else { continue }
                record.lineages[volume] = Lineage(id: random.next(), point: point)
            }
            try adopt(record, only: record.volumes, on: host)
            let epoch: UInt64 = host.system.lineages[volume]?.chosenOver ?? 0
            return note(.directory, of: record.volumes, on: host, epoch: epoch + 1, by: host)
        }
        guard group.members.allSatisfy(\.isStopped) || !holds(of: group, from: host).isEmpty,
            let copy = view.copies(of: group.volumes, home: group.home).all.first(where: { $0.held != nil }),
            let held = copy.held, copy.standing == .here
        else { throw DomainFailure.refused }
        try call(copy.host, from: host) { holder in
            try adopt(group.volumes[0], asOf: held.time, on: holder)
            let epoch: UInt64 = holder.system.lineages[volume]?.chosenOver ?? 0
            note(.newestCopy, of: group.volumes, on: holder, epoch: epoch + 1, by: host)
        }
        try rehome(
            try self.group(withVolume: group.volumes[0], on: host), on: copy.host, from: host, by: .newestCopy
        )
        outcome.counts[.restoration, default: 0] += 1
    }
}
