// Estimates the progress of a long restore from the decrease in free disk space, because tar and some restic versions report none.

import HostSupport
import Primitives
import SystemIO

package final class RestoreProgress {
    private let directory: String
    private var free: Int
    private var progress = TransferProgress(
        "restored so far", at: MonotonicTime.millisecondsExcludingSuspend())

    package init(into directory: String, expecting bytes: Int? = nil) {
        self.directory = directory
        free = DiskSpace.availableBytes(at: directory) ?? 0
        progress.expected = bytes
    }

    /// Samples the free disk space, and sends a progress notice if one is due.
    package func reportProgressIfDue() {
        let now: Int = min(free, DiskSpace.availableBytes(at: directory) ?? free)
        if now < free,
            let line = progress.addBytesAndFormatProgressIfDue(
                free - now, at: MonotonicTime.millisecondsExcludingSuspend())
        {
            UserNotices.send(line)
        }
        free = now
    }
}
