// A file system in memory that loses unsynced changes with its power.
//
// Theory of operation
//
//   Each inode has its current state, and the state that would survive. A file's content survives only if the file was synced.
//   A change of names or attributes waits in a journal. Syncing an inode commits the changes that concern it, and the earlier ones
//   that those depend on, which is the least that ext4, XFS and Btrfs all do. A loss of power keeps any prefix of the rest.

import Glibc

final class Inode {
    struct State {
        var content: [UInt8] = []
        var entries: [String: Inode] = [:]
        var attributes: [String: [UInt8]] = [:]
        /// In nanoseconds since 1970.
        var modified: Int = 0
        var changed: Int = 0
    }

    let number: UInt64
    var mode: mode_t
    var current = State()
    fileprivate(set) var synced = State()
    fileprivate(set) weak var parent: Inode?
    /// The holder of its flock(2).
    weak var lock: AnyObject?
    /// The socket that is bound to this inode.
    weak var listener: SocketEnd?

    init(number: UInt64, mode: mode_t, content: [UInt8] = [], at time: Int) {
        (self.number, self.mode, current.content) = (number, mode, content)
        touch(at: time)
        synced = current
    }

    var isDirectory: Bool { mode & S_IFMT == S_IFDIR }

    /// The absolute path that a symbolic link names; nil for other inodes.
    var linkTarget: String? {
        mode & S_IFMT == S_IFLNK ? String(decoding: current.content, as: UTF8.self) : nil
    }

    subscript(name: String) -> Inode? { current.entries[name] }

    func touch(at time: Int) { (current.modified, current.changed) = (time, time) }

    /// Visits this inode, and then everything below it.
    func walk(_ visit: (Inode) -> Void) {
        visit(self)
        for child in current.entries.values { child.walk(visit) }
    }

    fileprivate func syncContent() {
        (synced.content, synced.modified, synced.changed) = (
            current.content, current.modified, current.changed
        )
    }
}

final class SimulatedDisk {
    /// Gives a name in a directory to an inode, or removes it.
    typealias Edit = (directory: Inode, name: String, inode: Inode?)

    private struct Change {
        let inodes: [Inode]
        let commit: () -> Void
    }

    let root: Inode
    /// Rises with each change of a name or an attribute.
    private(set) var revision: Int = 0
    private var journal: [Change] = []

    init(root: Inode) { self.root = root }

    /// Makes the edits as one change.
    func apply(_ edits: [Edit], at time: Int) {
        var inodes: [Inode] = []
        for (directory, name, inode) in edits {
            inodes += [directory] + [inode].compactMap { $0 }
            directory.current.entries[name] = inode
            directory.touch(at: time)
            inode?.parent = directory
            inode?.current.changed = time
        }
        record(inodes) { for (directory, name, inode) in edits { directory.synced.entries[name] = inode } }
    }

    func setAttribute(_ name: String, of inode: Inode, to value: [UInt8], at time: Int) {
        (inode.current.attributes[name], inode.current.changed) = (value, time)
        record([inode]) { inode.synced.attributes[name] = value }
    }

    private func record(_ inodes: [Inode], _ commit: @escaping () -> Void) {
        journal.append(Change(inodes: inodes, commit: commit))
        revision += 1
    }

    func sync(_ inode: Inode) {
        inode.syncContent()
        var needed: Set<UInt64> = [inode.number]
        var (due, rest): ([Change], [Change]) = ([], [])
        for change in journal.reversed() {
            guard change.inodes.contains(where: { needed.contains($0.number) }) else {
                rest.append(change)
                continue
            }
            due.append(change)
            needed.formUnion(change.inodes.map(\.number))
        }
        for change in due.reversed() { change.commit() }
        journal = rest.reversed()
    }

    func syncAll() {
        for change in journal { change.commit() }
        journal = []
        root.walk { $0.syncContent() }
    }

    /// - Parameter share: the percentage of the journal that reaches the disk first.
    func losePower(keeping share: Int) {
        for change in journal.prefix(journal.count * share / 100) { change.commit() }
        journal = []
        revision += 1
        root.walk { inode in
            inode.current = inode.synced
            for child in inode.current.entries.values { child.parent = inode }
        }
    }

    /// A copy of the disk, as a loss of power would leave it.
    func image() -> SimulatedDisk {
        var copies: [UInt64: Inode] = [:]
        func copy(_ inode: Inode) -> Inode {
            if let known = copies[inode.number] { return known }
            let new = Inode(number: inode.number, mode: inode.mode, at: 0)
            new.synced = inode.synced
            new.synced.entries = inode.synced.entries.mapValues(copy)
            new.current = new.synced
            for child in new.current.entries.values { child.parent = new }
            copies[inode.number] = new
            return new
        }
        return SimulatedDisk(root: copy(root))
    }
}
