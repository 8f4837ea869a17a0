// Reads files into an archive, and writes them out again.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

extension FileArchive {
    /// The name of the file with an exported project's variables. The file is skipped when a directory is archived, so that
    /// applying an export yields the same archive.
    package static let exportedVariablesName = "mesh-applied.env"

    /// Returns the reason why `directory` can't be archived, or nil if it can be archived or doesn't exist. Reads no file contents.
    package static func archivingProblem(in directory: String) -> String? {
        guard FileStatus(directory) != nil else { return nil }
        do { _ = try listRecursivelyWithinLimits(directory) } catch { return error.what }
        return nil
    }

    package init(directory: String) throws(CommandError) {
        self.init(
            try FileArchive.listRecursivelyWithinLimits(directory).map {
                (path, status) throws(CommandError) in
                try Entry(at: "\(directory)/\(path)", as: path, status)
            })
    }

    /// Lists the directory recursively. Throws as soon as a count or size limit is exceeded, so that huge directories fail fast.
    private static func listRecursivelyWithinLimits(_ top: String) throws(CommandError) -> [(
        path: String, status: stat
    )] {
        func archivingError(_ reason: String) -> CommandError { CommandError(reason, fix: "see mesh plan") }
        guard access(top, R_OK | X_OK) == 0 else { throw archivingError("it can't be read") }
        var (found, open, bytes): ([(String, stat)], [String], Int) = ([], [""], 0)
        while let parent = open.popLast() {
            for name in FileBytes.entryNames(inDirectory: "\(top)/\(parent)")
            where name != exportedVariablesName {
                let path: String = parent + name
                var status = stat()
                let isThere: Bool = lstat("\(top)/\(path)", &status) == 0
                let type: mode_t = status.st_mode & S_IFMT
                guard isThere,
                    type == S_IFLNK || access("\(top)/\(path)", type == S_IFDIR ? R_OK | X_OK : R_OK) == 0
                else {
                    throw archivingError("\(path) in it can't be read")
                }
                guard [S_IFREG, S_IFDIR, S_IFLNK].contains(type) else {
                    throw archivingError("\(path) in it is a socket, a pipe or a device")
                }
                if type == S_IFDIR { open.append(path + "/") }
                if type == S_IFREG { bytes += Int(status.st_size) }
                found.append((path, status))
                guard found.count <= Limits.projectFilesMaximum else {
                    throw archivingError("it has more than \(Limits.projectFilesMaximum) files")
                }
                guard bytes <= Limits.projectBytesMaximum else {
                    throw archivingError("it has more than \(Limits.projectBytesMaximum >> 20) MiB")
                }
            }
        }
        return found
    }

    /// Writes `entries` into an existing directory. If two have the same path, the first wins, except that a link loses to a file
    /// or directory. Links are created last, so that nothing is written through a link.
    ///
    /// - Parameter keepsModes: whether to preserve the write permissions of the group and of others.
    package static func extract(
        _ entries: [Entry], into top: String, keepsSharedWritePermissions keepsModes: Bool = false
    )
        throws(FileError)
    {
        let mask: mode_t = umask(0o022)
        defer { umask(mask) }
        // Compare paths as bytes, because `String` treats names that differ only in Unicode normalization as equal.
        var written: Set<[UInt8]> = []
        var links: [Entry] = []
        for entry in entries {
            let path: String = "\(top)/\(entry.path)"
            try Directory.createWithParents(Directory.parent(of: path), mode: 0o755, parentMode: 0o755)
            guard entry.kind != .link else {
                links.append(entry)
                continue
            }
            guard written.insert(Array(entry.path.utf8)).inserted else { continue }
            if entry.kind == .directory {
                try Directory.createWithParents(path, mode: entry.mode | 0o700, parentMode: 0o755)
            } else {
                try FileBytes.create(path, with: entry.content, isDurable: false, mode: entry.mode)
            }
            if keepsModes { chmod(path, entry.mode | (entry.kind == .directory ? 0o700 : 0)) }
            // Set the owner only as root, because other users can't change a file's owner.
            if entry.user != 0 || entry.group != 0, geteuid() == 0 { lchown(path, entry.user, entry.group) }
        }
        for link in links {
            let path: String = "\(top)/\(link.path)"
            guard symlink(link.content.nulTerminated, path) == 0 || errno == EEXIST else {
                throw FileError(path, call: "symlink")
            }
        }
    }
}

extension FileArchive.Entry {
    /// Reads a regular file, following symbolic links. Returns nil for any other file type.
    package init?(file location: String, as path: String) throws(CommandError) {
        var status = stat()
        guard stat(location, &status) == 0, status.st_mode & S_IFMT == S_IFREG else { return nil }
        try self.init(at: location, as: path, status)
    }

    /// Reads a file, directory or symbolic link. Returns nil for any other file type.
    ///
    /// - Parameter isExact: whether to preserve the owner and all permissions, as needed for the initial files of a writable bind
    ///   mount.
    package init?(at location: String, as path: String, followsLink: Bool, isExact: Bool = false)
        throws(CommandError)
    {
        var status = stat()
        guard (followsLink ? stat(location, &status) : lstat(location, &status)) == 0,
            [S_IFREG, S_IFDIR, S_IFLNK].contains(status.st_mode & S_IFMT)
        else { return nil }
        try self.init(at: location, as: path, status)
        (user, group) = isExact ? (status.st_uid, status.st_gid) : (0, 0)
        if isExact { mode = status.st_mode & 0o777 }
    }

    fileprivate init(at location: String, as path: String, _ status: stat) throws(CommandError) {
        // Drop the write permissions of group and others. These permissions vary with each checkout's umask, and the archived
        // files are normally only read.
        self.init(path: path, kind: .directory, mode: status.st_mode & 0o755)
        switch status.st_mode & S_IFMT {
        case S_IFLNK:
            var target = [CChar](repeating: 0, count: Int(PATH_MAX))
            let count: Int = readlink(location, &target, target.count)
            (kind, content) = (.link, target.prefix(max(0, count)).map { UInt8(truncatingIfNeeded: $0) })
        case S_IFREG:
            (kind, content) = (.file, try FileContent.read(location, atMost: Limits.projectBytesMaximum + 1))
        default: break
        }
        if mode & 0o004 == 0 {
            user = status.st_uid == geteuid() ? 0 : status.st_uid
            group = status.st_gid == getegid() ? 0 : status.st_gid
        }
    }
}
