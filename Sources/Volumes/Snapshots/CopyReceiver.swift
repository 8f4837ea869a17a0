// Brings a snapshot of another host into a store. The store is whole at every moment, as the older snapshot or as the newer one.
//
// Theory of operation
//
//   Files that the older snapshot lacks are written where they belong, and a transfer that broke off goes on with them.
//   Changed blocks of all other files go into a journal. Once everything is on the disk, the new index is put beside the old
//   one as `next`; from then on the journal is replayed, after a crash too, and `next` takes the old index's place.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO

struct CopyReceiver {
    private let store: SnapshotStore
    private let volumes: [String]

    private var indexFile: String { store.directory + "/index" }
    private var nextFile: String { store.directory + "/next" }
    private var journalFile: String { store.directory + "/journal" }

    /// - Parameter volumes: as `NAMESPACE/NAME`.
    init(of volumes: [String], in store: SnapshotStore) {
        self.volumes = volumes
        self.store = store
    }

    /// Answers an offer, and returns once the store holds the snapshot with this digest.
    func receive(_ digest: [UInt8], over link: HostLink) throws {
        guard try !has(digest) else { return }
        try link.send(.more)
        link.stream.setTimeout(seconds: 3 * HostLink.silenceSeconds)
        try update(to: try link.receive(atMost: HostMessage.bytesMaximum)) {
            try link.send(.blocks($0))
        } next: {
            try link.receive(atMost: SnapshotIndex.blockBytes)
        }
    }

    /// Whether the copy is the snapshot whose index has this hash.
    func has(_ digest: [UInt8]) throws -> Bool {
        try replay()
        return (try? FileContent.read(indexFile, atMost: HostMessage.bytesMaximum)).map { BLAKE2b.hash($0) }
            == digest
    }

    // MARK: Updating

    /// - Parameters:
    ///   - encoded: the newer index.
    ///   - request: asks for blocks, as `HostMessage.blocks` lists them.
    ///   - next: the next one of those blocks.
    func update(to encoded: [UInt8], request: ([[UInt64]]) throws -> Void, next: () throws -> [UInt8])
        throws
    {
        let new = try SnapshotIndex(canonical: encoded)
        let names = volumes.map { String($0.split(separator: "/").last ?? "") }
        guard new.volumes.sorted() == names.sorted() else { throw HostMessage.unexpected }
        try replay()
        try store.make()
        let old = (try? SnapshotStore.index(indexFile)) ?? SnapshotIndex()
        SnapshotStore.sweep(store.directory) {
            old.nodes[$0]?.isFile == true || new.nodes[$0]?.isFile == true
        }
        defer { if FileStatus(nextFile) == nil { unlink(journalFile) } }
        var wanted: [(id: UInt64, blocks: [Int], isNew: Bool)] = []
        for id in new.nodes.keys.sorted() {
            guard let node = new.nodes[id], node.isFile else { continue }
            let isNew = old.nodes[id]?.isFile != true
            let blocks = new.changedBlocks(of: id, since: isNew ? try begin(id, node) : old)
            if isNew || !blocks.isEmpty { wanted.append((id, blocks, isNew)) }
        }
        // A journal's block may need room once more in its file.
        let bytes = wanted.reduce(encoded.count) { sum, file in
            sum + min(file.blocks.count * SnapshotIndex.blockBytes, new.nodes[file.id]?.size ?? 0)
                * (file.isNew ? 1 : 2)
        }
        try DiskSpace.need(bytes, at: store.directory)
        try request(wanted.map { [$0.id] + $0.blocks.map { UInt64($0) } })
        // The new files are worth keeping after a cut, but not on a disk that has filled up meanwhile.
        defer {
            if FileStatus(nextFile) == nil, (try? DiskSpace.need(1, at: store.directory)) == nil {
                let whole = (try? SnapshotStore.index(indexFile)) ?? old
                SnapshotStore.sweep(store.directory) { whole.nodes[$0]?.isFile == true }
            }
        }
        let journal = try CopiedFile(journalFile, O_WRONLY | O_CREAT | O_TRUNC)
        var end = 0
        for (id, blocks, isNew) in wanted {
            guard let node = new.nodes[id] else { continue }
            let file = isNew ? try CopiedFile(SnapshotStore.file(id, in: store.directory), O_WRONLY) : journal
            for block in blocks {
                let content = try next()
                guard content.count == node.length(of: block),
                    content.withUnsafeBytes(SnapshotIndex.hash)[...] == node.hash(of: block)
                else {
                    throw CommandError(
                        "a block doesn't match its hash", fix: "check the disk of the volume's host")
                }
                try file.write(content, at: isNew ? block * SnapshotIndex.blockBytes : end)
                if !isNew { end += content.count }
            }
        }
        // The replay must not run out of room with half of the blocks in place.
        for (id, blocks, isNew) in wanted where !isNew {
            let file = try? CopiedFile(SnapshotStore.file(id, in: store.directory), O_WRONLY)
            for block in blocks {
                try file?.reserve(new.nodes[id]?.length(of: block) ?? 0, at: block * SnapshotIndex.blockBytes)
            }
        }
        try sync(wanted.filter(\.isNew).map(\.id), and: [journalFile, store.directory + "/files"])
        try KeyFiles.replace(nextFile, encoded)
        try replay()
    }

    /// Makes a new file, or keeps what an earlier transfer has brought of it.
    ///
    /// - Returns: an index with that file as it is now.
    private func begin(_ id: UInt64, _ wanted: SnapshotIndex.Node) throws -> SnapshotIndex {
        let path = SnapshotStore.file(id, in: store.directory)
        var node = wanted
        node.size = (FileStatus(path)?.size ?? 0) > 0 ? wanted.size : 0
        let file = try CopiedFile(path, O_RDWR | O_CREAT)
        if node.size > 0 { try file.resize(node.size) }
        node.content = try (0..<node.blocks).flatMap { block in
            try file.read(node.length(of: block), at: block * SnapshotIndex.blockBytes).withUnsafeBytes(
                SnapshotIndex.hash)
        }
        var index = SnapshotIndex()
        index.nodes[id] = node
        return index
    }

    /// Finishes an update that is on the disk. It may be done again at any point.
    func replay() throws {
        guard FileStatus(nextFile) != nil else { return }
        let new = try SnapshotStore.index(nextFile)
        let old = (try? SnapshotStore.index(indexFile)) ?? SnapshotIndex()
        let journal = try CopiedFile(journalFile, O_RDONLY)
        var offset = 0
        var changed = [UInt64]()
        for id in new.nodes.keys.sorted() {
            guard let node = new.nodes[id], node.isFile else { continue }
            let former = old.nodes[id].flatMap { $0.isFile ? $0 : nil }
            let blocks = former == nil ? [] : new.changedBlocks(of: id, since: old)
            guard !blocks.isEmpty || former?.size != node.size else { continue }
            let path = SnapshotStore.file(id, in: store.directory)
            guard !blocks.isEmpty || former != nil || FileStatus(path)?.size != node.size else { continue }
            let file = try CopiedFile(path, O_WRONLY)
            try file.resize(node.size)
            for block in blocks {
                let length = node.length(of: block)
                try file.write(try journal.read(length, at: offset), at: block * SnapshotIndex.blockBytes)
                offset += length
            }
            changed.append(id)
        }
        try sync(changed, and: [])
        guard Durable.rename(nextFile, to: indexFile) else { throw DiskSpace.failure(indexFile) }
        unlink(journalFile)
        SnapshotStore.sweep(store.directory) { new.nodes[$0]?.isFile == true }
    }

    private func sync(_ files: [UInt64], and others: [String]) throws {
        guard files.count <= 256 else { return try DiskSpace.sync(store.directory) }
        for path in files.map({ SnapshotStore.file($0, in: store.directory) }) + others {
            try DiskSpace.syncOne(path)
        }
    }
}
