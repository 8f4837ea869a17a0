// A state's directory on a real disk: the operations of `Disk.swift`, one at a time.

import Glibc
import ReplicatedState

/// A state's directory on disk. A lock file gives it to one process at a time, and it must be used by one thread at a time.
///
/// The directory has mode 0700 and its files 0600. The path is resolved once, when it is opened; later operations apply to this
/// directory, wherever it is moved.
package final class StateDirectory {
    package let path: String
    private let directory: Int32
    /// The lock's descriptor; -1 if the directory is opened read-only, without the lock.
    private let lock: Int32
    /// A cache of open file descriptors, with the most recently used last.
    private var open: [(name: String, descriptor: Int32)] = []

    private static let lockName = "lock"
    private static let openMaximum = 4

    /// Opens and locks the directory, creating it and its parents if they are missing.
    package init(path: String) throws(StateDirectoryError) {
        self.path = path
        try StateDirectory.createDirectories(path)
        directory = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard directory >= 0 else { throw StateDirectoryError("open(\(path))") }
        do {
            try StateDirectory.checkOwner(of: directory, path)
            lock = try StateDirectory.takeLock(in: directory, path)
        } catch {
            close(directory)
            throw error
        }
    }

    /// Opens the directory for listing and reading only, without taking the lock.
    package init(reading path: String) throws(StateDirectoryError) {
        self.path = path
        lock = -1
        directory = Glibc.open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard directory >= 0 else { throw StateDirectoryError("open(\(path))") }
    }

    /// The descriptors of the directory and its lock, for passing to another process. The lock is held until both processes have
    /// closed it.
    package var descriptors: [Int32] { [directory, lock] }

    /// Adopts a directory that another process has opened and locked. `path` is used only in messages.
    package init(path: String, descriptors: [Int32]) {
        self.path = path
        directory = descriptors[0]
        lock = descriptors[1]
    }

    deinit {
        for file in open { close(file.descriptor) }
        if lock >= 0 { close(lock) }
        close(directory)
    }

    private static func createDirectories(_ path: String) throws(StateDirectoryError) {
        var prefix = path.hasPrefix("/") ? "" : "."
        var refusal: StateDirectoryError?
        for part in path.split(separator: "/") {
            let above = prefix.isEmpty ? "/" : prefix
            prefix += "/" + part
            if mkdir(prefix, 0o700) == 0 {
                // Sync the parent directory, because otherwise the new entry may not survive a crash.
                let parent = Glibc.open(above, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
                if parent >= 0 {
                    fsync(parent)
                    close(parent)
                }
                refusal = nil
            } else {
                refusal = errno == EEXIST ? nil : StateDirectoryError("mkdir(\(prefix))")
                if let refusal, ![EACCES, EROFS].contains(refusal.code) { throw refusal }
            }
        }
        // The loop ignores access errors, so that an unwritable parent directory isn't fatal. Throw if the error was for the last
        // path component.
        if let refusal { throw refusal }
    }

    private static func checkOwner(of directory: Int32, _ path: String) throws(StateDirectoryError) {
        var status = stat()
        guard fstat(directory, &status) == 0 else { throw StateDirectoryError("stat(\(path))") }
        guard status.st_uid == geteuid() else {
            throw StateDirectoryError(
                "\(path) belongs to user \(status.st_uid); chown it to \(geteuid())", code: EPERM)
        }
        guard status.st_mode & 0o077 == 0 || fchmod(directory, 0o700) == 0 else {
            throw StateDirectoryError("chmod(\(path), 0700)")
        }
    }

    private static func takeLock(in directory: Int32, _ path: String) throws(StateDirectoryError) -> Int32 {
        let lock = openat(directory, lockName, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0o600)
        guard lock >= 0 else { throw StateDirectoryError("open(\(path)/\(lockName))") }
        guard flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            let code = errno
            close(lock)
            throw StateDirectoryError("\(path) is in use by another process", code: code)
        }
        return lock
    }

    // MARK: Operations

    package func perform(_ job: DiskJob) -> DiskJobOutcome {
        var outcome = DiskJobOutcome(job: job.id, answers: [])
        do {
            for operation in job.operations { outcome.answers.append(try perform(operation)) }
        } catch {
            outcome.failure = error
        }
        return outcome
    }

    package func perform(_ operation: DiskOperation) throws(DiskFailure) -> DiskOperationResult {
        switch operation {
        case .list: return .files(try listFiles())
        case .read(let file, let offset, let count): return .bytes(try read(file, offset, count))
        case .write(let file, let offset, let bytes): try write(file, offset, bytes)
        case .preallocate(let file, let size): try preallocate(file, size)
        case .sync(let file):
            let descriptor = try descriptor(of: file, createIfMissing: false)
            try throwDiskFailure(unless: fdatasync(descriptor) == 0, call: "fdatasync", file: file)
        case .rename(let from, let to):
            closeCachedDescriptor(to)
            try throwDiskFailure(
                unless: renameat(directory, from, directory, to) == 0, call: "rename", file: from)
            for index in open.indices where open[index].name == from { open[index].name = to }
        case .remove(let file):
            closeCachedDescriptor(file)
            try throwDiskFailure(
                unless: unlinkat(directory, file, 0) == 0 || errno == ENOENT, call: "unlink", file: file)
        case .syncDirectory: try throwDiskFailure(unless: fsync(directory) == 0, call: "fsync", file: ".")
        }
        return .done
    }

    /// Returns the file's inode number as 8 big-endian bytes.
    func inodeNumberBytes(of file: String) throws(DiskFailure) -> [UInt8] {
        var status = stat()
        try throwDiskFailure(
            unless: fstatat(directory, file, &status, AT_SYMLINK_NOFOLLOW) == 0, call: "stat", file: file)
        return (0..<8).map { UInt8(truncatingIfNeeded: status.st_ino >> (56 - 8 * $0)) }
    }

    private func throwDiskFailure(unless isDone: Bool, call: String, file: String) throws(DiskFailure) {
        guard !isDone else { return }
        let code = errno
        let kind: DiskFailure.Kind =
            switch code {
            case ENOSPC, EDQUOT: .noSpace
            case EACCES, EPERM: .barred
            case EMFILE, ENFILE, ENOMEM: .exhausted
            default: .failed
            }
        let error = StateDirectoryError("\(call)(\(path)/\(file))", code: code)
        throw DiskFailure(kind, detail: error.description)
    }

    private func listFiles() throws(DiskFailure) -> [DiskFileInfo] {
        let copy = openat(directory, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard copy >= 0, let entries = fdopendir(copy) else {
            try throwDiskFailure(unless: false, call: "opendir", file: ".")
            return []
        }
        defer { closedir(entries) }
        var files: [DiskFileInfo] = []
        while let entry = readdir(entries) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) { pointer in
                pointer.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            var status = stat()
            guard name != StateDirectory.lockName,
                fstatat(directory, name, &status, AT_SYMLINK_NOFOLLOW) == 0,
                status.st_mode & S_IFMT == S_IFREG
            else { continue }
            files.append(DiskFileInfo(name: name, size: Int(status.st_size)))
        }
        return files.sorted { $0.name < $1.name }
    }

    private func read(_ file: String, _ offset: Int, _ count: Int) throws(DiskFailure) -> [UInt8] {
        if faccessat(directory, file, F_OK, AT_SYMLINK_NOFOLLOW) != 0, errno == ENOENT { return [] }
        let descriptor = try descriptor(of: file, createIfMissing: false)
        var code: Int32 = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            while filled < count {
                let address = buffer.baseAddress.map { $0 + filled }
                let got = pread(descriptor, address, count - filled, off_t(offset + filled))
                if got < 0, errno == EINTR { continue }
                if got < 0 { code = errno }
                if got <= 0 { return }
                filled += got
            }
        }
        errno = code
        try throwDiskFailure(unless: code == 0, call: "pread", file: file)
        return bytes
    }

    private func write(_ file: String, _ offset: Int, _ bytes: [UInt8]) throws(DiskFailure) {
        let descriptor = try descriptor(of: file, createIfMissing: true)
        let isDone = bytes.withUnsafeBytes { buffer in
            var written = 0
            while written < buffer.count {
                let rest = UnsafeRawBufferPointer(rebasing: buffer[written...])
                let count = pwrite(descriptor, rest.baseAddress, rest.count, off_t(offset + written))
                if count < 0, errno == EINTR { continue }
                guard count > 0 else { return false }
                written += count
            }
            return true
        }
        try throwDiskFailure(unless: isDone, call: "pwrite", file: file)
    }

    /// Allocates `size` bytes for a file. On failure, releases the partial allocation, so that the space remains available for a
    /// snapshot.
    private func preallocate(_ file: String, _ size: Int) throws(DiskFailure) {
        let descriptor = try descriptor(of: file, createIfMissing: true)
        var status = stat()
        try throwDiskFailure(unless: fstat(descriptor, &status) == 0, call: "stat", file: file)
        var code = EINTR
        while code == EINTR { code = posix_fallocate(descriptor, 0, off_t(size)) }
        guard code != 0 else { return }
        ftruncate(descriptor, status.st_size)
        errno = code
        try throwDiskFailure(unless: false, call: "fallocate", file: file)
    }

    // MARK: Descriptors

    private func descriptor(of file: String, createIfMissing makes: Bool) throws(DiskFailure) -> Int32 {
        if let index = open.lastIndex(where: { $0.name == file }) {
            if index != open.count - 1 { open.append(open.remove(at: index)) }
            return open[open.count - 1].descriptor
        }
        let access = lock < 0 ? O_RDONLY : O_RDWR | (makes ? O_CREAT : 0)
        let flags = access | O_NOFOLLOW | O_CLOEXEC
        let descriptor = openat(directory, file, flags, 0o600)
        try throwDiskFailure(unless: descriptor >= 0, call: "open", file: file)
        if open.count == StateDirectory.openMaximum { close(open.removeFirst().descriptor) }
        open.append((file, descriptor))
        return descriptor
    }

    private func closeCachedDescriptor(_ file: String) {
        guard let index = open.firstIndex(where: { $0.name == file }) else { return }
        close(open.remove(at: index).descriptor)
    }
}
