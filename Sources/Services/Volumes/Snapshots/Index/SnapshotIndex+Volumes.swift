extension SnapshotIndex {
    /// Returns the part of the index that covers the given volumes, which are named without their namespace.
    func subset(volumes names: [[UInt8]]) -> SnapshotIndex {
        var part = SnapshotIndex()
        var positions: [Int: Int] = [:]
        for (position, entry) in entries.enumerated()
        where entry.parent.map({ positions[$0] != nil }) ?? names.contains(entry.name) {
            positions[position] = part.entries.count
            part.entries.append(
                DirectoryEntry(
                    parent: entry.parent.flatMap { positions[$0] }, name: entry.name, node: entry.node))
            part.nodes[entry.node] = nodes[entry.node]
        }
        return part
    }

    /// Returns the name of the volume that contains the entry at `position`.
    func volumeName(ofEntry position: Int) -> [UInt8] {
        var entry: DirectoryEntry = entries[position]
        while let parent = entry.parent { entry = entries[parent] }
        return entry.name
    }
}
