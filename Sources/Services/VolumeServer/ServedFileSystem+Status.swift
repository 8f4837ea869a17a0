// The requests that read and change owners, modes, sizes, times and extended attributes.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

extension ServedFileSystem {
    func status(of node: FUSENodeID) throws(SystemError) -> FUSEFileStatus {
        try FUSEFileStatus(of: try nodes.descriptor(of: node))
    }

    func changeStatus(of node: FUSENodeID, _ change: FUSEStatusChange, for caller: FUSECaller)
        throws(SystemError)
    {
        let file: Int32 = try nodes.descriptor(of: node)
        if change.isEmpty, try !admitEmptyChange(of: node, by: caller) { return }
        // The owner is changed before the mode, because chown(2) clears set-ID bits.
        if change.user != nil || change.group != nil || change.isEmpty {
            try clearSetIDBits(of: file, for: caller)
            try succeeding(
                fchownat(file, "", change.user ?? .max, change.group ?? .max, Int32(MESH_EMPTY_PATH)),
                "fchownat")
        }
        if let mode = change.mode { try succeeding(chmod(path(ofDescriptor: file), mode), "chmod") }
        if let size = change.size {
            try succeeding(
                nodes.isOpenForWriting(node)
                    ? ftruncate(file, size) : truncate(path(ofDescriptor: file), size), "truncate")
            if change.clearsSetIDBits { try clearSetIDBits(of: file, for: caller) }
        }
        if change.accessed != nil || change.modified != nil {
            let times: [timespec] = [change.accessed, change.modified].map(timespec.init)
            try succeeding(utimensat(AT_FDCWD, path(ofDescriptor: file), times, 0), "utimensat")
        }
    }

    func appendFileSystemStatus(of node: FUSENodeID, _ reply: inout FUSEReply) throws(SystemError) {
        var found = statvfs()
        try succeeding(fstatvfs(try nodes.descriptor(of: node), &found), "fstatvfs")
        reply.appendFileSystemStatus(
            counts: [found.f_blocks, found.f_bfree, found.f_bavail, found.f_files, found.f_ffree],
            blockSize: found.f_bsize, fragmentSize: found.f_frsize, nameBytes: found.f_namemax)
    }

    // MARK: Extended attributes

    /// Replies with the bytes that `call` reads from a file's path, or only with their count if `size` is 0.
    func readAttributes(
        of node: FUSENodeID, size: Int, _ reply: inout FUSEReply,
        call: (String, UnsafeMutableRawBufferPointer) -> Int
    ) throws(SystemError) {
        let file: String = path(ofDescriptor: try nodes.descriptor(of: node))
        var count: Int = 0
        try reply.appendBytes(upTo: size) { space throws(SystemError) in
            count = try succeeding(call(file, space), "getxattr")
            return min(count, size)
        }
        if size == 0 { reply.appendSize(count) }
    }

    func setAttribute(
        _ name: FUSEName, of node: FUSENodeID, to value: [UInt8], flags: Int32, clearsSetGroupID: Bool
    )
        throws(SystemError)
    {
        let file: Int32 = try nodes.descriptor(of: node)
        try succeeding(setxattr(path(ofDescriptor: file), name, value, value.count, flags), "setxattr")
        guard name.elementsEqual("system.posix_acl_access".utf8CString) else { return }
        let mode: UInt32 = try FUSEFileStatus(of: file).mode
        guard mode & S_ISGID != 0 else { return }
        // The ACL may have changed the group's execute bit, but the kernel judges the next write by the mode that it has cached.
        nodesWithBitsToClear.insert(node)
        if clearsSetGroupID { try succeeding(chmod(path(ofDescriptor: file), mode & ~S_ISGID), "chmod") }
    }
}

extension timespec {
    /// Creates an argument of utimensat(2).
    fileprivate init(_ change: FUSEStatusChange.TimeChange?) {
        let (now, omit): (Int, Int) = (0x3FFF_FFFF, 0x3FFF_FFFE)
        self =
            switch change {
            case .to(let time): timespec(tv_sec: time.seconds, tv_nsec: time.nanoseconds)
            case .now: timespec(tv_sec: 0, tv_nsec: now)
            case nil: timespec(tv_sec: 0, tv_nsec: omit)
            }
    }
}
