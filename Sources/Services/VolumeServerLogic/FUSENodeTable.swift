// The files that the kernel has looked up, with the names by which the server can open them.
//
// Theory of operation
//
//   Each inode has one node, so hard links share their cached pages and locks. A node stores the names that the kernel has
//   used, each with its directory, instead of a descriptor. The number of files is therefore independent of the limit on open
//   files. A node exists while the kernel refers to it, or while it is the directory of another node's name.

package struct FUSENodeTable {
    package static let root: FUSENodeID = 1

    package struct Entry: Hashable {
        package let directory: FUSENodeID
        package let name: FUSEName

        package init(_ name: FUSEName, in directory: FUSENodeID) {
            self.name = name
            self.directory = directory
        }
    }

    /// The kernel may cache millions of files, so this type is kept small.
    private struct Node {
        var key: UInt64 = 0
        /// The kernel's references, plus one for each name in this directory. A node without references is unused.
        var references: UInt64 = 0
        /// The node's first name; empty if no name is known.
        var name: FUSEName = []
        var directory: UInt32 = 0
        var fingerprint: UInt32 = 0
        /// The node of the volume's top directory. Unlike a name, this is also known for a deleted file.
        var volume: UInt32 = 0
    }

    /// The nodes, indexed by their IDs. No node has the ID 0.
    private var nodes: [Node] = [Node()]
    private var unusedIDs: [UInt32] = []
    private var idsByKey: [UInt64: UInt32] = [:]
    /// The names of hard-linked files, apart from the first.
    private var otherNames: [FUSENodeID: Set<Entry>] = [:]
    private var devices: [UInt32] = []
    /// The nodes that were removed since the last call of `takeRemovedNodes`.
    private var removedNodes: [FUSENodeID] = []

    package init(root status: FUSEFileStatus) { nodes[Int(addNode(status))].references = 1 }

    package var count: Int { nodes.count - 1 - unusedIDs.count }

    package func contains(_ id: FUSENodeID) -> Bool { id < nodes.count && nodes[Int(id)].references > 0 }

    /// Returns the node of a file, if the kernel knows the file.
    package mutating func node(of status: FUSEFileStatus) -> FUSENodeID? {
        guard let id = idsByKey[key(of: status)], nodes[Int(id)].fingerprint == status.fingerprint else {
            return nil
        }
        return FUSENodeID(id)
    }

    /// Returns a name of the node. The result is nil for the root, and for a file whose known names have all been removed.
    package func entry(of id: FUSENodeID) -> Entry? {
        guard contains(id), case let node = nodes[Int(id)], !node.name.isEmpty else { return nil }
        return Entry(node.name, in: FUSENodeID(node.directory))
    }

    /// Returns the name of the volume that contains the node, if that is known.
    package func volume(of id: FUSENodeID) -> FUSEName? {
        guard contains(id), let top = entry(of: FUSENodeID(nodes[Int(id)].volume)),
            top.directory == FUSENodeTable.root
        else { return nil }
        return top.name
    }

    // MARK: References

    /// Records a reference that a reply is about to grant to the kernel, and returns the file's node.
    ///
    /// - Parameter entry: the name by which the file was found. Its directory must be in the table. The name is empty
    ///   for a file that was created without a name.
    package mutating func reference(_ status: FUSEFileStatus, at entry: Entry) -> FUSENodeID {
        let id: FUSENodeID = node(of: status) ?? addNode(status)
        nodes[Int(id)].references += 1
        nodes[Int(id)].volume =
            entry.directory == FUSENodeTable.root ? UInt32(id) : nodes[Int(entry.directory)].volume
        guard entry.name != [0] else { return id }
        // The name that was just found is the most reliable. A directory has no other name, even if it was renamed below the mount.
        let former: Entry? = self.entry(of: id)
        guard former != entry else { return id }
        if otherNames[id]?.remove(entry) == nil { nodes[Int(entry.directory)].references += 1 }
        setFirstName(of: id, to: entry)
        if let former {
            if status.isDirectory {
                release(former.directory)
            } else {
                otherNames[id, default: []].insert(former)
            }
        }
        return id
    }

    /// Gives up references of the kernel.
    package mutating func forget(_ id: FUSENodeID, references: UInt64) {
        guard id != FUSENodeTable.root, contains(id) else { return }
        release(id, references: references)
    }

    package mutating func takeRemovedNodes() -> [FUSENodeID] {
        defer { removedNodes = [] }
        return removedNodes
    }

    // MARK: Names

    package mutating func removeName(_ entry: Entry, of id: FUSENodeID) {
        if self.entry(of: id) == entry {
            setFirstName(of: id, to: otherNames[id]?.popFirst())
        } else if otherNames[id]?.remove(entry) == nil {
            return
        }
        if otherNames[id]?.isEmpty == true { otherNames[id] = nil }
        release(entry.directory)
    }

    /// Records that a file has been renamed. Does nothing if the kernel doesn't know the file.
    package mutating func rename(_ status: FUSEFileStatus, from source: Entry, to destination: Entry) {
        guard node(of: status) != nil, source != destination else { return }
        let id: FUSENodeID = reference(status, at: destination)
        removeName(source, of: id)
        release(id)
    }

    // MARK: Storage

    private mutating func key(of status: FUSEFileStatus) -> UInt64 {
        if !devices.contains(status.device) { devices.append(status.device) }
        return status.inode ^ UInt64(devices.firstIndex(of: status.device) ?? 0) << 56
    }

    /// Adds a node. If the inode number of an existing node has been reused, that node can no longer be found by its file.
    private mutating func addNode(_ status: FUSEFileStatus) -> FUSENodeID {
        let id: UInt32 = unusedIDs.popLast() ?? UInt32(nodes.count)
        if id == nodes.count { nodes.append(Node()) }
        let key: UInt64 = key(of: status)
        nodes[Int(id)] = Node(key: key, fingerprint: status.fingerprint)
        idsByKey[key] = id
        return FUSENodeID(id)
    }

    private mutating func setFirstName(of id: FUSENodeID, to entry: Entry?) {
        nodes[Int(id)].name = entry?.name ?? []
        nodes[Int(id)].directory = UInt32(entry?.directory ?? 0)
    }

    /// Removes references. A loop replaces recursion, because directories can be nested to any depth.
    private mutating func release(_ first: FUSENodeID, references: UInt64 = 1) {
        var pending: [(id: FUSENodeID, references: UInt64)] = [(first, references)]
        while let (id, references) = pending.popLast() {
            guard contains(id) else { continue }
            let node: Node = nodes[Int(id)]
            nodes[Int(id)].references -= min(references, node.references)
            guard references >= node.references else { continue }
            if !node.name.isEmpty { pending.append((FUSENodeID(node.directory), 1)) }
            for entry in otherNames.removeValue(forKey: id) ?? [] { pending.append((entry.directory, 1)) }
            if idsByKey[node.key] == UInt32(id) { idsByKey[node.key] = nil }
            nodes[Int(id)] = Node()
            unusedIDs.append(UInt32(id))
            removedNodes.append(id)
        }
    }
}

extension FUSEFileStatus {
    package var isDirectory: Bool { type == 0o040000 }

    /// Distinguishes files that have had the same inode number, by their type and birth time.
    fileprivate var fingerprint: UInt32 {
        let birth: Int = born.map { $0.seconds &* 1_000_000_007 &+ $0.nanoseconds } ?? 0
        return UInt32(truncatingIfNeeded: birth) << 4 | type >> 12
    }
}
