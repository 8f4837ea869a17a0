// The progress of a long restore. Neither tar nor every restic reports one, so it is the room that the disk has lost.

import HostSupport
import Primitives
import SystemIO

package final class RestoreProgress {
    private let directory: String
    private var free: Int
    private var progress = TransferProgress("restored", at: MonotonicTime.awakeMilliseconds())

    package init(into directory: String, expecting bytes: Int? = nil) {
        self.directory = directory
        free = DiskSpace.room(at: directory) ?? 0
        progress.expected = bytes
    }

    /// Sends a notice where one is due.
    package func report() {
        let now: Int = min(free, DiskSpace.room(at: directory) ?? free)
        if now < free, let line = progress.add(free - now, at: MonotonicTime.awakeMilliseconds()) {
            Notices.send(line)
        }
        free = now
    }
}
