// The fast path for a database's log, whose last page is rewritten and synced with `fdatasync` for each commit.
//
// Such a rewrite changes nothing in the file's status but its time, which `fdatasync` doesn't cover. The time is therefore recorded
// later. Reading it at once would make Linux 6.13 and later store a new time with every write, instead of once per clock tick.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

/// The last write to a volume with `sync`, if nothing else has changed in such a volume since.
struct LastWrite {
    let node: FUSENodeID
    let volume: String
    let file: FUSEFileStatus
    var range: Range<Int>
    var isSynced: Bool = false
    var hasUnrecordedTime: Bool = false
}

extension ServedFileSystem {
    private static let comparedBytesMaximum: Int = 64 << 10

    /// Applies a request that rewrites or syncs the last write. Returns nil, and does nothing, for any other request.
    func applyIfRewrite(_ request: FUSERequest, reply: inout FUSEReply) throws(SystemError) -> Remainder? {
        guard let last = lastWrite, last.node == request.node else { return nil }
        switch request.operation {
        case .sync(isDataOnly: true):
            lastWrite?.isSynced = true
            journals.noteSync(ofInode: last.file.inode)
            barrier = journals.barrierForSync(of: last.volume)
            return try perform(request, reply: &reply)
        case .write(let write)
        where last.range.contains(write.offset) && write.offset + write.bytes.count <= last.file.size
            && write.openFlags & mesh_open_direct == 0 && last.file.mode & (S_ISUID | S_ISGID) == 0:
            return try rewrite(last, with: write, request, &reply)
        default: return nil
        }
    }

    private func rewrite(
        _ last: LastWrite, with write: FUSEWrite, _ request: FUSERequest, _ reply: inout FUSEReply
    )
        throws(SystemError) -> Remainder
    {
        // Only the bytes of the last write are compared, because reading others might wait for the disk.
        let file: Int32 = try nodes.openDescriptor(of: last.node)
        let count: Int = min(
            write.bytes.count, last.range.upperBound - write.offset, ServedFileSystem.comparedBytesMaximum)
        let former = [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            filled = max(0, pread(file, buffer.baseAddress, count, write.offset))
        }
        lastWrite = LastWrite(
            node: last.node, volume: last.volume, file: last.file,
            range: write.offset..<write.offset + write.bytes.count,
            hasUnrecordedTime: true)
        let remainder: Remainder = try perform(request, reply: &reply)
        let bytes = UnsafeRawBufferPointer(rebasing: write.bytes.prefix(writtenBytes))
        journals.append(in: last.volume) {
            JournalRecord.describingWrite(of: bytes, to: last.file.inode, at: write.offset, replacing: former)
        }
        // Another sync is likely to follow, so the copy's host can start its own sync now.
        if last.isSynced { journals.flush() }
        barrier = journals.barrierForRoom(in: last.volume)
        return remainder
    }

    /// Appends the status of a rewritten file to the journal, if the journal lacks its time.
    func recordTimeOfRewrite() {
        guard let last = lastWrite, last.hasUnrecordedTime else { return }
        lastWrite?.hasUnrecordedTime = false
        journals.append(in: last.volume) { try? [.status(last.file.inode, status(of: last.node).recorded)] }
    }

    /// Must be called before any other change in a volume with `sync`, and before the rewritten file is closed.
    func endRewrites() {
        recordTimeOfRewrite()
        lastWrite = nil
    }
}
