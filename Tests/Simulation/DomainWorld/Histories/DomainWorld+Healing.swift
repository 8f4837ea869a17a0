// The end of each history: all faults end, and a person types only what mesh prints, until every service runs with its copies.

import AgentLogic
import Applications
import HostClient
import Identity
import Orders
import Placement
import Volumes
import Workloads

extension DomainWorld {
    private static let roundSeconds: Int = 4
    private static let roundsMaximum: Int = 24
    /// A person waits for so many rounds before deciding about a hold, since a takeover or a repair may end it.
    private static let heldRounds: Int = 6

    /// Boots the hosts, applies the file, and waits for the first copies.
    func begin() {
        enterJobs()
        run(seconds: 3)
        apply(scenario.firstWorkloads, on: hosts[0])
        run(seconds: 8)
        for host in hosts { for disk in [host.disks.system, host.disks.data] { disk.syncAll() } }
        takeImages()
        // The forecast warns of a project that starts in several parts.
        ledger.mayDifferInTime =
            hosts[0].groups.count > 1 && defect != .dropsGroups || scenario.hasEarlierHost
    }

    func heal() {
        trace(nil, "HEALING")
        lossyUntil = 0
        for host in hosts {
            (host.bootsAt, host.cutUntil, host.fullUntil, host.fuse) = (0, 0, 0, nil)
            host.cleanup = nil
            host.unmountedUntil = host.unmountedUntil.map { min($0, time) }
        }
        run(seconds: 3)
        let first: Int = ledger.writes.count
        var (held, decisions): (Int, Int) = (0, 0)
        for round in 1...DomainWorld.roundsMaximum where outcome.violation == nil {
            let host: DomainMachine = hosts[number(below: hosts.count - 1)]
            startServices(from: host)
            skip(seconds: 60)
            run(seconds: DomainWorld.roundSeconds)
            if isWhole(since: first) { return checkOneHome() }
            if round == DomainWorld.roundsMaximum - DomainWorld.heldRounds {
                removeNewerCopies(seenFrom: host)
            }
            let waiting: [(VolumeGroup, String)] = heldVolumes(seenFrom: host)
            held = waiting.isEmpty ? 0 : held + 1
            guard held >= DomainWorld.heldRounds else { continue }
            guard decisions == 0 else { return fail(.recovers, "the printed command has left a hold") }
            (held, decisions) = (0, 1)
            for (group, volume) in waiting { decide(about: volume, of: group, on: host) }
        }
        fail(.recovers, "the services don't run with their copies: \(summary)")
    }

    /// Takes back the person's own orders.
    private func startServices(from host: DomainMachine) {
        guard host.isHeard else { return }
        for other in hosts {
            let order: PlacementOrder? = host.order(ofHost: other.name)
            if case .host(_, let duty, _)? = order?.subject, duty != HostStatus.SchedulingStatus.open.rawValue
            {
                set(other.name, to: .open, on: host)
            }
        }
        guard host.works.count(where: \.shouldRun) < scenario.names.count else { return }
        // The refusal of an edit names this command.
        if scenario.hasBind { finish(decideEdits(overwrites: false, on: host), within: 3) }
        guard
            !finish(apply(on: host), within: 5), host.works.count < scenario.names.count
        else { return }
        // The refusal names this command.
        if scenario.sync == .strict {
            var relaxed: [WorkloadToApply] = scenario.workloads
            for index in relaxed.indices { relaxed[index].spec.placement.data.sync = .on }
            if finish(apply(relaxed, on: host), within: 5) { return }
        }
        for volume in volumes {
            guard let newest = host.view.rankedCopies(of: [volume], homeHost: "").all.first,
                newest.held != nil,
                let holder = self.host(newest.host)
            else { continue }
            upgrade(holder)
            finish(restore(volume, on: holder))
            return
        }
    }

    /// The first volume of each group that `mesh ps` shows as waiting.
    private func heldVolumes(seenFrom host: DomainMachine) -> [(VolumeGroup, String)] {
        host.groups.flatMap(host.view.subgroupsFailingOverSeparately).compactMap { group in
            let records: [String: VolumeIdentityRecord]? = host.view.status(of: group.home)?.details.lineages
            return group.volumes.first { records?[$0]?.hold != nil }.map { (group, $0) }
        }
    }

    /// Types one of the commands of `BlockedVolumeDiagnosis.advice`.
    private func decide(about volume: String, of group: VolumeGroup, on host: DomainMachine) {
        let hasCopy: Bool = host.view.rankedCopies(of: [volume], homeHost: group.home).all.contains {
            $0.held != nil
        }
        let restores: Bool = hasCopy && number(below: 2) == 0
        // The adoption would otherwise upgrade the holder, whose restart is a fault that interrupts the command.
        if restores, let copy = host.view.bestCopyToRestore(of: group.volumes, homeHost: group.home),
            let holder = self.host(copy.host), holder.isEarlier
        {
            upgrade(holder)
            run(seconds: 8)
        }
        let command: SimulatedProcess = restores ? restore(volume, on: host) : accept(volume, on: host)
        if !finish(command) { fail(.recovers, "the printed command fails") }
    }

    /// A holder with a copy of a later epoch refuses a running home's offers, and names `mesh volume remove`.
    private func removeNewerCopies(seenFrom host: DomainMachine) {
        for group in host.groups where self.host(group.home)?.isInUse(group.volumes) == true {
            for holder in hosts {
                for record in holder.copyRecords(of: group.volumes)
                where record.epoch > group.epoch {
                    checkWrites()
                    type("volume remove", on: holder) { _ in
                        try StoredVolumeCopy(of: record.volumes, DomainWorld.paths).removeCopyAndRecord(
                            record)
                    }
                    ledger.instances = []
                    runProcesses()
                    count(.newerCopyRemoved)
                }
            }
        }
    }

    /// Whether all services run on their homes, and enough other hosts have copies with writes from `first` on.
    private func isWhole(since first: Int) -> Bool {
        let groups: [VolumeGroup] = hosts[0].groups
        guard groups.flatMap(\.volumes).sorted() == volumes,
            groups.flatMap(\.members).count == scenario.names.count
        else { return false }
        return groups.allSatisfy { group in
            guard let home = host(group.home),
                group.members.allSatisfy({ member in
                    home.programs.contains { $0.spec.workload == member.spec.workload && $0.exitCode == nil }
                })
            else { return false }
            return group.volumes.allSatisfy { volume in
                guard let live = WriteLog(in: home.directory(of: volume)), live.last ?? -1 >= first else {
                    return false
                }
                let holders: Int = hosts.count { other in
                    other !== home
                        && copies(of: volume, on: other).contains {
                            $0.last ?? -1 >= first && live.starts(with: $0)
                        }
                }
                return holders + 1 >= group.copies
            }
        }
    }

    private var summary: String {
        hosts.map { host in
            let instances: [String] = host.programs.map { "\($0.spec.workload) running" }
            let copies: [String] = host.copyRecords(of: volumes).map {
                "a copy of epoch \($0.epoch)"
            }
            let view: VolumePlacementView = host.view
            let leases: [String] = host.works.filter { $0.homeHost == host.name }.compactMap { work in
                view.list.takeoverLeaseState(of: work.workload, hosts: view.hosts).map {
                    "a lease that is \($0.verdict)"
                }
            }
            return
                "\(host.name) has \(instances.sorted() + volumes.filter { host.directory(of: $0) != nil } + copies + leases)"
        }.joined(separator: "; ")
    }
}
