// Notices that the instance's directory was removed, as when someone cleans the runtime directory.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct DirectoryRecovery {
    /// When the launcher has to look at its directory, in nanoseconds.
    private(set) var next: UInt64?
    private var notice = DirectoryNotice(signal: SIGIO)
    private var hasFailed: Bool = false

    /// The removal of a whole tree has time to finish.
    private static let delay: UInt64 = 200_000_000
    private static let retryDelay: UInt64 = 5_000_000_000

    /// - Returns: false for a signal that isn't about the directory.
    mutating func take(_ signal: mesh_signal) -> Bool {
        guard notice.matches(signal) else { return false }
        schedule()
        return true
    }

    /// A notice that stayed pending would end the launcher in place of its program's signal.
    mutating func stop() {
        notice.removeAll()
        signal(notice.signal, SIG_IGN)
    }

    mutating func schedule() { next = next ?? MonotonicTime.current().nanoseconds &+ DirectoryRecovery.delay }

    /// Watches the directory, and makes it again if it is incomplete.
    ///
    /// - Returns: the new directory, if one was made.
    mutating func check(_ directory: InstanceDirectory, _ plan: LaunchPlan) -> InstanceDirectory? {
        next = nil
        // The node has lost this launch's right to its name too. A missing directory makes the runner restart the launch.
        guard !hasFailed || !plan.isForOtherUser else { return nil }
        notice.removeAll()
        notice.watch(directory.path, for: .deleted)
        guard !directory.isComplete else { return nil }
        do throws(LaunchFailure) {
            try LaunchPreparation.makeDirectories(plan.paths, plan.account)
            _ = try? SystemNode.meet(plan.paths, plan.account)
            let renewed: InstanceDirectory = try directory.renewed(plan)
            notice.watch(renewed.path, for: .deleted)
            hasFailed = false
            return renewed
        } catch {
            next = MonotonicTime.current().nanoseconds &+ DirectoryRecovery.retryDelay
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
