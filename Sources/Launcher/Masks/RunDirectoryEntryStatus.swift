// The file status of an entry in /run, and operations that delete or replace an entry while guarding against concurrent changes
// by other processes.

import CLinuxShims
import Glibc
import SystemIO

/// Nanoseconds since 1970.
package typealias FileTime = Int128

struct RunDirectoryEntryStatus {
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
    var modified: FileTime { RunDirectoryEntryStatus.nanosecondsSinceEpoch(status.st_mtim) }
    var changed: FileTime { RunDirectoryEntryStatus.nanosecondsSinceEpoch(status.st_ctim) }

    private static func nanosecondsSinceEpoch(_ time: timespec) -> FileTime {
        FileTime(time.tv_sec) * 1_000_000_000 + FileTime(time.tv_nsec)
    }

    enum FileLockOwner { case nobody, workload, other }

    /// Returns who holds a lock on this file. Must be called in the init process, because its /proc lists the workload's processes.
    func lockHolder(_ name: [CChar], in directory: Int32) -> FileLockOwner {
        guard isRegular, mesh_is_entry_locked(directory, name) != 0 else { return .nobody }
        // Search the workload's fdinfo files, because /proc/locks omits a lock whose creator has exited, as after `flock 9` in a
        // script.
        let ending: String = ":\(inode)"
        let isOwn: Bool = RunDirectoryEntryStatus.anyWorkloadFDInfoLine { line in
            line.hasPrefix("lock:") && line.split(separator: " ").contains { $0.hasSuffix(ending) }
        }
        return isOwn ? .workload : .other
    }

    /// Returns whether a process outside the workload has the file open for writing, while no workload process has it open. Must
    /// be called in the init process.
    func hasOtherWriter(_ name: [CChar], in directory: Int32) -> Bool {
        guard isRegular,
            case let file = openat(directory, name, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC), file >= 0
        else { return false }
        defer { close(file) }
        // The kernel refuses a read lease on a file that is open for writing. Closing the descriptor releases a granted lease.
        func hasWriter() -> Bool {
            fcntl(file, RunDirectoryEntryStatus.setLease, F_RDLCK) < 0 && errno == EAGAIN
        }
        guard hasWriter(), !isOpenInWorkload else {
            return false
        }
        // Wait and check again, because the workload may have closed the file during the search, and the kernel releases it a
        // moment later.
        usleep(10_000)
        return hasWriter()
    }

    var isOpenInWorkload: Bool { RunDirectoryEntryStatus.anyWorkloadFDInfoLine { $0 == "ino:\t\(inode)" } }

    /// F_SETLEASE, which Swift's Glibc module lacks.
    private static let setLease: Int32 = 1_024

    private static func anyWorkloadFDInfoLine(matches: (Substring) -> Bool) -> Bool {
        FileBytes.entryNames(inDirectory: "/proc").contains { process in
            Int(process) != nil && Int32(process) != getpid()
                && FileBytes.entryNames(inDirectory: "/proc/\(process)/fdinfo").contains {
                    (FileBytes.readText("/proc/\(process)/fdinfo/\($0)") ?? "").split(separator: "\n")
                        .contains(
                            where: matches)
                }
        }
    }
}

/// Deletes and replaces directory entries by way of a private staging path. Linux can't unlink a name only if it has a given
/// inode, so the entry is atomically moved away first, and restored if it turns out to be a newer file.
struct AtomicDirectoryEntryEditor {
    /// The private path at which an entry is kept while it is deleted or replaced. The path is on the same file system as /run.
    private let path: [CChar]

    init(_ path: String) { self.path = OSString(path).cString }

    /// Deletes `name` if it still has the expected inode.
    ///
    /// - Parameter confirm: called with the moved entry and its staging path. If it returns false, the entry is restored.
    /// - Returns: whether the entry was deleted.
    func removeIfInodeMatches(
        _ name: [CChar], in directory: Int32, expecting inode: UInt64?,
        confirm: (RunDirectoryEntryStatus, [CChar]) -> Bool
    ) -> Bool {
        guard RunDirectoryEntryStatus(name, in: directory)?.inode == inode,
            renameat(directory, name, AT_FDCWD, path) == 0,
            let taken = RunDirectoryEntryStatus(path, in: AT_FDCWD)
        else { return false }
        defer { unlink(path) }
        guard taken.inode == inode, confirm(taken, path) else {
            linkat(AT_FDCWD, path, directory, name, 0)
            return false
        }
        return true
    }

    enum HardLinkResult {
        case linked
        /// Nothing was linked, because the entry to be replaced has an unexpected inode or has just disappeared.
        case taken
        /// The entry can't be linked, for example because it is a directory or a mount point.
        case impossible
    }

    /// Hard-links the entry `name` from the directory `source` into the directory `target`. An existing entry in `target` is
    /// replaced only if it has the expected inode.
    ///
    /// - Parameter isBeingOpened: whether a process is opening the existing entry. If so, the entry isn't moved to the staging
    ///   path, because an open at that path would bypass `RunDirectoryOpenInterceptor`.
    func hardLinkEntry(
        _ name: [CChar], from source: Int32, to target: Int32, expecting inode: UInt64?,
        isBeingOpened: Bool = false,
        inspect: (RunDirectoryEntryStatus, [CChar]) -> Void = { _, _ in }
    ) -> HardLinkResult {
        if linkat(source, name, target, name, 0) == 0 { return .linked }
        guard errno == EEXIST, linkat(source, name, AT_FDCWD, path, 0) == 0 else { return .impossible }
        defer { unlink(path) }
        guard let present = RunDirectoryEntryStatus(name, in: target), present.inode == inode else {
            return .taken
        }
        if isBeingOpened { return renameat(AT_FDCWD, path, target, name) == 0 ? .linked : .impossible }
        guard !present.isDirectory, mesh_exchange_entries(AT_FDCWD, path, target, name) == 0,
            let taken = RunDirectoryEntryStatus(path, in: AT_FDCWD)
        else { return .impossible }
        guard taken.inode == inode else {
            _ = mesh_exchange_entries(AT_FDCWD, path, target, name)
            return .taken
        }
        inspect(taken, path)
        return .linked
    }
}
