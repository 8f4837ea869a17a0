// A scan's model of the volumes: the index, the names in each directory, and the change times of the nodes (inodes) that are
// known to be up to date.
//
// The file `stamps` preserves the change times from one worker to the next. While the snapshot store's files differ from the
// index, `stamps` is renamed to mark it as invalid. Nothing is synced to disk, so after a reboot or a killed scan the change
// times are discarded and all files are compared.

import Glibc
import HostClient
import HostSupport
import SystemIO

final class ScannedVolumeTree {
    final class ScannedDirectory {
        var children: [[UInt8]: UInt64] = [:]
        /// The directory's watch descriptor from `DirectoryWatch.addWatch`, or -1.
        var watch: Int32 = -1
        /// Whether all the directory's entries have been visited since its watch was added.
        var isListed = false
        /// The number of the last scan pass that started listing this directory.
        var pass = 0
    }

    private(set) var index: PagedIndex
    private(set) var directories: [UInt64: ScannedDirectory] = [:]
    /// The change time of each node (inode) that is known to be up to date. For a volume's root directory, the value is normally
    /// the modification time instead.
    private(set) var stamps: [UInt64: UInt64] = [:]
    /// The nodes (inodes) that aren't known to be up to date. These nodes have no change time in `stamps`.
    private(set) var unsettled: Set<UInt64> = []
    /// The nodes (inodes) that may have changed, and so must be visited even if the directory watch reported no event for their names.
    var suspects: Set<UInt64> = []
    var watch: DirectoryWatch?
    /// Whether the next `save` writes any new change times to the `stamps` file. An outdated `stamps` file is harmless as long as
    /// every write to a file in a volume updates that file's change time.
    var areStampsDue = false
    /// The inodes that have lost a directory entry, and so may have no name left.
    private var unnamed: Set<UInt64> = []
    /// The removed nodes (inodes) whose content files may still be in the snapshot store. `save` deletes those files.
    private var removed: Set<UInt64> = []
    private var isSaved = true
    /// The hash of the files' change times as last saved to the `stamps` file, or nil if that file doesn't exist.
    private var savedStamps: Int?

    private var stampsFile: String { index.directory + "/stamps" }
    private var voidFile: String { index.directory + "/stamps.void" }
    private static var boot: [UInt8] { FileBytes.read("/proc/sys/kernel/random/boot_id") ?? [0] }

    var count: Int { stamps.count + unsettled.count }

    init(in directory: String) {
        index = PagedIndex(in: directory)
        unlink(voidFile)
        if (try? loadSavedState()) == true { return }
        unlink(stampsFile)
        (index, directories, stamps, unsettled) = (PagedIndex(in: directory), [:], [:], [])
        for name in FileBytes.entryNames(inDirectory: directory + "/pages") {
            unlink("\(directory)/pages/\(name)")
        }
        removed = Set(FileBytes.entryNames(inDirectory: directory + "/files").compactMap { UInt64($0) })
    }

    private func loadSavedState() throws -> Bool {
        let boot = ScannedVolumeTree.boot
        guard let saved = FileBytes.read(stampsFile, limit: 1 << 32), saved.starts(with: boot) else {
            return false
        }
        let root = try FileContent.read(index.directory + "/index", atMost: HostMessage.bytesMaximum)
        index = PagedIndex(try SnapshotIndexRoot(canonical: root), in: index.directory)
        var known: [UInt64: UInt64] = [:]
        saved.withUnsafeBytes { bytes in
            for offset in stride(from: boot.count, through: bytes.count - 16, by: 16) {
                known[bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)] = bytes.loadUnaligned(
                    fromByteOffset: offset + 8, as: UInt64.self)
            }
        }
        try index.forEachNode { id, named in
            setVerifiedChangeTime(ofNode: id, to: known[id])
            if named.node.type == S_IFDIR { _ = directory(id) }
            for name in named.names { directory(name.parent).children[name.name] = id }
        }
        savedStamps = stamps.hashValue
        return true
    }

    // MARK: Nodes

    func directory(_ id: UInt64) -> ScannedDirectory {
        if let known = directories[id] { return known }
        let fresh = ScannedDirectory()
        directories[id] = fresh
        return fresh
    }

    func node(_ id: UInt64) throws -> FileNodeWithNames? {
        stamps[id] != nil || unsettled.contains(id) ? try index.node(id) : nil
    }

    /// Records whether a node is up to date.
    ///
    /// - Parameter stamp: the node's change time, or nil if the node must be read again.
    func setVerifiedChangeTime(ofNode id: UInt64, to stamp: UInt64?) {
        stamps[id] = stamp
        if stamp == nil { unsettled.insert(id) } else { unsettled.remove(id) }
    }

    /// Adds or replaces a node, and marks it as not up to date. The node's type may change, because inode numbers are reused.
    func setNode(_ id: UInt64, to node: SnapshotIndex.SnapshotInode) throws {
        let former = try self.node(id)
        index.setNode(id, to: FileNodeWithNames(node: node, names: former?.names ?? []))
        setVerifiedChangeTime(ofNode: id, to: nil)
        if former?.node.isFile == true, !node.isFile { removed.insert(id) }
        if node.type != S_IFDIR { try removeEntriesAndWatch(ofDirectory: id) }
    }

    // MARK: Directory entries

    /// Sets the node that a directory entry refers to.
    ///
    /// - Parameters:
    ///   - parent: the directory's node, or nil for a volume's root.
    ///   - id: the node, or nil to remove the entry.
    /// - Returns: true if the entry changed, or if the tree has no directory `parent`.
    func setDirectoryEntry(named name: [UInt8], in parent: UInt64?, toNode id: UInt64?) throws -> Bool {
        let former: UInt64?
        if let parent {
            guard let directory = directories[parent] else {
                if let id { unnamed.insert(id) }
                return true
            }
            former = directory.children[name]
            guard former != id else { return false }
            directory.children[name] = id
            let entry = FileNodeWithNames.ParentEntry(parent: parent, name: name)
            if let former { try index.updateNode(former) { $0.names.remove(entry) } }
            if let id { try index.updateNode(id) { $0.names.insert(entry) } }
        } else {
            let volume = String(decoding: name, as: UTF8.self)
            former = index.root.volumes[volume]
            guard former != id else { return false }
            index.root.volumes[volume] = id
        }
        if let former { unnamed.insert(former) }
        return true
    }

    /// Removes all of a directory's entries from the tree, and removes its watch.
    func removeEntriesAndWatch(ofDirectory id: UInt64) throws {
        guard let directory = directories[id] else { return }
        for child in Array(directory.children.keys) {
            _ = try setDirectoryEntry(named: child, in: id, toNode: nil)
        }
        watch?.removeWatch(directory.watch, node: id)
        directories[id] = nil
    }

    /// Removes the nodes (inodes) that no directory entry refers to any more. A node that still has other hard links is rechecked
    /// instead, because the file may have been written through a removed link.
    func removeUnlinkedNodes(_ step: () throws -> Void) throws {
        while !unnamed.isEmpty {
            for id in unnamed {
                try step()
                unnamed.remove(id)
                guard let named = try node(id) else { continue }
                guard named.names.isEmpty, !index.root.volumes.values.contains(id) else {
                    suspects.insert(id)
                    continue
                }
                try removeEntriesAndWatch(ofDirectory: id)
                index.setNode(id, to: nil)
                stamps[id] = nil
                unsettled.remove(id)
                if named.node.isFile { removed.insert(id) }
            }
        }
    }

    // MARK: Persistence

    /// Invalidates the stamps file until the next `save`. Must be called before the store is modified.
    func invalidateChangeTimesFile() throws {
        guard isSaved else { return }
        guard rename(stampsFile, voidFile) == 0 || errno == ENOENT else {
            throw DiskSpace.writeError(voidFile)
        }
        isSaved = false
    }

    func flushIndex() throws {
        for path in try index.flushPendingChanges() { unlink(path) }
    }

    func save() throws {
        try flushIndex()
        for id in removed where try node(id)?.node.isFile != true {
            unlink(SnapshotStore.contentFilePath(ofNode: id, in: index.directory))
        }
        removed = []
        do throws(FileError) {
            let (file, root) = (index.directory + "/index", index.root.encoded())
            if FileBytes.read(file, limit: root.count + 1) != root {
                try FileBytes.overwrite(file, with: root)
            }
            if areStampsDue, savedStamps != stamps.hashValue {
                var bytes = ScannedVolumeTree.boot
                bytes.reserveCapacity(bytes.count + 16 * stamps.count)
                for (id, stamp) in stamps { withUnsafeBytes(of: (id, stamp)) { bytes += $0 } }
                try FileBytes.overwrite(voidFile, with: bytes)
                savedStamps = stamps.hashValue
            }
        } catch { throw DiskSpace.writeError(index.directory, code: error.code) }
        areStampsDue = false
        guard rename(voidFile, stampsFile) == 0 || errno == ENOENT else {
            throw DiskSpace.writeError(stampsFile)
        }
        isSaved = true
    }
}
