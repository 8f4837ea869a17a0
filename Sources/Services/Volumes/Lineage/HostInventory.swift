// The volumes and copies that a host has now, by its own word over a link. Its status may be older, and nobody has signed that.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package enum HostInventory {
    /// How long a host that has just booted waits for the answers.
    private static let timeoutMilliseconds = 10_000
    /// All services that start after a boot share one round of answers.
    private static let freshSeconds = 15

    /// A status with nothing but this host's records.
    static func own(_ paths: MeshPaths) -> HostStatus {
        var status = HostStatus(host: ImageHost.ownName(paths) ?? "", begun: 0)
        status.details.copiesVolumes = true
        status.details.lineages = LineageRecords(paths: paths).all
        status.details.volumeRecords = VolumeRecords(paths: paths).all.map { stored in
            var record: VolumeRecord = stored
            // Not every host may read these.
            record.backups = VolumeRecord.Backups()
            return record
        }
        status.volumes = Set(
            ManagedVolume.all(in: paths).filter { !$0.name.contains("@") && FileStatus($0.directory) != nil }
                .map(\.title))
        return status
    }

    /// The same for another host, which may delete data by it. A directory may have changed since its last examination.
    package static func answer(_ paths: MeshPaths) -> HostStatus {
        var status: HostStatus = own(paths)
        status.volumes.formUnion(
            ManagedVolume.all(in: paths).map(\.title).filter { ManagedVolume.advice(onAside: $0) != nil })
        let records = LineageRecords(paths: paths)
        for volume in (status.details.lineages ?? [:]).keys {
            status.details.lineages?[volume] = records.locking(volume) {
                guard var record = records.record(of: volume) else { return nil }
                guard record.hold == nil else { return record }
                var gate = VolumeGate(
                    sighting: (try? MarkerAttribute.sighting(of: ManagedVolume(volume, in: paths).directory))
                        ?? nil)
                gate.isInUse = !VolumeWriters(of: [volume], in: paths).launches.isEmpty
                record.hold = gate.examine(record, nonce: 0).hold
                return record
            }
        }
        return status
    }

    /// The lineages of the volumes that another host has in good order.
    static func lineages(on host: String, _ paths: MeshPaths) throws -> [String: Lineage] {
        let status: HostStatus = try ask(host, paths)
        return (status.details.lineages ?? [:]).filter {
            $0.value.hold == nil && status.volumes.contains($0.key)
        }.compactMapValues(\.lineage)
    }

    static func ask(_ host: String, _ paths: MeshPaths) throws -> HostStatus {
        let link = try HostLink(to: host, paths)
        try link.send(.inventory)
        guard let status = try? HostStatus(canonical: try link.answerBytes(within: HostLink.silenceSeconds)),
            status.host == host
        else { throw HostMessage.unexpected }
        return status
    }

    /// The inventories of the hosts that answer in time, by their names.
    ///
    /// - Parameter holders: the hosts that are waited for. Others are asked once.
    static func answers(of statuses: [HostStatus], holders: Set<String>, own: String, _ paths: MeshPaths)
        -> [String: HostStatus]
    {
        let directory: String = paths.runtime + "/inventories"
        mkdir(directory, 0o700)
        let lock = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        flock(lock, LOCK_EX)
        let hosts: [String] = statuses.filter { $0.details.lineages != nil && $0.host != own }.map(\.host)
        let stale: [String] = hosts.filter { !isFresh("\(directory)/\($0)") }
        let deadline: Int = MonotonicTime.awakeMilliseconds() + timeoutMilliseconds
        var children: [pid_t] = stale.compactMap { host in
            try? FileBytes.replace("\(directory)/\(host)", with: [], isDurable: false)
            return WorkerProcess.start(SIGKILL) {
                close(lock)
                return store(
                    host, in: directory, until: holders.contains(host) || holders.isEmpty ? deadline : 0,
                    paths) ? 0 : 1
            }
        }
        while !children.isEmpty, MonotonicTime.awakeMilliseconds() < deadline {
            usleep(20_000)
            children.removeAll { ChildProcess.reapIfEnded($0) != nil }
        }
        for child in children { ChildProcess.killAndReap(child) }
        // The silence of a host counts from now.
        for host in stale { utimes("\(directory)/\(host)", nil) }
        var answers: [String: HostStatus] = [:]
        for host in hosts {
            answers[host] = FileBytes.read("\(directory)/\(host)", limit: 16 << 20).flatMap {
                try? HostStatus(canonical: $0)
            }
        }
        return answers
    }

    /// Notes that the first service starts on a volume that was adopted or restored. The volume's other services then don't wait
    /// for answers either, which a lost home would never give.
    static func noteChoice(of volume: String, _ paths: MeshPaths) {
        mkdir(paths.runtime + "/inventories", 0o700)
        // If the note can't be written, those services only start later.
        try? FileBytes.replace(choiceFile(of: volume, paths), with: [], isDurable: false)
    }

    static func wasJustChosen(_ volume: String, _ paths: MeshPaths) -> Bool {
        isFresh(choiceFile(of: volume, paths))
    }

    /// The `@` keeps the file's name apart from the names of hosts.
    private static func choiceFile(of volume: String, _ paths: MeshPaths) -> String {
        paths.runtime + "/inventories/" + volume.split(separator: "/").joined(separator: "@")
    }

    private static func isFresh(_ path: String) -> Bool {
        FileStatus(path).map { abs(WallTime.currentSeconds() - $0.modified) <= freshSeconds } ?? false
    }

    private static func store(_ host: String, in directory: String, until deadline: Int, _ paths: MeshPaths)
        -> Bool
    {
        repeat {
            if let status = try? ask(host, paths) {
                return
                    (try? FileBytes.replace("\(directory)/\(host)", with: status.encoded(), isDurable: false))
                    != nil
            }
            usleep(500_000)
        } while MonotonicTime.awakeMilliseconds() < deadline
        return false
    }
}
