// Writes small files as a whole. Except for kernel settings, a symbolic link in a path's last component is never followed.

import Glibc

extension FileBytes {
    package static let draftSuffix: String = ".new"

    /// Creates a file that mustn't exist yet. A failure leaves no file behind.
    ///
    /// - Parameters:
    ///   - isDurable: whether to sync the content to disk.
    ///   - prepare: sets the owner or mode of the open, empty file; returns false with errno set on failure.
    package static func create(
        _ path: String, with bytes: [UInt8], isDurable: Bool = true, mode: mode_t = 0o600,
        prepare: (Int32) -> Bool = { _ in true }
    ) throws(FileError) {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, mode)
        guard file >= 0 else { throw FileError(path, call: "open") }
        defer { close(file) }
        try writeNewFile(file, at: path, with: bytes, isDurable: isDurable, prepare: prepare)
    }

    /// Creates or replaces a file atomically: a reader sees either the complete old content or the complete new content.
    /// Concurrent writers all succeed, and the last one wins.
    ///
    /// - Parameters:
    ///   - isDurable: whether to sync to disk, so that the guarantee also holds after a power failure.
    ///   - draft: the temporary file's path; by default, `path` with `.new` appended.
    package static func replace(
        _ path: String, with bytes: [UInt8], isDurable: Bool = true, mode: mode_t = 0o600,
        draft: String? = nil, prepare: (Int32) -> Bool = { _ in true }
    ) throws(FileError) {
        do {
            let draft: LockedTemporaryFile = try LockedTemporaryFile(
                named: draft ?? path + draftSuffix, mode: mode)
            defer { close(draft.descriptor) }
            try writeNewFile(
                draft.descriptor, at: draft.path, with: bytes, isDurable: isDurable, prepare: prepare)
            guard rename(draft.path, path) == 0 else {
                let error = FileError(path, call: "rename")
                unlink(draft.path)
                throw error
            }
        }
        guard !isDurable || DurableFileOperations.syncDirectoryEntry(path) else {
            throw FileError(path, call: "fsync")
        }
    }

    /// Writes a new file's content, and removes the file if that fails.
    private static func writeNewFile(
        _ file: Int32, at path: String, with bytes: [UInt8], isDurable: Bool, prepare: (Int32) -> Bool
    ) throws(FileError) {
        do throws(FileError) {
            guard prepare(file), write(bytes, to: file) else { throw FileError(path, call: "write") }
            guard !isDurable || fsync(file) == 0 else { throw FileError(path, call: "fsync") }
        } catch {
            unlink(path)
            throw error
        }
    }

    /// Creates a file, or truncates and rewrites it. The file keeps its inode, so a bind mount of it shows the new content.
    package static func overwrite(_ path: String, with bytes: [UInt8], mode: mode_t = 0o600) throws(FileError)
    {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, mode)
        guard file >= 0 else { throw FileError(path, call: "open") }
        defer { close(file) }
        guard write(bytes, to: file) else { throw FileError(path, call: "write") }
    }

    /// Writes a setting in /proc or /sys, which requires its value in a single write(2). Returns false with errno set on failure.
    package static func writeKernelSetting(_ path: String, to value: String) -> Bool {
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        let bytes: [UInt8] = Array(value.utf8)
        return Glibc.write(file, bytes, bytes.count) == bytes.count
    }

    /// Removes a file. A missing file isn't an error.
    package static func remove(_ path: String) throws(FileError) {
        guard unlink(path) == 0 || errno == ENOENT else { throw FileError(path, call: "unlink") }
    }

    // MARK: Writing to a full disk

    /// Like `replace`, but without syncing. If that fails, as on a full disk, overwrites the file in place when the content fits
    /// in its allocated blocks.
    package static func replaceOrOverwrite(_ path: String, with bytes: [UInt8]) -> Bool {
        if (try? replace(path, with: bytes, isDurable: false)) != nil { return true }
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        var status = stat()
        return fstat(file, &status) == 0 && bytes.count <= status.st_blocks * 512
            && write(bytes, to: file) && ftruncate(file, off_t(bytes.count)) == 0
    }

    /// Like `replace`, but normally needs no free disk space if the content is unchanged or differs in one byte. For example,
    /// stopping a workload may change only one byte of its stored deployment order.
    package static func updateIfChanged(_ path: String, with bytes: [UInt8], isDurable: Bool)
        throws(FileError)
    {
        let former: [UInt8]? = read(path, limit: bytes.count, followsLink: false)
        guard former != bytes else { return }
        if let former, former.count == bytes.count {
            let offsets: [Int] = bytes.indices.filter { bytes[$0] != former[$0] }
            if offsets.count == 1, overwriteByte(path, at: offsets[0], to: bytes[offsets[0]]) { return }
        }
        try replace(path, with: bytes, isDurable: isDurable)
    }

    /// Overwrites one byte in place, which needs no free disk space unless the file system copies on write. After a power
    /// failure, the file has either the old byte or the new one.
    private static func overwriteByte(_ path: String, at offset: Int, to byte: UInt8) -> Bool {
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        return withUnsafeBytes(of: byte) { pwrite(file, $0.baseAddress, 1, off_t(offset)) } == 1
            && fsync(file) == 0
    }
}
