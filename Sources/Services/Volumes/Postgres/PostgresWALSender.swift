// A job that streams PostgreSQL's write-ahead log from the volumes' home host to one host that stores a copy of the volumes. The
// job normally lasts as long as the PostgreSQL server runs.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package struct PostgresWALSender {
    private static let busySeconds: UInt32 = 1
    private static let idleSeconds: UInt32 = 2
    /// The minimum interval between the volume snapshots that are taken when the write-ahead log has a gap. Each snapshot pauses
    /// the PostgreSQL server.
    private static let snapshotMilliseconds = 10_000
    private static let checkMilliseconds = 15_000

    private let group: VolumeGroup
    private let host: String
    private let server: pid_t
    private let paths: MeshPaths

    package init(_ group: VolumeGroup, to host: String, server: pid_t, _ paths: MeshPaths) {
        self.group = group
        self.host = host
        self.server = server
        self.paths = paths
    }

    /// Returns a PostgreSQL process that writes to the volumes of `group`. Returns nil if there is none, or if PostgreSQL runs in
    /// several sets of the group's services that share no volume.
    package static func serverProcess(of group: VolumeGroup, _ paths: MeshPaths) -> pid_t? {
        let first: pid_t? = VolumeWriterProcesses(of: group.volumes, in: paths).programProcessIDs().first(
            where: isPostgresProcess)
        return first == nil || group.hasSeveralParts && subgroupRunningPostgres(in: group, paths) == nil
            ? nil : first
    }

    /// Splits `group` into sets of services that share volumes, and returns the set that runs PostgreSQL. Returns nil unless
    /// exactly one set does, because a copy of the volumes follows only one write-ahead log.
    private static func subgroupRunningPostgres(in group: VolumeGroup, _ paths: MeshPaths) -> VolumeGroup? {
        let found: [VolumeGroup] = group.parts.filter {
            VolumeWriterProcesses(of: $0.volumes, in: paths).programProcessIDs().contains(
                where: isPostgresProcess)
        }
        return found.count == 1 ? found[0] : nil
    }

    private static func isPostgresProcess(_ process: pid_t) -> Bool {
        let name = (try? FileContent.read("/proc/\(process)/comm", atMost: 32)) ?? []
        return ["postgres\n", "postmaster\n"].contains { name.elementsEqual($0.utf8) }
    }

    /// Streams the write-ahead log to `host`. If the PostgreSQL server is still running, a failure is noted in each volume's
    /// `VolumeRecord`. The note stays there until `VolumeCopySender` next updates the copies.
    package func run() throws {
        do { try CommandError.withHostPrefix(host, streamWALToHost) } catch {
            guard PostgresWALSender.isPostgresProcess(server) else { return }
            VolumeCopySender.recordCopyProblem("cannot send PostgreSQL's log to \(error)", group, paths)
            throw error
        }
    }

    private func streamWALToHost() throws {
        guard let part = PostgresWALSender.subgroupRunningPostgres(in: group, paths) else { return }
        let worker = try SnapshotWorker(
            ["log"] + part.volumes.map { ManagedVolume($0, in: paths).directory })
        guard let (_, view) = try currentStateIfStillNeeded() else { return }
        let hasLineages: Bool = view.status(of: host)?.details.lineages != nil
        let link = try AuthenticatedHostConnection(to: host, paths)
        try link.send(.log(volume: group.volumes[0], hasLineages: hasLineages))
        var points: OutgoingLineageUpdater?
        var checksAt = MonotonicTime.millisecondsExcludingSuspend() + PostgresWALSender.checkMilliseconds
        var snapshotAt = 0
        var rest = UInt32(0)
        var former = [[UInt8]]()
        while PostgresWALSender.isPostgresProcess(server) {
            let position = try link.receiveBytesResponse(within: AuthenticatedHostConnection.silenceSeconds)
            points?.recordContentReceived(by: host)
            points = nil
            sleep(rest)
            try worker.stream.send(position)
            let bytes = try worker.stream.receive(atMost: PostgresWALPageBatch.bytesMaximum)
            let batch = try PostgresWALPageBatch(canonical: bytes)
            let needsSnapshot =
                batch.outcome == .gap && MonotonicTime.millisecondsExcludingSuspend() >= snapshotAt
            if needsSnapshot || MonotonicTime.millisecondsExcludingSuspend() >= checksAt {
                guard let (group, view) = try currentStateIfStillNeeded() else { return }
                checksAt = MonotonicTime.millisecondsExcludingSuspend() + PostgresWALSender.checkMilliseconds
                if needsSnapshot {
                    // Take a snapshot and copy it. Ignore errors, because `VolumeCopySender` itself notes a failure in each
                    // volume's `VolumeRecord`.
                    _ = try? VolumeCopySender.updateCopiesAndRecordOutcome(group, in: view, tries: 1, paths)
                    snapshotAt =
                        MonotonicTime.millisecondsExcludingSuspend() + PostgresWALSender.snapshotMilliseconds
                }
            }
            let isIdle = batch.pages == former && batch.outcome != .gap
            if hasLineages, !isIdle, !batch.pages.isEmpty {
                points = OutgoingLineageUpdater(of: part.dataVolumes, paths)
            }
            let lineages: [String: VolumeLineage] =
                try points?.recordContentOffered(to: host, updatesMarker: false) ?? [:]
            try link.send(bytes)
            if hasLineages { try link.send(CBOR.array([lineages.item]).encoded()) }
            rest =
                batch.outcome == .partial || needsSnapshot
                ? 0 : isIdle ? PostgresWALSender.idleSeconds : PostgresWALSender.busySeconds
            former = batch.pages.suffix(1)
        }
    }

    /// Returns the current state of the volume group and the hosts, or nil if this job is no longer needed.
    private func currentStateIfStillNeeded() throws -> (VolumeGroup, VolumePlacementView)? {
        guard let domain = DomainHosts.connectIfDomainStateReceived(paths),
            let now = try domain.volumeGroups().first(where: {
                $0.volumes == group.volumes && $0.home == group.home
            }), now.epoch == group.epoch
        else { return nil }
        let view: VolumePlacementView = try domain.fetchDomainVolumeView()
        return now.postgresLogRecipientHosts(in: view.hosts).contains(host)
            && PostgresWALSender.serverProcess(of: now, paths) == server
            ? (now, view) : nil
    }
}
