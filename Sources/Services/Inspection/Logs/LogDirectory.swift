// A directory that holds a workload's log: `logs/NAMESPACE/NAME/0`, `1`, …, with one for each concurrently running instance.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct LogDirectory {
    let path: String
    /// The workload's name, as `namespace/name`.
    package let workload: String

    /// The program's name, if the workload has several.
    package var program: String? {
        let name = path[(path.lastIndex(of: "/").map(path.index(after:)) ?? path.startIndex)...]
        return name.firstIndex(of: ".").map { String(name[name.index(after: $0)...]) }
    }

    /// Returns all of this user's log directories. For root, this includes the directories of workloads that root's launcher ran
    /// as other users.
    package static func all(in paths: MeshPaths) -> [LogDirectory] {
        var states = [paths.state]
        if geteuid() == 0 {
            states += FileBytes.entryNames(inDirectory: paths.state + "/user").map {
                "\(paths.state)/user/\($0)"
            }
        }
        return states.flatMap { state -> [LogDirectory] in
            let root = state + "/logs"
            return FileBytes.entryNames(inDirectory: root).flatMap { namespace in
                FileBytes.entryNames(inDirectory: "\(root)/\(namespace)").flatMap { name in
                    FileBytes.entryNames(inDirectory: "\(root)/\(namespace)/\(name)").map { number in
                        LogDirectory(
                            path: "\(root)/\(namespace)/\(name)/\(number)", workload: "\(namespace)/\(name)")
                    }
                }
            }
        }
    }

    /// Whether a launcher is currently writing to the directory.
    var isBeingWritten: Bool { writer != nil }

    /// The launcher that writes to the directory.
    var writer: pid_t? {
        let lock = open(path + "/" + MeshPaths.outputLockName, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        guard lock >= 0 else { return nil }
        defer { close(lock) }
        // Find the lock's holder with F_GETLK, without taking the lock.
        var asked = flock()
        asked.l_type = Int16(F_RDLCK)
        asked.l_whence = Int16(SEEK_SET)
        return fcntl(lock, F_GETLK, &asked) == 0 && asked.l_type != Int16(F_UNLCK) ? asked.l_pid : nil
    }

    /// Opens the directory's files for reading, oldest first. A concurrent rename doesn't duplicate a file. The search stops at
    /// the first missing name, so files may be missed while the log is being rotated.
    func openLogFiles() -> [OpenLogFile] {
        var files: [OpenLogFile] = []
        var number = 0
        while case let name = path + "/" + MeshPaths.outputName + (number == 0 ? "" : ".\(number)"),
            let file = OpenLogFile(name)
        {
            if !files.contains(where: { $0.identity == file.identity }) { files.append(file) }
            number += 1
        }
        return files.reversed()
    }
}

/// A log file, open for as long as this object lives.
final class OpenLogFile {
    let descriptor: Int32
    let identity: FileIdentity
    /// The modification time, in seconds since 1970.
    let modified: Int

    init?(_ path: String) {
        // Accept only a regular file, because another user's directory may contain a symlink or a FIFO instead.
        descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
        var status = stat()
        guard let identity = FileIdentity(descriptor: descriptor), fstat(descriptor, &status) == 0,
            status.st_mode & S_IFMT == S_IFREG
        else {
            if descriptor >= 0 { close(descriptor) }
            return nil
        }
        self.identity = identity
        modified = Int(status.st_mtim.tv_sec)
    }

    deinit { close(descriptor) }
}
