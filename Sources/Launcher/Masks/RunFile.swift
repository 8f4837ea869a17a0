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
        let isOwn: Bool = RunFile.workloadHasDescriptor { line in
            line.hasPrefix("lock:") && line.split(separator: " ").contains { $0.hasSuffix(ending) }
        }
        return isOwn ? .workload : .other
    }

    /// Whether the file is open for writing, although the workload has no descriptor of it. Call this in init.
    func hasOtherWriter(_ name: [CChar], in directory: Int32) -> Bool {
        guard isRegular,
            case let file = openat(directory, name, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC), file >= 0
        else { return false }
        defer { close(file) }
        // The kernel refuses a read lease on such a file. Closing the descriptor ends a granted lease.
        func hasWriter() -> Bool { fcntl(file, RunFile.setLease, F_RDLCK) < 0 && errno == EAGAIN }
        guard hasWriter(), !isOpenInWorkload else {
            return false
        }
        // The workload may have closed the file during the search, and the kernel releases it a moment later.
        usleep(10_000)
        return hasWriter()
    }

    var isOpenInWorkload: Bool { RunFile.workloadHasDescriptor { $0 == "ino:\t\(inode)" } }

    /// F_SETLEASE, which Swift's Glibc module lacks.
    private static let setLease: Int32 = 1_024

    private static func workloadHasDescriptor(withLine matches: (Substring) -> Bool) -> Bool {
        FileBytes.names(in: "/proc").contains { process in
            Int(process) != nil && Int32(process) != getpid()
                && FileBytes.names(in: "/proc/\(process)/fdinfo").contains {
                    (FileBytes.text("/proc/\(process)/fdinfo/\($0)") ?? "").split(separator: "\n").contains(
                        where: matches)
                }
        }
    }
}

/// Removes and replaces entries by way of a private name. Linux can't unlink a name on the condition that it has a certain
/// inode, so the entry is first taken in one step, and put back if it turns out to be a newer one.
struct RunStaging {
    /// A path on the file system of /run.
    private let path: [CChar]

    init(_ path: String) { self.path = SystemText(path).terminated }

    /// - Parameter confirm: sees the taken entry, with its private path. If it returns false, the entry is put back.
    /// - Returns: false if the entry stays, or if the name has another inode by now.
    func remove(
        _ name: [CChar], in directory: Int32, expecting inode: UInt64?,
        confirm: (RunFile, [CChar]) -> Bool
    ) -> Bool {
        guard RunFile(name, in: directory)?.inode == inode, renameat(directory, name, AT_FDCWD, path) == 0,
            let taken = RunFile(path, in: AT_FDCWD)
        else { return false }
        defer { unlink(path) }
        guard taken.inode == inode, confirm(taken, path) else {
            linkat(AT_FDCWD, path, directory, name, 0)
            return false
        }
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
    ///
    /// - Parameter isBeingOpened: the former entry must not leave its directory, or its open would miss `RunGate`.
    func link(
        _ name: [CChar], from source: Int32, to target: Int32, expecting inode: UInt64?,
        isBeingOpened: Bool = false,
        inspect: (RunFile, [CChar]) -> Void = { _, _ in }
    ) -> Outcome {
        if linkat(source, name, target, name, 0) == 0 { return .linked }
        guard errno == EEXIST, linkat(source, name, AT_FDCWD, path, 0) == 0 else { return .impossible }
        defer { unlink(path) }
        guard let present = RunFile(name, in: target), present.inode == inode else { return .taken }
        if isBeingOpened { return renameat(AT_FDCWD, path, target, name) == 0 ? .linked : .impossible }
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
