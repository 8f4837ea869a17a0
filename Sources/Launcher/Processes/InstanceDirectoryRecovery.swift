// Detects that the instance directory was deleted, for example by a cleanup of the runtime directory, and recreates it.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct InstanceDirectoryRecovery {
    /// The monotonic time at which `recreateIfIncomplete` should be called, in nanoseconds; nil if no check is pending.
    private(set) var next: UInt64?
    private var notice = DirectoryChangeNotifier(signal: SIGIO)
    private var hasFailed: Bool = false

    /// The delay before a check, in nanoseconds, which lets a recursive deletion finish.
    private static let delay: UInt64 = 200_000_000
    private static let retryDelay: UInt64 = 5_000_000_000

    /// Schedules a check if `signal` is a notification about the instance directory. Returns false for any other signal.
    mutating func handleSignal(_ signal: mesh_signal) -> Bool {
        guard notice.isDirectoryNotification(signal) else { return false }
        scheduleDirectoryCheck()
        return true
    }

    /// Stops watching and ignores the notification signal. A pending notification could otherwise kill the launcher with the
    /// wrong signal when the launcher re-raises the signal that ended the program.
    mutating func stopWatching() {
        notice.stopWatchingAll()
        signal(notice.signal, SIG_IGN)
    }

    mutating func scheduleDirectoryCheck() {
        next = next ?? MonotonicTime.current().nanoseconds &+ InstanceDirectoryRecovery.delay
    }

    /// Watches the directory, and recreates it if it is incomplete.
    ///
    /// - Returns: the new directory, if it was recreated.
    mutating func recreateIfIncomplete(_ directory: InstanceDirectory, _ plan: LaunchPlan)
        -> InstanceDirectory?
    {
        next = nil
        // Don't retry after a failure if root launched the workload for another user. That user's permission to use the
        // workload's name is also gone from the host's node process. For a managed service with `restart: always`, the runner
        // notices the missing directory, and restarts the launch instead.
        guard !hasFailed || !plan.isForOtherUser else { return nil }
        notice.stopWatchingAll()
        notice.watchDirectory(at: directory.path, for: .deleted)
        guard !directory.isComplete else { return nil }
        do throws(LaunchFailure) {
            try LaunchPreparation.makeDirectories(plan.paths, plan.account)
            _ = try? SystemWideNode.switchToSystemOrUserNode(userPaths: plan.paths, account: plan.account)
            let renewed: InstanceDirectory = try directory.deleteAndRecreate(plan)
            notice.watchDirectory(at: renewed.path, for: .deleted)
            hasFailed = false
            return renewed
        } catch {
            next = MonotonicTime.current().nanoseconds &+ InstanceDirectoryRecovery.retryDelay
            if !hasFailed {
                StandardStreams.printError(
                    "\(directory.path) was removed and cannot be recreated: \(error.what); "
                        + "mesh commands will not find this workload until it is restarted")
            }
            hasFailed = true
            return nil
        }
    }
}
