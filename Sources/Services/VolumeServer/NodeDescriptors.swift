// Opens the files below the mount that the kernel's nodes stand for.
//
// Theory of operation
//
//   A node has at most one descriptor, which all programs share. The descriptor stays open while a program has the file open, and
//   while the file has no known name. Other descriptors are O_PATH descriptors in a small cache, and are reopened by name. Each
//   step of a path is opened relative to its directory and no symbolic link is followed, so a program can't lead the server out of
//   the volumes.
//
//   The server locks each file that a program has open. Locks and mappings aren't shared between the mount and the files below it,
//   so a SQLite client on the host would otherwise consider a live database unused, and delete its log.

import CLinuxShims
import CVolumeServer
import Glibc
import SystemIO
import VolumeServerLogic

struct NodeDescriptors {
    private struct Descriptor {
        enum Rights { case pathOnly, read, write }

        let number: Int32
        var rights: Rights = .pathOnly
        var opens: Int = 0
        /// The opens for both reading and writing. Only these can have a writable shared mapping.
        var mappableOpens: Int = 0
    }

    private static let cachedMaximum: Int = 256
    /// Opening a file must not block, even if the file has been replaced below the mount.
    static let openFlags: Int32 = O_CLOEXEC | O_NONBLOCK | O_NOCTTY

    var table: FUSENodeTable
    private var descriptors: [FUSENodeID: Descriptor]
    /// The nodes that have received a cached descriptor, oldest first.
    private var cached: [FUSENodeID] = []

    init(root: Int32) throws(SystemError) {
        table = FUSENodeTable(root: try FUSEFileStatus(of: root))
        // The root has no name, so its descriptor is never closed.
        descriptors = [FUSENodeTable.root: Descriptor(number: root, rights: .read)]
    }

    /// Returns a descriptor that identifies the node's file. The descriptor is valid until the next call of `closeUnused`.
    mutating func descriptor(of node: FUSENodeID) throws(SystemError) -> Int32 {
        if let known = descriptors[node] { return known.number }
        let number: Int32 = try openByName(node)
        cache(number, for: node)
        return number
    }

    /// Returns the descriptor of a file that a program has open. The descriptor is valid until that program's release.
    func openDescriptor(of node: FUSENodeID) throws(SystemError) -> Int32 {
        guard let known = descriptors[node], known.opens > 0 else { throw SystemError("use", code: EBADF) }
        return known.number
    }

    func isOpenForWriting(_ node: FUSENodeID) -> Bool { descriptors[node]?.rights == .write }

    func mayHaveWritableMapping(_ node: FUSENodeID) -> Bool { descriptors[node]?.mappableOpens ?? 0 > 0 }

    // MARK: Opens of programs

    /// Records that a program has opened the file.
    ///
    /// - Parameter created: the descriptor of a file that has just been created, which is open for reading and writing.
    mutating func open(_ node: FUSENodeID, for access: FUSEAccess, created: Int32? = nil) throws(SystemError)
    {
        if let created { install(created, for: node, rights: .write) }
        let current: Int32 = try descriptor(of: node)
        let rights: Descriptor.Rights? = descriptors[node]?.rights
        if rights == .pathOnly || rights == .read && access != .read {
            // A file that is opened only for writing is also read, to fill the kernel's partial pages.
            let flags: Int32 = (access == .read ? O_RDONLY : O_RDWR) | NodeDescriptors.openFlags
            let number: Int32 = try succeeding(Glibc.open(path(ofDescriptor: current), flags), "open")
            install(number, for: node, rights: access == .read ? .read : .write)
        }
        descriptors[node]?.opens += 1
        if access == .readWrite { descriptors[node]?.mappableOpens += 1 }
    }

    mutating func release(_ node: FUSENodeID, for access: FUSEAccess) {
        guard var known = descriptors[node], known.opens > 0 else { return }
        known.opens -= 1
        if access == .readWrite { known.mappableOpens -= 1 }
        descriptors[node] = known
        guard known.opens == 0, table.entry(of: node) != nil else { return }
        close(known.number)
        descriptors[node] = nil
    }

    /// Makes a newly opened descriptor the node's descriptor, and locks the file.
    private mutating func install(_ number: Int32, for node: FUSENodeID, rights: Descriptor.Rights) {
        var known: Descriptor = descriptors[node] ?? Descriptor(number: number)
        if known.number != number {
            // Keep the former number, because another thread may be about to read or sync through it.
            dup2(number, known.number)
            close(number)
        }
        known.rights = rights
        descriptors[node] = known
        // A lock of a process on the host must not make a program's open fail, so the result is ignored.
        _ = mesh_lock_whole_file(known.number, rights == .write ? F_WRLCK : F_RDLCK)
    }

    // MARK: The cache

    /// Closes the descriptors that are no longer needed.
    ///
    /// - Returns: the descriptors of deleted files, which the caller must close. That frees their blocks, and can take long.
    mutating func closeUnused() -> [Int32] {
        var deleted: [Int32] = []
        for node in table.takeRemovedNodes() {
            guard let number = descriptors.removeValue(forKey: node)?.number else { continue }
            if (try? FUSEFileStatus(of: number))?.links == 0 { deleted.append(number) } else { close(number) }
        }
        while cached.count > NodeDescriptors.cachedMaximum {
            let node: FUSENodeID = cached.removeFirst()
            guard let known = descriptors[node], known.opens == 0, table.entry(of: node) != nil else {
                continue
            }
            close(known.number)
            descriptors[node] = nil
        }
        return deleted
    }

    private mutating func cache(_ number: Int32, for node: FUSENodeID) {
        descriptors[node] = Descriptor(number: number)
        cached.append(node)
    }

    /// Opens a node by its path from the nearest directory that has a descriptor.
    private mutating func openByName(_ node: FUSENodeID) throws(SystemError) -> Int32 {
        // ESTALE makes the kernel look the path up again, which helps if the files have been changed below the mount.
        let stale = SystemError("open", code: ESTALE)
        var steps: [(node: FUSENodeID, name: FUSEName)] = []
        var ancestor: FUSENodeID = node
        while descriptors[ancestor] == nil {
            guard let entry = table.entry(of: ancestor), steps.count < table.count else { throw stale }
            steps.append((ancestor, entry.name))
            ancestor = entry.directory
        }
        var current: Int32 = try descriptor(of: ancestor)
        var isTemporary: Bool = false
        while let step = steps.popLast() {
            let next: Int32 = openat(current, step.name, Int32(MESH_PLACE_ONLY) | O_NOFOLLOW | O_CLOEXEC)
            let failure = SystemError("openat")
            if isTemporary { close(current) }
            guard next >= 0 else { throw failure.code == ENOENT ? stale : failure }
            guard let status = try? FUSEFileStatus(of: next), table.node(of: status) == step.node else {
                close(next)
                throw stale
            }
            (current, isTemporary) = (next, steps.count > 1)
            // Cache the node's directory, because its other entries are likely to be used next.
            if steps.count == 1 { cache(next, for: step.node) }
        }
        return current
    }
}
