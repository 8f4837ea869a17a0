// A scan's knowledge of its volumes: the index, the names in each directory, and the nodes that are known to be up to date.
//
// The file `stamps` keeps the latter between two workers. It is renamed for as long as the store's files differ from its index.
// Nothing here is synced: after a boot, or a scan that was killed, the stamps are void and all files are compared.

import Glibc
import HostClient
import HostSupport
import SystemIO

final class ScannedTree {
    final class Directory {
        var children: [[UInt8]: UInt64] = [:]
        /// See `DirectoryWatch.add`.
        var watch: Int32 = -1
        /// Whether all its names have been visited since that watch began.
        var isListed = false
        /// The last pass that has begun to list it.
        var pass = 0
    }

    private(set) var index: PagedIndex
    private(set) var directories: [UInt64: Directory] = [:]
    /// The change time of each node that is known to be up to date, in nanoseconds.
    private(set) var stamps: [UInt64: UInt64] = [:]
    /// All other nodes.
    private(set) var unsettled: Set<UInt64> = []
    /// Nodes that may have changed without an event under one of their names.
    var suspects: Set<UInt64> = []
    var watch: DirectoryWatch?
    /// Whether the next `save` writes the stamps. Older ones do no harm as long as each write changes its file's time.
    var areStampsDue = false
    /// Nodes that have lost a name.
    private var unnamed: Set<UInt64> = []
    /// Nodes whose content may be left over in the store.
    private var removed: Set<UInt64> = []
    private var isSaved = true
    /// The checksum of the stamps in their file; nil without one.
    private var savedStamps: Int?

    private var stampsFile: String { index.directory + "/stamps" }
    private var voidFile: String { index.directory + "/stamps.void" }
    private static var boot: [UInt8] { FileBytes.read("/proc/sys/kernel/random/boot_id") ?? [0] }

    var count: Int { stamps.count + unsettled.count }

    init(in directory: String) {
        index = PagedIndex(in: directory)
        unlink(voidFile)
        if (try? load()) == true { return }
        unlink(stampsFile)
        (index, directories, stamps, unsettled) = (PagedIndex(in: directory), [:], [:], [])
        for name in FileBytes.names(in: directory + "/pages") { unlink("\(directory)/pages/\(name)") }
        removed = Set(FileBytes.names(in: directory + "/files").compactMap { UInt64($0) })
    }

    private func load() throws -> Bool {
        let boot = ScannedTree.boot
        guard let saved = FileBytes.read(stampsFile, limit: 1 << 32), saved.starts(with: boot) else {
            return false
        }
        let root = try FileContent.read(index.directory + "/index", atMost: HostMessage.bytesMaximum)
        index = PagedIndex(try IndexRoot(canonical: root), in: index.directory)
        var known: [UInt64: UInt64] = [:]
        saved.withUnsafeBytes { bytes in
            for offset in stride(from: boot.count, through: bytes.count - 16, by: 16) {
                known[bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)] = bytes.loadUnaligned(
                    fromByteOffset: offset + 8, as: UInt64.self)
            }
        }
        try index.forEachNode { id, named in
            settle(id, at: known[id])
            if named.node.type == S_IFDIR { _ = directory(id) }
            for name in named.names { directory(name.parent).children[name.name] = id }
        }
        savedStamps = stamps.hashValue
        return true
    }

    // MARK: Nodes

    func directory(_ id: UInt64) -> Directory {
        if let known = directories[id] { return known }
        let fresh = Directory()
        directories[id] = fresh
        return fresh
    }

    func node(_ id: UInt64) throws -> NamedNode? {
        stamps[id] != nil || unsettled.contains(id) ? try index.node(id) : nil
    }

    /// - Parameter stamp: nil where the node has to be read again.
    func settle(_ id: UInt64, at stamp: UInt64?) {
        stamps[id] = stamp
        if stamp == nil { unsettled.insert(id) } else { unsettled.remove(id) }
    }

    /// Adds or replaces a node, which is unsettled afterwards. A new inode may have the number of a former one.
    func describe(_ id: UInt64, as node: SnapshotIndex.Node) throws {
        let former = try self.node(id)
        index.set(id, to: NamedNode(node: node, names: former?.names ?? []))
        settle(id, at: nil)
        if former?.node.isFile == true, !node.isFile { removed.insert(id) }
        if node.type != S_IFDIR { try forget(directory: id) }
    }

    // MARK: Names

    /// - Parameters:
    ///   - parent: nil for a volume's own name.
    ///   - id: nil for a name that is gone.
    /// - Returns: whether this is a change.
    func name(_ name: [UInt8], in parent: UInt64?, is id: UInt64?) throws -> Bool {
        let former: UInt64?
        if let parent {
            guard let directory = directories[parent] else {
                if let id { unnamed.insert(id) }
                return true
            }
            former = directory.children[name]
            guard former != id else { return false }
            directory.children[name] = id
            let entry = NamedNode.Name(parent: parent, name: name)
            if let former { try index.change(former) { $0.names.remove(entry) } }
            if let id { try index.change(id) { $0.names.insert(entry) } }
        } else {
            let volume = String(decoding: name, as: UTF8.self)
            former = index.root.volumes[volume]
            guard former != id else { return false }
            index.root.volumes[volume] = id
        }
        if let former { unnamed.insert(former) }
        return true
    }

    /// Takes all names out of a directory, and ends its watch.
    func forget(directory id: UInt64) throws {
        guard let directory = directories[id] else { return }
        for child in Array(directory.children.keys) { _ = try name(child, in: id, is: nil) }
        watch?.remove(directory.watch, of: id)
        directories[id] = nil
    }

    /// Removes the nodes that have lost their last name. The others may have been written under the name that they have lost.
    func collect(_ step: () throws -> Void) throws {
        while !unnamed.isEmpty {
            for id in unnamed {
                try step()
                unnamed.remove(id)
                guard let named = try node(id) else { continue }
                guard named.names.isEmpty, !index.root.volumes.values.contains(id) else {
                    suspects.insert(id)
                    continue
                }
                try forget(directory: id)
                index.set(id, to: nil)
                stamps[id] = nil
                unsettled.remove(id)
                if named.node.isFile { removed.insert(id) }
            }
        }
    }

    // MARK: The store

    /// Precedes each change of the store.
    func open() throws {
        guard isSaved else { return }
        guard rename(stampsFile, voidFile) == 0 || errno == ENOENT else { throw DiskSpace.failure(voidFile) }
        isSaved = false
    }

    func flush() throws {
        for path in try index.flush() { unlink(path) }
    }

    func save() throws {
        try flush()
        for id in removed where try node(id)?.node.isFile != true {
            unlink(SnapshotStore.file(id, in: index.directory))
        }
        removed = []
        do throws(FileError) {
            let (file, root) = (index.directory + "/index", index.root.encoded())
            if FileBytes.read(file, limit: root.count + 1) != root {
                try FileBytes.overwrite(file, with: root)
            }
            if areStampsDue, savedStamps != stamps.hashValue {
                var bytes = ScannedTree.boot
                bytes.reserveCapacity(bytes.count + 16 * stamps.count)
                for (id, stamp) in stamps { withUnsafeBytes(of: (id, stamp)) { bytes += $0 } }
                try FileBytes.overwrite(voidFile, with: bytes)
                savedStamps = stamps.hashValue
            }
        } catch { throw DiskSpace.failure(index.directory, code: error.code) }
        areStampsDue = false
        guard rename(voidFile, stampsFile) == 0 || errno == ENOENT else {
            throw DiskSpace.failure(stampsFile)
        }
        isSaved = true
    }
}
