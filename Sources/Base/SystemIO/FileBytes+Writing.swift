// Small files, written as a whole. Except for the kernel's settings, nothing is written through a link at the end of a path.

import Glibc

extension FileBytes {
    package static let draftSuffix: String = ".new"

    /// Makes a file that mustn't exist yet. A failure leaves no file behind.
    ///
    /// - Parameters:
    ///   - isDurable: waits until the content is on the disk.
    ///   - prepare: gives the open, empty file another owner or mode; false with errno where that fails.
    package static func create(
        _ path: String, with bytes: [UInt8], isDurable: Bool = true, mode: mode_t = 0o600,
        prepare: (Int32) -> Bool = { _ in true }
    ) throws(FileError) {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, mode)
        guard file >= 0 else { throw FileError(path, call: "open") }
        defer { close(file) }
        try fill(file, at: path, with: bytes, isDurable: isDurable, prepare: prepare)
    }

    /// Makes or replaces a file in one step: a reader finds the old content or the new, whole. Of several writers at the same
    /// time each succeeds, and the last one's content stays.
    ///
    /// - Parameters:
    ///   - isDurable: the same holds after a power failure. False doesn't wait for the disk.
    ///   - draft: the file's name until it is whole.
    package static func replace(
        _ path: String, with bytes: [UInt8], isDurable: Bool = true, mode: mode_t = 0o600,
        draft: String? = nil, prepare: (Int32) -> Bool = { _ in true }
    ) throws(FileError) {
        do {
            let draft: DraftFile = try DraftFile(named: draft ?? path + draftSuffix, mode: mode)
            defer { close(draft.descriptor) }
            try fill(draft.descriptor, at: draft.path, with: bytes, isDurable: isDurable, prepare: prepare)
            guard rename(draft.path, path) == 0 else {
                let error = FileError(path, call: "rename")
                unlink(draft.path)
                throw error
            }
        }
        guard !isDurable || Durable.syncName(path) else { throw FileError(path, call: "fsync") }
    }

    /// Writes a new file's content, and removes the file if that fails.
    private static func fill(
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

    /// Makes a file, or empties and fills it. It keeps its inode, so a mount of it shows the new content.
    package static func overwrite(_ path: String, with bytes: [UInt8], mode: mode_t = 0o600) throws(FileError)
    {
        let file: Int32 = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, mode)
        guard file >= 0 else { throw FileError(path, call: "open") }
        defer { close(file) }
        guard write(bytes, to: file) else { throw FileError(path, call: "write") }
    }

    /// Writes a setting of /proc or /sys, which takes its value in one write(2). False with errno where that fails.
    package static func set(_ path: String, to value: String) -> Bool {
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC)
        guard file >= 0 else { return false }
        defer { close(file) }
        let bytes: [UInt8] = Array(value.utf8)
        return Glibc.write(file, bytes, bytes.count) == bytes.count
    }

    /// Removes a file; a missing one is fine.
    package static func remove(_ path: String) throws(FileError) {
        guard unlink(path) == 0 || errno == ENOENT else { throw FileError(path, call: "unlink") }
    }

    // MARK: On a full disk

    /// As `replace`, without waiting for the disk. On a full one it writes over the old content, whose last block may have room.
    package static func replaceOrReuse(_ path: String, with bytes: [UInt8]) -> Bool {
        if (try? replace(path, with: bytes, isDurable: false)) != nil { return true }
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        var status = stat()
        return fstat(file, &status) == 0 && bytes.count <= status.st_blocks * 512
            && write(bytes, to: file) && ftruncate(file, off_t(bytes.count)) == 0
    }

    /// As `replace`, and needs no room where the content is the same, or differs in one byte, as an order does after a stop.
    package static func update(_ path: String, with bytes: [UInt8], isDurable: Bool) throws(FileError) {
        let former: [UInt8]? = read(path, limit: bytes.count, followsLink: false)
        guard former != bytes else { return }
        if let former, former.count == bytes.count {
            let offsets: [Int] = bytes.indices.filter { bytes[$0] != former[$0] }
            if offsets.count == 1, change(path, at: offsets[0], to: bytes[offsets[0]]) { return }
        }
        try replace(path, with: bytes, isDurable: isDurable)
    }

    /// Changes one byte where it lies, which takes no room. After a power failure it is the old byte or the new.
    private static func change(_ path: String, at offset: Int, to byte: UInt8) -> Bool {
        let file: Int32 = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        return withUnsafeBytes(of: byte) { pwrite(file, $0.baseAddress, 1, off_t(offset)) } == 1
            && fsync(file) == 0
    }
}
