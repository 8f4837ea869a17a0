// Applies the kernel's requests to the directory below the mount, one request at a time.
//
// The kernel has already checked the caller's permissions (`default_permissions`), so the server acts with its own capabilities.
// It takes the caller's IDs only so that new files and blocks belong to the caller.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

final class ServedFileSystem {
    /// The work that remains after a request has been applied. It may block, so it is done while other requests are applied.
    enum Remainder {
        case reply
        /// The request has no reply, or has been parked.
        case nothing
        case blocking(BlockingCall)
    }

    var nodes: NodeDescriptors
    var observers: VolumeObservers = VolumeObservers()
    let journals: VolumeJournals
    /// The barrier that the reply to the last request has to wait for, if that request concerned a volume with `sync`.
    var barrier: SyncBarrier?
    /// The number of bytes that the last successful write has stored.
    private(set) var writtenBytes: Int = 0
    var lastWrite: LastWrite?
    /// Whether the last request has changed its file's mode although the reply can't report that.
    var hasUnreportedStatus: Bool = false
    /// The files whose next write must clear their set-ID bits. A stale entry costs only a needless check.
    var nodesWithBitsToClear: Set<FUSENodeID> = []
    /// The process's umask, which all threads share.
    var currentUmask: UInt32?
    /// The buffer for getdents64(2). The entries must still fit into a reply after their conversion.
    private let entries: UnsafeMutableRawBufferPointer = .allocate(byteCount: 96 << 10, alignment: 8)

    init(root: Int32) throws(SystemError) {
        nodes = try NodeDescriptors(root: root)
        journals = VolumeJournals(directory: root)
        journals.appendDeferredRecords = { [unowned self] in recordTimeOfRewrite() }
    }

    deinit { entries.deallocate() }

    func apply(_ request: FUSERequest, reply: inout FUSEReply) throws(SystemError) -> Remainder {
        let node: FUSENodeID = request.node
        if !observers.isEmpty, request.operation.changesFiles {
            let volume: FUSEName? = nodes.table.volume(of: node)
            if observers.parkIfFrozen(request.encoded, inVolume: volume) { return .nothing }
            if let bytes = request.operation.changedBytes {
                observers.record(
                    ChangedRange(inode: try status(of: node).inode, bytes: bytes), inVolume: volume)
            }
        }
        if !journals.roots.isEmpty {
            if case .lookUp(let name) = request.operation, node == FUSENodeTable.root {
                journals.checkForChangeFromBelow(name)
            }
            if request.operation.changesFiles || request.operation.isSync,
                let volume = nodes.table.volume(of: node).flatMap({ journals.roots[$0] })
            {
                return try applyAndRecord(request, in: volume, reply: &reply)
            }
        }
        return try perform(request, reply: &reply)
    }

    func perform(_ request: FUSERequest, reply: inout FUSEReply) throws(SystemError) -> Remainder {
        let node: FUSENodeID = request.node
        switch request.operation {
        case .initialize, .unsupported: throw SystemError("request", code: ENOSYS)
        case .malformed: throw SystemError("request", code: EINVAL)
        case .lookUp(let name): try lookUp(FUSENodeTable.Entry(name, in: node), &reply)
        case .forget(let forgotten):
            for (node, references) in forgotten { nodes.table.forget(node, references: references) }
            return .nothing
        case .getStatus(let isExtended): reply.appendStatus(try status(of: node), isExtended: isExtended)
        case .setStatus(let change):
            try changeStatus(of: node, change, for: request.caller)
            reply.appendStatus(try status(of: node))
        case .getFileSystemStatus: try appendFileSystemStatus(of: node, &reply)
        case .create(let name, let creation):
            try create(FUSENodeTable.Entry(name, in: node), creation, &reply)
        case .link(let existing, let name):
            try link(existing, as: FUSENodeTable.Entry(name, in: node), &reply)
        case .remove(let name, let isDirectory):
            try remove(FUSENodeTable.Entry(name, in: node), isDirectory: isDirectory)
        case .rename(let name, let directory, let newName, let flags):
            try rename(
                FUSENodeTable.Entry(name, in: node), to: FUSENodeTable.Entry(newName, in: directory),
                flags: flags)
        case .readLink:
            let link: Int32 = try nodes.descriptor(of: node)
            try reply.appendBytes(upTo: Int(PATH_MAX)) { space throws(SystemError) in
                try succeeding(readlinkat(link, "", space.characters, space.count), "readlinkat")
            }
        case .open(let access, let isDirectory):
            try nodes.open(node, for: access)
            reply.appendOpenedFile(isDirectory: isDirectory)
        case .release(let access):
            if lastWrite?.node == node { endRewrites() }
            nodes.release(node, for: access)
        case .read(let offset, let size):
            return .blocking(.read(try nodes.openDescriptor(of: node), offset: offset, size: size))
        case .readDirectory(let offset, let size): try readDirectory(node, at: offset, size: size, &reply)
        case .write(let write): return try self.write(write, to: node, for: request.caller, &reply)
        case .allocate(let offset, let length, let mode):
            try clearSetIDBitsBeforeWrite(to: node, by: request.caller)
            try succeeding(
                mesh_allocate(try nodes.openDescriptor(of: node), mode, offset, length), "fallocate")
        case .seek(let offset, let findsHole):
            reply.appendOffset(try seek(in: node, from: offset, findsHole: findsHole))
        case .sync(let isDataOnly):
            return .blocking(.sync(try nodes.openDescriptor(of: node), isDataOnly: isDataOnly, written: nil))
        case .getAttribute(let name, let size):
            try readAttributes(of: node, size: size, &reply) { getxattr($0, name, $1.baseAddress, $1.count) }
        case .listAttributes(let size):
            try readAttributes(of: node, size: size, &reply) { listxattr($0, $1.characters, $1.count) }
        case .setAttribute(let name, let value, let flags, let clearsSetGroupID):
            try setAttribute(name, of: node, to: value, flags: flags, clearsSetGroupID: clearsSetGroupID)
        case .removeAttribute(let name):
            try succeeding(
                removexattr(path(ofDescriptor: try nodes.descriptor(of: node)), name), "removexattr")
        }
        return .reply
    }

    // MARK: Contents

    private func write(
        _ write: FUSEWrite, to node: FUSENodeID, for caller: FUSECaller, _ reply: inout FUSEReply
    ) throws(SystemError)
        -> Remainder
    {
        let file: Int32 = try nodes.openDescriptor(of: node)
        let isDirect: Bool = write.openFlags & mesh_open_direct != 0
        func writeBytes() throws(SystemError) -> Int {
            try succeeding(pwrite(file, write.bytes.baseAddress, write.bytes.count, write.offset), "pwrite")
        }
        if !write.isFromMapping { try clearSetIDBitsBeforeWrite(to: node, by: caller, isDirect: isDirect) }
        let written: Int =
            write.isFromMapping ? try preservingPrivileges(of: file, writeBytes) : try writeBytes()
        writtenBytes = written
        // The kernel asks for the sync that the open flags require, except after an asynchronous direct write.
        if isDirect, write.openFlags & O_DSYNC != 0 {
            return .blocking(.sync(file, isDataOnly: write.openFlags & O_SYNC != O_SYNC, written: written))
        }
        reply.appendSize(written)
        return .reply
    }

    private func seek(in node: FUSENodeID, from offset: Int, findsHole: Bool) throws(SystemError) -> Int {
        let file: Int32 = try nodes.openDescriptor(of: node)
        let (seekData, seekHole): (Int32, Int32) = (3, 4)
        guard nodes.mayHaveWritableMapping(node) else {
            return try succeeding(lseek(file, offset, findsHole ? seekHole : seekData), "lseek")
        }
        // Stores into a mapping reach the file only at writeback. Report no holes, so that a sparse copy doesn't skip those bytes.
        let size = Int(clamping: try FUSEFileStatus(of: file).size)
        guard (0..<size).contains(offset) else { throw SystemError("lseek", code: ENXIO) }
        return findsHole ? size : offset
    }

    private func readDirectory(_ node: FUSENodeID, at offset: Int, size: Int, _ reply: inout FUSEReply)
        throws(SystemError)
    {
        let directory: Int32 = try nodes.openDescriptor(of: node)
        try succeeding(lseek(directory, offset, SEEK_SET), "lseek")
        let count: Int = try succeeding(
            mesh_read_directory(directory, entries.baseAddress, min(entries.count, size / 4 * 3)),
            "getdents64")
        reply.appendDirectoryEntries(UnsafeRawBufferPointer(rebasing: entries[..<count]))
    }
}

extension FUSEOperation {
    fileprivate var isSync: Bool { if case .sync = self { true } else { false } }
}

extension UnsafeMutableRawBufferPointer {
    /// The start of a buffer that was allocated, and therefore has an address even if it is empty.
    var characters: UnsafeMutablePointer<CChar> { baseAddress!.assumingMemoryBound(to: CChar.self) }
}
