// Brings a snapshot up to date with its volumes, and writes only the blocks that differ.
//
// Theory of operation
//
//   A file is read unless its change time is the one of the last pass. That time proves nothing for a file that was
//   changed a moment before it was read, or that a program has mapped for writing: such a file is read again in each pass.
//
//   A pass visits every name. With many files it also watches each directory before it lists it, and later passes visit
//   only the changes (`SnapshotScan+Changes`). Any doubt about those leads back to a pass over everything.
//
//   The volumes belong to a program that runs meanwhile, so every name is opened within its directory and no link is followed.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

final class SnapshotScan {
    /// A pass has run out of time.
    struct Late: Error {}

    struct Pass: Equatable {
        /// Inode numbers of the files that programs have mapped for writing.
        var mapped: Set<UInt64> = []
        /// Those of the files that they have open for writing; nil where they are unknown.
        var open: Set<UInt64>?
        /// By `MonotonicTime.awakeMilliseconds`; nil outside of a pause.
        var deadline: Int?
        /// Visits every name, whatever the watches say.
        var isThorough = false
        /// The limit of the pause that may follow.
        var pauseSeconds = 1
    }

    struct Settings {
        /// False hashes the volumes' own files, and copies none.
        var keepsContent = true
        /// With fewer nodes, a pass over all of them is short enough.
        var watchedNodesMinimum = 20_000
        var watchesMaximum = DirectoryWatch.allowance
        /// The longest time between two passes over everything, which find the changes that no event reports.
        var trustMilliseconds = 3_600_000
        /// The age from which a change time proves that a file is unchanged. A write that is under way has set it already.
        var settlingNanoseconds: UInt64 = 1_000_000_000
        var pauseMilliseconds: (_ seconds: Int) -> Int = ProgramPause.milliseconds
        var makeClone: (Int32, Int32) -> Bool = ScannedContent.clone
    }

    private static let pathBytesMaximum = 3_500
    private static let pendingNodesMaximum = 20_000

    let tree: ScannedTree
    let content: ScannedContent
    private let roots: [SnapshotRoot]
    private let settings: Settings
    private(set) var devices: [dev_t] = []
    /// The reason why a volume with many files isn't watched.
    private(set) var obstacle: CommandError?
    /// The roots' real paths, by their names.
    private(set) var places: [String: String] = [:]
    private var mounts: [MountTable.Entry] = []
    /// Until when the watches alone may be trusted, by `MonotonicTime.awakeMilliseconds`; nil where they may have missed something.
    private var trustedUntil: Int?
    private var formerlyOpen: Set<UInt64> = []
    /// Names that are to be visited, by their directory's node.
    var dirty: [UInt64: Set<[UInt8]>] = [:]

    /// From the last pass outside of a pause.
    private var forecast: PauseForecast
    private var clonable: Set<UInt64> = []

    // The current pass.
    private var pass = Pass()
    private var number = 0
    private var begun: UInt64 = 0
    private var visitsAll = true
    private var hasChanged = false
    /// The unsettled nodes that it has read.
    private(set) var fresh: Set<UInt64> = []
    /// The number of names that it has visited.
    private(set) var visits = 0
    private var drainAt = 0

    init(into directory: String, of roots: [SnapshotRoot], _ settings: Settings = Settings()) {
        self.roots = roots
        self.settings = settings
        tree = ScannedTree(in: directory)
        content = ScannedContent(of: tree.index, makeClone: settings.makeClone)
        forecast = PauseForecast(limit: settings.pauseMilliseconds(1))
    }

    /// Whether the next pass uses watches, and so needs to know the open files.
    var isWatching: Bool {
        settings.keepsContent && obstacle == nil && tree.count >= settings.watchedNodesMinimum
    }

    /// The reason why a pause would be in vain now.
    var overrun: CommandError? { forecast.overrun(cloning: clonable) }

    /// - Returns: whether anything may have changed since the last pass.
    func run(_ pass: Pass) throws -> Bool {
        self.pass = pass
        (hasChanged, fresh, visits) = (false, [], 0)
        begun = UInt64(clamping: WallTime.current().milliseconds) * 1_000_000
        try tree.open()
        try content.copyClones(step)
        if pass.deadline == nil {
            forecast = PauseForecast(limit: settings.pauseMilliseconds(pass.pauseSeconds))
        }
        do {
            if try !prepare() || !visitChanges() { try visitAll() }
        } catch let found as DirectoryWatch.Obstacle {
            obstacle = found.reason
            tree.watch = nil
            try visitAll()
        }
        if pass.deadline == nil { clonable = forecast.slowFiles(on: content.cloningDevice) }
        return hasChanged
    }

    /// Hashes the blocks that have changed, and writes the index.
    func save() throws {
        pass.deadline = nil
        try content.copyClones(step)
        try content.hashCopies(step)
        try tree.save()
    }

    /// - Returns: whether the watches have seen all changes since the last pass.
    private func prepare() throws -> Bool {
        let former = (places, mounts)
        for root in roots {
            // The volume itself may be a link, which its owner has made.
            guard let real = realpath(root.path, nil) else { throw SnapshotScan.vanished(root) }
            places[root.name] = String(cString: real)
            free(real)
        }
        guard isWatching else {
            tree.watch = nil
            return false
        }
        if tree.watch == nil {
            trustedUntil = nil
            for directory in tree.directories.values { directory.watch = -1 }
            tree.watch = try DirectoryWatch(watchesMaximum: settings.watchesMaximum)
        }
        mounts = try DirectoryWatch.mounts(of: places.values.sorted(), in: MountTable.current())
        // A file that was open at the last pass may have been written and closed under a name that it no longer has.
        for inode in pass.mapped.union(pass.open ?? []).union(formerlyOpen) {
            for device in devices.indices { tree.suspects.insert(SnapshotScan.identity(inode, on: device)) }
        }
        formerlyOpen = pass.open ?? []
        visitsAll = false
        number += 1
        guard let trustedUntil, pass.open != nil, !pass.isThorough, former == (places, mounts) else {
            return false
        }
        return pass.deadline != nil || MonotonicTime.awakeMilliseconds() < trustedUntil
    }

    private func visitAll() throws {
        (trustedUntil, visitsAll, dirty) = (nil, true, [:])
        number += 1
        tree.areStampsDue = true
        _ = tree.watch?.take()
        try visitRoots()
        for (id, directory) in tree.directories where directory.pass != number {
            try tree.forget(directory: id)
        }
        try tree.collect(step)
        if tree.watch == nil { tree.suspects = [] }
        if tree.watch != nil, pass.open != nil {
            trustedUntil = MonotonicTime.awakeMilliseconds() + settings.trustMilliseconds
        }
    }

    func visitRoots() throws {
        for name in tree.index.root.volumes.keys where places[name] == nil {
            try note(Array(name.utf8), in: nil, is: nil)
        }
        for root in roots {
            let path = Array((places[root.name] ?? root.path).utf8)
            try visit(path, as: Array(root.name.utf8), in: AT_FDCWD, parent: nil, pathBytes: 0)
            guard tree.index.root.volumes[root.name] != nil else { throw SnapshotScan.vanished(root) }
        }
    }

    private static func vanished(_ root: SnapshotRoot) -> CommandError {
        CommandError(
            "the volume \(root.name) has no directory or file at \(root.path)",
            fix: "check that its disk is mounted")
    }

    /// Is called between two pieces of work.
    func step() throws {
        let now = MonotonicTime.awakeMilliseconds()
        if let deadline = pass.deadline, now >= deadline { throw Late() }
        guard now >= drainAt else { return }
        drainAt = now + 20
        tree.watch?.drain()
    }

    // MARK: One name

    private func note(_ name: [UInt8], in parent: UInt64?, is id: UInt64?) throws {
        if try tree.name(name, in: parent, is: id) { hasChanged = true }
    }

    func visit(_ path: [UInt8], as name: [UInt8], in above: Int32, parent: UInt64?, pathBytes: Int) throws {
        try step()
        guard pathBytes < SnapshotScan.pathBytesMaximum else {
            throw CommandError("a path in the volume is longer than \(pathBytes) bytes", fix: "shorten it")
        }
        if pass.deadline == nil, tree.index.pending.count >= SnapshotScan.pendingNodesMaximum {
            try content.hashCopies(step)
            try tree.flush()
        }
        visits += 1
        var status = stat()
        let text = path.terminated
        guard fstatat(above, text, &status, AT_SYMLINK_NOFOLLOW) == 0 else {
            return try missed(name, in: parent)
        }
        let type = status.st_mode & S_IFMT
        // Sockets and devices are made again by their programs.
        guard type == S_IFREG || type == S_IFDIR || parent != nil && (type == S_IFLNK || type == S_IFIFO)
        else {
            return try note(name, in: parent, is: nil)
        }
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if type == S_IFDIR || type == S_IFREG && !isKnown(status) {
            file = openat(above, text, SnapshotScan.readFlags)
            guard file >= 0, fstat(file, &status) == 0 else { return try missed(name, in: parent) }
            guard status.st_mode & S_IFMT == type else { return try missed(name, in: parent, code: ENOENT) }
        }
        let id = identity(status)
        if parent == nil, type == S_IFDIR {
            try updateRoot(id, status, file)
        } else if !isKnown(status) {
            var target = [UInt8](repeating: 0, count: type == S_IFLNK ? Int(PATH_MAX) : 0)
            if type == S_IFLNK {
                let count = readlinkat(above, text, &target, target.count)
                guard count > 0 else { return try missed(name, in: parent) }
                target = Array(target[..<count])
            }
            try update(id, status, file, target: target, as: name, in: parent)
        }
        try note(name, in: parent, is: id)
        if type == S_IFDIR { try list(id, file, pathBytes: pathBytes) }
    }

    static let readFlags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC

    private func isKnown(_ status: stat) -> Bool {
        tree.stamps[identity(status)] == SnapshotScan.nanoseconds(status.st_ctim)
            && !pass.mapped.contains(UInt64(status.st_ino))
    }

    /// Visits the names in a directory, unless its watch has seen all that happened to them.
    private func list(_ id: UInt64, _ file: Int32, pathBytes: Int) throws {
        let directory = tree.directory(id)
        if let watch = tree.watch, case let added = try watch.add(file, as: id), added != directory.watch {
            watch.remove(directory.watch, of: id)
            (directory.watch, directory.isListed, directory.pass) = (added, false, 0)
        }
        guard directory.pass != number, visitsAll || !directory.isListed else { return }
        (directory.pass, directory.isListed) = (number, false)
        let names = try SnapshotScan.names(in: file)
        if !directory.children.isEmpty {
            let present = Set(names)
            for child in directory.children.keys.filter({ !present.contains($0) }) {
                try note(child, in: id, is: nil)
            }
        }
        for child in names {
            try visit(child, as: child, in: file, parent: id, pathBytes: pathBytes + child.count + 1)
        }
        directory.isListed = true
    }

    /// A file that has just been removed or replaced is a change; any other error ends the pass.
    private func missed(_ name: [UInt8], in parent: UInt64?, code: Int32 = errno) throws {
        hasChanged = true
        guard ![ENOENT, ELOOP, EINVAL, ENXIO].contains(code) else {
            return try note(name, in: parent, is: nil)
        }
        throw CommandError(
            "cannot read \(String(decoding: name, as: UTF8.self)) in the volume: \(errorText(code))",
            fix: "check its owner and its disk")
    }

    /// The inode number, so that a renamed file isn't copied again.
    func identity(_ status: stat) -> UInt64 {
        var device = 0
        while device < devices.count, devices[device] != status.st_dev { device += 1 }
        if device == devices.count { devices.append(status.st_dev) }
        return SnapshotScan.identity(UInt64(status.st_ino), on: device)
    }

    private static func identity(_ inode: UInt64, on device: Int) -> UInt64 { inode ^ UInt64(device) << 56 }

    // MARK: One node

    private static func node(_ status: stat, _ file: Int32) -> SnapshotIndex.Node {
        SnapshotIndex.Node(
            mode: status.st_mode, user: status.st_uid, group: status.st_gid,
            modified: signedNanoseconds(status.st_mtim), attributes: file < 0 ? [] : attributes(of: file))
    }

    /// Some file systems count whole seconds.
    private func isSettled(_ time: timespec) -> Bool {
        SnapshotScan.nanoseconds(time) + (time.tv_nsec == 0 ? 3_000_000_000 : settings.settlingNanoseconds)
            < begun
    }

    /// Each new marker changes a root's change time, so a root is judged by its other properties.
    private func updateRoot(_ id: UInt64, _ status: stat, _ file: Int32) throws {
        var node = SnapshotScan.node(status, file)
        node.attributes.removeAll { $0.name.elementsEqual(SnapshotRoot.marker.utf8) }
        guard try tree.stamps[id] != node.modified || tree.node(id)?.node != node else { return }
        hasChanged = true
        try tree.describe(id, as: node)
        if isSettled(status.st_mtim) || isSettled(status.st_ctim) { tree.settle(id, at: node.modified) }
    }

    private func update(
        _ id: UInt64, _ status: stat, _ file: Int32, target: [UInt8], as name: [UInt8], in parent: UInt64?
    ) throws {
        hasChanged = true
        let isMapped = pass.mapped.contains(UInt64(status.st_ino))
        if isMapped, tree.stamps[id] != nil { tree.areStampsDue = true }
        var node = SnapshotScan.node(status, file)
        node.content = target
        if node.isFile {
            node.size = Int(status.st_size)
            if settings.keepsContent {
                content.resize(id, &node, from: try tree.node(id)?.node)
            } else {
                node.content = try content.hashes(of: file, as: node)
            }
        }
        try tree.describe(id, as: node)
        // The node gets its name before the pass can run out of time.
        try note(name, in: parent, is: id)
        let begin = MonotonicTime.awakeMilliseconds()
        if node.isFile, settings.keepsContent,
            pass.deadline == nil || !clonable.contains(id) || !content.clone(file, size: node.size, for: id)
        {
            try content.copy(file, size: node.size, to: id, step)
        }
        if isSettled(status.st_ctim), !isMapped {
            tree.settle(id, at: SnapshotScan.nanoseconds(status.st_ctim))
        } else {
            fresh.insert(id)
            guard pass.deadline == nil else { return }
            forecast.note(id, named: name, on: status.st_dev, took: MonotonicTime.awakeMilliseconds() - begin)
        }
    }
}
