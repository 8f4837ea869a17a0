// The sending side of volume replication, on the host that stores a service's volumes. Takes a snapshot of the volumes, and sends
// other hosts the blocks that they lack.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

package final class VolumeCopySender {
    /// Periodic replication skips another host's copy if the copy is unchanged and younger than this, to avoid contacting that host.
    private static let idleMilliseconds: UInt64 = 45_000

    private let group: VolumeGroup
    private let paths: MeshPaths
    let snapshot: VolumeSnapshot
    private let content: SnapshotSender
    private var record: VolumeRecord
    private var points: OutgoingLineageUpdater
    /// The synchronous copies that had every acknowledged sync before the snapshot was taken.
    private let syncedCopies: Set<SyncedCopy>
    /// The hosts that have compared their synchronous copy with the snapshot.
    private(set) var auditedHosts: Set<String> = []

    /// This host's CPU architecture. Sent with each copy, because a database may not read files written on another architecture.
    package static var cpuArchitecture: String {
        var name = utsname()
        uname(&name)
        return withUnsafeBytes(of: name.machine) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
    }

    /// Whether this is a preliminary snapshot (a draft), taken to prepare moving the volumes to another host; see
    /// `VolumeMoveSnapshotter`. A draft isn't a valid copy, and a connection that has carried a draft can't be reused.
    package var isDraft: Bool { snapshot.isDraft }

    /// Verifies that this host's volumes hold the valid data of the services in `group`, and then takes a snapshot of the volumes.
    package convenience init(
        _ group: VolumeGroup, tries: Int, _ paths: MeshPaths, move: VolumeMoveSnapshotter? = nil
    )
        throws
    {
        try VolumeDataVerifier(group, paths).verifyDataBeforeSnapshot(of: group)
        try self.init(unverified: group, tries: tries, paths, move: move)
    }

    /// Takes a snapshot on a host that the volumes have moved away from, without verifying that its data is still valid. The
    /// snapshot is used only for comparison.
    convenience init(ofFormer group: VolumeGroup, _ paths: MeshPaths) throws {
        try self.init(unverified: group, tries: 1, paths, move: VolumeMoveSnapshotter())
    }

    private init(unverified group: VolumeGroup, tries: Int, _ paths: MeshPaths, move: VolumeMoveSnapshotter?)
        throws
    {
        let volumes = group.volumes.filter { FileStatus(ManagedVolume($0, in: paths).directory) != nil }
        guard var record = VolumeCopySender.makeCopyRecord(of: volumes, in: group, at: .current(), paths)
        else {
            throw CommandError("no data found for \(group.title)", fix: "start the service first")
        }
        syncedCopies = group.sync.isEnabled ? VolumeSyncFiles(paths: paths).copiesInSync(of: volumes) : []
        let taken =
            if let move {
                try move.takeNextSnapshot(of: volumes, allVolumesOfGroup: group.volumes, tries: tries, paths)
            } else {
                try VolumeSnapshot(
                    of: volumes, in: SnapshotStore(.own, of: group.volumes, in: paths), tries: tries, paths)
            }
        guard let snapshot = taken else { throw VolumeSnapshot.tooBusy }
        self.group = group
        self.paths = paths
        self.snapshot = snapshot
        points = OutgoingLineageUpdater(of: group.dataVolumes.filter(volumes.contains), paths)
        content = try SnapshotSender(snapshot)
        record.time = UInt64(clamping: snapshot.time.milliseconds)
        record.bytes = UInt64(content.bytes)
        self.record = record
    }

    /// Returns the record for a copy of the group's volumes, or nil if there are none.
    static func makeCopyRecord(
        of volumes: [String], in group: VolumeGroup, at time: WallTime, _ paths: MeshPaths
    ) -> VolumeRecord? {
        guard !volumes.isEmpty else { return nil }
        let own: [VolumeRecord] = volumes.compactMap(VolumeRecordStore(paths: paths).record(of:))
        var record = VolumeRecord(volumes: volumes, epoch: max(group.epoch, own.map(\.epoch).max() ?? 0))
        record.source = group.home
        record.workloads = group.workloads
        record.hasSeveralParts = group.hasSeveralParts
        record.backups = own.first { $0.volumes[0] == volumes[0] }?.backups.forNextHome ?? .init()
        record.time = UInt64(clamping: time.milliseconds)
        return record
    }

    /// Returns the record with the session of the host's synchronous copy. A snapshot that is taken after a session has ended
    /// contains the whole session, so the copy stays fit for a takeover.
    private func record(for host: String) -> VolumeRecord {
        var record: VolumeRecord = record
        let journal: JournalProgress? = snapshot.journals.first { $0.host == host }
        record.session = journal?.session ?? syncedCopies.first { $0.host == host }?.session ?? 0
        record.journalPosition = journal?.end
        return record
    }

    package func copiesUpdatedResponse(hosts: [String]) -> HostMessage {
        .renewed(hosts: hosts, time: record.time, pauseMilliseconds: UInt64(snapshot.pauseMilliseconds))
    }

    package func offerAndSendSnapshot(over link: AuthenticatedHostConnection) throws {
        guard link.peer.mayRunAll(group.workloads) else {
            throw CommandError(
                "the host wasn't invited to run \(group.title)", fix: "see mesh invite --may-run")
        }
        var record: VolumeRecord = record(for: link.peer.host)
        record.sourceClock = VolumeRecordStore.currentMilliseconds
        record.lineages = try points.recordContentOffered(to: link.peer.host)
        let offer = HostMessage.offer(
            record, digest: content.digest, processor: VolumeCopySender.cpuArchitecture)
        try content.sendSnapshot(offer: offer, over: link) {
            auditedHosts.insert(link.peer.host)
            FailedAuditRecord(of: group, paths).recordAudit(of: link.peer.host, isEqual: $0)
        }
        points.recordContentReceived(by: link.peer.host)
        guard !isDraft else { return }
        AcknowledgedSnapshot(digest: content.digest, lineages: record.lineages).saveAsAcknowledged(
            byHost: link.peer.host, in: snapshot.store)
    }

    /// Updates the copy of the volumes that `host` stores. If the content is unchanged, normally only the copy's metadata is
    /// refreshed. Such a refresh creates no new version of the volumes, and so doesn't write their version histories on the
    /// sending host.
    ///
    /// - Parameter isRoutine: whether to skip a copy that is unchanged and still recent.
    private func updateCopy(on host: String, hostStatus holder: HostStatus?, isRoutine: Bool) throws {
        var record: VolumeRecord = record(for: host)
        record.lineages = VolumeLineageStore(paths: paths).lineages(
            of: group.dataVolumes.filter(record.volumes.contains))
        let same: VolumeRecord? = holder?.details.volumeCopies(containingAnyOf: record.volumes).first {
            snapshot.isUnchanged && holder?.details.lineages != nil
                && VolumeCopyRetentionRules.isSameDataVersion(record, asStoredCopy: $0)
        }
        if isRoutine, let same, same.trouble.isEmpty, same.session == record.session,
            same.backups == record.backups,
            (same.time..<same.time + VolumeCopySender.idleMilliseconds).contains(record.time)
        {
            return
        }
        let link = try AuthenticatedHostConnection(to: host, paths)
        record.sourceClock = VolumeRecordStore.currentMilliseconds
        if same != nil, try link.request(.unchanged(record, digest: content.digest)) == .done { return }
        try offerAndSendSnapshot(over: link)
    }

    // MARK: Copies

    /// Updates the volumes' copies on other hosts, up to the configured number. If that fails, saves the reason in each volume's
    /// `VolumeRecord`.
    package static func updateCopiesAndRecordOutcome(
        _ group: VolumeGroup, in view: VolumePlacementView, tries: Int, isRoutine: Bool = false,
        _ paths: MeshPaths
    )
        throws -> HostMessage
    {
        do {
            let answer = try updateCopiesOnCandidateHosts(group, view, tries, isRoutine: isRoutine, paths)
            recordCopyProblem("", group, paths)
            return answer
        } catch {
            recordCopyProblem(CommandError(error).description, group, paths)
            throw error
        }
    }

    private static func updateCopiesOnCandidateHosts(
        _ group: VolumeGroup, _ view: VolumePlacementView, _ tries: Int, isRoutine: Bool, _ paths: MeshPaths
    ) throws -> HostMessage {
        var sender: VolumeCopySender?
        var served: [String] = []
        var failures: [CommandError] = []
        // The hosts with a session come first, because they have the copies that count.
        let streamed: [String] =
            group.sync.isEnabled
            ? VolumeServerClient(of: group.volumes, paths)?.journals?.filter(\.isInSync).map(\.host) ?? []
            : []
        for host in streamed + group.copyCandidateHosts(in: view.hosts).filter({ !streamed.contains($0) })
        where served.count + 1 < group.copies {
            let current = try sender ?? VolumeCopySender(group, tries: tries, paths)
            sender = current
            do {
                try CommandError.withHostPrefix(host) {
                    try current.updateCopy(on: host, hostStatus: view.status(of: host), isRoutine: isRoutine)
                }
                served.append(host)
            } catch { failures.append(error) }
        }
        guard let sender, served.count + 1 >= group.copies else {
            let lack = "\(served.count + 1) of \(group.copies) copies are up to date: "
            let reasons = failures.map(\.what).joined(separator: "; ")
            let isPinned: Bool =
                view.hosts.count > 1
                && view.hosts.count { group.placementConditionsAreMet(by: $0.hostStatus) } < 2
            throw CommandError(
                lack + (reasons.isEmpty ? "no other reachable host is eligible for a copy" : reasons),
                fix: failures.first?.fix ?? (isPinned ? VolumeGroup.placementAdvice : "see mesh hosts"))
        }
        if !streamed.isEmpty, let failure = FailedAuditRecord(of: group, paths).failure { throw failure }
        if let host = served.first(where: { streamed.contains($0) && !sender.auditedHosts.contains($0) }) {
            throw CommandError("the copy on \(host) couldn't be compared with the volumes", fix: "try again")
        }
        dropSurplusCopies(group, except: served, view, paths)
        return sender.copiesUpdatedResponse(hosts: served)
    }

    package static func dropSurplusCopies(
        _ group: VolumeGroup, except served: [String], _ view: VolumePlacementView, _ paths: MeshPaths
    ) {
        let lineages: [String: VolumeLineage] = VolumeLineageStore(paths: paths).lineages(of: group.volumes)
        // Don't ask other hosts to delete their copies if this host lacks the volumes' version histories. A host treats a request
        // without histories as a user's explicit removal of the volumes.
        guard !lineages.isEmpty || group.dataVolumes.isEmpty else { return }
        for host in view.hostsWithOldCopies(of: group, excludingHosts: served) {
            guard let link = try? AuthenticatedHostConnection(to: host, paths) else { continue }
            for volume in group.volumes { _ = try? link.request(.drop(volume: volume, lineages: lineages)) }
        }
    }

    static func recordCopyProblem(_ trouble: String, _ group: VolumeGroup, _ paths: MeshPaths) {
        let records = VolumeRecordStore(paths: paths)
        let text = String(trouble.prefix(500))
        for volume in group.volumes where records.record(of: volume) != nil {
            try? records.update(volume) { $0.trouble = text }
        }
    }

    // MARK: Moves

    /// Returns the path of the receipt for moving the volumes. The receipt shows the host that used to store them that another
    /// host has received all their data.
    package static func volumeMoveReceiptPath(_ group: VolumeGroup, _ paths: MeshPaths) -> String {
        SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths) + "/moved"
    }

    package func volumeMoveReceiptContents(from host: String) -> [UInt8] { content.digest + Array(host.utf8) }
}
