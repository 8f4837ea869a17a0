// Applies journal records to a copy's snapshot, and offers the result as a new snapshot.
//
// The changed blocks are kept in memory, and the copy's files are only read. `SnapshotCopyReceiver` then requests those blocks as
// it would from another host, so a fold is committed in the same atomic way as any other update.

import Glibc
import HostClient
import HostSupport
import VolumeServerLogic

final class JournalFold: SnapshotTransferConnection {
    private final class ChangedNode {
        var named: FileNodeWithNames
        /// The size of the file in the copy.
        let storedSize: Int
        /// How much of the file in the copy is still valid. The rest was truncated.
        var validSize: Int
        /// The changed blocks, which may omit trailing zeros.
        var blocks: [Int: [UInt8]] = [:]

        init(_ named: FileNodeWithNames) {
            (self.named, storedSize, validSize) = (named, named.node.size, named.node.size)
        }
    }

    private static let memoryMaximum: Int = 48 << 20
    /// The hashes of a file of this size take 2 GiB.
    private static let fileBytesMaximum: Int = 4 << 40
    private static let blockBytes: Int = SnapshotIndex.blockBytes

    let otherHost: String = ""
    let index: PagedIndex
    /// Whether a record has concerned a file that the copy lacks. Such a file was created without the volume server.
    private(set) var hasUnknownFiles: Bool = false
    private var nodes: [UInt64: ChangedNode] = [:]
    private var memory: Int = 0
    private var openFile: (id: UInt64, file: OpenSnapshotFile)?
    private var offersRoot: Bool = false
    /// The blocks that the receiver has yet to read, last one first.
    private var requested: [(id: UInt64, block: Int)] = []

    init(into index: PagedIndex) { self.index = index }

    /// Whether the fold should be committed before more records are applied.
    var isFull: Bool { memory >= JournalFold.memoryMaximum }

    // MARK: Records

    func apply(_ record: JournalRecord) throws {
        if case .create(let id, let status, let target) = record { try create(id, status, target: target) }
        guard let changed = try node(record.inode) else { return }
        switch record {
        case .create(_, let status, _), .status(_, let status): try setStatus(status, of: changed)
        case .attributes(let id, let attributes):
            let isRoot: Bool = index.root.volumes.values.contains(id)
            changed.named.node.attributes = attributes.filter {
                SnapshotIndex.SnapshotInode.Attribute.isIncludedInSnapshots($0.name)
                    && !(isRoot && $0.name.elementsEqual(SnapshotSourceVolume.marker.utf8))
            }.map { SnapshotIndex.SnapshotInode.Attribute(name: $0.name, value: $0.value) }
            memory += attributes.reduce(0) { $0 + $1.value.count }
        case .write(let id, let offset, let bytes):
            try overwrite(offset..<offset + bytes.count, with: bytes, in: changed, id)
        case .zero(let id, let range): try overwrite(range, with: nil, in: changed, id)
        case .addName(_, let directory, let name):
            guard SnapshotIndex.isValidPathComponent(name) else { throw HostMessage.unexpected }
            changed.named.names.insert(FileNodeWithNames.ParentEntry(parent: directory, name: name))
            memory += 256
        case .removeName(_, let directory, let name):
            if changed.named.names.remove(FileNodeWithNames.ParentEntry(parent: directory, name: name)) == nil
            {
                hasUnknownFiles = true
            }
        }
    }

    private func node(_ id: UInt64) throws -> ChangedNode? {
        if let known = nodes[id] { return known }
        nodes[id] = try index.node(id).map(ChangedNode.init)
        memory += 1_024 + (nodes[id]?.named.node.content.count ?? 0)
        if nodes[id] == nil { hasUnknownFiles = true }
        return nodes[id]
    }

    private func create(_ id: UInt64, _ status: JournalRecord.Status, target: [UInt8]) throws {
        let node = SnapshotIndex.SnapshotInode(mode: status.mode, content: target)
        guard
            node.type == S_IFLNK
                ? !target.isEmpty && !target.contains(0)
                : [S_IFREG, S_IFDIR, S_IFIFO].contains(node.type) && target.isEmpty,
            !index.root.volumes.values.contains(id)
        else { throw HostMessage.unexpected }
        nodes[id] = ChangedNode(FileNodeWithNames(node: node))
        memory += 1_024 + target.count
    }

    private func setStatus(_ status: JournalRecord.Status, of changed: ChangedNode) throws {
        guard status.mode & S_IFMT == changed.named.node.type else {
            hasUnknownFiles = true
            return
        }
        guard status.size <= JournalFold.fileBytesMaximum else {
            throw CommandError("a file in the volume is larger than 4 TiB", fix: "make that file smaller")
        }
        let size: Int = changed.named.node.isFile ? status.size : 0
        if size < changed.named.node.size {
            let (last, rest) = size.quotientAndRemainder(dividingBy: JournalFold.blockBytes)
            changed.validSize = min(changed.validSize, size)
            changed.blocks = changed.blocks.filter { $0.key * JournalFold.blockBytes < size }
            if let block = changed.blocks[last] { changed.blocks[last] = Array(block.prefix(rest)) }
        }
        changed.named.node.size = size
        (changed.named.node.mode, changed.named.node.modified) = (status.mode, status.modified)
        (changed.named.node.user, changed.named.node.group) = (status.user, status.group)
    }

    /// - Parameter bytes: nil for zeros.
    private func overwrite(_ range: Range<Int>, with bytes: [UInt8]?, in changed: ChangedNode, _ id: UInt64)
        throws
    {
        var offset: Int = range.lowerBound
        while case let end = min(range.upperBound, changed.named.node.size), offset < end {
            let (number, start) = offset.quotientAndRemainder(dividingBy: JournalFold.blockBytes)
            let count: Int = min(JournalFold.blockBytes - start, end - offset)
            defer { offset += count }
            let known: [UInt8]? = changed.blocks.removeValue(forKey: number)
            memory -= known.map { $0.count + 64 } ?? 0
            var block: [UInt8] =
                try count == JournalFold.blockBytes
                ? [] : (consume known) ?? storedBlock(number, of: changed, id)
            if let bytes {
                if block.count < start { block += [UInt8](repeating: 0, count: start - block.count) }
                block.replaceSubrange(
                    start..<min(start + count, block.count),
                    with: bytes[offset - range.lowerBound..<offset - range.lowerBound + count])
            } else if start < block.count {
                let end: Int = min(start + count, block.count)
                block.replaceSubrange(start..<end, with: [UInt8](repeating: 0, count: end - start))
            }
            guard !block.isEmpty || number * JournalFold.blockBytes < changed.validSize else { continue }
            memory += block.count + 64
            changed.blocks[number] = block
        }
    }

    private func storedBlock(_ number: Int, of changed: ChangedNode, _ id: UInt64) throws -> [UInt8] {
        let count: Int = min(JournalFold.blockBytes, changed.validSize - number * JournalFold.blockBytes)
        guard count > 0 else { return [] }
        if openFile?.id != id {
            openFile = (
                id,
                try OpenSnapshotFile(SnapshotStore.contentFilePath(ofNode: id, in: index.directory), O_RDONLY)
            )
        }
        return try openFile?.file.read(count, at: number * JournalFold.blockBytes) ?? []
    }

    private func wholeBlock(_ number: Int, of changed: ChangedNode, _ id: UInt64) throws -> [UInt8] {
        let block: [UInt8] = try changed.blocks[number] ?? storedBlock(number, of: changed, id)
        let missing: Int = changed.named.node.length(of: number) - block.count
        return missing == 0 ? block : block + [UInt8](repeating: 0, count: missing)
    }

    // MARK: The resulting snapshot

    /// Hashes the changed blocks, and writes the pages of the new index. The copy doesn't refer to these pages yet.
    func finish() throws {
        for (id, changed) in nodes {
            let isKept: Bool = !changed.named.names.isEmpty || index.root.volumes.values.contains(id)
            if isKept, changed.named.node.isFile { try rehash(changed, id) }
            index.setNode(id, to: isKept ? changed.named : nil)
        }
        _ = try index.flushPendingChanges()
    }

    private func rehash(_ changed: ChangedNode, _ id: UInt64) throws {
        let (count, width) = (changed.named.node.blocks, SnapshotIndex.hashBytes)
        let isResized: Bool =
            changed.named.node.size != changed.storedSize || changed.validSize != changed.storedSize
        let kept: Int = isResized ? changed.validSize / JournalFold.blockBytes : count
        var hashes = Array(changed.named.node.content.prefix(kept * width))
        hashes.reserveCapacity(count * width)
        for _ in kept..<count { hashes += SnapshotIndex.zeroHash }
        for number in Set(changed.blocks.keys).union(kept < count ? [kept, count - 1] : []) {
            hashes.replaceSubrange(
                number * width..<(number + 1) * width,
                with: try wholeBlock(number, of: changed, id).withUnsafeBytes(SnapshotIndex.hash))
        }
        changed.named.node.content = hashes
    }

    func send(_ message: [UInt8]) throws {
        switch try HostMessage(canonical: message) {
        case .morePages: offersRoot = true
        case .expecting: break
        case .blocks(let files):
            requested = files.flatMap { file in file.dropFirst().map { (file[0], Int($0)) } }.reversed()
        default: throw CommandError("the copy in \(index.directory) is damaged", fix: "check the disk")
        }
    }

    func receive(atMost limit: Int) throws -> [UInt8] {
        if offersRoot {
            offersRoot = false
            return HostMessage.root(index.root.encoded(), isDraft: false).encoded()
        }
        guard let (id, number) = requested.popLast(), let changed = nodes[id] else {
            throw HostMessage.unexpected
        }
        return try wholeBlock(number, of: changed, id)
    }

    func receiveResponse(within seconds: Int) throws -> HostMessage { throw HostMessage.unexpected }
}
