// Asks a host directly which volumes it stores, and which copies of other hosts' volumes. The status that the host gossips has
// the same information, but may be older and isn't signed.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package enum HostVolumeInventory {
    /// How long to wait for the other hosts' inventories when a service first starts after a boot or a restart of the runner.
    private static let timeoutMilliseconds = 10_000
    /// How long an inventory is cached, so that all services that start after a boot share one round of queries.
    private static let freshSeconds = 15

    /// Returns a `HostStatus` that describes only this host's volumes and copies, with their metadata and version histories.
    static func localInventory(_ paths: MeshPaths) -> HostStatus {
        var status = HostStatus(host: ImageServerWorkload.localHostName(paths) ?? "", begun: 0)
        status.details.copiesVolumes = true
        status.details.lineages = VolumeLineageStore(paths: paths).all
        status.details.volumeRecords = VolumeRecordStore(paths: paths).all.map { stored in
            var record: VolumeRecord = stored
            // Omit the backup details, which not every host may read.
            record.backups = VolumeRecord.BackupStatus()
            return record
        }
        status.volumes = Set(
            ManagedVolume.all(in: paths).filter { !$0.name.contains("@") && FileStatus($0.directory) != nil }
                .map(\.qualifiedName))
        return status
    }

    /// Returns the inventory to send to another host. Re-examines each directory first, because the directory may have changed,
    /// and the other host may delete data based on the result.
    package static func recheckedLocalInventory(_ paths: MeshPaths) -> HostStatus {
        var status: HostStatus = localInventory(paths)
        status.volumes.formUnion(
            ManagedVolume.all(in: paths).map(\.qualifiedName).filter {
                ManagedVolume.newerDatabaseWritesAdvice(forVersion: $0) != nil
            })
        let records = VolumeLineageStore(paths: paths)
        for volume in (status.details.lineages ?? [:]).keys {
            status.details.lineages?[volume] = records.withLock(volume) {
                guard var record = records.record(of: volume) else { return nil }
                guard record.hold == nil else { return record }
                var gate = VolumeDirectoryVerifier(
                    sighting: (try? VolumeMarkerAttribute.inspectVolumeDirectory(
                        at: ManagedVolume(volume, in: paths).directory))
                        ?? nil)
                gate.isInUse = !VolumeWriterProcesses(of: [volume], in: paths).launches.isEmpty
                record.hold = gate.verifyDirectory(against: record, nonce: 0).hold
                return record
            }
        }
        return status
    }

    /// Fetches the lineages (version histories) of the volumes that exist on `host`, omitting volumes that are blocked from starting.
    static func fetchUnblockedVolumeLineages(on host: String, _ paths: MeshPaths) throws -> [String:
        VolumeLineage]
    {
        let status: HostStatus = try fetchInventory(host, paths)
        return (status.details.lineages ?? [:]).filter {
            $0.value.hold == nil && status.volumes.contains($0.key)
        }.compactMapValues(\.lineage)
    }

    static func fetchInventory(_ host: String, _ paths: MeshPaths) throws -> HostStatus {
        let link = try AuthenticatedHostConnection(to: host, paths)
        try link.send(.inventory)
        guard
            let status = try? HostStatus(
                canonical: try link.receiveBytesResponse(within: AuthenticatedHostConnection.silenceSeconds)),
            status.host == host
        else { throw HostMessage.unexpected }
        return status
    }

    /// Returns the volume inventories of the hosts that respond in time, keyed by host name.
    ///
    /// - Parameter holders: the hosts to retry until the timeout; the others are queried once. If empty, all hosts are retried.
    static func fetchInventoriesWithCache(
        of statuses: [HostStatus], retrying holders: Set<String>, localHost own: String, _ paths: MeshPaths
    )
        -> [String: HostStatus]
    {
        let directory: String = paths.runtime + "/inventories"
        mkdir(directory, 0o700)
        let lock = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        flock(lock, LOCK_EX)
        let hosts: [String] = statuses.filter { $0.details.lineages != nil && $0.host != own }.map(\.host)
        let stale: [String] = hosts.filter { !isCacheFileFresh("\(directory)/\($0)") }
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + timeoutMilliseconds
        var children: [pid_t] = stale.compactMap { host in
            try? FileBytes.replace("\(directory)/\(host)", with: [], isDurable: false)
            return VolumeWorkerSpawner.start(SIGKILL) {
                close(lock)
                return fetchAndCacheInventory(
                    host, in: directory, until: holders.contains(host) || holders.isEmpty ? deadline : 0,
                    paths) ? 0 : 1
            }
        }
        while !children.isEmpty, MonotonicTime.millisecondsExcludingSuspend() < deadline {
            usleep(20_000)
            children.removeAll { ChildProcess.reapIfEnded($0) != nil }
        }
        for child in children { ChildProcess.killAndReap(child) }
        // Touch the cache files, so that they expire a full cache period from now. A host that didn't respond isn't asked again
        // until then.
        for host in stale { utimes("\(directory)/\(host)", nil) }
        var answers: [String: HostStatus] = [:]
        for host in hosts {
            answers[host] = FileBytes.read("\(directory)/\(host)", limit: 16 << 20).flatMap {
                try? HostStatus(canonical: $0)
            }
        }
        return answers
    }

    /// Records that a volume that was created from a copy or restored has just passed its first check, normally as a service
    /// starts. The volume's other services then also skip waiting for other hosts' lists of volumes. If the host that stored the
    /// volume is dead, its list would never arrive.
    static func markRestoredVolumeAsStarted(_ volume: String, _ paths: MeshPaths) {
        mkdir(paths.runtime + "/inventories", 0o700)
        // Ignore errors. If the file is missing, the volume's other services merely start later.
        try? FileBytes.replace(restoredStartFlagPath(of: volume, paths), with: [], isDurable: false)
    }

    static func wasRestoredVolumeJustStarted(_ volume: String, _ paths: MeshPaths) -> Bool {
        isCacheFileFresh(restoredStartFlagPath(of: volume, paths))
    }

    /// Returns the path of the file that records that a service has just started on a volume that was created from a copy or
    /// restored. The file's name contains `@`, so that it can't collide with the files beside it, which are named after hosts.
    private static func restoredStartFlagPath(of volume: String, _ paths: MeshPaths) -> String {
        paths.runtime + "/inventories/" + volume.split(separator: "/").joined(separator: "@")
    }

    private static func isCacheFileFresh(_ path: String) -> Bool {
        FileStatus(path).map { abs(WallTime.currentSeconds() - $0.modified) <= freshSeconds } ?? false
    }

    private static func fetchAndCacheInventory(
        _ host: String, in directory: String, until deadline: Int, _ paths: MeshPaths
    )
        -> Bool
    {
        repeat {
            if let status = try? fetchInventory(host, paths) {
                return
                    (try? FileBytes.replace("\(directory)/\(host)", with: status.encoded(), isDurable: false))
                    != nil
            }
            usleep(500_000)
        } while MonotonicTime.millisecondsExcludingSuspend() < deadline
        return false
    }
}
