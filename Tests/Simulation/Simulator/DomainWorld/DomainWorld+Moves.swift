// `mesh volume move` and `mesh hosts drain`. Runs the `MoveController`, and follows `MoveStop` and the home's part in `VolumeRequests`.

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
    var controller: MoveController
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
        controller = MoveController(group, to: target, returns: false)
    }
}

extension DomainWorld {
    func move(to target: String, from host: DomainMachine, end: @escaping (Bool) -> Void = { _ in }) {
        guard let group = try? group(withVolume: volumes[0], on: host), group.home != target,
            view(of: host).isAlive(group.home)
        else { return end(false) }
        advance(RunningMove(group, to: target, from: host, end: end), after: 0)
    }

    private func advance(_ move: RunningMove, after seconds: Int) {
        go(on: move, after: seconds) { try self.takeStep(of: move) }
    }

    /// As `GroupMove.takeSteps`.
    private func takeStep(of move: RunningMove) throws {
        switch try move.controller.next(move.host.memory.groups, view(of: move.host), at: now) {
        case .prepare?:
            _ = try call(move.target, from: move.host) { try group(withVolume: volumes[0], on: $0) }
        case .send(let isLast)?: return try pass(move, isLast: isLast)
        case .stop(let group)?: try stop(group, for: move)
        case .wait?: return advance(move, after: 1)
        case .adopt?:
            try call(move.target, from: move.host) { try adopt(volumes[0], asOf: move.time, on: $0) }
            return advance(move, after: number(below: 2))
        case .returnToOrigin?, .resume?: preconditionFailure("this world has no binds")
        case .rehome(let group)?: try rehome(group, on: move.target, from: move.host, by: nil)
        case nil: return finish(move)
        }
        try takeStep(of: move)
    }

    /// As `GroupMove.empty`.
    func drain(_ name: String, from host: DomainMachine) throws {
        try send(.host(name, duty: HostStatus.Duty.drained.rawValue, labels: [:]), from: host)
        later(on: host, seconds: 1) { [self] in
            guard
                let open = host.memory.groups.first(where: { $0.home == name })?.drainTargets(view(of: host))
            else { return }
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
                for order in move.resumptions where move.controller.resumesAfterFailure {
                    try? place(order, on: move.host)
                }
                move.isOver = true
                if move.host.isUp { move.end(false) }
            }
        }
    }

    /// As `VolumeRequests.renew`.
    private func pass(_ move: RunningMove, isLast: Bool) throws {
        if let home = host(move.group.home), home.isUp, home.memory.snapshotBusyUntil > time {
            return go(on: move, after: 1) { try self.pass(move, isLast: isLast) }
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
        advance(move, after: number(below: 2))
    }

    /// As `MoveStop`.
    private func stop(_ group: VolumeGroup, for move: RunningMove) throws {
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

    private func finish(_ move: RunningMove) {
        checkMove(of: move.group.volumes, sent: move.content, from: move.group.home, to: move.target)
        outcome.counts[.move, default: 0] += 1
        move.isOver = true
        move.end(true)
    }
}
