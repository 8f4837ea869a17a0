// A pass that visits only the parts of the volumes that may have changed.
//
// Theory of operation
//
//   It visits the roots, the names in events, and one name of each suspect: a node that is unsettled, open or mapped for
//   writing, that has lost a name, or a directory with events. A directory is found by its names from a root. Those may be out
//   of date after a rename, so its visits wait for the others. Work that a late pass leaves stays listed for the next one.

import Glibc
import HostSupport

extension SnapshotScan {
    /// A directory that a pass has opened.
    private final class Opened {
        let descriptor: Int32
        let pathBytes: Int

        init(_ descriptor: Int32, pathBytes: Int) {
            self.descriptor = descriptor
            self.pathBytes = pathBytes
        }

        deinit { close(descriptor) }
    }

    /// - Returns: false where events were lost, or don't explain the volumes.
    func visitChanges() throws -> Bool {
        tree.suspects.formUnion(tree.unsettled)
        for attempt in 0..<3 {
            guard let changes = tree.watch?.take() else { return false }
            for (id, names) in changes {
                tree.suspects.insert(id)
                dirty[id, default: []].formUnion(names.subtracting([[]]))
            }
            if attempt == 0 { try visitRoots() }
            repeat {
                while try visitDirtyNames() {}
                try tree.collect(step)
            } while try listSuspects()
            if dirty.keys.allSatisfy({ tree.directories[$0] == nil }) { return true }
        }
        return false
    }

    /// - Returns: whether any directory could be opened.
    private func visitDirtyNames() throws -> Bool {
        var hasVisited = false
        for id in dirty.keys.sorted() {
            try step()
            if tree.directories[id] != nil {
                guard let directory = try open(id) else { continue }
                defer { withExtendedLifetime(directory) {} }
                for name in dirty[id] ?? [] {
                    let pathBytes = directory.pathBytes + name.count + 1
                    try visit(name, as: name, in: directory.descriptor, parent: id, pathBytes: pathBytes)
                }
                hasVisited = true
            }
            dirty[id] = nil
        }
        return hasVisited
    }

    /// - Returns: whether any name is to be visited now.
    private func listSuspects() throws -> Bool {
        var hasListed = false
        for id in tree.suspects.sorted() where !fresh.contains(id) {
            try step()
            guard let name = try tree.node(id)?.names.first else { continue }
            dirty[name.parent, default: []].insert(name.name)
            hasListed = true
        }
        tree.suspects = []
        return hasListed
    }

    /// Opens a directory or a regular file by the names that the scan knows; nil where none of them leads to it.
    private func open(_ id: UInt64, beneath passed: Set<UInt64> = []) throws -> Opened? {
        func checked(_ name: [UInt8], in above: Int32, pathBytes: Int) -> Opened? {
            var status = stat()
            // A device mustn't be opened.
            guard fstatat(above, name.terminated, &status, AT_SYMLINK_NOFOLLOW) == 0, identity(status) == id,
                status.st_mode & S_IFMT == (tree.directories[id] == nil ? S_IFREG : S_IFDIR),
                case let file = openat(above, name.terminated, SnapshotScan.readFlags), file >= 0
            else { return nil }
            let opened = Opened(file, pathBytes: pathBytes)
            return fstat(file, &status) == 0 && identity(status) == id ? opened : nil
        }
        if let volume = tree.index.root.volumes.first(where: { $0.value == id })?.key,
            let path = places[volume]
        {
            return checked(Array(path.utf8), in: AT_FDCWD, pathBytes: 0)
        }
        for name in try tree.node(id)?.names ?? [] where !passed.contains(name.parent) {
            guard let above = try open(name.parent, beneath: passed.union([id])) else { continue }
            let found = withExtendedLifetime(above) {
                checked(name.name, in: above.descriptor, pathBytes: above.pathBytes + name.name.count + 1)
            }
            if let found { return found }
        }
        return nil
    }

    /// Blocks of a file as it is in the volume now.
    func read(_ blocks: [Int], of id: UInt64) throws -> [[UInt8]] {
        guard let node = try tree.node(id)?.node, blocks.allSatisfy({ $0 < node.blocks }) else {
            throw CommandError(
                "cannot copy the volume: a requested block of file \(id) is not in its snapshot",
                fix: "try again")
        }
        let file = try open(id)
        defer { withExtendedLifetime(file) {} }
        return try blocks.map { try content.read($0, of: file?.descriptor, as: node) }
    }
}
