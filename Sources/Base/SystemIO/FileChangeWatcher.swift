// Wakes an event loop through inotify(7) when files or directories may have changed. The loop must find out itself what changed.

import Glibc

package final class FileChangeWatcher {
    private static let events = UInt32(
        IN_ATTRIB | IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_CREATE | IN_DELETE | IN_ONLYDIR)

    /// The inotify descriptor, which is readable from a change until `discardPendingEvents` is called.
    package let descriptor: Int32

    /// Returns nil if no inotify instance can be created, as when the user's limit is reached.
    package init?() {
        descriptor = inotify_init1(O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// Watches the entries of each directory. For a file or a missing path, the nearest directory above it is watched instead.
    /// Call this again after each change, before reading the paths, because a missing directory may have appeared.
    ///
    /// - Returns: false if a path couldn't be watched, in which case the remaining paths are skipped.
    package func watch(_ paths: [String]) -> Bool {
        paths.allSatisfy { path in
            var directory: Substring = path[...]
            while inotify_add_watch(descriptor, String(directory), FileChangeWatcher.events) < 0 {
                guard errno == ENOENT || errno == ENOTDIR, let slash = directory.lastIndex(of: "/") else {
                    return false
                }
                directory = directory[..<slash]
            }
            return true
        }
    }

    /// Discards the pending events. The number of reads is bounded, so some may remain if events keep arriving.
    package func discardPendingEvents() {
        withUnsafeTemporaryAllocation(byteCount: 16 << 10, alignment: 8) { buffer in
            for _ in 0..<64 where read(descriptor, buffer.baseAddress, buffer.count) <= 0 { return }
        }
    }
}
