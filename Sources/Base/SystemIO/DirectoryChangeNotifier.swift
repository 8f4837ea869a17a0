// Sends this process a signal when directory entries change, using F_NOTIFY of fcntl(2).
//
// `FileChangeWatcher` does the same with inotify, but a user has only 128 inotify instances by default. So processes that run once per
// workload use this type instead.

import CLinuxShims
import Glibc

package struct DirectoryChangeNotifier {
    package struct Events: OptionSet, Sendable {
        package let rawValue: Int32

        package init(rawValue: Int32) { self.rawValue = rawValue }

        package static let modified = Events(rawValue: Int32(MESH_ENTRY_MODIFIED))
        package static let created = Events(rawValue: Int32(MESH_ENTRY_CREATED))
        package static let deleted = Events(rawValue: Int32(MESH_ENTRY_DELETED))
        /// Without this option each directory reports only its first change.
        package static let repeatedly = Events(rawValue: Int32(MESH_ENTRY_REPEATEDLY))
    }

    /// The signal that reports changes. The process must block it, and read it from a descriptor.
    package let signal: Int32
    /// Whether the kernel supports F_NOTIFY. True until an attempt shows otherwise.
    package private(set) var isSupported: Bool = true
    private var directories: [Int32] = []

    package init(signal: Int32) { self.signal = signal }

    /// Returns whether `received` is this notifier's signal and came from the kernel, rather than from kill(2).
    package func isDirectoryNotification(_ received: mesh_signal) -> Bool {
        received.number == signal && received.code > 0
    }

    /// Starts watching a directory, unless it is missing or unreadable. Call this before reading the directory's entries.
    package mutating func watchDirectory(at path: String, for events: Events) {
        let directory: Int32 = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard directory >= 0 else { return }
        directories.append(directory)
        if mesh_notify_of_entries(directory, events.rawValue, signal) < 0, errno == EINVAL {
            isSupported = false
        }
    }

    package mutating func stopWatchingAll() {
        for directory in directories { close(directory) }
        directories = []
    }
}
