// Histories with fixed steps and a known outcome. The seed varies the order of the processes, their delays and what the disks lose.
// Each script ends with the usual healing, and all invariants hold throughout.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Placement
import Planning
import Volumes
import Workloads

enum DomainScript: CaseIterable {
    /// A move whose command is killed while the service is stopping leaves the service running at its home.
    case killedMove
    /// The same holds if the command's host is cut off.
    case cutMove
    /// A home that boots from an older disk while the holder of its copy is off runs, and the holder sets its newer copy aside.
    case silentHolder
    /// With `takeover`, a home that boots without its data lets another host continue.
    case missingDisk
    /// A former home sets aside only the volumes that have writes after their last copy.
    case formerHome
    /// After `down`, a backup that is restored on the home wins over the newer copy.
    case backupOnHome
    /// The same holds for a restore on the host that has the copy.
    case backupOnHolder
    /// The other hosts hear a host that is restored from an older disk after it has run with its clock ahead.
    case olderThanClock
    /// After a takeover, the second service on a shared volume doesn't wait for an answer from the lost home.
    case sharedTakeover
    /// The other hosts hear a host that was declared off, and that is opened again by a command on itself.
    case openedByItself

    func scenario(seed: UInt64) -> DomainScenario {
        var data = VolumeDataSettings()
        data.copies = self == .killedMove || self == .cutMove ? 1 : 2
        data.takesOver = self == .missingDisk || self == .sharedTakeover
        if self == .backupOnHome || self == .backupOnHolder { data.backup = DomainScenario.backup }
        let services: [[String]] =
            switch self {
            case .formerHome: [["data"], ["files"]]
            case .sharedTakeover: [["data", "logs"], ["data"]]
            default: [["data"]]
            }
        return DomainScenario(self, seed: seed, data, services: services)
    }
}

extension DomainWorld {
    func follow(_ script: DomainScript) {
        switch script {
        case .killedMove, .cutMove: breakMove(isCut: script == .cutMove)
        case .silentHolder: bootOlderWithoutHolder()
        case .missingDisk: bootWithoutData()
        case .olderThanClock: bootOlderAfterWrongClock()
        case .sharedTakeover: loseHomeOfSharedVolume()
        case .openedByItself: openAfterDeclaringOff()
        case .formerHome: loseHomeAfterWrites()
        case .backupOnHome, .backupOnHolder: restoreAfterDown(isOnHome: script == .backupOnHome)
        }
    }

    private var home: DomainMachine { host(ledger.lastHome) ?? hosts[0] }

    private func log(of volume: String, on host: DomainMachine) -> [Int] {
        WriteLog(in: host.directory(of: volume)).map(Array.init) ?? []
    }

    private func expect(_ subject: String, within seconds: Int = 40, _ condition: () -> Bool) {
        for _ in 0..<seconds where !condition() { run(seconds: 1) }
        if !condition() { fail(.followsScript, "\(seconds) s have passed without \(subject)") }
    }

    /// Returns the host whose copy has all writes that were made until now.
    private func awaitCopy() -> DomainMachine {
        let last: [Int?] = volumes.map { log(of: $0, on: home).last }
        var holder: DomainMachine? {
            hosts.first { host in
                zip(volumes, last).allSatisfy { volume, write in
                    copies(of: volume, on: host).contains { $0.last ?? -1 >= write ?? -1 }
                }
            }
        }
        skip(seconds: 60)
        expect("a new copy") { holder != nil && isAtRest }
        let found: DomainMachine = holder ?? hosts[1]
        run(seconds: 2)
        return found
    }

    private func breakMove(isCut: Bool) {
        let (source, target): (DomainMachine, DomainMachine) = (home, hosts[(home.index + 1) % hosts.count])
        let program: SimulatedProgram? = source.programs.first
        let command: SimulatedProcess = move(volumes[0], to: target.name, on: target)
        program?.whenSignalled = { [unowned self] in
            if isCut { cut([target], seconds: 1_000) } else { command.kill() }
        }
        expect("the stop") { program?.launcher.isAlive == false }
        expect("a new start at the home") { source.isInUse(volumes) }
    }

    private func bootOlderWithoutHolder() {
        takeImages()
        run(seconds: 3)
        let (home, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let copied: Int? = copies(of: volumes[0], on: holder).first?.last
        kill(holder, seconds: 1_000)
        // The third host's store would tell the home of that copy.
        for host in hosts where host !== home { kill(host, seconds: 1_000) }
        take(DomainStep(.setHostBack, on: home, seconds: 2))
        expect("a start on the older data") { home.isInUse(volumes) }
        holder.bootsAt = 0
        run(seconds: 5)
        _ = awaitCopy()
        expect("the newer copy being set aside") {
            holder.volumesAside.contains { $0.log?.last == copied }
        }
    }

    private func bootOlderAfterWrongClock() {
        let other: DomainMachine = hosts[(home.index + 1) % hosts.count]
        for kind in [DomainStep.Kind.bootAhead, .setHostBack] {
            take(DomainStep(kind, on: other, seconds: 6))
            run(seconds: 16)
        }
        expect("the restored host being heard") { home.view.isAlive(other.name) }
    }

    private func openAfterDeclaringOff() {
        let holder: DomainMachine = awaitCopy()
        let other: DomainMachine = hosts.first { $0 !== home && $0 !== holder } ?? holder
        cut([other], seconds: 12)
        run(seconds: 8)
        finish(declareOff(other.name, confirms: true, on: home))
        run(seconds: 20)
        // The repair after this cut delivers the order and the new status in any sequence.
        cut([other], seconds: 1)
        finish(set(other.name, to: .open, on: other))
        expect("the opened host being heard", within: 6) {
            hosts.allSatisfy { $0.view.isAlive(other.name) }
        }
    }

    private func bootWithoutData() {
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let copied: [Int] = copies(of: volumes[0], on: holder).first.map(Array.init) ?? []
        take(DomainStep(.emptyDisk, on: former, seconds: 1))
        expect("a takeover with the copied writes") {
            holder.isInUse(volumes) && log(of: volumes[0], on: holder).starts(with: copied)
        }
    }

    private func loseHomeOfSharedVolume() {
        // After the move, the volume's lineage names the home as a former holder of a copy.
        finish(move(volumes[0], to: awaitCopy().name, on: home))
        run(seconds: 3)
        let holder: DomainMachine = awaitCopy()
        killRunner(on: holder)
        run(seconds: 12)
        kill(home, seconds: 1_000)
        expect("a takeover") { !holder.programs.isEmpty }
        expect("the start of both services", within: 2) { holder.programs.count == 2 }
    }

    private func loseHomeAfterWrites() {
        finish(plan("stop", .change(.stop, WorkloadSelection([scenario.names[1]])), on: home))
        let (former, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let written: [Int] = log(of: "shop/data", on: former)
        former.disks.data.syncAll()
        kill(former, seconds: 1_000)
        run(seconds: 8)
        finish(declareOff(former.name, confirms: true, on: holder))
        expect("a start on the copy") { holder.isInUse(["shop/data"]) }
        former.bootsAt = 0
        expect("the removal of the former volumes", within: 60) {
            volumes.allSatisfy { former.directory(of: $0) == nil }
        }
        expect("only the changed volume being set aside", within: 0) {
            former.volumesAside.map { $0.log.map(Array.init) } == [written]
        }
    }

    private func restoreAfterDown(isOnHome: Bool) {
        // The move gives the data a later epoch than a restored volume starts with.
        finish(move(volumes[0], to: awaitCopy().name, on: home))
        run(seconds: 3)
        finish(backUp(on: home))
        let saved: [UInt8] = backups.last?.files.values.first.flatMap { $0 } ?? []
        let firstLater: Int = ledger.writes.count
        run(seconds: 3)
        let holder: DomainMachine = awaitCopy()
        let chosen: DomainMachine = isOnHome ? home : holder
        finish(plan("rm", .change(.remove, WorkloadSelection(scenario.names)), on: hosts[0]))
        let later: Range<Int> = firstLater..<ledger.writes.count
        let backup: String = backups.last { $0.files.values.first == saved }?.id ?? ""
        finish(
            type("volume restore --backup shop \(DomainScenario.repository)", as: .backup, on: chosen) { _ in
                _ = try VolumeRestoration(
                    of: "shop", from: .backup(place: DomainScenario.repository, .id(backup)),
                    MeshDirectories())
            })
        finish(apply(on: chosen))
        expect("a start on the backup") {
            home.isInUse(volumes) && !log(of: volumes[0], on: home).contains(where: later.contains)
                && home.directory(of: volumes[0])?[WriteLog.fileName]?.current.content.starts(with: saved)
                    == true
        }
    }
}

extension DomainMachine {
    /// The directories that mesh has set aside.
    fileprivate var volumesAside: [(name: String, log: WriteLog?)] {
        (volumes.inode["shop"]?.current.entries ?? [:]).filter { $0.key.contains("@") }.map {
            ($0.key, WriteLog(in: $0.value))
        }
    }
}

extension DomainStep {
    fileprivate init(_ kind: Kind, on host: DomainMachine, seconds: Int) {
        self.init(kind: kind, host: .host(host.index), other: .home, seconds: seconds, variant: 0, pause: 0)
    }
}
