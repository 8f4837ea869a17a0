// Wakes the site agent when the runner's state changes, or when a file changes in the order or certificate directories.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct SiteChangeWatcher {
    /// The polling interval if the kernel or the runner can't report changes.
    private static let blindMilliseconds = 250

    private(set) var pace = ReconciliationBackoff(at: MonotonicTime.millisecondsExcludingSuspend())
    private let paths: MeshPaths
    private var revisions: RunnerStateWatcher
    private let files: FileChangeWatcher? = FileChangeWatcher()
    private var seesAll = false

    init(_ paths: MeshPaths) {
        self.paths = paths
        revisions = RunnerStateWatcher(paths)
    }

    /// Starts watching `directories`. Call this before reading them, so that no change is missed.
    mutating func watch(_ directories: [String]) {
        if !revisions.isOpen { revisions = RunnerStateWatcher(paths) }
        seesAll = files?.watch(directories) == true
    }

    /// Waits up to `milliseconds` for a change, and returns whether one occurred.
    mutating func wait(milliseconds: Int) -> Bool {
        var polled = [revisions.descriptor, files?.descriptor ?? -1].map(Poll.Source.input)
        let longest: Int = seesAll && revisions.isOpen ? .max : SiteChangeWatcher.blindMilliseconds
        guard Poll.wait(for: &polled, milliseconds: max(0, min(milliseconds, longest))) == .ready else {
            return false
        }
        // Wait briefly to coalesce a burst of changes.
        usleep(50_000)
        revisions.waitForChange(milliseconds: 0)
        files?.discardPendingEvents()
        pace.resetAfterChange(at: MonotonicTime.millisecondsExcludingSuspend())
        return true
    }
}
