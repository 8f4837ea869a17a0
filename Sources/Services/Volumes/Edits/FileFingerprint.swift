// The metadata and hash of a file, as needed to detect whether it has changed.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

struct FileFingerprint: Equatable {
    enum Kind: UInt64 { case file, link, directory }

    /// The size of the largest file that is hashed by default. Larger files are compared by size and modification time.
    static let hashedBytesMaximum: Int = 1 << 20

    let kind: Kind
    let permissions: UInt32
    let size: Int
    /// The modification time, in nanoseconds since 1970.
    let modified: Int
    /// The content's hash. Empty if the entry wasn't hashed, such as a directory or a large or unreadable file.
    var hash: [UInt8] = []

    func hasSameContent(as other: FileFingerprint) -> Bool {
        guard kind == other.kind, kind != .directory else { return kind == other.kind }
        return hash.isEmpty || other.hash.isEmpty
            ? size == other.size && modified == other.modified : hash == other.hash
    }

    var cbor: CBOR {
        .array([
            .unsigned(kind.rawValue), .unsigned(UInt64(permissions)), .unsigned(UInt64(size)),
            .unsigned(UInt64(truncatingIfNeeded: modified)), .bytes(hash),
        ])
    }
}

extension FileFingerprint {
    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "file state", atLeast: 5)
        try self.init(
            kind: fields.enumCase(0), permissions: UInt32(fields.unsigned(1, below: 0o1000)),
            size: Int(fields.unsigned(2, below: 1 << 62)),
            modified: Int(truncatingIfNeeded: fields.unsigned(3)),
            hash: fields.bytes(4))
    }

    /// Reads the state of a directory entry. Returns nil if it is missing, or is a socket, pipe or device.
    ///
    /// - Parameters:
    ///   - known: an earlier state, whose hash is reused if the size and modification time are unchanged.
    ///   - limit: the size of the largest file that is hashed.
    init?(
        _ name: String, in parent: OpenSnapshotFile, known: FileFingerprint? = nil, hashes: Bool = true,
        upTo limit: Int = hashedBytesMaximum
    ) {
        var status = stat()
        let kinds: [mode_t: Kind] = [S_IFREG: .file, S_IFLNK: .link, S_IFDIR: .directory]
        guard fstatat(parent.descriptor, name, &status, AT_SYMLINK_NOFOLLOW) == 0,
            let kind = kinds[status.st_mode & S_IFMT]
        else { return nil }
        self.init(
            kind: kind, permissions: status.st_mode & 0o777, size: status.st_size,
            modified: status.st_mtim.tv_sec &* 1_000_000_000 &+ status.st_mtim.tv_nsec)
        if let known, hasSameContent(as: known) {
            hash = known.hash
        } else if hashes, kind != .directory, size <= limit {
            hash = readContent(name, in: parent).map { BLAKE2b.hash($0, count: 16) } ?? []
        }
    }

    /// The bytes of a file, or the target of a link.
    func readContent(_ name: String, in parent: OpenSnapshotFile) -> [UInt8]? {
        guard kind == .link else {
            return kind == .directory ? [] : try? parent.openChild(name)?.read(size, at: 0)
        }
        var target = [CChar](repeating: 0, count: Int(PATH_MAX))
        let count: Int = readlinkat(parent.descriptor, name, &target, target.count)
        return count < 0 ? nil : target[..<count].map { UInt8(truncatingIfNeeded: $0) }
    }

    /// Returns the `FileFingerprint` of each entry under `path`, keyed by relative path, or nil if there are too many entries. If
    /// `path` is a file, its key is the empty string.
    ///
    /// - Parameter isCheckout: whether `path` is in a checkout of the project. Large files are then hashed too, because their
    ///   modification times differ from those on the host that stores the volume.
    static func scanTree(in path: String, known: [String: FileFingerprint], isCheckout: Bool = false)
        -> [String:
        FileFingerprint]?
    {
        var largeBytesLeft: Int = isCheckout ? Limits.editedBytesMaximum : 0
        var limit: Int { max(hashedBytesMaximum, largeBytesLeft) }
        guard let place = ParentRelativeFileLocation(root: path),
            let top = FileFingerprint(place.name, in: place.parent, upTo: limit)
        else {
            return [:]
        }
        guard top.kind == .directory else { return ["": top] }
        var (entries, hashed): ([String: FileFingerprint], Int) = ([:], 0)
        func collectEntries(_ directory: OpenSnapshotFile?, _ prefix: String) {
            // If a directory is unreadable, reuse the entries in `known`, so that its files don't seem to have been edited by the user.
            guard let directory, let names = try? SnapshotScan.names(in: directory.descriptor) else {
                return entries.merge(known.filter { $0.key.hasPrefix(prefix) }) { $1 }
            }
            for case let name? in names.lazy.map({ String(validating: $0, as: UTF8.self) })
            where entries.count <= BindMountWithDataElsewhere.LocalEdits.filesMaximum {
                let hashes: Bool = hashed < Limits.editedBytesMaximum
                // Rehash small files, because unpacking an archive with fixed timestamps can change a file without changing its
                // size or time.
                let former: FileFingerprint? = known[prefix + name].flatMap {
                    hashes && $0.size <= hashedBytesMaximum ? nil : $0
                }
                guard
                    let state = FileFingerprint(
                        name, in: directory, known: former, hashes: hashes, upTo: limit)
                else { continue }
                entries[prefix + name] = state
                let bytes: Int = state.hash.isEmpty ? 0 : state.size
                if bytes > hashedBytesMaximum { largeBytesLeft -= bytes } else { hashed += bytes }
                if state.kind == .directory { collectEntries(directory.openChild(name), prefix + name + "/") }
            }
        }
        collectEntries(place.parent.openChild(place.name), "")
        return entries.count > BindMountWithDataElsewhere.LocalEdits.filesMaximum ? nil : entries
    }
}

/// A file's location, as an open parent directory and a name. Links below the root are never followed, because a workload can
/// create them.
struct ParentRelativeFileLocation {
    let parent: OpenSnapshotFile
    let name: String

    init?(root: String) {
        let real: String = FilePath.resolvingSymlinks(root)
        guard let parent = try? OpenSnapshotFile(FilePath.directory(of: real), O_RDONLY | O_DIRECTORY) else {
            return nil
        }
        (self.parent, name) = (parent, String(real.split(separator: "/").last ?? "."))
    }

    private init(parent: OpenSnapshotFile, name: String) { (self.parent, self.name) = (parent, name) }

    var inode: UInt64? {
        var status = stat()
        return fstatat(parent.descriptor, name, &status, AT_SYMLINK_NOFOLLOW) == 0
            ? UInt64(status.st_ino) : nil
    }

    /// Resolves a relative path below this location. Returns nil if a parent directory is missing, or the path could escape the root.
    func descendant(_ path: String) -> ParentRelativeFileLocation? {
        var place: ParentRelativeFileLocation = self
        for name in path.split(separator: "/") {
            guard name != "..", name != ".", !name.utf8.contains(0),
                let directory = place.parent.openChild(place.name),
                FileFingerprint(place.name, in: place.parent, hashes: false)?.kind == .directory
            else { return nil }
            place = ParentRelativeFileLocation(parent: directory, name: String(name))
        }
        return place
    }
}

extension Limits {
    /// The maximum total size of the edits that one command delivers for one bind mount.
    static let editedBytesMaximum: Int = 64 << 20
}
