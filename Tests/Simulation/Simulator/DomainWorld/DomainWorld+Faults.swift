// The steps of a scenario: faults with their durations, and commands on the hosts where they are typed.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    func take(_ step: DomainStep) {
        let host: DomainMachine = find(step.host)
        trace(host, "STEP \(step), other \(find(step.other).name)")
        if step.kind.isCommand {
            guard isHeard(host), !host.isEarlier || step.kind == .stop || step.kind == .restart else {
                return
            }
            do { try enter(step, on: host) } catch { trace(host, "refuses the command: \(error)") }
        } else {
            strike(step, host)
        }
    }

    private func find(_ target: DomainStep.Target) -> DomainMachine {
        let orders: [PlacementOrder] = hosts.compactMap { $0.order(of: specs[0].workload) }
        let last: PlacementOrder? = orders.max { $0.issuedAt < $1.issuedAt }
        let home: DomainMachine = last?.spec.flatMap { host($0.placement.home) } ?? hosts[0]
        switch target {
        case .home: return home
        case .holder:
            return hosts.first { $0 !== home && !$0.data.copies.isEmpty }
                ?? hosts[(home.index + 1) % hosts.count]
        case .host(let index): return hosts[index]
        }
    }

    private func enter(_ step: DomainStep, on host: DomainMachine) throws {
        let other: String = find(step.other).name
        let named: [WorkloadSpec] = step.variant % 4 == 0 ? [specs[step.variant / 4 % specs.count]] : specs
        switch step.kind {
        case .move: move(to: other, from: host)
        case .drain: try drain(other, from: host)
        case .drainOff: try declareOff(other, insists: step.variant % 2 == 0, from: host)
        case .removeHost: try removeHost(find(step.other), offFor: step.seconds, from: host)
        case .uncordon: try send(.host(other, duty: HostStatus.Duty.open.rawValue, labels: [:]), from: host)
        case .stop, .restart: try setStopped(step.kind == .stop, named, from: host)
        case .remove: try removeServices(from: host)
        case .apply: try apply(from: host)
        case .accept: try accept(try group(withVolume: volumes[0], on: host), from: host)
        default: try restore(volumes[0], from: host)
        }
    }

    private func strike(_ step: DomainStep, _ host: DomainMachine) {
        switch step.kind {
        case .idle: skip(seconds: step.variant % 3 == 0 ? 660 : 60)
        case .kill: kill(host, seconds: step.seconds)
        case .killBetweenSteps: host.fuse = (step.variant, step.seconds)
        case .cut:
            for member in step.variant % 2 == 0 ? [host] : [host, find(step.other)] {
                (member.side, member.cutUntil, member.steadySince) = (time, time + step.seconds, time)
            }
        case .loseAnswers: lossyUntil = time + step.seconds
        case .fillDisk: host.fullUntil = time + step.seconds
        case .takeImages: takeImages()
        case .bootAhead:
            kill(host, seconds: step.seconds)
            host.clockLead = 60 * 86_400_000
        default:
            kill(host, seconds: step.seconds)
            damageDisks(of: host, by: step)
        }
    }

    private func damageDisks(of host: DomainMachine, by step: DomainStep) {
        mount(host)
        ledger.damagedAt[host.name] = time
        switch step.kind {
        case .unmount:
            host.unmounted = (host.data, time + step.seconds + 4 * step.variant)
            host.data = DataDisk()
        case .emptyDisk: host.data = DataDisk()
        case .emptyDirectory:
            let volume: String = volumes[step.variant % volumes.count]
            host.data.directories[volume]?.writes = []
            host.data.directories[volume]?.changedAt = UInt64(wallSeconds)
        case .setDataBack: host.data = host.image.data
        case .setHostBack:
            (host.system, host.data) = host.image
            ledger.noteAmnesia(of: host.index, among: hosts.count)
        default:
            (host.system, host.data) = (SystemDisk(machine: random.next() | 1), DataDisk())
            host.image = (host.system, host.data)
            ledger.noteAmnesia(of: host.index, among: hosts.count)
        }
    }

    func takeImages() {
        for host in hosts { host.image = (host.system, host.unmounted?.disk ?? host.data) }
    }

    // MARK: Power

    func kill(_ host: DomainMachine, seconds: Int) {
        if host.isUp {
            trace(host, "loses power")
            host.data.directories = host.data.directories.mapValues { directory in
                var left: VolumeDirectory = directory
                left.writes = Array(directory.writes.prefix(directory.synced))
                return left
            }
        }
        (host.isUp, host.fuse, host.bootsAt) = (false, nil, time + seconds)
    }

    /// Ends the faults whose time is over.
    func endFaults(of host: DomainMachine) {
        if host.side != 0, host.cutUntil <= time {
            (host.side, host.steadySince) = (0, time)
            trace(host, "is connected again")
        }
        if let until = host.unmounted?.until, until <= time {
            // Nobody mounts a disk over the files of a running program.
            if host.isUp, host.isInUse(volumes) { kill(host, seconds: 1) }
            mount(host)
        }
        if host.isRemoved, host.isUp,
            hosts.contains(where: { $0.isUp && !$0.isRemoved && $0.side == host.side })
        {
            rejoin(host)
        }
        guard !host.isUp, host.bootsAt <= time else { return }
        trace(host, "boots")
        host.memory = DomainMachine.Memory(
            placer: HostPlacer(host: host.name, begun: readWallClock() + host.clockLead), run: random.next(),
            heardAt: time + 1,
            merged: Array(repeating: 0, count: hosts.count))
        (host.isUp, host.steadySince, host.clockLead) = (true, time, 0)
        merge(host.system.store, into: host)
    }

    /// As `Runner.standDown` at the first contact, and `mesh join --leave` some seconds later. Volumes, copies and their records stay.
    private func rejoin(_ host: DomainMachine) {
        trace(host, "hears of its removal")
        kill(host, seconds: 1 + number(below: 12))
        (host.isRemoved, host.joinedAt) = (false, Int64(readWallClock()))
        host.system.store = StoreReplica()
        ledger.noteAmnesia(of: host.index, among: hosts.count)
        outcome.counts[.rejoining, default: 0] += 1
    }

    private func mount(_ host: DomainMachine) {
        guard let disk = host.unmounted?.disk else { return }
        trace(host, "has its data disk again")
        host.covered.append(host.data)
        (host.data, host.unmounted, host.memory.surveysAt) = (disk, nil, 0)
        (host.steadySince, ledger.damagedAt[host.name]) = (time, time)
    }

    /// The world has no home of 0.2.0, which makes none of the promises. Such a host is upgraded before it gets a volume.
    func upgrade(_ host: DomainMachine) {
        guard host.isEarlier else { return }
        trace(host, "is upgraded")
        (host.isEarlier, host.memory.surveysAt) = (false, 0)
    }
}
