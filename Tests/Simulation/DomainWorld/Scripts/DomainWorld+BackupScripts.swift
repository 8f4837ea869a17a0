// The scripts that restore a backup or a copy.

import AgentLogic
import HostClient
import HostSupport
import Orders
import Placement
import Planning
import Volumes
import Workloads

extension DomainWorld {
    func restoreAfterDown(isOnHome: Bool) {
        let backup: KnownBackup = backUpMovedVolume()
        let holder: DomainMachine = awaitCopy()
        let chosen: DomainMachine = isOnHome ? home : holder
        finish(remove(scenario.names, on: hosts[0]))
        let later: Range<Int> = backup.nextWrite..<ledger.writes.count
        expectSuccess(of: restore(backup, from: DomainScenario.repository, on: chosen))
        finish(apply(on: chosen))
        expectStart(with: backup, without: later)
    }

    func restoreAfterLoss(hasCopy: Bool) {
        let backup: KnownBackup = hasCopy ? backUpMovedVolume() : makeBackup()
        let (former, holder): (DomainMachine, DomainMachine) = (
            home, hasCopy ? awaitCopy() : firstHost(besides: home)
        )
        kill(former, seconds: 1_000)
        let later: Range<Int> = backup.nextWrite..<ledger.writes.count
        run(seconds: 8)
        expectSuccess(of: restore(backup, from: DomainScenario.repository, on: holder))
        // The holder can't tell the loss of both other hosts from a partition, so the failover needs a confirmation.
        kill(firstHost(besides: former, holder), seconds: 1_000)
        run(seconds: 8)
        expectFailure(of: declareOff(former.name, confirms: false, on: holder))
        expectSuccess(of: declareOff(former.name, confirms: true, on: holder))
        expectStart(with: backup, without: later)
    }

    func restoreFromBeforeVolume() {
        let backup: KnownBackup = makeBackup()
        let (first, other): (DomainMachine, DomainMachine) = (home, firstHost(besides: home))
        expectSuccess(of: apply(on: hosts[0]))
        run(seconds: 3)
        let written: [Int] = log(of: "shop/data", on: home)
        for host in [first, other] { expectFailure(of: restore(backup, from: nil, on: host)) }
        expectStart(on: home, with: written)

        expectSuccess(of: apply(scenario.firstWorkloads, on: hosts[0]))
        expectSuccess(of: set(other.name, to: .drained, on: hosts[0]))
        expectFailure(of: restore(backup, from: nil, on: other))
        expectStart(on: home, with: written)
        expectSuccess(of: set(other.name, to: .open, on: hosts[0]))
        run(seconds: 1)
        let later: Range<Int> = backup.nextWrite..<ledger.writes.count
        expectSuccess(of: restore(backup, from: nil, on: other))
        expectStart(with: backup, without: later)
        // The healing expects the scenario's last version of the file, whose second volume has stayed on the first home.
        expectSuccess(of: move("shop/data", to: first.name, on: first))
        expectSuccess(of: apply(on: first))
    }

    func repeatInterruptedRestore() {
        let (first, holder): (DomainMachine, DomainMachine) = (home, awaitCopy())
        let copied: [Int] = copiedWrites(of: "shop/files", on: holder)
        expectSuccess(of: stop([scenario.names[0]], on: first))
        let command: SimulatedProcess = restore("shop/data", on: first)
        first.programs.first?.whenSignalled = { command.kill() }
        expect("the other service being paused") {
            first.order(of: scenario.names[1])?.isPause == true && first.programs.isEmpty
        }
        expectSuccess(of: restore("shop/data", on: first))
        expect("the other service running on the copy") {
            home.isInUse(["shop/files"]) && log(of: "shop/files", on: home).starts(with: copied)
        }
    }

    // MARK: Backups

    private struct KnownBackup {
        let id: String
        /// The file of `shop/data` in the backup.
        let content: [UInt8]
        /// The number of the first write after the backup.
        let nextWrite: Int
    }

    private func makeBackup() -> KnownBackup {
        expectSuccess(of: backUp(on: home))
        let content: [UInt8] = backups.last?.files["data"].flatMap { $0 } ?? []
        expect("a backup with data", within: 0) { !content.isEmpty }
        let backup = KnownBackup(id: backups.last?.id ?? "", content: content, nextWrite: ledger.writes.count)
        run(seconds: 3)
        return backup
    }

    /// The move gives the data a later epoch than a restored volume starts with.
    private func backUpMovedVolume() -> KnownBackup {
        finish(move(volumes[0], to: awaitCopy().name, on: home))
        run(seconds: 3)
        return makeBackup()
    }

    private func restore(_ backup: KnownBackup, from place: String?, on host: DomainMachine)
        -> SimulatedProcess
    {
        type("volume restore --backup shop --at \(backup.id)", as: .backup, on: host) { _ in
            _ = try VolumeRestoration(
                of: "shop", from: .backup(place: place, .id(backup.id)), MeshDirectories())
        }
    }

    private func expectStart(with backup: KnownBackup, without later: Range<Int>) {
        expect("a start on the backup") {
            home.isInUse(["shop/data"]) && !log(of: "shop/data", on: home).contains(where: later.contains)
                && home.directory(of: "shop/data")?[WriteLog.fileName]?.current.content.starts(
                    with: backup.content) == true
        }
    }
}
