// Sends another host the parts of a snapshot that it lacks.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

struct SnapshotSender {
    /// Reads the given blocks of a file (an index node) from the live volume instead of the snapshot store.
    typealias LiveReader = (_ blocks: [Int], _ node: UInt64) throws -> [[UInt8]]

    /// The snapshot's digest. Two snapshots have the same digest exactly if they have the same content and metadata, including
    /// inode numbers.
    let digest: [UInt8]
    private let index: PagedIndex
    /// The snapshot's store, retained so that it stays locked during the transfer.
    private let store: SnapshotStore
    private let isDraft: Bool
    private let readLive: LiveReader?

    /// The size of all files.
    var bytes: Int { Int(clamping: index.root.bytes) }

    init(_ snapshot: VolumeSnapshot) throws {
        try self.init(snapshot.store, isDraft: snapshot.isDraft, readLive: snapshot.liveReader?.readBlocks)
    }

    init(_ store: SnapshotStore, isDraft: Bool, readLive: LiveReader?) throws {
        self.store = store
        self.isDraft = isDraft
        self.readLive = readLive
        let root = try FileContent.read(store.directory + "/index", atMost: HostMessage.bytesMaximum)
        index = PagedIndex(try SnapshotIndexRoot(canonical: root), in: store.directory)
        digest = index.digest
    }

    /// Offers the snapshot, and returns once the other host has it on disk. A draft (an inconsistent snapshot of volumes that are
    /// being written) isn't sent to a host on release 0.2.0. The connection can't be reused after offering a draft.
    ///
    /// - Parameter whenCompared: called with the result if the other host compares its synchronous copy with the snapshot.
    func sendSnapshot(
        offer: HostMessage, over link: some SnapshotTransferConnection,
        whenCompared: (_ isEqual: Bool) -> Void = { _ in }
    ) throws {
        try link.send(offer.encoded())
        var response: HostMessage = try link.awaitResponse()
        if case .compared(let isEqual) = response {
            whenCompared(isEqual)
            response = try link.awaitResponse()
        }
        switch response {
        case .done: return
        case .morePages:
            try link.send(HostMessage.root(index.root.encoded(), isDraft: isDraft).encoded())
        // A receiver on release 0.2.0 would mistake a draft (an inconsistent snapshot) for a valid copy, so don't send it one.
        case .more where isDraft: return
        case .more: try link.send(try index.unpagedIndex().encoded())
        default: throw HostMessage.unexpected
        }
        var progress = TransferProgress(
            "sent to \(link.otherHost)", at: MonotonicTime.millisecondsExcludingSuspend())
        while true {
            switch try link.awaitResponse() {
            case .pages(let hashes): for hash in hashes { try link.send(try index.readPage(withHash: hash)) }
            case .expecting(let bytes): progress.expected = Int(clamping: bytes)
            case .blocks(let files):
                for numbers in files {
                    try forEachBlock(blocks: numbers) { block in
                        try link.send(block)
                        if let line = progress.addBytesAndFormatProgressIfDue(
                            block.count, at: MonotonicTime.millisecondsExcludingSuspend())
                        {
                            UserNotices.send(line)
                        }
                    }
                }
            case .done:
                // A draft is a snapshot of volumes that were being written. The receiver can't use a draft as a valid copy, so it
                // answers with an error. Read and discard that error.
                if isDraft { _ = try? link.awaitResponse() }
                return
            default: throw HostMessage.unexpected
            }
        }
    }

    /// Calls `body` with each requested block.
    ///
    /// - Parameter numbers: a file's node id, followed by its block numbers.
    private func forEachBlock(blocks numbers: [UInt64], _ body: ([UInt8]) throws -> Void) throws {
        guard numbers.count > 1 else { return }
        guard let node = try index.node(numbers[0])?.node, node.isFile,
            numbers.dropFirst().allSatisfy({ $0 < node.blocks })
        else { throw HostMessage.unexpected }
        let blocks = numbers.dropFirst().map { Int($0) }
        if let readLive {
            for start in stride(from: 0, to: blocks.count, by: 64) {
                for content in try readLive(Array(blocks[start...].prefix(64)), numbers[0]) {
                    try body(content)
                }
            }
            return
        }
        let file = try OpenSnapshotFile(
            SnapshotStore.contentFilePath(ofNode: numbers[0], in: index.directory), O_RDONLY)
        for block in blocks {
            try body(try file.read(node.length(of: block), at: block * SnapshotIndex.blockBytes))
        }
    }
}
