// Sends another host the parts of a snapshot that it lacks.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives

struct SnapshotSender {
    /// Equal for two snapshots exactly where their content is.
    let digest: [UInt8]
    private let snapshot: Snapshot
    private let encoded: [UInt8]
    private let index: SnapshotIndex

    /// The size of all files.
    var bytes: Int { index.bytes }

    init(_ snapshot: Snapshot) throws {
        self.snapshot = snapshot
        encoded = try FileContent.read(snapshot.store.directory + "/index", atMost: HostMessage.bytesMaximum)
        index = try SnapshotIndex(canonical: encoded)
        digest = BLAKE2b.hash(encoded)
    }

    /// Makes the offer, and returns once the other host has the snapshot on its disk.
    func send(_ offer: HostMessage, over link: HostLink) throws {
        guard try link.ask(offer) == .more else { return }
        try link.send(encoded)
        guard case .blocks(let files) = try link.answer() else { throw HostMessage.unexpected }
        for numbers in files {
            guard let node = index.nodes[numbers[0]], node.isFile,
                numbers.dropFirst().allSatisfy({ $0 < node.blocks })
            else { throw HostMessage.unexpected }
            let file = try CopiedFile(SnapshotStore.file(numbers[0], in: snapshot.store.directory), O_RDONLY)
            for block in numbers.dropFirst().map({ Int($0) }) {
                try link.send(try file.read(node.length(of: block), at: block * SnapshotIndex.blockBytes))
            }
        }
        guard try link.answer() == .done else { throw HostMessage.unexpected }
    }
}
