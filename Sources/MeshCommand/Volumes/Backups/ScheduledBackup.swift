// `backup:`: a service's volumes go into a repository of restic, from one snapshot. Once a week the newest backup is restored
// beside them, to prove that it can be.

import Glibc
import Placement
import Primitives
import SidecarProtocol

struct ScheduledBackup {
    static let trialSeconds = 7 * 86_400

    private let group: VolumeGroup
    private let owner: Wish
    let settings: BackupSettings
    /// Those that lie here.
    let volumes: [String]
    private let paths: MeshPaths

    /// Nil where the service asks for none, or has no data here.
    init?(_ group: VolumeGroup, _ paths: MeshPaths) {
        volumes = group.volumes.filter { FileStatus(KeptVolume($0, in: paths).folder) != nil }
        guard !volumes.isEmpty, let owner = group.backupOwner, let settings = owner.place.data.backup else {
            return nil
        }
        (self.group, self.owner, self.settings, self.paths) = (group, owner, settings, paths)
    }

    private var state: VolumeRecord.Backups {
        VolumeRecords(paths: paths).record(of: volumes[0])?.backups ?? .init()
    }

    /// The first one is due at once, so that a wrong place or password is seen early.
    var isDue: Bool {
        var schedule = settings.schedule
        if !schedule.isSet { try? schedule.read("@daily") }
        let last = state
        return last.time == 0 || !last.trouble.isEmpty
            || schedule.isDue(
                since: WallTime(seconds: Int64(max(last.time, last.foundTime))), at: KeyFiles.now()
            ) { _, moment in
                var (time, parts) = (time_t(moment), tm())
                localtime_r(&time, &parts)
                return Int64(parts.tm_gmtoff)
            }
    }

    /// Notes the outcome in the volumes' records.
    ///
    /// - Parameter isForced: also where another process has just made one.
    func run(isForced: Bool) throws {
        let store = try SnapshotStore(.backup, of: volumes, in: paths)
        guard isForced || isDue else { return }
        do {
            try backUp(by: store, isForced: isForced)
            try note { $0.trouble = "" }
        } catch {
            try? note { $0.trouble = String(Complaint(error).description.prefix(500)) }
            throw error
        }
    }

    private func backUp(by store: SnapshotStore, isForced: Bool) throws {
        let restic = try Restic(settings)
        store.remove()
        defer { store.remove() }
        try restic.open()
        // A service that was applied anew after a loss must not bury the backup that is about to be restored.
        if !isForced, state.time == 0, let found = try? restic.newest(of: volumes[0]) {
            return try note {
                ($0.time, $0.foundTime) = (UInt64(max(1, found.seconds)), UInt64(WallClock.now()))
            }
        }
        try runBefore()
        guard let snapshot = try Snapshot(of: volumes, in: store, tries: 10, paths) else {
            throw Snapshot.tooBusy
        }
        try restic.backUp(volumes, in: try SnapshotUnpacking.unpack(store.folder))
        try note { $0.time = UInt64(clamping: snapshot.time.seconds) }
        if WallClock.now() - Int(state.trialTime) >= ScheduledBackup.trialSeconds {
            // In the snapshot's place, which has shown that there is room.
            _ = try restic.restore(try restic.newest(of: volumes[0]).id, into: store)
            try note { $0.trialTime = UInt64(WallClock.now()) }
        }
        try restic.forgetOlder(volumes)
    }

    private func runBefore() throws {
        guard !settings.before.isEmpty, !VolumeWriters(of: volumes, in: paths).launches.isEmpty else {
            return
        }
        let places = ["--runtime-dir", paths.runtime, "--state-dir", paths.state]
        let run = try ToolRun.run(
            [try SnapshotWorker.program(), "exec"] + places + [
                owner.workload.description, "sh", "-c", settings.before,
            ])
        guard run.hasSucceeded else {
            throw Complaint(
                "its before: has failed: \(ImageTrouble.lastWords(run.complaints))",
                fix: "try it by mesh exec")
        }
    }

    private func note(_ change: (inout VolumeRecord.Backups) -> Void) throws {
        for volume in volumes { try VolumeRecords(paths: paths).update(volume) { change(&$0.backups) } }
    }
}

extension VolumeGroup {
    /// The first member that asks for backups; they hold the volumes of all.
    var backupOwner: Wish? { members.map(\.wish).first { $0.place.data.backup != nil } }
}
