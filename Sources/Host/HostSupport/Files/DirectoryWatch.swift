// Collects the names that have changed in a set of directories, using inotify(7).
//
// The kernel doesn't report writes through a memory mapping or AIO until the file is closed, nor writes through a hard link in
// another directory.

import Glibc
import SystemIO

package final class DirectoryWatch {
    /// The reason why changes can't be tracked.
    package struct WatchError: Error {
        package let reason: CommandError
    }

    /// The file systems on which every change goes through this kernel.
    private static let localTypes: Set<String> = [
        "ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "zfs", "bcachefs", "tmpfs",
    ]
    private static let events = UInt32(
        IN_MODIFY | IN_ATTRIB | IN_CLOSE_WRITE | IN_MOVED_FROM | IN_MOVED_TO | IN_CREATE | IN_DELETE)
    /// The maximum number of changed names to track. Beyond that, a full scan costs little more.
    package static let namesMaximum = 100_000
    private static let bufferBytes = 64 << 10

    /// The inotify descriptor, which becomes readable when `readPendingEvents` should be called.
    package let descriptor: Int32
    private let watchesMaximum: Int
    private var nodes: [Int32: UInt64] = [:]
    /// The changed file names of each watched directory, keyed by the `node` number that was passed to `addWatch`. An empty name
    /// means the directory itself.
    private var changes: [UInt64: Set<[UInt8]>] = [:]
    private var count = 0
    private var isLost = false
    private let buffer = UnsafeMutableRawPointer.allocate(byteCount: bufferBytes, alignment: 8)

    /// The number of watches that mesh may use: half of the user's limit, because other programs need some.
    package static var watchBudget: Int {
        let limit = FileBytes.readText("/proc/sys/fs/inotify/max_user_watches")
        return (limit.flatMap { Int($0.filter(\.isNumber)) } ?? 8_192) / 2
    }

    package init(watchesMaximum: Int) throws {
        self.watchesMaximum = watchesMaximum
        descriptor = inotify_init1(O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else {
            throw WatchError(
                reason: CommandError(
                    "cannot watch the volume's directories: \(errorText(errno))",
                    fix: "raise the sysctl fs.inotify.max_user_instances"))
        }
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        buffer.deallocate()
    }

    /// Starts watching a directory.
    ///
    /// - Returns: the watch descriptor, which stays the same for as long as that directory is watched.
    package func addWatch(for directory: Int32, node: UInt64) throws -> Int32 {
        let number = inotify_add_watch(descriptor, "/proc/self/fd/\(directory)", DirectoryWatch.events)
        if number >= 0 { nodes[number] = node }
        guard number >= 0, nodes.count <= watchesMaximum else {
            throw WatchError(
                reason: CommandError(
                    "cannot watch more than \(min(nodes.count, watchesMaximum)) of the volume's directories",
                    fix: "raise the sysctl fs.inotify.max_user_watches to twice the number of directories"))
        }
        return number
    }

    /// Removes the watch with descriptor `number`, unless `addWatch` has since registered that watch under another `node` number.
    package func removeWatch(_ number: Int32, node: UInt64) {
        guard nodes[number] == node else { return }
        nodes[number] = nil
        inotify_rm_watch(descriptor, number)
    }

    /// Reads all pending events from the kernel's queue, which has a small capacity.
    package func readPendingEvents() {
        // Bound the loop, because a program may produce events faster than they are read.
        for _ in 0..<256 {
            let size = read(descriptor, buffer, DirectoryWatch.bufferBytes)
            if size < 0, errno == EINTR { continue }
            if size <= 0, errno != EAGAIN { isLost = true }
            var offset = 0
            while offset < size {
                // struct inotify_event: watch descriptor, mask, cookie and length, then the name with NUL padding.
                let event = buffer + offset
                let length = Int(event.load(fromByteOffset: 12, as: UInt32.self))
                offset += 16 + length
                if event.load(fromByteOffset: 4, as: Int32.self) & (IN_Q_OVERFLOW | IN_UNMOUNT) != 0 {
                    isLost = true
                }
                guard !isLost, let node = nodes[event.load(as: Int32.self)] else { continue }
                let used = strnlen((event + 16).assumingMemoryBound(to: CChar.self), length)
                let name = [UInt8](UnsafeRawBufferPointer(start: event + 16, count: used))
                if changes[node, default: []].insert(name).inserted { count += 1 }
                if count > DirectoryWatch.namesMaximum { isLost = true }
            }
            // If the buffer had room for another event, the queue was emptied. Later events are left for the next call.
            guard size > DirectoryWatch.bufferBytes - 512 else { return }
        }
        isLost = true
    }

    /// Returns the changes since the last call, or nil if some events were lost.
    package func takeChangedNamesByDirectory() -> [UInt64: Set<[UInt8]>]? {
        readPendingEvents()
        defer { (changes, count, isLost) = ([:], 0, false) }
        return isLost ? nil : changes
    }

    // MARK: Mounts

    /// Returns the mounts that contain `paths` or lie beneath them. inotify doesn't report new mounts, so a caller can detect one
    /// only by comparing the results of two calls. Throws if a file system doesn't report all changes.
    package static func watchableMounts(of paths: [String], in table: [MountTable.Entry]) throws
        -> [MountTable.Entry]
    {
        let mounts = table.map { (entry: $0, prefix: $0.point == "/" ? "/" : $0.point + "/") }
        var found: [MountTable.Entry] = []
        for path in paths.map({ $0 + "/" }) {
            let above = mounts.filter { path.hasPrefix($0.prefix) }
            let beneath = mounts.filter { $0.prefix.hasPrefix(path) }
            let holder = above.reversed().max { $0.prefix.count < $1.prefix.count }
            for type in [holder?.entry.type ?? "an unknown file system"] + beneath.map(\.entry.type) {
                guard !localTypes.contains(type) else { continue }
                throw WatchError(
                    reason: CommandError(
                        "cannot watch the volume's files: \(type) doesn't report all changes",
                        fix: "keep the volume on a local disk"))
            }
            found += (above + beneath).map(\.entry)
        }
        return found
    }
}
