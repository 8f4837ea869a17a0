// Finds the files that a volume's programs have open for writing. The search is needed because no file system event reports an
// asynchronous (AIO) write until the file is closed.

import Glibc
import HostSupport

enum OpenFiles {
    /// Returns the inodes that `processes` have open for writing. Returns nil if their open files can't be read, or if the kernel
    /// doesn't report the inodes, as before Linux 5.14.
    ///
    /// - Parameter mounts: the ids of the mounts to consider, or nil for all.
    static func inodesOpenForWriting(by processes: [pid_t], onMounts mounts: Set<UInt64>? = nil) -> Set<
        UInt64
    >? {
        var inodes: Set<UInt64> = []
        var buffer = [CChar](repeating: 0, count: 256)
        for process in processes {
            // Use `fdinfo`, which is readable with ptrace access. `fd` belongs to the program's user, which may be a subordinate id.
            let directory = open("/proc/\(process)/fdinfo", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
            guard directory >= 0 else {
                if errno == ENOENT || errno == ESRCH || hasExited(process) { continue }
                return nil
            }
            defer { close(directory) }
            guard let names = try? SnapshotScan.names(in: directory) else { return nil }
            for name in names {
                let file = openat(directory, name.nulTerminated, O_RDONLY | O_CLOEXEC)
                let count = file < 0 ? -1 : read(file, &buffer, buffer.count - 1)
                let code = errno
                if file >= 0 { close(file) }
                guard count > 0 else {
                    if code == ENOENT || code == ESRCH || hasExited(process) { continue }
                    return nil
                }
                buffer[count] = 0
                guard let flags = number(after: "\nflags:", radix: 8, in: buffer),
                    let inode = number(after: "\nino:", radix: 10, in: buffer)
                else { return nil }
                if let mounts, number(after: "\nmnt_id:", radix: 10, in: buffer).map(mounts.contains) == false
                {
                    continue
                }
                if flags & UInt64(O_WRONLY | O_RDWR) != 0 { inodes.insert(inode) }
            }
        }
        return inodes
    }

    private static func hasExited(_ process: pid_t) -> Bool {
        VolumeWriterProcesses.threads(of: process).allSatisfy {
            "ZX".contains(VolumeWriterProcesses.stateLetter(ofThread: $0) ?? "X")
        }
    }

    private static func number(after label: String, radix: Int32, in text: [CChar]) -> UInt64? {
        text.withUnsafeBufferPointer { text in
            guard let start = text.baseAddress, let found = strstr(start, label) else { return nil }
            return UInt64(strtoull(found + label.utf8.count, nil, radix))
        }
    }
}
