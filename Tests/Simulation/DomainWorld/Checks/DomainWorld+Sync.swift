// The invariants of synchronous copies.

import AgentLogic
import CLinuxShims
import Primitives
import Workloads

extension DomainWorld {
    /// Is called when a program's sync returns.
    func acknowledgeSyncedWrite(_ write: Int, of volume: String, on home: DomainMachine) {
        ledger.writes[write].isAcknowledged = true
        if ledger.synced[volume]?.host == home.name { ledger.synced[volume]?.writes.append(write) }
        let name: String = "shop.\(VolumeServerPaths.shortName(of: volume)).status"
        let listed: [DomainMachine] =
            (VolumeSyncStatus(file: home.volumes.inode[".servers"]?[name]?.synced.content)?.copies ?? [])
            .compactMap { host($0.host) }
        count(listed.isEmpty ? .writeAlone : .syncedWrite)
        // A damaged disk may have lost the write after its host had acknowledged it.
        guard ledger.damagedAt.values.allSatisfy({ time - $0 > 5 }) else { return }
        if let other = listed.first(where: { !$0.hasOnDisk(write) }) {
            fail(
                .waitsForCopy,
                "\(home.name) acknowledges write \(write), which the listed copy on \(other.name) lacks")
        } else if home.groups.first(where: { $0.volumes.contains(volume) })?.sync == .strict,
            !hosts.contains(where: { $0 !== home && $0.hasOnDisk(write) })
        {
            fail(.waitsForCopy, "\(home.name) acknowledges write \(write) without a copy")
        }
    }

    func checkSyncedWrites(atStartOf spec: WorkloadSpec, on host: DomainMachine) {
        for volume in spec.volumes where scenario.sync.isEnabled && !host.isInUse([volume]) {
            let own: [Int] = log(of: volume, on: host)
            // The voters' promises don't hold if one of them has lost its disk, or if a person has declared one off.
            if let last = ledger.synced[volume], last.host != host.name, last.choices == ledger.choices,
                ledger.declaredOff.isEmpty, !ledger.hasHadAmnesia
            {
                count(.syncedTakeover)
                if let lost = last.writes.first(where: {
                    !own.contains($0) && ledger.writes[$0].isAcknowledged
                }) {
                    fail(
                        .keepsSyncedWrites,
                        "\(host.name) takes \(volume) over from \(last.host) without write \(lost)")
                }
            }
            ledger.synced[volume] = (
                host.name, own.filter { ledger.writes[$0].isAcknowledged }, ledger.choices
            )
        }
    }
}

extension DomainMachine {
    /// Returns whether the write would survive a loss of power here: in a journal, a copy, or a volume that was made from a copy.
    fileprivate func hasOnDisk(_ write: Int) -> Bool {
        // A journal's record ends with the bytes of the write.
        let word: [UInt8] = withUnsafeBytes(of: UInt32(write + 1)) { Array($0) }
        let journals: [Inode] = (volumes.inode[".snapshots"]?.current.entries ?? [:]).filter {
            $0.key.hasPrefix("journal-")
        }.map(\.value)
        return journals.flatMap(\.current.entries.values).contains { segment in
            segment.synced.content.withUnsafeBytes { bytes in
                [[0x44] + word, [0xda] + word].contains {
                    mesh_find(bytes.baseAddress, bytes.count, $0, $0.count) != nil
                }
            }
        } || instances.contains { $0.isCommitted && $0.log.contains(write) }
    }
}
