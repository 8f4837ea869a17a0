// `mesh image-links NEW OTHER`: replaces files of a newly unpacked image with hard links to identical files of another image, so
// that a layer's files are stored only once.
//
// Theory of operation
//
//   Each image keeps its own complete tree, which every release can run and remove. No workload writes to a tree, because
//   the overlay copies a file before it is changed. Two files are linked only if path, content, owner, mode, time and
//   attributes are all equal. No symbolic link is followed, and a file that can't be linked stays as it is.

import CLinuxShims
import Glibc
import HostSupport
import SystemIO

package struct ImageTreeDeduplicator {
    /// The hidden subcommand that `ImageStore` starts.
    static let subcommand = "image-links"
    /// The directories that are skipped, because cron and mail servers reject files there that have several hard links.
    private static let unlinked: Set<String> = ["/etc", "/var/spool", "/var/mail"]
    private static let depthMaximum = 64
    private static let flags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC

    /// The temporary path at which each hard link is created. The link is then renamed over the duplicate file, which is atomic.
    private let draft: String
    private var buffers = ([UInt8](repeating: 0, count: 1 << 16), [UInt8](repeating: 0, count: 1 << 16))

    private init(draft: String) { self.draft = draft }

    package static func runIfRequested(_ words: [String]) {
        guard words.count == 3, words[0] == subcommand else { return }
        var links = ImageTreeDeduplicator(draft: words[1] + ".link")
        links.linkIdenticalFiles(
            open(words[1], flags | O_DIRECTORY), to: open(words[2], flags | O_DIRECTORY), at: "", depth: 0)
        exit(0)
    }

    /// Recursively links the files below `new` to identical ones below `other`, and closes both descriptors.
    private mutating func linkIdenticalFiles(_ new: Int32, to other: Int32, at path: String, depth: Int) {
        defer { for directory in [new, other] where directory >= 0 { close(directory) } }
        var directory = stat()
        guard new >= 0, other >= 0, depth < ImageTreeDeduplicator.depthMaximum, fstat(new, &directory) == 0
        else {
            return
        }
        for name in FileBytes.entryNames(inDirectory: "/proc/self/fd/\(new)") {
            var ours = stat()
            var theirs = stat()
            guard fstatat(new, name, &ours, AT_SYMLINK_NOFOLLOW) == 0,
                fstatat(other, name, &theirs, AT_SYMLINK_NOFOLLOW) == 0
            else { continue }
            if ours.st_mode & S_IFMT == S_IFDIR, !ImageTreeDeduplicator.unlinked.contains("\(path)/\(name)") {
                let flags = ImageTreeDeduplicator.flags | O_DIRECTORY
                linkIdenticalFiles(
                    openat(new, name, flags), to: openat(other, name, flags), at: "\(path)/\(name)",
                    depth: depth + 1)
            } else if ImageTreeDeduplicator.haveEqualMetadata(ours, theirs),
                haveEqualContent(name, new, other),
                linkat(other, name, AT_FDCWD, draft, 0) == 0, renameat(AT_FDCWD, draft, new, name) < 0
            {
                unlink(draft)
            }
        }
        futimens(new, [directory.st_atim, directory.st_mtim])
    }

    private static func haveEqualMetadata(_ one: stat, _ other: stat) -> Bool {
        one.st_mode & S_IFMT == S_IFREG && one.st_ino != other.st_ino && one.st_size > 0
            && (one.st_mode, one.st_uid, one.st_gid, one.st_size) == (
                other.st_mode, other.st_uid, other.st_gid, other.st_size
            )
            && (one.st_mtim.tv_sec, one.st_mtim.tv_nsec) == (other.st_mtim.tv_sec, other.st_mtim.tv_nsec)
    }

    private mutating func haveEqualContent(_ name: String, _ new: Int32, _ other: Int32) -> Bool {
        let ours = openat(new, name, ImageTreeDeduplicator.flags)
        let theirs = openat(other, name, ImageTreeDeduplicator.flags)
        defer { for file in [ours, theirs] where file >= 0 { close(file) } }
        guard ours >= 0, theirs >= 0, let attributes = extendedAttributes(of: ours),
            attributes == self.extendedAttributes(of: theirs)
        else { return false }
        let size = buffers.0.count
        while true {
            let count = read(ours, &buffers.0, size)
            guard count >= 0, read(theirs, &buffers.1, size) == count,
                memcmp(buffers.0, buffers.1, count) == 0
            else { return false }
            if count == 0 { return true }
        }
    }

    /// Returns a file's extended attributes, such as a program's capabilities, or nil if they can't be read.
    private mutating func extendedAttributes(of file: Int32) -> [[UInt8]: [UInt8]]? {
        let size = buffers.0.count
        let count = mesh_list_attributes(file, &buffers.0, size)
        guard count >= 0 else { return errno == ENOTSUP ? [:] : nil }
        var found: [[UInt8]: [UInt8]] = [:]
        for name in buffers.0[..<count].split(separator: 0) {
            let length = mesh_get_attribute(
                file, name.map { CChar(truncatingIfNeeded: $0) } + [0], &buffers.1, size)
            guard length >= 0 else { return nil }
            found[Array(name)] = Array(buffers.1[..<length])
        }
        return found
    }
}
