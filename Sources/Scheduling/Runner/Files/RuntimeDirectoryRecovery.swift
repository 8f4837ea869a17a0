// Recreates the runner's socket and lock after the runtime directory was cleaned.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

final class RuntimeDirectoryRecovery {
    private let launch: LauncherSpawner
    private let log: (String) -> Void
    private var notice = DirectoryChangeNotifier(signal: SIGIO)
    /// When to check the socket and the lock.
    private var checkAt: MonotonicTime? = MonotonicTime(nanoseconds: 0)
    /// The deadline for launchers to recreate their runtime directories. A launcher that hasn't done so by then is restarted, if
    /// its workload is one that always restarts and has no schedule.
    private var restartAt: MonotonicTime?

    init(launch: LauncherSpawner, log: @escaping (String) -> Void) {
        self.launch = launch
        self.log = log
    }

    var nextDeadline: MonotonicTime? { MonotonicTime?.earlier(checkAt, restartAt) }

    /// The delay before a check, which gives a recursive removal time to finish.
    private static let delay: MonotonicTime.Duration = .milliseconds(100)
    private static let launchTimeout: MonotonicTime.Duration = .seconds(15)

    /// Schedules a check and returns true if the signal is the directory change notification. Returns false for other signals.
    func handleSignal(_ signal: mesh_signal) -> Bool {
        guard signal.number == notice.signal else { return false }
        checkAt = MonotonicTime.current() + RuntimeDirectoryRecovery.delay
        return true
    }

    /// Returns whether the deadline for launchers to recreate their directories has passed. Clears a passed deadline, so true is
    /// returned only once.
    func consumeLauncherRestartDeadline(at now: MonotonicTime) -> Bool {
        guard let due = restartAt, due <= now else { return false }
        restartAt = nil
        return true
    }

    /// Recreates the lock and the socket if a check is due and they are missing.
    ///
    /// - Returns: false if another runner has taken over.
    func recreateMissingLockAndSocket(
        clients: RunnerClientRegistry, leases: LeaseEnforcer, at now: MonotonicTime
    ) -> Bool {
        guard let due = checkAt, due <= now else { return true }
        let paths: MeshPaths = launch.files.paths
        checkAt = nil
        notice.stopWatchingAll()
        notice.watchDirectory(at: paths.runnerDirectory, for: .deleted)
        if launch.holdsLock, access(paths.runnerSocket, F_OK) == 0 { return true }
        do throws(RunnerFailure) {
            if !launch.holdsLock {
                try makePrivateDirectory(paths.runtime)
                try makePrivateDirectory(paths.runnerDirectory)
                guard let lock = try RunnerProgram.acquireLock(paths) else {
                    log("\(paths.runnerDirectory) was removed, and another runner has taken over")
                    return false
                }
                RuntimeDirectoryRecovery.replaceDescriptor(launch.lock, by: lock)
            }
            let socket: Int32 = try RunnerSocket.listen(at: paths.runnerSocket)
            clients.replaceListeningSocket(with: socket)
            leases.recreateLeaseFiles()
            leases.servedLaunches.recreateMarkers()
            log("files in \(paths.runnerDirectory) were removed and have been recreated")
            (checkAt, restartAt) = (now, now + RuntimeDirectoryRecovery.launchTimeout)
        } catch {
            log("\(error)")
            checkAt = now + .seconds(5)
        }
        return true
    }

    static func replaceDescriptor(_ descriptor: Int32, by new: Int32) {
        dup2(new, descriptor)
        _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
        close(new)
    }
}

extension LauncherSpawner {
    /// Whether the runner's lock descriptor still refers to the file at the lock's path.
    var holdsLock: Bool { FileBytes.isSameFile(lock, as: files.paths.runnerLock) }
}
