// Manages the contents of scanned files: their copies in the snapshot store, and their block hashes.

import CLinuxShims
import Glibc
import HostSupport

final class ScannedFileBlockStore {
    private static let chunkBytes = 32 * SnapshotIndex.blockBytes

    private let index: PagedIndex
    /// Blocks whose hashes are out of date. Hashing them can wait until the paused programs have resumed.
    private var unhashed: [UInt64: Set<Int>] = [:]
    private let live = UnsafeMutableRawPointer.allocate(byteCount: chunkBytes, alignment: 4_096)
    private let kept = UnsafeMutableRawPointer.allocate(byteCount: chunkBytes, alignment: 4_096)
    private var uncheckedBytes = 0

    /// Makes the second file a clone of the first one.
    private let makeClone: (Int32, Int32) -> Bool
    /// The file clones (reflinks) made while the programs were paused, by node ID. The clones are unlinked, so that a crash
    /// leaves none behind.
    private var clones: [UInt64: (file: OpenSnapshotFile, size: Int)] = [:]

    init(of index: PagedIndex, makeClone: @escaping (Int32, Int32) -> Bool) {
        self.index = index
        self.makeClone = makeClone
    }

    deinit {
        live.deallocate()
        kept.deallocate()
    }

    /// Gives the file `node` the block hashes of its previous version `former`, and resizes that list to fit the file's new size.
    func resizeBlockHashList(
        ofNode id: UInt64, _ node: inout SnapshotIndex.SnapshotInode,
        startingFrom former: SnapshotIndex.SnapshotInode?
    ) {
        let old = former.flatMap { $0.isFile ? $0 : nil } ?? SnapshotIndex.SnapshotInode()
        node.content = old.content
        guard old.size != node.size else { return }
        let count = node.blocks * SnapshotIndex.hashBytes
        node.content =
            old.content.prefix(count) + [UInt8](repeating: 0, count: max(0, count - old.content.count))
        unhashed[id, default: []].formUnion(min(old.size, node.size) / SnapshotIndex.blockBytes..<node.blocks)
    }

    private static var readError: CommandError {
        CommandError("cannot read a file in the volume: \(errorText(errno))", fix: "check its disk")
    }

    /// Copies the blocks of `file` that differ from its copy in the store.
    ///
    /// - Parameters:
    ///   - ranges: the only parts that can differ, or nil to compare the whole file.
    ///   - step: called before each read.
    func copyChangedBlocksToStore(
        from file: Int32, size: Int, nodeID id: UInt64, within ranges: [Range<Int>]? = nil,
        beforeEachRead step: () throws -> Void
    ) throws {
        let path = SnapshotStore.contentFilePath(ofNode: id, in: index.directory)
        let copy = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0o600)
        defer { if copy >= 0 { close(copy) } }
        guard copy >= 0, ftruncate(copy, size) == 0 else { throw DiskSpace.writeError(path) }
        var copiedUpTo: Int = 0
        for range in (ranges ?? [0..<size]).sorted(by: { $0.lowerBound < $1.lowerBound }) {
            let (start, end) = (max(range.lowerBound, copiedUpTo), min(range.upperBound, size))
            guard start < end else { continue }
            try copyChangedBlocks(in: start..<end, from: file, to: copy, nodeID: id, beforeEachRead: step)
            copiedUpTo = end
        }
    }

    private func copyChangedBlocks(
        in range: Range<Int>, from file: Int32, to copy: Int32, nodeID id: UInt64,
        beforeEachRead step: () throws -> Void
    ) throws {
        let (block, end) = (SnapshotIndex.blockBytes, range.upperBound)
        var offset = range.lowerBound
        while offset < end {
            try step()
            offset = min(mesh_next_data(file, offset, end), mesh_next_data(copy, offset, end), end)
            guard offset < end else { return }
            offset -= offset % block
            let wanted = min(ScannedFileBlockStore.chunkBytes, end - offset)
            let count = pread(file, live, wanted, offset)
            guard count >= 0, pread(copy, kept, count, offset) == count else {
                throw ScannedFileBlockStore.readError
            }
            for start in stride(from: 0, to: count, by: block) {
                let length = min(block, count - start)
                guard memcmp(live + start, kept + start, length) != 0 else { continue }
                if uncheckedBytes <= 0 {
                    uncheckedBytes = ScannedFileBlockStore.chunkBytes
                    try DiskSpace.requireSpace(uncheckedBytes, at: index.directory)
                }
                uncheckedBytes -= max(length, 4_096)
                unhashed[id, default: []].insert((offset + start) / block)
                guard pwrite(copy, live + start, length, offset + start) == length else {
                    throw DiskSpace.writeError(SnapshotStore.contentFilePath(ofNode: id, in: index.directory))
                }
            }
            offset += wanted
        }
    }

    /// Recomputes the hashes of the changed blocks from the copies in the store.
    func rehashChangedBlocks(beforeEachRead step: () throws -> Void) throws {
        for id in unhashed.keys.sorted() {
            let file = open(
                SnapshotStore.contentFilePath(ofNode: id, in: index.directory), O_RDONLY | O_CLOEXEC)
            defer { if file >= 0 { close(file) } }
            try index.updateNode(id) { named in
                for block in unhashed[id]?.sorted() ?? [] where named.node.isFile && block < named.node.blocks
                {
                    try step()
                    let length = named.node.length(of: block)
                    guard pread(file, kept, length, block * SnapshotIndex.blockBytes) == length else {
                        throw CommandError(
                            "cannot read the snapshot: \(errorText(errno))", fix: "check its disk")
                    }
                    let hash = SnapshotIndex.hash(UnsafeRawBufferPointer(start: kept, count: length))
                    named.node.content.replaceSubrange(
                        block * hash.count..<(block + 1) * hash.count, with: hash)
                }
            }
        }
        unhashed = [:]
    }

    // MARK: Clones

    /// Clones `source` into `target` with the `FICLONE` ioctl.
    static func reflinkFile(_ source: Int32, to target: Int32) -> Bool {
        ioctl(target, 0x4004_9409, source) == 0
    }

    private func makeUnlinkedFile() -> OpenSnapshotFile? {
        let path = index.directory + "/clone"
        defer { unlink(path) }
        return try? OpenSnapshotFile(path, O_RDWR | O_CREAT | O_TRUNC)
    }

    /// The store's device if its file system supports cloning, or nil otherwise.
    lazy var cloningDevice: dev_t? = {
        var status = stat()
        guard let one = makeUnlinkedFile(), let other = makeUnlinkedFile() else { return nil }
        defer { withExtendedLifetime((one, other)) {} }
        return makeClone(one.descriptor, other.descriptor) && fstat(one.descriptor, &status) == 0
            ? status.st_dev : nil
    }()

    /// Clones `file` with a reflink now, so that its blocks can be copied after the paused programs have resumed.
    ///
    /// - Returns: false if the file can't be cloned.
    func reflinkToCopyAfterPause(_ file: Int32, size: Int, nodeID id: UInt64) -> Bool {
        clones[id] = nil
        guard let clone = makeUnlinkedFile(), makeClone(file, clone.descriptor) else { return false }
        clones[id] = (clone, size)
        return true
    }

    func copyClonedFilesToStore(beforeEachRead step: () throws -> Void) throws {
        for (id, clone) in clones {
            try copyChangedBlocksToStore(
                from: clone.file.descriptor, size: clone.size, nodeID: id, beforeEachRead: step)
            clones[id] = nil
        }
    }

    // MARK: Reading directly from the volume

    /// The hashes of all blocks of a file in the volume.
    func blockHashes(of file: Int32, as node: SnapshotIndex.SnapshotInode) throws -> [UInt8] {
        var hashes: [UInt8] = []
        var data = -1
        for block in 0..<node.blocks {
            let offset = block * SnapshotIndex.blockBytes
            if data < offset { data = mesh_next_data(file, offset, node.size) }
            if min(data, node.size) >= offset + SnapshotIndex.blockBytes {
                hashes += SnapshotIndex.zeroHash
            } else {
                hashes += try readBlock(block, of: file, as: node).withUnsafeBytes(SnapshotIndex.hash)
            }
        }
        return hashes
    }

    /// Reads a block of a file in the volume, padded with zeros if the file has shrunk.
    ///
    /// - Parameter file: nil if the file was deleted.
    func readBlock(_ block: Int, of file: Int32?, as node: SnapshotIndex.SnapshotInode) throws -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: node.length(of: block))
        if let file, pread(file, &bytes, bytes.count, block * SnapshotIndex.blockBytes) < 0 {
            throw ScannedFileBlockStore.readError
        }
        return bytes
    }
}
