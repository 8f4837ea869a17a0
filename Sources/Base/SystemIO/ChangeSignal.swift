// Wakes a loop when files or directories may have changed, by inotify(7). The loop then looks for itself what has.

import Glibc

package final class ChangeSignal {
    private static let events = UInt32(
        IN_ATTRIB | IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_CREATE | IN_DELETE | IN_ONLYDIR)

    /// Has input after a change, until `clear`.
    package let descriptor: Int32

    /// Nil where the user has no inotify instance left.
    package init?() {
        descriptor = inotify_init1(O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// Watches the entries of each directory. For a file, and for a missing path, the nearest directory above it is watched, so
    /// call this again after each change, before the paths are read.
    ///
    /// - Returns: false if the kernel won't report all of them.
    package func watch(_ paths: [String]) -> Bool {
        paths.allSatisfy { path in
            var directory: Substring = path[...]
            while inotify_add_watch(descriptor, String(directory), ChangeSignal.events) < 0 {
                guard errno == ENOENT || errno == ENOTDIR, let slash = directory.lastIndex(of: "/") else {
                    return false
                }
                directory = directory[..<slash]
            }
            return true
        }
    }

    /// Discards the events so far, or most of them if they keep coming.
    package func clear() {
        withUnsafeTemporaryAllocation(byteCount: 16 << 10, alignment: 8) { buffer in
            for _ in 0..<64 where read(descriptor, buffer.baseAddress, buffer.count) <= 0 { return }
        }
    }
}
