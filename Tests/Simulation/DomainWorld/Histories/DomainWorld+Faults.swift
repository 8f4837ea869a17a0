// The steps of a scenario: faults with their durations, and commands on the hosts where they are typed.

import Identity
import Orders
import Placement
import Planning
import Primitives
import SystemIO
import Workloads

extension DomainWorld {
    func take(_ step: DomainStep) {
        let host: DomainMachine = find(step.host)
        trace(host, "STEP \(step), other \(find(step.other).name)")
        if step.kind == .rivals || step.kind == .rivalsAlone {
            makeRivals(step, home: host, holder: find(.holder), isOnlyFault: step.kind == .rivalsAlone)
        } else if !step.kind.isCommand {
            strike(step, host)
        } else if host.isHeard, !host.isEarlier || step.kind == .stop || step.kind == .restart {
            interruption = step.interruption
            enter(step, on: host)
            runProcesses()
            let wasKilled: Bool = interruption == nil
            interruption = nil
            if wasKilled, step.interruption.map({ $0 % 2 }) == 1, host.isHeard { enter(step, on: host) }
        }
        runProcesses()
    }

    private func find(_ target: DomainStep.Target) -> DomainMachine {
        let home: DomainMachine = host(ledger.lastHome) ?? hosts[0]
        switch target {
        case .home: return home
        case .holder:
            return hosts.first { $0 !== home && !$0.copyRecords(of: volumes).isEmpty }
                ?? hosts[(home.index + 1) % hosts.count]
        case .host(let index): return hosts[index]
        }
    }

    private func enter(_ step: DomainStep, on host: DomainMachine) {
        let other: String = find(step.other).name
        let all: [WorkloadName] = scenario.names
        let named: [WorkloadName] = step.variant % 4 == 0 ? [all[step.variant / 4 % all.count]] : all
        switch step.kind {
        case .move: move(volumes[0], to: other, on: host)
        case .drain: set(other, to: .drained, on: host)
        case .drainOff:
            declareOff(other, insists: step.variant % 2 == 0, confirms: step.variant % 2 == 0, on: host)
        case .removeHost: remove(find(step.other), offFor: step.seconds, on: host)
        case .uncordon: set(other, to: .open, on: host)
        case .stop where host.isEarlier, .restart where host.isEarlier:
            changeAsEarlierRelease(named, isStopped: step.kind == .stop, on: host)
        case .stop: stop(named, on: host)
        case .restart: plan("restart", .change(.restart, WorkloadSelection(named)), as: .edit, on: host)
        case .remove: remove(all, on: host)
        case .apply: apply(on: host)
        case .accept: accept(volumes[0], on: host)
        case .backUp: backUp(on: host)
        case .restoreProject: restoreProject(on: host)
        case .restoreBackup: restoreBackup(of: volumes[step.variant % volumes.count], on: host)
        case .edit: edit(step.variant, on: host)
        case .label: label(other, on: host)
        case .cordon: set(other, to: .cordoned, on: host)
        default: restore(volumes[0], on: host)
        }
    }

    private func strike(_ step: DomainStep, _ host: DomainMachine) {
        switch step.kind {
        case .idle: skip(seconds: step.variant % 3 == 0 ? 660 : 60)
        case .kill: kill(host, seconds: step.seconds)
        case .killBetweenSteps:
            host.fuse = Fuse(steps: step.variant * 3 + number(below: 3)) { [unowned self, unowned host] in
                count(.crashBetweenSteps)
                kill(host, seconds: step.seconds)
            }
        case .killRunner: killRunner(on: host)
        case .killServer: host.volumeServer?.process?.kill()
        case .cut: cut(step.variant % 2 == 0 ? [host] : [host, find(step.other)], seconds: step.seconds)
        case .loseAnswers: lossyUntil = time + step.seconds
        case .fillDisk: host.fullUntil = time + step.seconds
        case .takeImages: takeImages()
        case .bootAhead:
            kill(host, seconds: step.seconds)
            host.clockLead = 60 * 86_400
        case .crash:
            for program in host.programs { program.exitCode = program.exitCode ?? 1 }
            if step.variant % 3 != 0 {
                host.cleanup = (volumes[step.variant % volumes.count], time + 5)
            }
        default:
            kill(host, seconds: step.seconds)
            checkWrites()
            damageDisks(of: host, by: step)
            noteInstances()
        }
    }

    /// Separates these hosts from the others.
    func cut(_ members: [DomainMachine], seconds: Int) {
        for member in members {
            (member.side, member.cutUntil, member.steadySince) = (time, time + seconds, time)
        }
        breakLinks()
    }

    private func damageDisks(of host: DomainMachine, by step: DomainStep) {
        // A snapshot may have read a write before its sync. An image from between the two has that snapshot's point without it.
        if step.kind == .setDataBack || step.kind == .setHostBack {
            for write in ledger.pendingAtImage[host.index] ?? [] {
                ledger.writes[write].isAcknowledged = false
            }
        }
        mount(host)
        ledger.damagedAt[host.name] = time
        ledger.held = ledger.held.filter { !$0.hasPrefix(host.name) }
        switch step.kind {
        case .unmount: host.unmountedUntil = time + step.seconds + 4 * step.variant
        case .emptyDisk: host.disks.data = makeDisk()
        case .emptyDirectory: empty(volumes[step.variant % volumes.count], on: host)
        case .setDataBack: host.disks.data = host.image.data.image()
        case .setHostBack:
            host.disks = host.image.image()
            ledger.noteAmnesia(of: host.index, among: hosts.count)
        default:
            host.disks = installHost(host.index, joins: host.joins, machine: random.next() | 1)
            host.image = host.disks.image()
            ledger.noteAmnesia(of: host.index, among: hosts.count)
        }
    }

    private func empty(_ volume: String, on host: DomainMachine) {
        guard let place = host.place(of: volume) else { return }
        let names: [String] = place.inode.current.entries.keys.sorted()
        place.disk.apply(names.map { (place.inode, $0, nil) }, at: readWallClock())
        place.disk.syncAll()
        ledger.mayDifferInTime = true
    }

    /// Empties a directory between a crash and the restart, while the end of another program may still await its examination.
    ///
    /// If that examination came first, mesh would have to assume that the program has emptied the directory itself.
    func cleanUp(before request: VolumeCheckRequest, on host: DomainMachine) {
        guard let (volume, until) = host.cleanup, time < until, request.volumes.contains(volume),
            !host.isInUse([volume]),
            !host.examinations.running.contains(where: \.isAlive),
            host.examinations.admittedUntil.values.allSatisfy({ $0 <= time })
        else { return }
        trace(host, "has \(volume) emptied")
        checkWrites()
        empty(volume, on: host)
        (host.cleanup, ledger.damagedAt[host.name]) = (nil, time)
        noteInstances()
    }

    func takeImages() { hosts.forEach(takeImage) }

    private func takeImage(of host: DomainMachine) {
        host.image = host.disks.image()
        ledger.pendingAtImage[host.index] = host.programs.flatMap(\.pending)
    }

    // MARK: Power

    func kill(_ host: DomainMachine, seconds: Int) {
        if host.isUp {
            trace(host, "loses power")
            for process in processes where process.host === host { process.kill() }
            for disk in [host.disks.system, host.disks.data] {
                disk.losePower(keeping: [0, 0, number(below: 100), 100][number(below: 4)])
            }
            (host.submissions, host.cleanup, host.examinations) = ([], nil, .init())
        }
        (host.isUp, host.fuse, host.bootsAt) = (false, nil, time + seconds)
    }

    /// Is called before each durable step of the host.
    func burnFuse(of host: DomainMachine) {
        guard let fuse = host.fuse else { return }
        host.fuse?.steps -= 1
        guard fuse.steps == 0 else { return }
        host.fuse = nil
        fuse.fault()
    }

    /// Ends the faults whose time is over.
    func endFaults(of host: DomainMachine) {
        if host.side != 0, host.cutUntil <= time {
            (host.side, host.steadySince) = (0, time)
            trace(host, "is connected again")
        }
        if let until = host.unmountedUntil, until <= time {
            // Nobody mounts a disk over files that are in use, or on which a program is about to start.
            let isStarting: Bool = ledger.admittedAt[host.name].map { time - $0 <= 1 } == true
            if host.isUp, isStarting || host.isInUse(volumes) { kill(host, seconds: 1) }
            if !processes.contains(where: { $0.host === host && $0.isAlive && !host.isLasting($0) })
                || time > until + 3
            {
                mount(host)
            }
        }
        if host.isRemoved, host.isUp,
            hosts.contains(where: { $0.isUp && !$0.isRemoved && $0.side == host.side })
        {
            rejoin(host)
        }
        // The clock is set a moment after the boot.
        if host.isUp, host.clockLead != 0 { (host.clockLead, host.steadySince) = (0, time + 2) }
        guard !host.isUp, host.bootsAt <= time else { return }
        trace(host, "boots")
        (host.isUp, host.steadySince, host.runtime, host.replica) = (true, time, makeDisk(), StoreReplica())
        mountProcessFiles(on: host)
        forgetLineages(on: host)
    }

    /// A user runs `mesh join --leave` at the host's first contact. Volumes, copies and their records stay.
    private func rejoin(_ host: DomainMachine) {
        trace(host, "hears of its removal")
        kill(host, seconds: 1 + number(below: 12))
        (host.isRemoved, host.joins) = (false, host.joins + 1)
        installKeys(of: host.index, joins: host.joins, in: host.root)
        let paths: MeshPaths = DomainWorld.paths
        let directories: [String] = [
            paths.deploymentOrdersDirectory(.domain), paths.stateDataDirectory(.domainStore),
            paths.managedDirectory + "/shop",
        ]
        onHost(host) { for directory in directories { _ = try? removeTree(directory) } }
        host.disks.system.syncAll()
        // An older disk would have the revoked key.
        takeImage(of: host)
        ledger.noteAmnesia(of: host.index, among: hosts.count)
        count(.rejoining)
    }

    private func mount(_ host: DomainMachine) {
        guard host.unmountedUntil != nil else { return }
        trace(host, "has its data disk again")
        host.unmountedUntil = nil
        (host.steadySince, ledger.damagedAt[host.name]) = (time, time)
    }
}
