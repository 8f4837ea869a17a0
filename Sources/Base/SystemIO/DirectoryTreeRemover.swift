// Removes directory trees that a workload or an image may have crafted, with symbolic links, names that aren't valid text, and
// any depth.

import Glibc

/// Removes a file, a link, or a directory with everything in it. Never follows a symbolic link at the end of the path or below
/// it, and never descends into mounts below the path. After a failure it removes the rest, and then throws the first error.
///
/// - Returns: false if the path didn't exist.
@discardableResult
package func removeTree(_ path: String) throws(FileError) -> Bool {
    guard let name = path.utf8.split(separator: UInt8(ascii: "/")).last, !name.elementsEqual(".".utf8),
        !name.elementsEqual("..".utf8)
    else { throw FileError(path, call: "rmdir", EINVAL) }
    // Strip trailing slashes, because they would make the kernel follow a symbolic link.
    let top = String(decoding: path.utf8[..<name.endIndex], as: UTF8.self)
    if unlink(top) == 0 { return true }
    let code: Int32 = errno
    if code == ENOENT { return false }
    if rmdir(top) == 0 { return true }
    let directory: Int32 = open(top, DirectoryTreeRemover.flags)
    if directory < 0, errno == ENOENT { return true }
    guard directory >= 0 else { throw FileError(top, call: "unlink", code == EISDIR ? errno : code) }
    var removal = DirectoryTreeRemover(top: top, current: directory)
    try removal.removeContents()
    guard rmdir(top) == 0 || errno == ENOENT else { throw FileError(top, call: "rmdir") }
    return true
}

/// Empties a directory tree. It walks by descriptors, so that replacing a directory with a symbolic link can't redirect it, and
/// keeps only one directory open.
private struct DirectoryTreeRemover {
    static let flags: Int32 = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC

    /// The saved state of an ancestor of the current directory. Names are NUL-terminated.
    struct AncestorDirectory {
        let status: stat
        let entered: [CChar]
        let remaining: ArraySlice<[CChar]>
    }

    let top: String
    var current: Int32
    var levels: [AncestorDirectory] = []
    var firstFailure: FileError?

    mutating func removeContents() throws(FileError) {
        defer { close(current) }
        var remaining: ArraySlice<[CChar]> = listCurrentDirectory()
        while true {
            if let name = remaining.popFirst() {
                if removeEntryOrDescend(name, remaining: remaining) { remaining = listCurrentDirectory() }
            } else if let level = levels.popLast() {
                try ascend(to: level)
                remaining = level.remaining
            } else {
                break
            }
        }
        if let firstFailure { throw firstFailure }
    }

    /// Removes an entry, or descends into it if it is a non-empty directory. Returns whether it descended.
    private mutating func removeEntryOrDescend(_ name: [CChar], remaining: ArraySlice<[CChar]>) -> Bool {
        if unlinkat(current, name, 0) == 0 { return false }
        if errno == EISDIR || errno == EPERM, unlinkat(current, name, AT_REMOVEDIR) == 0 { return false }
        if errno == ENOTDIR { errno = EPERM }
        // Descend only into non-empty directories. A mount point fails with EBUSY, so it is never entered.
        let hasContent: Bool = errno == ENOTEMPTY || errno == EEXIST
        var status = stat()
        guard hasContent, fstat(current, &status) == 0, changeDirectory(to: name) else {
            recordFirstFailure(hasContent ? "open" : "unlink", name)
            return false
        }
        levels.append(AncestorDirectory(status: status, entered: name, remaining: remaining))
        return true
    }

    private mutating func ascend(to level: AncestorDirectory) throws(FileError) {
        var status = stat()
        guard changeDirectory(to: ".."), fstat(current, &status) == 0 else {
            throw FileError(top, call: "open")
        }
        guard status.st_dev == level.status.st_dev, status.st_ino == level.status.st_ino else {
            throw FileError(top, "a subdirectory was moved during removal", fix: "try again")
        }
        if unlinkat(current, level.entered, AT_REMOVEDIR) < 0 { recordFirstFailure("rmdir", level.entered) }
    }

    private mutating func changeDirectory(to name: UnsafePointer<CChar>) -> Bool {
        let next: Int32 = openat(current, name, DirectoryTreeRemover.flags)
        guard next >= 0 else { return false }
        close(current)
        current = next
        return true
    }

    private mutating func listCurrentDirectory() -> ArraySlice<[CChar]> {
        let copy: Int32 = openat(current, ".", DirectoryTreeRemover.flags)
        guard copy >= 0, let stream = fdopendir(copy) else {
            recordFirstFailure("opendir", [0])
            if copy >= 0 { close(copy) }
            return []
        }
        defer { closedir(stream) }
        var names: ArraySlice<[CChar]> = []
        while let entry = readdir(stream) {
            withUnsafeBytes(of: &entry.pointee.d_name) { bytes in
                let name: [CChar] = bytes.prefix { $0 != 0 }.map { CChar(truncatingIfNeeded: $0) } + [0]
                if strcmp(name, ".") != 0, strcmp(name, "..") != 0 { names.append(name) }
            }
        }
        return names
    }

    /// Records the first failure. ENOENT is ignored, because another process may have removed the entry.
    private mutating func recordFirstFailure(_ call: String, _ name: [CChar]) {
        let code: Int32 = errno
        guard code != ENOENT, firstFailure == nil else { return }
        let parts: [String] = (levels.map { $0.entered } + [name]).map { part in
            String(decoding: part.dropLast().map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
        }
        firstFailure = FileError(([top] + parts).joined(separator: "/"), call: call, code)
    }
}
