// The table of contents of a snapshot: the names, owners and block hashes of all files of some volumes. Pure.
//
// An index may come from another host. Its reader accepts only a tree: each name is one path component, and lies in a
// folder that the index has named before.

import Glibc
import Identity
import Primitives

package struct SnapshotIndex: Equatable {
    package static let blockBytes = 32 << 10
    static let hashBytes = 16
    static let zeroHash = [UInt8](repeating: 0, count: blockBytes).withUnsafeBytes { hash($0) }

    /// A name in a folder.
    struct Entry: Equatable {
        /// The folder's position among the entries; nil for a volume itself.
        let parent: Int?
        let name: [UInt8]
        let node: UInt64
    }

    /// A file, folder, link or pipe. Several entries have the same node where they are hard links.
    struct Node: Equatable {
        struct Attribute: Equatable {
            let name: [UInt8]
            let value: [UInt8]

            /// Other attributes belong to the host, such as the labels of SELinux.
            static func isCopied(_ name: [UInt8]) -> Bool {
                !name.contains(0)
                    && ["user.", "system.posix_acl_", "security.capability"].contains {
                        name.starts(with: $0.utf8)
                    }
            }
        }

        /// With the bits for its type.
        var mode: UInt32 = 0
        var user: UInt32 = 0
        var group: UInt32 = 0
        /// In nanoseconds since 1970.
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
    }

    /// Folders stand before their contents.
    var entries: [Entry] = []
    var nodes: [UInt64: Node] = [:]

    /// Without their namespace.
    var volumes: [String] {
        entries.filter { $0.parent == nil }.map { String(decoding: $0.name, as: UTF8.self) }
    }

    var bytes: Int { nodes.values.reduce(0) { $0 + $1.size } }

    static func hash(_ block: UnsafeRawBufferPointer) -> [UInt8] {
        Array(BLAKE2b.hash(block, key: []).prefix(hashBytes))
    }

    /// The blocks of a file that differ from those of an older index. Zeros behind a file's former end need no writing.
    func changedBlocks(of id: UInt64, since older: SnapshotIndex) -> [Int] {
        guard let node = nodes[id], node.isFile else { return [] }
        let old = older.nodes[id].flatMap { $0.isFile ? $0 : nil } ?? Node()
        guard old.content != node.content else { return [] }
        return (0..<node.blocks).filter { block in
            node.hash(of: block) != (block < old.blocks ? old.hash(of: block) : SnapshotIndex.zeroHash[...])
        }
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
        let files = nodes.sorted { $0.key < $1.key }.map { id, node -> CBOR in
            let numbers: [UInt64] = [
                id, UInt64(node.mode), UInt64(node.user), UInt64(node.group), node.modified,
                UInt64(node.size),
            ]
            let attributes: [CBOR] = node.attributes.map { .array([.bytes($0.name), .bytes($0.value)]) }
            return .array(numbers.map { CBOR.unsigned($0) } + [.bytes(node.content), .array(attributes)])
        }
        return CBOR.array([.array(names), .array(files)]).encoded()
    }

    init(canonical bytes: [UInt8]) throws(CBORError) {
        guard case .array(let parts) = try CBOR(canonical: bytes), parts.count >= 2,
            case .array(let names) = parts[0], case .array(let files) = parts[1]
        else { throw .unexpected(field: "index") }
        for item in files { try readNode(item) }
        for item in names { try readEntry(item) }
    }

    private mutating func readNode(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 8, case .unsigned(let id) = parts[0],
            case .unsigned(let mode) = parts[1], case .unsigned(let user) = parts[2],
            case .unsigned(let group) = parts[3], case .unsigned(let modified) = parts[4],
            case .unsigned(let size) = parts[5], case .bytes(let content) = parts[6],
            case .array(let attributes) = parts[7], max(mode, user, group) <= UInt32.max, size < 1 << 50
        else { throw .unexpected(field: "file") }
        var node = Node(
            mode: UInt32(mode), user: UInt32(user), group: UInt32(group), modified: modified, size: Int(size),
            content: content)
        let isSound: Bool =
            switch node.type {
            case S_IFREG: content.count == node.blocks * SnapshotIndex.hashBytes
            case S_IFLNK: size == 0 && !content.isEmpty && !content.contains(0)
            case S_IFDIR, S_IFIFO: size == 0 && content.isEmpty
            default: false
            }
        guard isSound else { throw .unexpected(field: "type of a file") }
        for attribute in attributes {
            guard case .array(let pair) = attribute, pair.count == 2, case .bytes(let name) = pair[0],
                case .bytes(let value) = pair[1], Node.Attribute.isCopied(name)
            else { throw .unexpected(field: "attribute") }
            node.attributes.append(Node.Attribute(name: name, value: value))
        }
        nodes[id] = node
    }

    private mutating func readEntry(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 3, case .bytes(let name) = parts[1],
            case .unsigned(let id) = parts[2], let node = nodes[id], (1...255).contains(name.count),
            !name.contains(0), !name.contains(UInt8(ascii: "/")), !name.elementsEqual(".".utf8),
            !name.elementsEqual("..".utf8)
        else { throw .unexpected(field: "name") }
        if parts[0] == .null, node.isFile || node.type == S_IFDIR {
            return entries.append(Entry(parent: nil, name: name, node: id))
        }
        guard case .unsigned(let parent) = parts[0], parent < entries.count,
            nodes[entries[Int(parent)].node]?.type == S_IFDIR
        else { throw .unexpected(field: "folder") }
        entries.append(Entry(parent: Int(parent), name: name, node: id))
    }
}
