// Keeps the server's files for synchronous copies up to date, and runs its timers. `VolumeSyncPolicy` describes those files.
//
// The files are read and written without the lock for changes, so a slow disk delays only the syncs that wait for a new status.

import Glibc
import Primitives
import Synchronization
import SystemIO
import VolumeServerLogic
import Workloads

package final class SyncSupervisor: Sendable {
    private let paths: VolumeServerPaths
    private let session: any JournaledRequestHandler
    /// Held while the files are being updated.
    private let filesLock: Mutex<Void> = Mutex(())

    package init(_ paths: VolumeServerPaths, _ session: any JournaledRequestHandler) {
        (self.paths, self.session) = (paths, session)
    }

    func start() throws(SystemError) {
        try startThread(named: "sync") { [self] in
            var killedCheckAt: Int = 0
            while true {
                usleep(refresh().isEmpty ? 1_000_000 : 100_000)
                guard case let now = MonotonicTime.millisecondsExcludingSuspend(), now >= killedCheckAt else {
                    continue
                }
                killedCheckAt = now + 500
                releaseKilledPrograms(waitingSince: now - 500)
            }
        }
    }

    /// Writes the statuses that have changed, reads the policy, and answers the requests that no longer have to wait.
    ///
    /// - Returns: the volumes that have `sync`, and whether each can be used.
    @discardableResult
    package func refresh() -> [String: Bool] {
        filesLock.withLock { _ in
            let now: Int = MonotonicTime.millisecondsExcludingSuspend()
            // An unreadable policy changes nothing, so syncs continue to wait for the copies that were last vouched for.
            guard let policy = readPolicy() else { return [:] }
            let names: [String] = policy.volumes.keys.filter(policy.isEnabled)
            guard !names.isEmpty || session.withJournals({ !$0.roots.isEmpty }) else { return [:] }
            for name in names { trackIfNeeded(name, policy, at: now) }
            let seconds = UInt64(clamping: WallTime.current().seconds)
            let statuses: [String: VolumeSyncStatus] = session.withJournals {
                $0.coordinator.update(written: [:], policy: policy)
                return $0.coordinator.unstoredStatuses(at: now, seconds: seconds)
            }
            let written: [String: VolumeSyncStatus] = statuses.filter { write($1, of: $0) }
            let later: VolumeSyncPolicy? = written.isEmpty ? nil : readPolicy()
            let (replies, usable): ([WaitingReply], [String: Bool]) = session.withJournals { journals in
                if let later { journals.coordinator.update(written: written, policy: later) }
                journals.reconcile()
                journals.flush()
                return (
                    journals.takePassedReplies(),
                    Dictionary(uniqueKeysWithValues: names.map { ($0, journals.coordinator.isTracking($0)) })
                )
            }
            session.send(replies)
            return usable
        }
    }

    /// Marks the volume, so that no program starts on it and it never overwrites its copy. No status is written afterwards.
    func exitAfterFailedSync(of volume: String, because reason: String) -> Never {
        filesLock.withLock { _ in
            var status: VolumeSyncStatus =
                VolumeSyncStatus(file: FileBytes.read(paths.status(of: volume)))
                ?? VolumeSyncStatus(.failed, since: 0)
            (status.phase, status.since) = (.failed, UInt64(clamping: WallTime.current().seconds))
            _ = write(status, of: volume)
            VolumeServer.exit(because: reason)
        }
    }

    private func readPolicy() -> VolumeSyncPolicy? {
        guard let bytes = FileBytes.read(paths.policy) else {
            return errno == ENOENT ? VolumeSyncPolicy() : nil
        }
        return try? VolumeSyncPolicy(canonical: bytes)
    }

    private func trackIfNeeded(_ name: String, _ policy: VolumeSyncPolicy, at now: Int) {
        let (isTracked, isStored): (Bool, Bool) = session.withJournals {
            ($0.coordinator.isTracking(name), $0.coordinator.hasStoredStatus(of: name))
        }
        if isStored, access(paths.status(of: name), F_OK) != 0, errno == ENOENT {
            session.withJournals { $0.coordinator.revokeCopies(of: name) }
        }
        guard !isTracked, let entry = policy.volumes[name] else { return }
        let earlier = VolumeSyncStatus(file: FileBytes.read(paths.status(of: name)))
        guard earlier?.phase != .failed else { return }
        session.withJournals {
            $0.coordinator.track(name, entry, earlier: earlier, at: now)
            $0.reconcile()
        }
    }

    private func write(_ status: VolumeSyncStatus, of volume: String) -> Bool {
        let (path, bytes): (String, [UInt8]) = (paths.status(of: volume), status.item.encoded())
        // The mode is set explicitly, because the process has the umask of the last program that created a file.
        if (try? FileBytes.replace(path, with: bytes, prepare: { fchmod($0, 0o600) == 0 })) != nil {
            return true
        }
        // On a full disk, an existing file can normally still be overwritten.
        return access(path, F_OK) == 0 && FileBytes.replaceOrOverwrite(path, with: bytes)
            && DurableFileOperations.sync(path)
    }

    /// A program can't exit while the server has its request. A living program never gets an error for a wait, because a database
    /// takes a failed sync for a broken disk.
    private func releaseKilledPrograms(waitingSince limit: Int) {
        let threads: Set<UInt32> = session.withJournals {
            Set($0.waiting.filter { $0.since <= limit }.map(\.thread))
        }
        let killed: Set<UInt32> = threads.filter(SyncSupervisor.isKilled)
        guard !killed.isEmpty else { return }
        session.fail(session.withJournals { $0.takeReplies { killed.contains($0.thread) } })
    }

    private static func isKilled(thread: UInt32) -> Bool {
        (FileBytes.readText("/proc/\(thread)/status") ?? "").split(separator: "\n").contains { line in
            (line.hasPrefix("SigPnd:") || line.hasPrefix("ShdPnd:"))
                && (UInt64(line.suffix(16), radix: 16) ?? 0) & 1 << UInt64(SIGKILL - 1) != 0
        }
    }
}
