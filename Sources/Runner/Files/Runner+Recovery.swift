// Makes the runner's socket and lock again after the runtime directory was cleaned.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct RuntimeRecovery {
    var notice = DirectoryNotice(signal: SIGIO)
    /// When the runner looks at its own files.
    var checkAt: MonotonicTime? = MonotonicTime(nanoseconds: 0)
    /// When launches that haven't made their directories again are restarted.
    var restartAt: MonotonicTime?

    var next: MonotonicTime? { MonotonicTime?.earlier(checkAt, restartAt) }

    /// The removal of a whole tree has time to finish.
    static let delay: MonotonicTime.Duration = .milliseconds(100)
    static let launchTimeout: MonotonicTime.Duration = .seconds(15)
}

extension Runner {
    /// - Returns: false if another runner has taken this one's place.
    func recoverRuntime(at now: MonotonicTime) -> Bool {
        if let due = recovery.restartAt, due <= now { restartHiddenLaunches(at: now) }
        guard let due = recovery.checkAt, due <= now else { return true }
        let paths: MeshPaths = files.paths
        recovery.checkAt = nil
        recovery.notice.removeAll()
        recovery.notice.watch(paths.runnerDirectory, for: .deleted)
        if launch.holdsLock, access(paths.runnerSocket, F_OK) == 0 { return true }
        do throws(RunnerFailure) {
            if !launch.holdsLock {
                try makeOwnDirectory(paths.runtime)
                try makeOwnDirectory(paths.runnerDirectory)
                guard let lock = try RunnerProgram.lock(paths) else {
                    log("\(paths.runnerDirectory) was removed, and another runner has taken over")
                    return false
                }
                Runner.replace(launch.lock, by: lock)
            }
            let socket: Int32 = try RunnerSocket.listen(at: paths.runnerSocket)
            unwatch(listener, listenerToken)
            Runner.replace(listener, by: socket)
            listenerToken = watch(listener, as: .listener)
            restoreLeaseFiles()
            log("files in \(paths.runnerDirectory) were removed, and are made again")
            (recovery.checkAt, recovery.restartAt) = (now, now + RuntimeRecovery.launchTimeout)
        } catch {
            log("\(error)")
            recovery.checkAt = now + .seconds(5)
        }
        return true
    }

    /// A launch of an earlier release, or one that runs as another user, can't make its directory again. Without that it gets
    /// no health checks, and isn't paused for a snapshot.
    private func restartHiddenLaunches(at now: MonotonicTime) {
        recovery.restartAt = nil
        for entry in supervisor.kept.values where entry.spec.restart == .always && !entry.spec.schedule.isSet
        {
            guard let process = entry.phase.process, supervisor.lasting.contains(process) else { continue }
            instances.forget(process)
            if instances.orders(of: process) == nil {
                restart(entry.slot, because: "its directory in \(files.paths.runtime) was removed", at: now)
            }
        }
    }

    private static func replace(_ descriptor: Int32, by new: Int32) {
        dup2(new, descriptor)
        _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
        close(new)
    }
}

extension Launch {
    /// Whether the runner's lock is still the file at its path.
    var holdsLock: Bool { FileBytes.isSameFile(lock, as: files.paths.runnerLock) }
}
