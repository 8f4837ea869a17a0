// Reads a stored copy's files and checks them against its index. Transfers and folds rely on the index alone, so they don't
// notice a file that a faulty disk has changed or lost.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

extension SnapshotCopyReceiver {
    /// A takeover has to wait for the check, so a large copy is read in several checks.
    private static let verificationMilliseconds: Int = 3_000

    /// Checks blocks for up to `milliseconds`, starting where the previous check has stopped. The hash of a damaged block is
    /// changed in the index, which makes the next transfer request that block.
    ///
    /// - Returns: false if the copy is damaged.
    func verifyStoredFiles(for milliseconds: Int = verificationMilliseconds) throws -> Bool {
        let (old, new): (PagedIndex, PagedIndex) = (
            try loadIndex(at: indexFile), try loadIndex(at: indexFile)
        )
        let positionFile: String = old.directory + "/verified"
        let saved: [UInt64] = (FileBytes.readText(positionFile) ?? "").split(separator: " ").compactMap {
            UInt64($0)
        }
        let start: (node: UInt64, block: Int) =
            saved.count == 2 ? (saved[0], Int(clamping: saved[1])) : (0, 0)
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
        var stop: (node: UInt64, block: Int)?
        do {
            try old.forEachNode { id, named in
                guard named.node.isFile, id >= start.node, stop == nil else { return }
                let path: String = SnapshotStore.contentFilePath(ofNode: id, in: old.directory)
                let file = try OpenSnapshotFile(path, O_RDWR | O_CREAT)
                guard FileStatus(path)?.size == named.node.size else {
                    // The whole file is requested, because this check may end before it has read all of the missing part.
                    try file.resize(named.node.size)
                    return try new.updateNode(id) { $0.node.content = $0.node.content.map { $0 &+ 1 } }
                }
                for block in 0..<named.node.blocks where (id, block) >= start && stop == nil {
                    let bytes: [UInt8]? = try? file.read(
                        named.node.length(of: block), at: block * SnapshotIndex.blockBytes)
                    if bytes?.withUnsafeBytes(SnapshotIndex.hash)[...] != named.node.hash(of: block) {
                        try new.updateNode(id) { $0.node.content[block * SnapshotIndex.hashBytes] &+= 1 }
                    }
                    if MonotonicTime.millisecondsExcludingSuspend() >= deadline { stop = (id, block + 1) }
                }
            }
        } catch is PagedIndex.CorruptionError {
            // Without an index, the next transfer hashes all files again.
            unlink(indexFile)
            return false
        }
        try? FileBytes.overwrite(
            positionFile, with: Array((stop.map { "\($0.node) \($0.block)" } ?? "").utf8))
        guard !new.pending.isEmpty else { return true }
        let unused: [String] = try new.flushPendingChanges()
        try DiskSpace.syncFileSystem(old.directory)
        try KeyFiles.writeAtomically(indexFile, new.root.encoded())
        for path in unused { unlink(path) }
        return false
    }
}
