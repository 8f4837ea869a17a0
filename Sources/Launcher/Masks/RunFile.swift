// The status of an entry of /run, and the operations on it that never lose another process's newer entry.

import CLinuxShims
import Glibc
import SystemIO

/// Nanoseconds since 1970.
package typealias FileTime = Int128

struct RunFile {
    private let status: stat

    init?(_ descriptor: Int32) {
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { return nil }
        self.status = status
    }

    init?(_ name: [CChar], in directory: Int32) {
        var status = stat()
        guard fstatat(directory, name, &status, AT_SYMLINK_NOFOLLOW) == 0 else { return nil }
        self.status = status
    }

    var inode: UInt64 { UInt64(status.st_ino) }
    var mode: mode_t { status.st_mode }
    var linkCount: Int { Int(status.st_nlink) }
    var isEmpty: Bool { status.st_size == 0 }
    var isDirectory: Bool { mode & S_IFMT == S_IFDIR }
    var isRegular: Bool { mode & S_IFMT == S_IFREG }
    var isLink: Bool { mode & S_IFMT == S_IFLNK }
    var modified: FileTime { RunFile.time(status.st_mtim) }
    var changed: FileTime { RunFile.time(status.st_ctim) }

    private static func time(_ time: timespec) -> FileTime {
        FileTime(time.tv_sec) * 1_000_000_000 + FileTime(time.tv_nsec)
    }

    enum LockHolder { case nobody, workload, other }

    /// Call this in init, whose /proc shows the workload's processes.
    func lockHolder(_ name: [CChar], in directory: Int32) -> LockHolder {
        guard isRegular, mesh_is_entry_locked(directory, name) != 0 else { return .nobody }
        // /proc/locks omits a lock whose first process has exited, as `flock 9` in a script does.
        let ending: String = ":\(inode)"
        for process in FileBytes.names(in: "/proc") where Int(process) != nil {
            for descriptor in FileBytes.names(in: "/proc/\(process)/fdinfo") {
                let text: String = FileBytes.text("/proc/\(process)/fdinfo/\(descriptor)") ?? ""
                let locks: [Substring] = text.split(separator: "\n").filter { $0.hasPrefix("lock:") }
                if locks.contains(where: { $0.split(separator: " ").contains { $0.hasSuffix(ending) } }) {
                    return .workload
                }
            }
        }
        return .other
    }
}

/// Removes and replaces entries by way of a private name. Linux can't unlink a name on the condition that it has a certain
/// inode, so the entry is first taken in one step, and put back if it turns out to be a newer one.
struct RunStaging {
    /// A path on the file system of /run.
    private let path: [CChar]

    init(_ path: String) { self.path = SystemText(path).terminated }

    /// - Parameter inspect: sees the former entry before it is deleted, with its private path.
    /// - Returns: false if the name has another inode by now.
    func remove(
        _ name: [CChar], in directory: Int32, expecting inode: UInt64?,
        inspect: (RunFile, [CChar]) -> Void = { _, _ in }
    ) -> Bool {
        guard RunFile(name, in: directory)?.inode == inode, renameat(directory, name, AT_FDCWD, path) == 0,
            let taken = RunFile(path, in: AT_FDCWD)
        else { return false }
        defer { unlink(path) }
        guard taken.inode == inode else {
            linkat(AT_FDCWD, path, directory, name, 0)
            return false
        }
        inspect(taken, path)
        return true
    }

    enum Outcome {
        case linked
        /// The name has another inode than the expected one, and keeps it.
        case taken
        /// The entry can't be linked, for example because it is a directory or a mount point.
        case impossible
    }

    /// Gives `target` a hard link to the entry of `source`, in place of the entry with the expected inode, or of none.
    func link(
        _ name: [CChar], from source: Int32, to target: Int32, expecting inode: UInt64?,
        inspect: (RunFile, [CChar]) -> Void = { _, _ in }
    ) -> Outcome {
        if linkat(source, name, target, name, 0) == 0 { return .linked }
        guard errno == EEXIST, linkat(source, name, AT_FDCWD, path, 0) == 0 else { return .impossible }
        defer { unlink(path) }
        guard let present = RunFile(name, in: target), present.inode == inode else { return .taken }
        guard !present.isDirectory, mesh_exchange_entries(AT_FDCWD, path, target, name) == 0,
            let taken = RunFile(path, in: AT_FDCWD)
        else { return .impossible }
        guard taken.inode == inode else {
            _ = mesh_exchange_entries(AT_FDCWD, path, target, name)
            return .taken
        }
        inspect(taken, path)
        return .linked
    }
}
