// An incremental scan pass, which visits only the parts of the volumes that may have changed.
//
// Theory of operation
//
//   The pass visits the roots, the names reported by events, and one name of each suspect node: a node that isn't known to be
//   up to date, is open or mapped for writing, has lost a name, or is a directory with events. A directory is opened by its
//   known path from a root. That path may be outdated after a rename, so such a directory is retried after the others. If
//   the pass runs out of time, the remaining work stays queued for the next pass.

import Glibc
import HostSupport

extension SnapshotScan {
    /// A file descriptor that the scan has opened, with the length of the file's path. The descriptor is closed on deinitialization.
    private final class OpenedFile {
        let descriptor: Int32
        let pathBytes: Int

        init(_ descriptor: Int32, pathBytes: Int) {
            self.descriptor = descriptor
            self.pathBytes = pathBytes
        }

        deinit { close(descriptor) }
    }

    /// Visits the changed parts of the volumes. Returns false if a full scan is needed: there is no watch, or events were lost or
    /// are inconsistent with the volumes.
    func runIncrementalPass() throws -> Bool {
        tree.suspects.formUnion(tree.unsettled)
        for attempt in 0..<3 {
            guard let changes = tree.watch?.takeChangedNamesByDirectory() else { return false }
            for (id, names) in changes {
                tree.suspects.insert(id)
                dirty[id, default: []].formUnion(names.subtracting([[]]))
            }
            if attempt == 0 { try visitRoots() }
            repeat {
                while try visitQueuedDirectoryEntries() {}
                try tree.removeUnlinkedNodes(checkDeadline)
            } while try queueEntriesOfPossiblyChangedFiles()
            if dirty.keys.allSatisfy({ tree.directories[$0] == nil }) { return true }
        }
        return false
    }

    /// Visits the queued names of each directory that can be opened, and returns whether there was such a directory.
    private func visitQueuedDirectoryEntries() throws -> Bool {
        var hasVisited = false
        for id in dirty.keys.sorted() {
            try checkDeadline()
            if tree.directories[id] != nil {
                guard let directory = try openNode(id) else { continue }
                defer { withExtendedLifetime(directory) {} }
                for name in dirty[id] ?? [] {
                    let pathBytes = directory.pathBytes + name.count + 1
                    try visitEntry(name, as: name, in: directory.descriptor, parent: id, pathBytes: pathBytes)
                }
                hasVisited = true
            }
            dirty[id] = nil
        }
        return hasVisited
    }

    /// Queues each file or directory that may have changed for a visit, under just one of its names. Returns whether any was queued.
    private func queueEntriesOfPossiblyChangedFiles() throws -> Bool {
        var hasListed = false
        for id in tree.suspects.sorted() where !fresh.contains(id) {
            try checkDeadline()
            guard let name = try tree.node(id)?.names.first else { continue }
            dirty[name.parent, default: []].insert(name.name)
            hasListed = true
        }
        tree.suspects = []
        return hasListed
    }

    /// Opens a directory or regular file through the paths recorded for it. Returns nil if none of them still leads to the node.
    private func openNode(_ id: UInt64, skippingDirectories passed: Set<UInt64> = []) throws -> OpenedFile? {
        func openEntryIfNodeIDMatches(_ name: [UInt8], in above: Int32, pathBytes: Int) -> OpenedFile? {
            var status = stat()
            // Check the file type before opening, to avoid opening a device.
            guard fstatat(above, name.nulTerminated, &status, AT_SYMLINK_NOFOLLOW) == 0,
                nodeID(status) == id,
                status.st_mode & S_IFMT == (tree.directories[id] == nil ? S_IFREG : S_IFDIR),
                case let file = openat(above, name.nulTerminated, SnapshotScan.readFlags), file >= 0
            else { return nil }
            let opened = OpenedFile(file, pathBytes: pathBytes)
            return fstat(file, &status) == 0 && nodeID(status) == id ? opened : nil
        }
        if let volume = tree.index.root.volumes.first(where: { $0.value == id })?.key,
            let path = places[volume]
        {
            return openEntryIfNodeIDMatches(Array(path.utf8), in: AT_FDCWD, pathBytes: 0)
        }
        for name in try tree.node(id)?.names ?? [] where !passed.contains(name.parent) {
            guard let above = try openNode(name.parent, skippingDirectories: passed.union([id])) else {
                continue
            }
            let found = withExtendedLifetime(above) {
                openEntryIfNodeIDMatches(
                    name.name, in: above.descriptor, pathBytes: above.pathBytes + name.name.count + 1)
            }
            if let found { return found }
        }
        return nil
    }

    /// Reads the current contents of a file's blocks directly from the volume.
    func readBlocks(_ blocks: [Int], of id: UInt64) throws -> [[UInt8]] {
        guard let node = try tree.node(id)?.node, blocks.allSatisfy({ $0 < node.blocks }) else {
            throw CommandError(
                "cannot copy the volume: a requested block of file \(id) is not in its snapshot",
                fix: "try again")
        }
        let file = try openNode(id)
        defer { withExtendedLifetime(file) {} }
        return try blocks.map { try content.readBlock($0, of: file?.descriptor, as: node) }
    }
}
