// The requests that look up, create, remove and rename directory entries.

import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

extension ServedFileSystem {
    /// mesh replaces volumes, and fills empty ones from their images, below the mount. The kernel therefore caches neither the names
    /// of volumes, nor the absence of a name in a volume's top directory.
    func lookUp(_ entry: FUSENodeTable.Entry, _ reply: inout FUSEReply) throws(SystemError) {
        let directory: Int32 = try nodes.descriptor(of: entry.directory)
        if let status = try FUSEFileStatus.ifPresent(in: directory, entry.name) {
            return grant(status, at: entry, &reply)
        }
        let above: FUSENodeID = nodes.table.entry(of: entry.directory)?.directory ?? FUSENodeTable.root
        reply.appendEntry(0, FUSEFileStatus(), cachesName: above != FUSENodeTable.root)
    }

    private func grant(_ status: FUSEFileStatus, at entry: FUSENodeTable.Entry, _ reply: inout FUSEReply) {
        reply.appendEntry(
            nodes.table.reference(status, at: entry), status,
            cachesName: entry.directory != FUSENodeTable.root)
    }

    func create(_ entry: FUSENodeTable.Entry, _ creation: FUSECreation, _ reply: inout FUSEReply)
        throws(SystemError)
    {
        let directory: Int32 = try nodes.descriptor(of: entry.directory)
        if currentUmask != creation.umask {
            umask(creation.umask)
            currentUmask = creation.umask
        }
        switch creation.kind {
        case .openFile(let access):
            let flags: Int32 = O_RDWR | O_CREAT | O_EXCL | NodeDescriptors.openFlags
            let file: Int32 = try succeeding(openat(directory, entry.name, flags, creation.mode), "openat")
            return try grantOpenFile(file, at: entry, for: access, &reply)
        case .unnamedFile(let access):
            let flags: Int32 = O_RDWR | mesh_open_unnamed | NodeDescriptors.openFlags
            let file: Int32 = try succeeding(openat(directory, ".", flags, creation.mode), "openat")
            return try grantOpenFile(file, at: entry, for: access, &reply)
        case .directory: try succeeding(mkdirat(directory, entry.name, creation.mode), "mkdirat")
        case .special(let device):
            try succeeding(mknodat(directory, entry.name, creation.mode, dev_t(device)), "mknodat")
        case .symbolicLink(let target): try succeeding(symlinkat(target, directory, entry.name), "symlinkat")
        }
        let status: FUSEFileStatus = try FUSEFileStatus(of: directory, entry: entry.name)
        recordCreation(of: status, in: entry.directory)
        grant(status, at: entry, &reply)
    }

    /// A new file may have the inode number of a deleted file, whose bytes are still in a snapshot.
    private func recordCreation(of file: FUSEFileStatus, in directory: FUSENodeID) {
        guard !observers.isEmpty else { return }
        observers.record(
            ChangedRange(inode: file.inode, bytes: 0..<Int.max), inVolume: nodes.table.volume(of: directory))
    }

    private func grantOpenFile(
        _ file: Int32, at entry: FUSENodeTable.Entry, for access: FUSEAccess, _ reply: inout FUSEReply
    ) throws(SystemError) {
        let status: FUSEFileStatus
        do { status = try FUSEFileStatus(of: file) } catch {
            close(file)
            throw error
        }
        let node: FUSENodeID = nodes.table.reference(status, at: entry)
        recordCreation(of: status, in: entry.directory)
        try nodes.open(node, for: access, created: file)
        reply.appendEntry(node, status, cachesName: true)
        reply.appendOpenedFile(isDirectory: false)
    }

    func link(_ node: FUSENodeID, as entry: FUSENodeTable.Entry, _ reply: inout FUSEReply) throws(SystemError)
    {
        let (file, directory) = (try nodes.descriptor(of: node), try nodes.descriptor(of: entry.directory))
        try succeeding(
            linkat(AT_FDCWD, path(ofDescriptor: file), directory, entry.name, AT_SYMLINK_FOLLOW), "linkat")
        grant(try FUSEFileStatus(of: file), at: entry, &reply)
    }

    func remove(_ entry: FUSENodeTable.Entry, isDirectory: Bool) throws(SystemError) {
        let directory: Int32 = try nodes.descriptor(of: entry.directory)
        let node: FUSENodeID? = try keepReachable(try FUSEFileStatus(of: directory, entry: entry.name))
        try succeeding(unlinkat(directory, entry.name, isDirectory ? AT_REMOVEDIR : 0), "unlinkat")
        if let node { nodes.table.removeName(entry, of: node) }
    }

    func rename(_ source: FUSENodeTable.Entry, to destination: FUSENodeTable.Entry, flags: UInt32)
        throws(SystemError)
    {
        let (from, to) = (
            try nodes.descriptor(of: source.directory), try nodes.descriptor(of: destination.directory)
        )
        let moved: FUSEFileStatus = try FUSEFileStatus(of: from, entry: source.name)
        let replaced: FUSEFileStatus? = try FUSEFileStatus.ifPresent(in: to, destination.name)
        let replacedNode: FUSENodeID? = try replaced.flatMap(keepReachable)
        try succeeding(mesh_rename_with_flags(from, source.name, to, destination.name, flags), "renameat2")
        let exchange: UInt32 = 2
        if let replaced, flags & exchange != 0 {
            nodes.table.rename(replaced, from: destination, to: source)
        } else if let replacedNode {
            nodes.table.removeName(destination, of: replacedNode)
        }
        nodes.table.rename(moved, from: source, to: destination)
    }

    /// Opens a file that is about to lose a name, because programs may continue to use the file without any name.
    ///
    /// - Returns: the file's node, if the kernel knows the file.
    private func keepReachable(_ status: FUSEFileStatus) throws(SystemError) -> FUSENodeID? {
        guard let node = nodes.table.node(of: status) else { return nil }
        _ = try nodes.descriptor(of: node)
        return node
    }
}
