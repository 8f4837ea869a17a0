// Updates a snapshot from its volumes, writing only the blocks that differ.
//
// Theory of operation
//
//   A file is skipped if its change time is the same as in the last pass. That time is unreliable for a file that changed
//   just before it was read, or that a program has mapped for writing, so such files are reread in each pass. If a volume
//   server reports the writes, only the changed parts are reread (`ScannedFileChangeLedger`).
//
//   A full pass visits every name. For volumes with many files, it also watches each directory before listing it, so that
//   later passes visit only the changes (`SnapshotScan+Changes`). If the watches are in doubt, a full pass runs again.
//
//   A running program controls the volumes, so each file is opened relative to its directory, and no link is followed.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

final class SnapshotScan {
    /// The error thrown when a pass exceeds its deadline.
    struct DeadlineExceeded: Error {}

    struct PassOptions: Equatable {
        /// Inode numbers of the files that programs have mapped for writing.
        var mapped: Set<UInt64> = []
        /// The inode numbers of the files that programs have open for writing, or nil if they are unknown.
        var open: Set<UInt64>?
        /// When the paused programs must resume, in `MonotonicTime.millisecondsExcludingSuspend`. Nil if the programs that write
        /// to the volumes aren't paused.
        var deadline: Int?
        /// Whether to visit every directory entry, regardless of which changes the directory watches have reported.
        var isThorough = false
        /// The maximum time for which the programs that write to the volumes may be paused after this scan.
        var pauseSeconds = 1
        /// The writes that the volumes' server has reported, or nil if programs write to the volumes directly.
        var changes: ReportedChanges?
    }

    struct Settings {
        /// Whether files are copied into the store. If false, they are only hashed in place.
        var keepsContent = true
        /// The minimum number of nodes (files and directories) at which directory watches are used. With fewer nodes, a full pass
        /// is fast enough.
        var watchedNodesMinimum = 20_000
        var watchesMaximum = DirectoryWatch.watchBudget
        /// The time after a full pass at which the next one is due. Full passes find the changes that no event reports.
        var trustMilliseconds = 3_600_000
        /// How old a file's ctime must be before an unchanged ctime proves that the file is unchanged. A more recent ctime may
        /// belong to a write that is still in progress.
        var settlingNanoseconds: UInt64 = 1_000_000_000
        var pauseMilliseconds: (_ seconds: Int) -> Int = VolumeWriterPause.usablePauseMilliseconds
        var makeClone: (Int32, Int32) -> Bool = ScannedFileBlockStore.reflinkFile
    }

    private static let pathBytesMaximum = 3_500
    private static let pendingNodesMaximum = 20_000

    let tree: ScannedVolumeTree
    let content: ScannedFileBlockStore
    private let roots: [SnapshotSourceVolume]
    private let settings: Settings
    private(set) var devices: [dev_t] = []
    /// The reason why directory watches can't be used for a volume with many files, or nil if there is no such problem.
    private(set) var obstacle: CommandError?
    /// The real path of each volume's root directory, keyed by the volume's name.
    private(set) var places: [String: String] = [:]
    private var mounts: [MountTable.Entry] = []
    /// When the next full pass is due, in `MonotonicTime.millisecondsExcludingSuspend`. Incremental passes suffice until then.
    /// Nil if the directory watches may have missed a change.
    private var trustedUntil: Int?
    private var formerlyOpen: Set<UInt64> = []
    /// The names that still have to be visited, keyed by their directory's node.
    var dirty: [UInt64: Set<[UInt8]>] = [:]

    /// Estimates how long the programs must be paused for the next snapshot, from the last scan that ran while they weren't paused.
    private var forecast: SnapshotPauseEstimator
    private var clonable: Set<UInt64> = []
    private var ledger = ScannedFileChangeLedger()

    // The state of the current pass.
    private var pass = PassOptions()
    private var number = 0
    private var begun: UInt64 = 0
    private var visitsAll = true
    private var hasChanged = false
    /// The files that the current scan has read but can't mark as up to date, because they changed recently or are memory-mapped
    /// for writing.
    private(set) var fresh: Set<UInt64> = []
    /// The number of names that the current pass has visited.
    private(set) var visits = 0
    private var drainAt = 0

    init(into directory: String, of roots: [SnapshotSourceVolume], _ settings: Settings = Settings()) {
        self.roots = roots
        self.settings = settings
        tree = ScannedVolumeTree(in: directory)
        content = ScannedFileBlockStore(of: tree.index, makeClone: settings.makeClone)
        forecast = SnapshotPauseEstimator(limit: settings.pauseMilliseconds(1))
    }

    /// Whether the next pass relies on directory watches to find changes. Such a pass needs the set of open files (`PassOptions.open`).
    var isWatching: Bool {
        settings.keepsContent && obstacle == nil && tree.count >= settings.watchedNodesMinimum
    }

    /// The error to report if the snapshot's pause of the programs is predicted to far exceed its time limit, so that it isn't
    /// worth trying. Otherwise nil.
    var overrunError: CommandError? { forecast.pauseTooLongError(cloning: clonable) }

    /// Runs one pass, and returns whether anything may have changed since the last pass.
    func runScanPass(_ pass: PassOptions) throws -> Bool {
        self.pass = pass
        tree.suspects.formUnion(ledger.beginPass(pass.changes, nodeIDs: nodeIDs(withInode:)))
        (hasChanged, fresh, visits) = (false, [], 0)
        begun = UInt64(clamping: WallTime.current().milliseconds) * 1_000_000
        try tree.invalidateChangeTimesFile()
        try content.copyClonedFilesToStore(beforeEachRead: checkDeadline)
        if pass.deadline == nil {
            forecast = SnapshotPauseEstimator(limit: settings.pauseMilliseconds(pass.pauseSeconds))
        }
        do {
            if try !prepareRootsAndWatches() || !runIncrementalPass() { try visitAllEntries() }
        } catch let found as DirectoryWatch.WatchError {
            obstacle = found.reason
            tree.watch = nil
            try visitAllEntries()
        }
        if pass.deadline == nil { clonable = forecast.slowFilesToClone(onDevice: content.cloningDevice) }
        return hasChanged
    }

    /// Hashes the blocks that have changed, and writes the index.
    func saveSnapshot() throws {
        pass.deadline = nil
        try content.copyClonedFilesToStore(beforeEachRead: checkDeadline)
        try content.rehashChangedBlocks(beforeEachRead: checkDeadline)
        try tree.save()
    }

    /// Resolves the volumes' root paths, and sets up the directory watches. Returns whether an incremental pass suffices: the
    /// watches have been in place since the last scan, and no full pass is required.
    private func prepareRootsAndWatches() throws -> Bool {
        let former = (places, mounts)
        for root in roots {
            // Resolve the root's path, because the volume's owner may have made it a symbolic link.
            guard let real = realpath(root.path, nil) else { throw SnapshotScan.missingRootError(root) }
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
        mounts = try DirectoryWatch.watchableMounts(of: places.values.sorted(), in: MountTable.current())
        // Recheck the files that are open or mapped for writing, and also those that were open during the last scan. Such a file
        // may since have been written and closed under a name that it no longer has.
        for inode in pass.mapped.union(pass.open ?? []).union(formerlyOpen) {
            tree.suspects.formUnion(nodeIDs(withInode: inode))
        }
        formerlyOpen = pass.open ?? []
        visitsAll = false
        number += 1
        guard let trustedUntil, pass.open != nil, !pass.isThorough, former == (places, mounts) else {
            return false
        }
        return pass.deadline != nil || MonotonicTime.millisecondsExcludingSuspend() < trustedUntil
    }

    private func visitAllEntries() throws {
        (trustedUntil, visitsAll, dirty) = (nil, true, [:])
        number += 1
        tree.areStampsDue = true
        _ = tree.watch?.takeChangedNamesByDirectory()
        try visitRoots()
        for (id, directory) in tree.directories where directory.pass != number {
            try tree.removeEntriesAndWatch(ofDirectory: id)
        }
        try tree.removeUnlinkedNodes(checkDeadline)
        if tree.watch == nil { tree.suspects = [] }
        if tree.watch != nil, pass.open != nil {
            trustedUntil = MonotonicTime.millisecondsExcludingSuspend() + settings.trustMilliseconds
        }
    }

    func visitRoots() throws {
        for name in tree.index.root.volumes.keys where places[name] == nil {
            try recordEntry(Array(name.utf8), in: nil, nodeID: nil)
        }
        for root in roots {
            let path = Array((places[root.name] ?? root.path).utf8)
            try visitEntry(path, as: Array(root.name.utf8), in: AT_FDCWD, parent: nil, pathBytes: 0)
            guard tree.index.root.volumes[root.name] != nil else { throw SnapshotScan.missingRootError(root) }
        }
    }

    private static func missingRootError(_ root: SnapshotSourceVolume) -> CommandError {
        CommandError(
            "the volume \(root.name) has no directory or file at \(root.path)",
            fix: "check that its disk is mounted")
    }

    /// Throws `DeadlineExceeded` if the deadline has passed, and periodically drains the watch events. Called between units of work.
    func checkDeadline() throws {
        let now = MonotonicTime.millisecondsExcludingSuspend()
        if let deadline = pass.deadline, now >= deadline { throw DeadlineExceeded() }
        guard now >= drainAt else { return }
        drainAt = now + 20
        tree.watch?.readPendingEvents()
    }

    // MARK: Visiting a directory entry

    private func recordEntry(_ name: [UInt8], in parent: UInt64?, nodeID id: UInt64?) throws {
        if try tree.setDirectoryEntry(named: name, in: parent, toNode: id) { hasChanged = true }
    }

    func visitEntry(_ path: [UInt8], as name: [UInt8], in above: Int32, parent: UInt64?, pathBytes: Int)
        throws
    {
        try checkDeadline()
        guard pathBytes < SnapshotScan.pathBytesMaximum else {
            throw CommandError("a path in the volume is longer than \(pathBytes) bytes", fix: "shorten it")
        }
        if pass.deadline == nil, tree.index.pending.count >= SnapshotScan.pendingNodesMaximum {
            try content.rehashChangedBlocks(beforeEachRead: checkDeadline)
            try tree.flushIndex()
        }
        visits += 1
        var status = stat()
        let text = path.nulTerminated
        guard fstatat(above, text, &status, AT_SYMLINK_NOFOLLOW) == 0 else {
            return try handleReadFailure(name, in: parent)
        }
        let type = status.st_mode & S_IFMT
        // Skip sockets and devices, because their programs recreate them.
        guard type == S_IFREG || type == S_IFDIR || parent != nil && (type == S_IFLNK || type == S_IFIFO)
        else {
            return try recordEntry(name, in: parent, nodeID: nil)
        }
        var file: Int32 = -1
        defer { if file >= 0 { close(file) } }
        if type == S_IFDIR || type == S_IFREG && !isUnchangedSinceLastPass(status) {
            file = openat(above, text, SnapshotScan.readFlags)
            guard file >= 0, fstat(file, &status) == 0 else { return try handleReadFailure(name, in: parent) }
            guard status.st_mode & S_IFMT == type else {
                return try handleReadFailure(name, in: parent, code: ENOENT)
            }
        }
        let id = nodeID(status)
        if parent == nil, type == S_IFDIR {
            try updateVolumeRootNode(id, status, file)
        } else if !isUnchangedSinceLastPass(status) {
            var target = [UInt8](repeating: 0, count: type == S_IFLNK ? Int(PATH_MAX) : 0)
            if type == S_IFLNK {
                let count = readlinkat(above, text, &target, target.count)
                guard count > 0 else { return try handleReadFailure(name, in: parent) }
                target = Array(target[..<count])
            }
            try updateNode(id, status, file, target: target, as: name, in: parent)
        } else if type == S_IFREG {
            ledger.markCopied(id)
        }
        try recordEntry(name, in: parent, nodeID: id)
        if type == S_IFDIR { try visitEntries(id, file, pathBytes: pathBytes) }
    }

    static let readFlags = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC

    private func isUnchangedSinceLastPass(_ status: stat) -> Bool {
        tree.stamps[nodeID(status)] == SnapshotScan.nanoseconds(status.st_ctim)
            && !pass.mapped.contains(UInt64(status.st_ino))
    }

    /// Visits a directory's entries. Skips the directory if this pass has already listed it, or if this pass is incremental and
    /// the directory's watch has covered all changes.
    private func visitEntries(_ id: UInt64, _ file: Int32, pathBytes: Int) throws {
        let directory = tree.directory(id)
        if let watch = tree.watch, case let added = try watch.addWatch(for: file, node: id),
            added != directory.watch
        {
            watch.removeWatch(directory.watch, node: id)
            (directory.watch, directory.isListed, directory.pass) = (added, false, 0)
        }
        guard directory.pass != number, visitsAll || !directory.isListed else { return }
        (directory.pass, directory.isListed) = (number, false)
        let names = try SnapshotScan.names(in: file)
        if !directory.children.isEmpty {
            let present = Set(names)
            for child in directory.children.keys.filter({ !present.contains($0) }) {
                try recordEntry(child, in: id, nodeID: nil)
            }
        }
        for child in names {
            try visitEntry(child, as: child, in: file, parent: id, pathBytes: pathBytes + child.count + 1)
        }
        directory.isListed = true
    }

    /// Handles a failure to read an entry. Treats a file that was just removed or replaced as a change, and throws for any other error.
    private func handleReadFailure(_ name: [UInt8], in parent: UInt64?, code: Int32 = errno) throws {
        hasChanged = true
        guard ![ENOENT, ELOOP, EINVAL, ENXIO].contains(code) else {
            return try recordEntry(name, in: parent, nodeID: nil)
        }
        throw CommandError(
            "cannot read \(String(decoding: name, as: UTF8.self)) in the volume: \(errorText(code))",
            fix: "check its owner and its disk")
    }

    /// Returns a file's node id, which is based on its inode number so that a renamed file isn't copied again.
    func nodeID(_ status: stat) -> UInt64 {
        var device = 0
        while device < devices.count, devices[device] != status.st_dev { device += 1 }
        if device == devices.count { devices.append(status.st_dev) }
        return SnapshotScan.nodeID(UInt64(status.st_ino), on: device)
    }

    private func nodeIDs(withInode inode: UInt64) -> [UInt64] {
        devices.indices.map { SnapshotScan.nodeID(inode, on: $0) }
    }

    private static func nodeID(_ inode: UInt64, on device: Int) -> UInt64 { inode ^ UInt64(device) << 56 }

    // MARK: Updating a node

    private static func makeNode(_ status: stat, _ file: Int32) -> SnapshotIndex.SnapshotInode {
        SnapshotIndex.SnapshotInode(
            mode: status.st_mode, user: status.st_uid, group: status.st_gid,
            modified: signedNanoseconds(status.st_mtim),
            attributes: file < 0 ? [] : extendedAttributes(of: file))
    }

    /// Returns whether a file's change time is old enough to prove, if it stays the same, that the file is unchanged. The time
    /// must be three seconds old if the file system may store only whole seconds.
    private func isOldEnoughToTrust(_ time: timespec) -> Bool {
        SnapshotScan.nanoseconds(time) + (time.tv_nsec == 0 ? 3_000_000_000 : settings.settlingNanoseconds)
            < begun
    }

    /// Updates the node of a volume's root directory. Compares the modification time instead of the change time, which each write
    /// of the volume's marker attribute updates.
    private func updateVolumeRootNode(_ id: UInt64, _ status: stat, _ file: Int32) throws {
        var node = SnapshotScan.makeNode(status, file)
        node.attributes.removeAll { $0.name.elementsEqual(SnapshotSourceVolume.marker.utf8) }
        guard try tree.stamps[id] != node.modified || tree.node(id)?.node != node else { return }
        hasChanged = true
        try tree.setNode(id, to: node)
        if isOldEnoughToTrust(status.st_mtim) || isOldEnoughToTrust(status.st_ctim) {
            tree.setVerifiedChangeTime(ofNode: id, to: node.modified)
        }
    }

    private func updateNode(
        _ id: UInt64, _ status: stat, _ file: Int32, target: [UInt8], as name: [UInt8], in parent: UInt64?
    ) throws {
        hasChanged = true
        let isMapped = pass.mapped.contains(UInt64(status.st_ino))
        if isMapped, tree.stamps[id] != nil { tree.areStampsDue = true }
        var node = SnapshotScan.makeNode(status, file)
        node.content = target
        if node.isFile {
            node.size = Int(status.st_size)
            if settings.keepsContent {
                let former: SnapshotIndex.SnapshotInode? = try tree.node(id)?.node
                if former?.isFile != true { ledger.forget(id) }
                content.resizeBlockHashList(ofNode: id, &node, startingFrom: former)
            } else {
                node.content = try content.blockHashes(of: file, as: node)
            }
        }
        try tree.setNode(id, to: node)
        // Record the node's name before copying, because the pass may run out of time during the copy.
        try recordEntry(name, in: parent, nodeID: id)
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        let ranges: [Range<Int>]? = ledger.rangesToCopy(ofNode: id)
        if node.isFile, settings.keepsContent,
            ranges != nil || pass.deadline == nil || !clonable.contains(id)
                || !content.reflinkToCopyAfterPause(file, size: node.size, nodeID: id)
        {
            try content.copyChangedBlocksToStore(
                from: file, size: node.size, nodeID: id, within: ranges, beforeEachRead: checkDeadline)
            ledger.markCopied(id)
        }
        // A copy of only the reported ranges may lack a write that hasn't been reported yet, so it never counts as verified.
        if isOldEnoughToTrust(status.st_ctim), !isMapped, ranges == nil {
            tree.setVerifiedChangeTime(ofNode: id, to: SnapshotScan.nanoseconds(status.st_ctim))
        } else {
            fresh.insert(id)
            guard pass.deadline == nil else { return }
            forecast.recordReadTime(
                id, named: name, on: status.st_dev, took: MonotonicTime.millisecondsExcludingSuspend() - begin
            )
        }
    }
}
