// Drives one session of a synchronous copy from the volumes' home host.
//
// Theory of operation
//
//   A child process relays the journal, and another sends the snapshot that the journal continues. Later snapshots are audits: the
//   other host compares each with its folded journal, and is repaired if they differ.
//
//   This process gives the copy a new version in each second with writes. A home that is restored from a disk image then has an
//   older version than the copy, and doesn't overwrite it.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

final class SyncSessionDriver {
    private static let auditMilliseconds: Int = 3_600_000
    /// The shortest time between two audits, and also the delay after an audit that couldn't be made.
    private static let auditRetryMilliseconds: Int = 60_000
    private static let foldMilliseconds: Int = 10_000
    private static let foldBytes: Int = 64 << 20
    /// A fold waits for a snapshot in progress, which could otherwise not be compared, unless the journal grows by this much.
    private static let heldBytesMaximum: Int = 1 << 30

    private let group: VolumeGroup
    private let host: String
    private let paths: MeshPaths
    private var snapshot: pid_t?
    private var snapshotAt: Int?
    private var snapshotPosition: Int = 0
    private var isAuditDue: Bool = false
    private var link: AuthenticatedHostConnection?
    private var point: (position: Int, at: Int, backupTime: UInt64)?
    private var fold: (position: Int, at: Int) = (0, 0)
    /// The version that each volume had a second ago.
    private var versions: [String: VolumeVersion] = [:]

    private var now: Int { MonotonicTime.millisecondsExcludingSuspend() }

    init(_ group: VolumeGroup, to host: String, _ paths: MeshPaths) {
        (self.group, self.host, self.paths) = (group, host, paths)
    }

    /// Starts a child process that runs `work`, and records its failure as the problem of the group's copies.
    static func startChild(for group: VolumeGroup, _ paths: MeshPaths, _ work: @escaping () throws -> Void)
        -> pid_t?
    {
        VolumeWorkerSpawner.start(SIGKILL) {
            do {
                try work()
                return 0
            } catch let failure {
                let error = CommandError(failure)
                if VolumeRecordStore(paths: paths).record(of: group.volumes[0])?.trouble != error.description
                {
                    AgentLog.write("the synchronous copy of \(group.title): \(error)")
                }
                VolumeCopySender.recordCopyProblem(error.description, group, paths)
                return 1
            }
        }
    }

    /// Returns when the session or its connection has ended. The children have then recorded the reason.
    func run() throws {
        try requirePlainDirectories()
        var relay: pid_t? = SyncSessionDriver.startChild(for: group, paths) { [group, host, paths] in
            try CommandError.withHostPrefix(host) {
                try JournalRelay(of: group.volumes, to: host, paths).run()
            }
        }
        defer {
            for case let child? in [relay, snapshot] { ChildProcess.killAndReap(child) }
            link = nil
        }
        guard let server = VolumeServerClient(of: group.volumes, paths) else { return }
        while let process = relay, let journals = server.journals {
            guard ChildProcess.reapIfEnded(process) == nil else {
                relay = nil
                return
            }
            guard let progress = journals.first(where: { $0.host == host && $0.isConnected }) else {
                usleep(100_000)
                continue
            }
            if let child = snapshot, let status = ChildProcess.reapIfEnded(child) {
                (snapshot, snapshotAt, isAuditDue) = (nil, now, status != 0)
                snapshotPosition = progress.acknowledged
                guard status == 0 || progress.hasSnapshot else { return }
            }
            if progress.hasSnapshot {
                let age: Int = now - (snapshotAt ?? now)
                if snapshotAt == nil { snapshotAt = now }
                if hasOutgrownDisk(at: progress.acknowledged) { isAuditDue = true }
                if age
                    >= (isAuditDue
                        ? SyncSessionDriver.auditRetryMilliseconds : SyncSessionDriver.auditMilliseconds)
                {
                    startSnapshot(isAudit: true)
                }
                try CommandError.withHostPrefix(host) { try sendPointIfDue(progress, of: server) }
            } else if let snapshotAt {
                // The other host reports the snapshot with its next acknowledgement.
                guard now - snapshotAt < 10_000 else { return }
            } else {
                startSnapshot(isAudit: false)
            }
            usleep(progress.hasSnapshot ? 1_000_000 : 200_000)
        }
    }

    /// Whether the writes since the last snapshot may exceed the free space. The next session will need a snapshot, so an early
    /// audit reports the lack of space while the copy is still in sync.
    private func hasOutgrownDisk(at position: Int) -> Bool {
        position - snapshotPosition > max(0, DiskSpace.availableBytes(at: paths.snapshotsDirectory) ?? .max)
    }

    private func requirePlainDirectories() throws {
        for volume in group.volumes.map({ ManagedVolume($0, in: paths) }) {
            guard volume.linkTarget == nil, (try? volume.requireNoMounts()) != nil else {
                throw CommandError(
                    "sync can't cover \(volume.qualifiedName), which is a link or contains a mount on \(group.home)",
                    fix: "move its files into the volume's own directory")
            }
        }
    }

    private func startSnapshot(isAudit: Bool) {
        guard snapshot == nil else { return }
        snapshot = SyncSessionDriver.startChild(for: group, paths) { [group, host, paths] in
            let sender = try CommandError.withHostPrefix(
                "\(group.home) can't take the snapshot that sync needs"
            ) {
                try VolumeCopySender(group, tries: 3, paths)
            }
            // The progress lines show in `mesh volume list`, as the reason why the copy isn't in sync yet.
            let report: @Sendable (String) -> Void = { line in
                VolumeCopySender.recordCopyProblem(
                    String(line.drop { $0 != " " }.dropFirst().dropLast()), group, paths)
            }
            try UserNotices.deliverNotices(to: report) {
                try CommandError.withHostPrefix(host) {
                    try sender.offerAndSendSnapshot(over: try AuthenticatedHostConnection(to: host, paths))
                }
            }
            guard !isAudit || sender.auditedHosts.contains(host) else {
                throw CommandError(
                    "the copy on \(host) couldn't be compared with the volumes",
                    fix: "the audit is repeated in a minute"
                )
            }
        }
    }

    private func sendPointIfDue(_ progress: JournalProgress, of server: VolumeServerClient) throws {
        let hasWrites: Bool = progress.acknowledged != point?.position
        let isFoldDue: Bool = isFoldDue(at: progress.acknowledged)
        let former: [String: VolumeVersion] = versions
        versions = VolumeLineageStore(paths: paths).lineages(of: group.dataVolumes).mapValues(\.point)
        guard hasWrites || isFoldDue || now - (point?.at ?? 0) >= SyncSessionDriver.foldMilliseconds else {
            return
        }
        let volumes: [String] = group.volumes.filter {
            FileStatus(ManagedVolume($0, in: paths).directory) != nil
        }
        var points = OutgoingLineageUpdater(
            of: hasWrites ? group.dataVolumes.filter(volumes.contains) : [], paths)
        guard var record = VolumeCopySender.makeCopyRecord(of: volumes, in: group, at: .current(), paths)
        else { return }
        record.session = progress.session
        record.sourceClock = record.time
        // The last pass of a move has just made a version, after the programs' exit. The new home would know no later version, and
        // would set a copy with such a version aside.
        record.lineages = try points.recordContentOffered(to: host) { volume, version in
            former[volume].map { $0 != version } == true
                && VolumeWriterProcesses(of: volumes, in: paths).launches.isEmpty
        }
        versions.merge(record.lineages.mapValues(\.point)) { $1 }
        let link: AuthenticatedHostConnection = try link ?? AuthenticatedHostConnection(to: host, paths)
        self.link = link
        // A fold may take long, so the request has no short timeout. The relay notices a broken link first, as after an address change.
        link.replacePeerHeartbeatCheck { [host] in
            server.journals?.contains { $0.host == host && $0.isConnected } == true
        }
        let answer: HostMessage = try link.request(
            .journalPoint(record, foldLimit: isFoldDue ? UInt64(progress.acknowledged) : 0))
        points.recordContentReceived(by: host)
        if isFoldDue { fold = (progress.acknowledged, now) }
        if answer == .compared(isEqual: false) || point.map({ $0.backupTime != record.backups.time }) == true
        {
            isAuditDue = true
        }
        point = (progress.acknowledged, now, record.backups.time)
    }

    /// The position was read before this check, so a snapshot that starts afterwards is at that position or beyond.
    private func isFoldDue(at position: Int) -> Bool {
        let bytes: Int = position - fold.position
        guard
            bytes >= SyncSessionDriver.foldBytes
                || bytes > 0 && now - fold.at >= SyncSessionDriver.foldMilliseconds
        else { return false }
        return bytes >= SyncSessionDriver.heldBytesMaximum
            || !FileBytes.isLocked(
                SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths) + ".lock")
    }
}
