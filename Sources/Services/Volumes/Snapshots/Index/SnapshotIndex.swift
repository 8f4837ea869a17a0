// A snapshot's table of contents: the names, owners and block hashes of all files in a set of volumes. A snapshot store saves the
// index in pages (`PagedIndex`). This unpaged form is needed to unpack a snapshot, and by hosts that run release 0.2.0.
//
// An index may come from another host, so the decoder accepts only a valid tree: each entry's name is a single path component,
// and the entry's parent directory appears earlier in the index.

import Glibc
import Identity
import Primitives

package struct SnapshotIndex: Equatable {
    package static let blockBytes = 32 << 10
    static let hashBytes = 16
    static let zeroHash = [UInt8](repeating: 0, count: blockBytes).withUnsafeBytes { hash($0) }

    /// A directory entry, which gives a name to a node.
    struct DirectoryEntry: Equatable {
        /// The position of the parent directory in `entries`, or nil for a volume's root.
        let parent: Int?
        let name: [UInt8]
        let node: UInt64
    }

    /// A file, directory, symbolic link or pipe. Hard links are several entries that share a node.
    struct SnapshotInode: Equatable {
        struct Attribute: Equatable {
            let name: [UInt8]
            let value: [UInt8]

            /// Returns whether snapshots include the extended attribute `name`. Other attributes, such as SELinux labels, are
            /// specific to the host.
            static func isIncludedInSnapshots(_ name: [UInt8]) -> Bool {
                !name.contains(0)
                    && ["user.", "system.posix_acl_", "security.capability"].contains {
                        name.starts(with: $0.utf8)
                    }
            }
        }

        /// The file mode, including the file type bits.
        var mode: UInt32 = 0
        var user: UInt32 = 0
        var group: UInt32 = 0
        /// The modification time, in nanoseconds since 1970. Earlier times are stored in two's complement.
        var modified: UInt64 = 0
        var size = 0
        /// The hashes of a file's blocks, or the target of a link.
        var content: [UInt8] = []
        var attributes: [Attribute] = []

        var type: UInt32 { mode & S_IFMT }
        var isFile: Bool { type == S_IFREG }
        var blocks: Int { (size + blockBytes - 1) / blockBytes }

        func hash(of block: Int) -> ArraySlice<UInt8> { content[block * hashBytes..<(block + 1) * hashBytes] }
        func length(of block: Int) -> Int { min(blockBytes, size - block * blockBytes) }

        /// Returns the blocks that differ from those of `older`. Omits all-zero blocks beyond the old end of the file, because
        /// they needn't be written.
        func changedBlocks(since older: SnapshotInode?) -> [Int] {
            let old = older.flatMap { $0.isFile ? $0 : nil } ?? SnapshotInode()
            guard isFile, old.content != content else { return [] }
            return (0..<blocks).filter { block in
                hash(of: block) != (block < old.blocks ? old.hash(of: block) : SnapshotIndex.zeroHash[...])
            }
        }
    }

    /// The directory entries, with each directory before its contents.
    var entries: [DirectoryEntry] = []
    var nodes: [UInt64: SnapshotInode] = [:]

    /// The volumes' names, without their namespace.
    var volumes: [String] {
        entries.filter { $0.parent == nil }.map { String(decoding: $0.name, as: UTF8.self) }
    }

    static func hash(_ block: UnsafeRawBufferPointer) -> [UInt8] {
        Array(BLAKE2b.hash(block, key: []).prefix(hashBytes))
    }

    /// Returns whether `name` is a valid single path component.
    static func isValidPathComponent(_ name: [UInt8]) -> Bool {
        (1...255).contains(name.count) && memchr(name, 0, name.count) == nil
            && memchr(name, 47, name.count) == nil
            && (name.count > 2 || name != [46] && name != [46, 46])
    }
}

// MARK: - Encoding

extension SnapshotIndex {
    func encoded() -> [UInt8] {
        let names = entries.map { entry -> CBOR in
            .array([
                entry.parent.map { .unsigned(UInt64($0)) } ?? .null, .bytes(entry.name),
                .unsigned(entry.node),
            ])
        }
        let files = nodes.sorted { $0.key < $1.key }.map { $0.value.cbor(nodeID: $0.key) }
        return CBOR.array([.array(names), .array(files)]).encoded()
    }

    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "index")
        for item in try fields.array(1) {
            let file = try CBORFields(array: item, of: "file")
            nodes[try file.unsigned(0)] = try SnapshotInode(file)
        }
        for item in try fields.array(0) { try decodeAndAppendEntry(item) }
    }

    private mutating func decodeAndAppendEntry(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "name")
        let name = try fields.bytes(1)
        let id = try fields.unsigned(2)
        guard let node = nodes[id], SnapshotIndex.isValidPathComponent(name) else {
            throw .unexpected(field: "name")
        }
        if fields[0] == .null, node.isFile || node.type == S_IFDIR {
            return entries.append(DirectoryEntry(parent: nil, name: name, node: id))
        }
        guard let parent = fields[0]?.asUnsigned, parent < entries.count,
            nodes[entries[Int(parent)].node]?.type == S_IFDIR
        else { throw .unexpected(field: "folder") }
        entries.append(DirectoryEntry(parent: Int(parent), name: name, node: id))
    }
}

extension SnapshotIndex.SnapshotInode {
    func cbor(nodeID id: UInt64) -> CBOR {
        .array([
            .unsigned(id), .unsigned(UInt64(mode)), .unsigned(UInt64(user)), .unsigned(UInt64(group)),
            .unsigned(modified), .unsigned(UInt64(size)), .bytes(content),
            .array(attributes.map { .array([.bytes($0.name), .bytes($0.value)]) }),
        ])
    }

    /// - Parameter moreContent: further bytes to append to the `content` decoded from `fields`.
    init(_ fields: CBORFields, moreContent: [UInt8] = []) throws(CBORError) {
        try self.init(
            mode: fields.integer(1), user: fields.integer(2), group: fields.integer(3),
            modified: fields.unsigned(4), size: Int(fields.unsigned(5, below: 1 << 50)),
            content: fields.bytes(6))
        if !moreContent.isEmpty { content += moreContent }
        let isSound: Bool =
            switch type {
            case S_IFREG: content.count == blocks * SnapshotIndex.hashBytes
            case S_IFLNK: size == 0 && !content.isEmpty && !content.contains(0)
            case S_IFDIR, S_IFIFO: size == 0 && content.isEmpty
            default: false
            }
        guard isSound else { throw .unexpected(field: "type of a file") }
        for item in try fields.array(7) {
            let pair = try CBORFields(array: item, of: "attribute", count: 2)
            try pair.require(Attribute.isIncludedInSnapshots(pair.bytes(0)))
            attributes.append(try Attribute(name: pair.bytes(0), value: pair.bytes(1)))
        }
    }
}
