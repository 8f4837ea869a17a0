// A person's commands. Each is a process that calls the functions behind the command of that name.

import AgentLogic
import Applications
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Planning
import Primitives
import Volumes
import Workloads

extension DomainWorld {
    /// A person interrupts a command that takes longer.
    private static let commandSeconds: Int = 45

    @discardableResult
    func type(
        _ title: String, as kind: DomainLedger.Origin.Kind = .command, on host: DomainMachine,
        _ command: @escaping (DomainHosts) throws -> Void
    ) -> SimulatedProcess {
        trace(host, "TYPES mesh \(title)")
        return start("mesh " + title, on: host, origin: .init(kind, at: time)) { _ in
            DomainWorld.exitCode { try command(try DomainHosts.connectOrStart(MeshDirectories())) }
        }
    }

    func interruptCommands() {
        for process in processes where process.origin.isTyped && process.title.hasPrefix("mesh ") {
            if time - process.origin.time > DomainWorld.commandSeconds { process.kill() }
        }
    }

    /// - Returns: whether the process was killed just now.
    func interrupts(_ process: SimulatedProcess) -> Bool {
        guard let left = interruption, process.title.hasPrefix("mesh ") else { return false }
        interruption = left > 1 ? left - 1 : nil
        guard left == 1 else { return false }
        trace(process.host, "\(process.title) is killed")
        count(.interruption)
        for victim in [process] + process.children.values { victim.kill() }
        return true
    }

    /// Lets time pass until the command has ended, for at most so many seconds.
    ///
    /// - Returns: whether it has succeeded.
    @discardableResult
    func finish(_ command: SimulatedProcess, within seconds: Int = commandSeconds) -> Bool {
        runProcesses()
        for _ in 0..<seconds where command.exitCode == nil { run(seconds: 1) }
        return command.exitCode == 0
    }

    // MARK: The planner's commands

    @discardableResult
    func plan(
        _ title: String, _ intent: PlannerRequest, as kind: DomainLedger.Origin.Kind = .command,
        on host: DomainMachine
    )
        -> SimulatedProcess
    {
        type(title, as: kind, on: host) { _ in
            var executor = PlanExecutor(MeshDirectories())
            try executor.planAndExecute(intent)
            let output: CommandOutput = executor.output(json: false)
            guard output.exitCode == 0 else { throw CommandError(refusal: output.warning) }
            UserNotices.send(output.warning)
        }
    }

    @discardableResult
    func apply(_ workloads: [WorkloadToApply]? = nil, on host: DomainMachine) -> SimulatedProcess {
        let project = ResolvedProject(workloads ?? scenario.workloads)
        return plan("apply", .apply(project, ApplyOptions()), as: .apply, on: host)
    }

    /// `mesh stop` and `mesh restart` of 0.2.0, which signs an order without the keys that it doesn't know.
    func changeAsEarlierRelease(_ names: [WorkloadName], isStopped: Bool, on host: DomainMachine) {
        type(isStopped ? "stop" : "restart", on: host) { hosts in
            for name in names {
                guard let last = try hosts.deploymentOrder(of: name),
                    case .run(var spec, _, let turn) = last.subject
                else { continue }
                (spec.placement.data.homeMachine, spec.placement.data.group) = (0, "")
                let next = PlacementOrder.DeploymentAction.run(
                    spec, isStopped: isStopped, turn: isStopped ? turn : turn + 1)
                _ = try hosts.submitBatch([DomainHosts.OrderBatchEntry(next, expecting: last.subject)])
            }
        }
    }

    // MARK: Hosts

    @discardableResult
    func set(_ name: String, to duty: HostStatus.SchedulingStatus, on host: DomainMachine) -> SimulatedProcess
    {
        type("hosts \(duty.rawValue) \(name)", as: duty == .drained ? .move : .command, on: host) { hosts in
            try hosts.changeHostSettings(name) { $0.duty = duty.rawValue }
            guard duty == .drained else { return }
            sleep(1)
            guard try HostStatusLookup.isAlive(name, hosts) else { return }
            let failures: [String] = try HomeHostDrainer.moveWorkloads(offHomeHost: name, hosts: hosts)
            if !failures.isEmpty { throw CommandError(refusal: failures.joined(separator: "; ")) }
        }
    }

    @discardableResult
    func label(_ name: String, on host: DomainMachine) -> SimulatedProcess {
        let label: String = "label-\(nextNumber())"
        return type("hosts label \(name) \(label)=1", as: .label, on: host) { hosts in
            try HostStatusLookup.requireKnownHost(name, hosts)
            try hosts.changeHostSettings(name) { $0.labels[label] = "1" }
        }
    }

    /// - Parameter insists: whether the person adds `--accept-age` or `--empty`, as mesh suggests.
    @discardableResult
    func declareOff(_ name: String, insists: Bool = false, confirms: Bool, on host: DomainMachine)
        -> SimulatedProcess
    {
        let waiting: [VolumeGroup] = insists ? host.groups.filter { $0.home == name } : []
        let view: VolumePlacementView = host.view
        let copies: [VolumeDataRanking] = waiting.map { view.rankedCopies(of: $0.volumes, homeHost: name) }
        let ages: [String?] = copies.map { all in
            all.newestOnLiveHost(excluding: name).map(all.acceptAgeOptionValue)
        }
        let pairs: [(String?, String)] = Array(zip(ages, waiting.map { $0.workloads[0] }))
        if !view.isAlive(name) { ledger.declaredOff.insert(name) }
        return type("hosts drain \(name) --off", as: .lostHome, on: host) { hosts in
            let lost = try LostHostFailover(
                name, empty: pairs.filter { $0.0 == nil }.map(\.1),
                accepted: pairs.compactMap { age, workload in age.map { ($0, workload) } }, hosts)
            UserNotices.send(try lost.declareHostLost(isConfirmed: confirms, hosts).failures)
        }
    }

    /// `mesh hosts remove`. Managers that remove each other make two domains, which this world doesn't have.
    func remove(_ other: DomainMachine, offFor seconds: Int, on host: DomainMachine) {
        guard other !== host, !other.isEarlier, !hosts.contains(where: \.isRemoved) else { return }
        // Few histories would name a host that is silent already.
        if areLinked(host, other) {
            kill(other, seconds: 5 + seconds)
            run(seconds: 5)
        }
        guard host.isHeard, finish(declareOff(other.name, confirms: false, on: host), within: 2), !other.isUp
        else {
            return
        }
        let keyID: [UInt8] = knownHost(other.index, joins: other.joins).issuerKeyID
        let removal: SimulatedProcess = type("hosts remove \(other.name)", on: host) { hosts in
            try hosts.changeHostSettings(other.name, keyID: keyID) {
                ($0.duty, $0.labels) = (PlacementOrder.removedDuty, [:])
            }
        }
        other.isRemoved = true
        finish(removal, within: 2)
    }

    // MARK: Volumes

    @discardableResult
    func move(_ volume: String, to target: String, on host: DomainMachine) -> SimulatedProcess {
        type("volume move \(volume) \(target)", as: .move, on: host) { hosts in
            let group: VolumeGroup = try hosts.volumeGroup(withVolume: volume)
            guard group.copyCandidateHosts(in: try hosts.allHosts()).contains(target) else { return }
            UserNotices.send(try VolumeGroupMover(group, to: target, hosts).moveAndWaitForServices().text)
        }
    }

    @discardableResult
    func accept(_ volume: String, on host: DomainMachine) -> SimulatedProcess {
        type("volume accept \(volume)", as: .acceptance, on: host) { [unowned self] hosts in
            let group: VolumeGroup = try hosts.volumeGroup(withVolume: volume)
            guard try BlockedVolumeDiagnosis(among: group.volumes, home: group.home, hosts) != nil else {
                return
            }
            try VolumeRecovery.unblockVolumesWithCurrentData(of: group, hosts)
            count(.acceptance)
        }
    }

    @discardableResult
    func restore(_ volume: String, on host: DomainMachine) -> SimulatedProcess {
        let home: String? = host.groups.first { $0.volumes.contains(volume) }?.home
        let isLiving: Bool = home.map(host.view.isAlive) == true
        return type("volume restore \(volume)", as: isLiving ? .restoration : .ownCopy, on: host) {
            [unowned self] _ in
            let paused: [WorkloadName: PlacementOrder] = pauses(on: host, besides: volume)
            _ = try VolumeRestoration(of: volume, from: .copy, MeshDirectories())
            if isLiving { checkResumed(paused, on: host) }
        }
    }

    @discardableResult
    func backUp(on host: DomainMachine) -> SimulatedProcess {
        type("volume backup", on: host) { hosts in
            for group in try hosts.volumeGroups() where group.home == host.name {
                try ScheduledBackup(group, DomainWorld.paths)?.run(isForced: true)
            }
        }
    }

    /// On a host that the file excludes mesh only warns, and the person would have to remove the restored data again.
    func mayRestore(on host: DomainMachine) -> Bool {
        !scenario.uninvited.contains(host.index)
            && !scenario.workloads.flatMap(\.spec.placement.conditions).contains { $0.value == host.name }
    }

    /// Restores an older backup of the running project on this host.
    func restoreProject(on host: DomainMachine) {
        guard mayRestore(on: host) else { return }
        // The planned interruption is meant for the restore.
        let planned: Int? = interruption.take()
        let homes: [String] = host.groups.map(\.home)
        for _ in 0..<2 where backups.count < 2 {
            for home in hosts where homes.contains(home.name) && home.isHeard && !home.isEarlier {
                finish(backUp(on: home), within: 3)
            }
            run(seconds: 2)
        }
        interruption = planned
        guard backups.count > 1, host.isHeard else { return }
        let backup: StoredBackup = backups[number(below: backups.count - 1)]
        let command: SimulatedProcess = type(
            "volume restore --backup shop --at \(backup.id)", as: .backup, on: host
        ) {
            [unowned self] _ in
            _ = try VolumeRestoration(
                of: "shop", from: .backup(place: nil, .id(backup.id)), MeshDirectories())
            checkRestored(backup, on: host)
        }
        if finish(command, within: 8), backup.id != backups.last?.id { count(.olderBackupRestored) }
    }

    /// Stops the project, restores its newest backup on this host, and starts it again.
    func restoreBackup(of volume: String, on host: DomainMachine) {
        guard mayRestore(on: host) else { return }
        finish(stop(scenario.names, on: host), within: 8)
        let command: SimulatedProcess = type("volume restore --backup \(volume)", as: .backup, on: host) {
            _ in
            _ = try VolumeRestoration(of: volume, from: .backup(place: nil), MeshDirectories())
        }
        guard finish(command, within: 8) else { return }
        count(.backupRestored)
        plan("restart", .change(.restart, WorkloadSelection(scenario.names)), as: .edit, on: host)
    }
}
