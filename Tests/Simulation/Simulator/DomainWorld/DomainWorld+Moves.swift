// `mesh volume move` and `mesh hosts drain`. Follows `GroupMove`, `MoveStop` and the home's part in `VolumeRequests`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

/// A move that is under way.
private final class RunningMove {
    let group: VolumeGroup
    let target: String
    /// The host where the command was typed.
    let host: DomainMachine
    /// Called with whether the group has its new home.
    let end: (Bool) -> Void
    var resumptions: [PlacementOrder] = []
    /// The moment of the last pass.
    var time: UInt64 = 0
    /// The home's writes at its last pass.
    var content: DataDisk.Content = [:]
    var isOver = false

    init(_ group: VolumeGroup, to target: String, from host: DomainMachine, end: @escaping (Bool) -> Void) {
        self.group = group
        self.target = target
        self.host = host
        self.end = end
    }
}

extension DomainWorld {
    func move(to target: String, from host: DomainMachine, end: @escaping (Bool) -> Void = { _ in }) {
        guard let group = try? group(withVolume: volumes[0], on: host), group.home != target,
            view(of: host).isAlive(group.home)
        else { return end(false) }
        let move = RunningMove(group, to: target, from: host, end: end)
        go(on: move, after: 0) { [self] in
            _ = try call(target, from: host) { try self.group(withVolume: volumes[0], on: $0) }
            try pass(move, isLast: false) { [self] in try stop(for: move) }
        }
    }

    /// As `GroupMove.empty`.
    func drain(_ name: String, from host: DomainMachine) throws {
        try send(.host(name, duty: HostStatus.Duty.drained.rawValue, labels: [:]), from: host)
        later(on: host, seconds: 1) { [self] in
            let view: VolumeView = view(of: host)
            guard let group = host.memory.groups.first(where: { $0.home == name }) else { return }
            let open: [String] = group.candidates(among: view.hosts).filter {
                view.status(of: $0)?.duty == .open
            }
            move(toFirstOf: open[...], awayFrom: name, from: host)
        }
    }

    private func move(toFirstOf targets: ArraySlice<String>, awayFrom home: String, from host: DomainMachine)
    {
        guard let target = targets.first, host.memory.groups.contains(where: { $0.home == home }) else {
            return
        }
        move(to: target, from: host) { [self] hasMoved in
            if !hasMoved { move(toFirstOf: targets.dropFirst(), awayFrom: home, from: host) }
        }
    }

    /// Runs a part of a move. If that fails, the group goes on where it was.
    private func go(on move: RunningMove, after seconds: Int, _ part: @escaping () throws -> Void) {
        later(on: move.host, seconds: seconds) { [self] in
            do { try part() } catch {
                trace(move.host, "gives the move up: \(error)")
                for order in move.resumptions { try? place(order, on: move.host) }
                move.isOver = true
                if move.host.isUp { move.end(false) }
            }
        }
    }

    /// As `VolumeRequests.renew`.
    private func pass(_ move: RunningMove, isLast: Bool, then next: @escaping () throws -> Void) throws {
        if let home = host(move.group.home), home.isUp, home.memory.snapshotBusyUntil > time {
            return go(on: move, after: 1) { try self.pass(move, isLast: isLast, then: next) }
        }
        try call(move.group.home, from: move.host) { home in
            let group: VolumeGroup = try group(withVolume: volumes[0], on: home)
            guard group.home == home.name, !isLast || !home.isInUse(group.volumes) else {
                throw DomainFailure.refused
            }
            var snapshot: Snapshot = try takeSnapshot(of: group, on: home)
            move.content = snapshot.content
            if !isLast || defect != .skipsLastPass {
                try send(&snapshot, to: move.target, from: home)
                move.time = snapshot.record.time
            }
            guard isLast else { return }
            try changeData(of: home) { $0.receipts[group.volumes] = (move.content, move.target) }
            home.memory.resumptions = []
        }
        go(on: move, after: number(below: 2), next)
    }

    /// As `GroupMove.current`.
    private func current(_ move: RunningMove) throws -> VolumeGroup {
        let group: VolumeGroup = try group(withVolume: volumes[0], on: move.host)
        guard group.home == move.group.home, group.volumes == move.group.volumes else {
            throw DomainFailure.refused
        }
        return group
    }

    /// As `GroupMove.whileStopped`.
    private func stop(for move: RunningMove) throws {
        let group: VolumeGroup = try current(move)
        var (stops, resumptions): ([PlacementOrder], [PlacementOrder]) = ([], [])
        for member in group.members where !member.isStopped {
            let time = Int64(readWallClock())
            func order(isStopped: Bool) -> PlacementOrder {
                PlacementOrder(
                    domain: nil, issuedAt: WallTime(milliseconds: time + (isStopped ? 1 : 2)),
                    subject: .run(member.spec, isStopped: isStopped, turn: member.turn))
            }
            stops.append(order(isStopped: true))
            resumptions.append(order(isStopped: false))
        }
        try call(group.home, from: move.host) { home in
            home.memory.resumptions = resumptions
            watchLink(of: move, run: move.host.memory.run, on: home)
        }
        move.resumptions = resumptions
        for order in stops { try place(order, on: move.host) }
        try awaitEnd(for: move, until: time + 40)
    }

    /// The home sends the orders that it holds once its link to the command has ended.
    private func watchLink(of move: RunningMove, run: UInt64, on home: DomainMachine) {
        later(on: home, seconds: 1) { [self] in
            guard move.isOver || move.host.memory.run != run || !areLinked(home, move.host) else {
                return watchLink(of: move, run: run, on: home)
            }
            for order in home.memory.resumptions { try? place(order, on: home) }
            home.memory.resumptions = []
        }
    }

    private func awaitEnd(for move: RunningMove, until deadline: Int) throws {
        let view: VolumeView = view(of: move.host)
        guard let home = view.status(of: move.group.home) else { throw DomainFailure.noAnswer }
        guard move.group.claims(on: home).isEmpty else {
            guard view.isAlive(home.host), time < deadline else { throw DomainFailure.noAnswer }
            return go(on: move, after: 1) { try self.awaitEnd(for: move, until: deadline) }
        }
        try pass(move, isLast: true) { [self] in
            try call(move.target, from: move.host) { try adopt(volumes[0], asOf: move.time, on: $0) }
            move.resumptions = []
            go(on: move, after: number(below: 2)) { try self.finish(move) }
        }
    }

    private func finish(_ move: RunningMove) throws {
        guard try current(move).members.allSatisfy(\.isStopped) else { throw DomainFailure.refused }
        try rehome(move.group, on: move.target, from: move.host, by: nil)
        checkMove(of: move.group.volumes, sent: move.content, from: move.group.home, to: move.target)
        outcome.counts[.move, default: 0] += 1
        move.isOver = true
        move.end(true)
    }
}
