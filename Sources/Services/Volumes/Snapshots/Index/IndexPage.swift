// The encodings of a `PagedIndex`. The decoders validate their input, because it may come from another host.

import Glibc
import Primitives

/// A page of a snapshot's index: rows sorted by key. In a leaf page, each value is a part of an encoded file node. In a group (a
/// page one level up), each value is the hash of a leaf page, and its key is that leaf page's last key.
struct IndexPage: Equatable {
    struct Key: Hashable, Comparable {
        let node: UInt64
        var part: UInt64 = 0

        static func < (one: Key, other: Key) -> Bool {
            one.node == other.node ? one.part < other.part : one.node < other.node
        }
    }

    struct KeyValueRow: Equatable {
        let key: Key
        let value: [UInt8]
    }

    var rows: [KeyValueRow] = []

    /// Returns the position of the first row whose key is at least `key`.
    func firstRowIndex(atOrAfter key: Key) -> Int {
        var low = 0
        var high = rows.count
        while low < high {
            let middle = (low + high) / 2
            if rows[middle].key < key { low = middle + 1 } else { high = middle }
        }
        return low
    }

    func firstRow(atOrAfter key: Key) -> KeyValueRow? {
        let position = firstRowIndex(atOrAfter: key)
        return position < rows.count ? rows[position] : nil
    }
}

extension IndexPage {
    var cbor: CBOR {
        .array(rows.map { .array([.unsigned($0.key.node), .unsigned($0.key.part), .bytes($0.value)]) })
    }

    func encoded() -> [UInt8] { cbor.encoded() }

    init(canonical bytes: [UInt8]) throws(CBORError) { try self.init(CBOR(canonical: bytes)) }

    init(_ item: CBOR) throws(CBORError) {
        for item in try CBORFields(array: item, of: "page").elements {
            let fields = try CBORFields(array: item, of: "row")
            let key = try Key(node: fields.unsigned(0), part: fields.unsigned(1))
            try fields.require(rows.isEmpty || rows[rows.count - 1].key < key, "order of rows")
            rows.append(KeyValueRow(key: key, value: try fields.bytes(2)))
        }
    }
}

/// The root of a snapshot's index. Its hash is the snapshot's digest.
struct SnapshotIndexRoot: Equatable {
    /// The index's ID for each volume's top-level directory or file, by volume name.
    var volumes: [String: UInt64] = [:]
    var nodes: UInt64 = 0
    /// The size of all files.
    var bytes: UInt64 = 0
    /// The number of nodes named `pg_control`. If it is zero, the index needn't be searched for a PostgreSQL cluster.
    var controlFiles: UInt64 = 0
    var groups = IndexPage()

    /// Updates the root's totals for a node that was added or removed.
    mutating func updateTotals(_ named: FileNodeWithNames, isAdded: Bool) {
        let factor: UInt64 = isAdded ? 1 : .max
        nodes &+= factor
        bytes &+= factor &* UInt64(named.node.size)
        if named.names.contains(where: { $0.name == SnapshotIndexRoot.controlFile }) {
            controlFiles &+= factor
        }
    }

    private static let controlFile = Array("pg_control".utf8)
}

extension SnapshotIndexRoot {
    private static let format: UInt64 = 2

    /// Returns whether `bytes` encode a `SnapshotIndexRoot` rather than a whole `SnapshotIndex`. Checks only the first item of
    /// the encoded array.
    static func isEncodedRoot(_ bytes: [UInt8]) -> Bool { bytes.count > 1 && UInt64(bytes[1]) == format }

    func encoded() -> [UInt8] {
        let names = volumes.sorted { $0.key < $1.key }.map {
            CBOR.array([.text($0.key), .unsigned($0.value)])
        }
        return CBOR.array([
            .unsigned(SnapshotIndexRoot.format), .array(names), .unsigned(nodes), .unsigned(bytes),
            .unsigned(controlFiles), groups.cbor,
        ]).encoded()
    }

    init(canonical encoded: [UInt8]) throws(CBORError) {
        let (format, fields) = try CBORFields.decodeMessage(encoded, of: "root of an index")
        try fields.require(format == SnapshotIndexRoot.format)
        for item in try fields.array(0) {
            let pair = try CBORFields(array: item, of: "volume")
            try pair.require(SnapshotIndex.isValidPathComponent(Array(pair.text(0).utf8)))
            volumes[try pair.text(0)] = try pair.unsigned(1)
        }
        nodes = try fields.unsigned(1)
        bytes = try fields.unsigned(2)
        controlFiles = try fields.unsigned(3)
        groups = try IndexPage(fields.item(4))
    }
}

/// A file's node (its inode), with the directory entries that refer to it. The name of a volume's root is stored in the
/// `SnapshotIndexRoot` instead.
struct FileNodeWithNames: Equatable {
    struct ParentEntry: Hashable {
        /// The node id of the parent directory.
        let parent: UInt64
        let name: [UInt8]
    }

    var node = SnapshotIndex.SnapshotInode()
    var names: Set<ParentEntry> = []
}

extension FileNodeWithNames {
    private static let partBytes = 1_024 * SnapshotIndex.hashBytes

    /// Encodes the node as row values. The first value has the metadata and up to 1,024 block hashes. The other values have the
    /// remaining hashes.
    func encodedRowValues(nodeID id: UInt64) -> [[UInt8]] {
        var first = node
        var rest: [[UInt8]] = []
        if node.content.count > FileNodeWithNames.partBytes {
            first.content = Array(node.content[..<FileNodeWithNames.partBytes])
            rest = stride(
                from: FileNodeWithNames.partBytes, to: node.content.count, by: FileNodeWithNames.partBytes
            ).map {
                Array(node.content[$0...].prefix(FileNodeWithNames.partBytes))
            }
        }
        let sorted = names.sorted {
            $0.parent == $1.parent ? $0.name.lexicographicallyPrecedes($1.name) : $0.parent < $1.parent
        }
        let items = sorted.map { CBOR.array([.unsigned($0.parent), .bytes($0.name)]) }
        return [CBOR.array([first.cbor(nodeID: id), .array(items)]).encoded()] + rest
    }

    init(parts: [[UInt8]]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: parts.first ?? []), of: "node")
        var more: [UInt8] = []
        for part in parts.dropFirst() { more += part }
        node = try SnapshotIndex.SnapshotInode(
            CBORFields(array: fields.item(0), of: "file"), moreContent: more)
        for item in try fields.array(1) {
            let pair = try CBORFields(array: item, of: "name")
            let name = try ParentEntry(parent: pair.unsigned(0), name: pair.bytes(1))
            try pair.require(SnapshotIndex.isValidPathComponent(name.name))
            names.insert(name)
        }
    }
}
