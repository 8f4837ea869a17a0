// A snapshot's on-disk index: a Merkle tree of content-addressed pages. The root references groups, and each group references
// leaf pages.
//
// Theory of operation
//
//   Rows are sorted by file node, and page boundaries depend only on the rows. Equal rows therefore yield equal pages,
//   regardless of history, and a small change normally touches one leaf page, one group and the root. Pages are read on
//   demand. The file `index` holds the root; release 0.2.0 stored a whole `SnapshotIndex` there.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO

final class PagedIndex {
    /// The error for a page that is missing or doesn't match its hash.
    struct CorruptionError: Error, CustomStringConvertible {
        let path: String
        var description: String { "the snapshot index file \(path) is damaged" }
    }

    private typealias Change = (key: IndexPage.Key, value: [UInt8]?)

    private static let pageBytesAverage: UInt64 = 4_096
    private static let pageBytesLimit = 64 << 10
    private static let cachedPagesMaximum = 512

    let directory: String
    /// The root of the index's Merkle tree. Until pending changes are flushed, only `root.volumes` is up to date.
    var root: SnapshotIndexRoot
    /// The changed nodes that haven't been written to pages yet. A nil value means that the node was deleted.
    private(set) var pending: [UInt64: FileNodeWithNames?] = [:]
    private var cache: [[UInt8]: IndexPage] = [:]
    /// A cache of the references to all leaf pages, read from the pages one level up (the groups). Nil until changes are first flushed.
    private var table: [IndexPage.KeyValueRow]?

    init(_ root: SnapshotIndexRoot = SnapshotIndexRoot(), in directory: String) {
        self.root = root
        self.directory = directory
    }

    var digest: [UInt8] { BLAKE2b.hash(root.encoded()) }

    // MARK: Pages

    func pagePath(forHash hash: [UInt8]) -> String { "\(directory)/pages/\(hash.hex)" }

    static func hash(_ page: [UInt8]) -> [UInt8] { page.withUnsafeBytes(SnapshotIndex.hash) }

    func readPage(withHash hash: [UInt8]) throws -> [UInt8] {
        let path = pagePath(forHash: hash)
        let bytes = FileBytes.read(path, limit: HostMessage.bytesMaximum)
        if bytes == nil, case let code = errno, code != ENOENT {
            throw CommandError("cannot read \(path): \(errorText(code))", fix: "check its disk")
        }
        guard let bytes, PagedIndex.hash(bytes) == hash else { throw CorruptionError(path: path) }
        return bytes
    }

    /// Writes a page. An existing intact page isn't rewritten, because an index on disk may depend on it.
    func writePage(_ bytes: [UInt8], withHash hash: [UInt8]) throws {
        let path = pagePath(forHash: hash)
        guard FileBytes.read(path, limit: bytes.count) != bytes else { return }
        do { try FileBytes.overwrite(path, with: bytes) } catch {
            throw DiskSpace.writeError(path, code: error.code)
        }
    }

    /// Loads the leaf page or group (a page one level up) whose hash is the value of the row `reference`.
    func loadPage(_ reference: IndexPage.KeyValueRow) throws -> IndexPage {
        if let page = cache[reference.value] { return page }
        guard let page = try? IndexPage(canonical: readPage(withHash: reference.value)),
            page.rows.last?.key == reference.key
        else {
            _ = try readPage(withHash: reference.value)
            throw CorruptionError(path: pagePath(forHash: reference.value))
        }
        if cache.count >= PagedIndex.cachedPagesMaximum { cache = [:] }
        cache[reference.value] = page
        return page
    }

    /// Returns references to the pages that this index has and `other` lacks. `pages` lists the leaf pages, and `groups` lists
    /// the pages one level up.
    func groupAndPageReferences(notIn other: PagedIndex) throws -> (
        groups: [IndexPage.KeyValueRow], pages: [IndexPage.KeyValueRow]
    ) {
        let groups = groupReferences(notIn: other)
        let shared = Set(
            try other.groupReferences(notIn: self).flatMap { try other.loadPage($0).rows.map(\.value) })
        return (groups, try groups.flatMap { try loadPage($0).rows.filter { !shared.contains($0.value) } })
    }

    func groupReferences(notIn other: PagedIndex) -> [IndexPage.KeyValueRow] {
        let shared = Set(other.root.groups.rows.map(\.value))
        return root.groups.rows.filter { !shared.contains($0.value) }
    }

    // MARK: Nodes

    func node(_ id: UInt64) throws -> FileNodeWithNames? {
        if let changed = pending[id] { return changed }
        return try decodeNode(readRowValues(ofNode: id))
    }

    private func readRowValues(ofNode id: UInt64) throws -> [[UInt8]] {
        var parts: [[UInt8]] = []
        while case let key = IndexPage.Key(node: id, part: UInt64(parts.count)),
            let group = root.groups.firstRow(atOrAfter: key),
            let reference = try loadPage(group).firstRow(atOrAfter: key),
            let row = try loadPage(reference).firstRow(atOrAfter: key), row.key == key
        {
            parts.append(row.value)
        }
        return parts
    }

    private func decodeNode(_ parts: [[UInt8]]) throws -> FileNodeWithNames? {
        guard !parts.isEmpty else { return nil }
        do { return try FileNodeWithNames(parts: parts) } catch {
            throw CorruptionError(path: directory + "/pages")
        }
    }

    /// Calls `body` with each node stored in the pages, ignoring pending changes.
    func forEachNode(_ body: (UInt64, FileNodeWithNames) throws -> Void) throws {
        for group in root.groups.rows {
            for reference in try loadPage(group).rows {
                let rows = try loadPage(reference).rows
                for (position, row) in rows.enumerated() where row.key.part == 0 {
                    let isWhole = position + 1 < rows.count && rows[position + 1].key.node != row.key.node
                    if let named = try decodeNode(isWhole ? [row.value] : readRowValues(ofNode: row.key.node))
                    {
                        try body(row.key.node, named)
                    }
                }
            }
        }
    }

    /// Calls `body` with each node that differs between `older` and this index, in order of node id.
    func forEachChange(
        since older: PagedIndex,
        _ body: (UInt64, _ old: SnapshotIndex.SnapshotInode?, _ new: SnapshotIndex.SnapshotInode?) throws ->
            Void
    ) throws {
        var ids: [UInt64] = []
        for (one, other) in [(self, older), (older, self)] {
            for reference in try one.groupAndPageReferences(notIn: other).pages {
                for row in try one.loadPage(reference).rows { ids.append(row.key.node) }
            }
        }
        var last: UInt64?
        for id in ids.sorted() where id != last {
            last = id
            let old = try older.readRowValues(ofNode: id)
            let new = try readRowValues(ofNode: id)
            if old != new { try body(id, older.decodeNode(old)?.node, decodeNode(new)?.node) }
        }
    }

    // MARK: Modification

    func setNode(_ id: UInt64, to named: FileNodeWithNames?) { pending[id] = .some(named) }

    /// Modifies the node `id` with `body`. Does nothing if the node doesn't exist.
    func updateNode(_ id: UInt64, _ body: (inout FileNodeWithNames) throws -> Void) throws {
        // Remove the node from `pending` during the change, to avoid copy-on-write of its arrays.
        guard var named = try node(id) else { return }
        pending[id] = nil
        defer { pending[id] = .some(named) }
        try body(&named)
    }

    /// Writes the pending changes into new pages.
    ///
    /// - Returns: the paths of the pages that the index no longer needs.
    func flushPendingChanges() throws -> [String] {
        guard !pending.isEmpty else { return [] }
        var changes: [Change] = []
        for id in pending.keys.sorted() {
            let old = try readRowValues(ofNode: id)
            let named = pending[id] ?? nil
            let new = named?.encodedRowValues(nodeID: id) ?? []
            guard old != new else { continue }
            if let former = try decodeNode(old) { root.updateTotals(former, isAdded: false) }
            if let named { root.updateTotals(named, isAdded: true) }
            for part in 0..<max(old.count, new.count) {
                let value = part < new.count ? new[part] : nil
                if part >= old.count || old[part] != value {
                    changes.append((IndexPage.Key(node: id, part: UInt64(part)), value))
                }
            }
        }
        let pages = try applyChangesToPageLevel(
            table ?? root.groups.rows.flatMap { try loadPage($0).rows }, changes: changes, level: 0)
        let groups = try applyChangesToPageLevel(root.groups.rows, changes: pages.changes, level: 1)
        table = pages.references
        root.groups.rows = groups.references
        pending = [:]
        return (pages.dropped + groups.dropped).map(pagePath)
    }

    /// Applies sorted changes to one level of pages.
    ///
    /// - Returns: the new references to all pages, the changes to those references, and the hashes that are no longer referenced.
    private func applyChangesToPageLevel(
        _ references: [IndexPage.KeyValueRow], changes: [Change], level: UInt64
    ) throws
        -> (references: [IndexPage.KeyValueRow], changes: [Change], dropped: [[UInt8]])
    {
        var result: [IndexPage.KeyValueRow] = []
        var changed: [IndexPage.Key: [UInt8]?] = [:]
        var dropped: Set<[UInt8]> = []
        var unfinished = IndexPage()
        var unfinishedBytes = 0
        func writeUnfinishedPage() throws {
            guard let key = unfinished.rows.last?.key else { return }
            let bytes = unfinished.encoded()
            let hash = PagedIndex.hash(bytes)
            if dropped.remove(hash) == nil { try writePage(bytes, withHash: hash) }
            result.append(IndexPage.KeyValueRow(key: key, value: hash))
            changed[key] = .some(hash)
            unfinished = IndexPage()
            unfinishedBytes = 0
        }
        func appendRow(_ key: IndexPage.Key, _ value: [UInt8]?) throws {
            guard let value else { return }
            unfinished.rows.append(IndexPage.KeyValueRow(key: key, value: value))
            unfinishedBytes += value.count + 8
            let ends =
                PagedIndex.hashForChoosingPageBoundary(key, level: level) % PagedIndex.pageBytesAverage
                < value.count + 8
            if ends || unfinishedBytes >= PagedIndex.pageBytesLimit { try writeUnfinishedPage() }
        }
        var next = 0
        for (position, reference) in references.enumerated() {
            // Rewrite the last page if any changes remain. That page may have ended only because the rows ran out, and not at a
            // real page boundary.
            let isChanged =
                next < changes.count
                && (changes[next].key <= reference.key || position == references.count - 1)
            guard isChanged || !unfinished.rows.isEmpty else {
                result.append(reference)
                continue
            }
            dropped.insert(reference.value)
            changed[reference.key] = .some(nil)
            for row in try loadPage(reference).rows {
                var isReplaced = false
                while next < changes.count, changes[next].key <= row.key {
                    isReplaced = changes[next].key == row.key
                    try appendRow(changes[next].key, changes[next].value)
                    next += 1
                }
                if !isReplaced { try appendRow(row.key, row.value) }
            }
        }
        for change in changes[next...] { try appendRow(change.key, change.value) }
        try writeUnfinishedPage()
        return (result, changed.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }, Array(dropped))
    }

    /// Returns a deterministic pseudo-random hash of `key`, used to choose page boundaries. Uses the final steps of SplitMix64.
    private static func hashForChoosingPageBoundary(_ key: IndexPage.Key, level: UInt64) -> UInt64 {
        var number = key.node &+ (2 &* key.part &+ level &+ 1) &* 0x9e37_79b9_7f4a_7c15
        number = (number ^ (number >> 30)) &* 0xbf58_476d_1ce4_e5b9
        number = (number ^ (number >> 27)) &* 0x94d0_49bb_1331_11eb
        return number ^ (number >> 31)
    }
}

// MARK: - Conversion to and from `SnapshotIndex`

extension PagedIndex {
    /// Converts an unpaged index, and writes its pages.
    convenience init(_ whole: SnapshotIndex, in directory: String) throws {
        self.init(in: directory)
        var nodes = whole.nodes.mapValues { FileNodeWithNames(node: $0) }
        for entry in whole.entries {
            if let parent = entry.parent {
                nodes[entry.node]?.names.insert(.init(parent: whole.entries[parent].node, name: entry.name))
            } else {
                root.volumes[String(decoding: entry.name, as: UTF8.self)] = entry.node
            }
        }
        for (id, named) in nodes { setNode(id, to: named) }
        _ = try flushPendingChanges()
    }

    /// Builds the unpaged index, with the full directory tree of each volume.
    func unpagedIndex() throws -> SnapshotIndex {
        var index = SnapshotIndex()
        var children: [UInt64: [(name: [UInt8], node: UInt64)]] = [:]
        var names = root.volumes.count
        try forEachNode { id, named in
            index.nodes[id] = named.node
            for name in named.names { children[name.parent, default: []].append((name.name, id)) }
            names += named.names.count
        }
        for (name, id) in root.volumes.sorted(by: { $0.key < $1.key }) {
            guard let type = index.nodes[id]?.type, type == S_IFDIR || type == S_IFREG else {
                throw CorruptionError(path: directory + "/index")
            }
            index.entries.append(SnapshotIndex.DirectoryEntry(parent: nil, name: Array(name.utf8), node: id))
        }
        var position = 0
        while position < index.entries.count {
            defer { position += 1 }
            let entry = index.entries[position]
            guard let found = children[entry.node], index.nodes[entry.node]?.type == S_IFDIR else { continue }
            // Don't descend into a directory that is its own ancestor. A mount can make a directory appear twice, or inside itself.
            var above = entry.parent
            while let known = above, index.entries[known].node != entry.node {
                above = index.entries[known].parent
            }
            guard above == nil else { continue }
            guard index.entries.count <= 16 * names else { throw CorruptionError(path: directory + "/index") }
            for child in found {
                index.entries.append(
                    SnapshotIndex.DirectoryEntry(parent: position, name: child.name, node: child.node))
            }
        }
        return index
    }
}
