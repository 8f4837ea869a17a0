// Small files of the runner's own, in folders that are nobody else's.

import Glibc
import SystemIO

enum OwnFile {
    static let draftSuffix = ".new"

    /// Nil where it can't be read, or is longer.
    static func read(_ path: String, atMost limit: Int) -> [UInt8]? {
        FileBytes.read(path, limit: limit, followsLink: false)
    }

    /// Replaces the file as a whole: whoever reads it, also after a loss of power, finds the old or the new content.
    ///
    /// - Parameter isSynced: false: what a loss of power makes worthless needn't wait for the disk.
    static func replace(
        _ path: String, _ content: [UInt8], isSynced: Bool = true
    ) throws(RunnerFailure) {
        let draft = path + draftSuffix
        let file = open(draft, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard file >= 0 else { throw RunnerFailure("can't write \(draft)", code: errno) }
        let isWritten = FileBytes.write(content, to: file) && (!isSynced || fsync(file) == 0)
        let code = errno
        close(file)
        guard isWritten, rename(draft, path) == 0 else {
            let failure = RunnerFailure("can't write \(path)", code: isWritten ? errno : code)
            unlink(draft)
            throw failure
        }
        if isSynced { Durable.syncName(path) }
    }

    /// As `replace`, without waiting for the disk. On a full one it writes over the old content, whose last block may have room.
    static func note(_ content: [UInt8], in path: String) -> Bool {
        if (try? replace(path, content, isSynced: false)) != nil { return true }
        let file = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        var status = stat()
        return fstat(file, &status) == 0 && content.count <= status.st_blocks * 512
            && FileBytes.write(content, to: file) && ftruncate(file, off_t(content.count)) == 0
    }

    /// As `replace`, and needs no room where the content is the same, or differs in one byte, as after a stop.
    static func update(_ path: String, _ content: [UInt8], isSynced: Bool) throws(RunnerFailure) {
        let former = read(path, atMost: content.count)
        guard former != content else { return }
        if let former, former.count == content.count {
            let places = content.indices.filter { content[$0] != former[$0] }
            if places.count == 1, change(path, at: places[0], to: content[places[0]]) { return }
        }
        try replace(path, content, isSynced: isSynced)
    }

    /// Changes one byte where it lies, which takes no room. After a loss of power it is the old or the new one.
    private static func change(_ path: String, at place: Int, to byte: UInt8) -> Bool {
        let file = open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW)
        guard file >= 0 else { return false }
        defer { close(file) }
        return withUnsafeBytes(of: byte) { pwrite(file, $0.baseAddress, 1, off_t(place)) } == 1
            && fsync(file) == 0
    }

    /// Makes a folder and those above it; the last one is the caller's alone.
    static func makeFolder(_ path: String) throws(RunnerFailure) {
        var made = ""
        let parts = path.split(separator: "/")
        for (index, part) in parts.enumerated() {
            made += "/" + part
            let mode: mode_t = index == parts.count - 1 ? 0o700 : 0o755
            guard mkdir(made, mode) < 0, errno != EEXIST, access(made, F_OK) != 0 else { continue }
            throw RunnerFailure("can't make the directory \(made)", code: errno)
        }
        guard isPrivateFolder(path) else {
            throw RunnerFailure(
                "the directory \(path) isn't user \(geteuid())'s alone",
                fix: "chown \(geteuid()) it and chmod 700 it, or name another by MESH_STATE_DIR")
        }
    }

    /// Whether it is this user's, and nobody else's to write.
    static func isPrivateFolder(_ path: String) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == S_IFDIR && status.st_uid == geteuid()
            && status.st_mode & 0o022 == 0
    }

    static func list(_ path: String) -> [String] { FileBytes.names(in: path) }
}
