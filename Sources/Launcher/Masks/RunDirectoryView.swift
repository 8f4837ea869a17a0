// A workload's private /run, which mirrors every entry of the host's /run except the hidden ones.
//
// Theory of operation
//
//   The kernel detaches a mount when the host deletes the file beneath it, so a mask over Docker's socket would vanish when the
//   engine restarts. A view never shows a hidden name at all: a new entry is briefly missing instead of exposed.
//
//   Host directories are bind-mounted. For root, the view is stored on the file system of /run (`RunViewBackingDirectory`), and all other
//   entries are hard links. So a program can replace a stale socket, and the host sees the PID files and sockets that the program
//   creates. Other users can't write to /run, so their view is a tmpfs, in which files are bind-mounted too.
//
//   Linux can't hide a name in a shared directory, so a view can't make every operation atomic. `RunDirectoryOpenInterceptor` makes opens atomic, and
//   `PrivateRunDirectoryWarnings` reports the remaining conflicts.
//
//   `synchronize` runs in a mount namespace where the host's files are visible, and `attachPendingMounts` in the workload's.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

final class RunDirectoryView {
    /// The real path of the host's directory.
    let path: String
    /// A descriptor of the directory that holds the view's entries. The init process modifies the entries through this descriptor.
    private(set) var directory: Int32 = -1
    /// The root of the view as it is mounted in the workload's tree.
    var mounted: Int32 = -1

    private(set) var notices = PrivateRunDirectoryWarnings()
    private var linkCounts = LinkCountLockProtector()

    private let name: String
    let access: MaskedMountTree.MountAccess
    private let gate: RunDirectoryOpenInterceptor
    private var isGated: Bool = false
    /// A tmpfs that always covers the host's /run, so that the host's entries stay hidden while the view above it is replaced.
    var base: Int32 = -1
    /// The backing directory if the view uses hard links; nil if the view is a tmpfs.
    private var store: RunViewBackingDirectory?
    var isAttached: Bool = false
    private var entries: [OSString: RunDirectoryEntryInodes] = [:]
    /// The mount IDs of the entries that are mount points on the host. They are tracked because a cloned mount outlives the
    /// host's unmount.
    private var hostMounts: [OSString: UInt64] = [:]
    /// The names of files that the workload has just created, but that were replaced by another process's file. Keyed by inode number.
    private var displaced: [UInt64: OSString] = [:]
    /// When to repair the view after a process on the host has started deleting it. The delay lets the deletion finish.
    private var repairAt: MonotonicTime?
    /// When to recheck an SQLite journal that hasn't been propagated yet (`SQLiteCompanionFile`); nil if there is none.
    private var journalsDueAt: MonotonicTime?
    /// Until this time, entries missing from the view are restored, instead of being deleted from the host.
    private var distrustedUntil = MonotonicTime(nanoseconds: 0)
    /// The detached mount of a new hard-linked view. `attachPendingMounts` attaches it, followed by the mounts in `pending`.
    var pendingView: Int32?
    var pending: [(name: OSString, tree: Int32)] = []

    private static let repairDelay: MonotonicTime.Duration = .milliseconds(200)
    private static let distrustDuration: MonotonicTime.Duration = .seconds(60)
    /// The maximum number of pending mounts. Each pending mount uses a descriptor. The limit doesn't apply to the first update,
    /// because the program starts right after that update.
    private static let pendingMaximum: Int = 256
    private static let displacedMaximum: Int = 1_024

    /// The state used during one update: the host's directory and the hidden paths.
    private struct SyncPassContext {
        let host: Int32
        let hidden: Set<String>
        /// The view's mtime after its entries were read.
        let viewModified: FileTime
    }

    /// Creates a view of the host directory `path`. `name` must be unique among all views on the host.
    init(_ path: String, name: String, access: MaskedMountTree.MountAccess, gate: RunDirectoryOpenInterceptor)
    {
        self.path = path
        self.name = name
        self.access = access
        self.gate = gate
    }

    /// The path of the view's backing directory, or nil if the workload's entries aren't propagated to the host.
    var backingPath: String? { store?.entriesPath }

    /// The time at which `synchronize` must run again even if nothing changes, or nil.
    var dueAt: MonotonicTime? { repairAt ?? linkCounts.dueAt ?? journalsDueAt }

    var hasPendingMounts: Bool { !isAttached || pendingView != nil || !pending.isEmpty }

    /// The inode numbers that the view had at the last update.
    var inodes: [UInt64] { entries.values.compactMap(\.view) }

    // MARK: Synchronizing in the host's mount namespace

    /// Synchronizes the view with the host's directory, and queues the mounts for `attachPendingMounts`. `hidden` holds the real paths to hide.
    func synchronize(hiding hidden: Set<String>) throws(LaunchFailure) {
        let now = MonotonicTime.current()
        if let repairAt, now < repairAt { return }
        // Clear the deadlines first. Otherwise a failure below would leave an expired deadline, and the init process would busy-loop.
        let isRepairing: Bool = repairAt.take() != nil
        linkCounts.beginViewUpdate()
        journalsDueAt = nil
        let host: Int32 = try checked(open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), "cannot read \(path)")
        defer { close(host) }
        reopenBackingDirectory()
        if directory < 0, store != nil, !isRepairing { return scheduleViewRepair(at: now) }
        if directory < 0 { try createBackingDirectory(mode: RunDirectoryEntryStatus(host)?.mode ?? 0o755) }
        if isRepairing { store?.recreateSentinelFiles() }
        let hosts: [OSString: UInt64] = try RunDirectoryOperations.inodesByName(host, called: path)
        let views: [OSString: UInt64] = try RunDirectoryOperations.inodesByName(directory, called: path)
            .mapValues(inodeNumberDistinctFromHost)
        if let store, !isRepairing,
            !store.hasSentinelFiles || isHostDirectoryMissing(hosts, views, host: host)
        {
            return scheduleViewRepair(at: now)
        }
        let update = SyncPassContext(
            host: host, hidden: hidden, viewModified: RunDirectoryEntryStatus(directory)?.modified ?? 0)
        gate.readOpenAndWriteEvents()
        linkCounts.findHardLinkedInodes(among: hosts.values)
        if store != nil { warnIfForeignFilesRenamed(hostInodes: hosts, viewInodes: views) }
        for (name, mount) in hostMounts where mesh_mount_of_entry(host, name.cString) != mount {
            entries[name]?.host = nil
            hostMounts[name] = nil
        }
        for name in Set(hosts.keys).union(views.keys).union(entries.keys) {
            let current = RunDirectoryEntryInodes(host: hosts[name], view: views[name])
            if !handleMultiplyLinkedFile(name, current, update, at: now) {
                synchronizeEntry(name, current, update)
            }
        }
    }

    /// Decides whether to allow the workload's open(2). If the file is new in this view, also hard-links it into the host's /run.
    ///
    /// - Returns: false if another process's file has taken the name.
    func authorizeOpenAndExportFile(_ descriptor: Int32, named name: OSString, hiding hidden: Set<String>)
        -> Bool
    {
        if SQLiteCompanionFile(name)?.isJournal == false,
            SQLiteCompanionFile(name)?.databaseFileExists(inDirectory: directory) == true
        {
            notices.warnOnce(.writeAheadLog, about: name, in: path)
        }
        guard isGated, let inode = RunDirectoryEntryStatus(descriptor)?.inode, entries[name]?.view != inode
        else {
            return true
        }
        if RunDirectoryEntryStatus(name.cString, in: directory)?.inode == inode,
            case let host = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), host >= 0
        {
            defer { close(host) }
            let update = SyncPassContext(
                host: host, hidden: hidden, viewModified: RunDirectoryEntryStatus(directory)?.modified ?? 0)
            // Try twice, in case the host's entry changes during the first attempt.
            for _ in 0..<2 where RunDirectoryEntryStatus(name.cString, in: directory)?.inode == inode {
                synchronizeEntry(
                    name,
                    RunDirectoryEntryInodes(
                        host: RunDirectoryEntryStatus(name.cString, in: host)?.inode, view: inode),
                    update)
            }
        }
        // Check the link count too, because the file system may reuse the inode number of a deleted file.
        guard let lost = displaced[inode], RunDirectoryEntryStatus(descriptor)?.linkCount == 0 else {
            return true
        }
        notices.warnOnce(.refusedOpen, about: lost, in: path)
        return false
    }

    /// Warns if the workload has given a new name to another process's file.
    private func warnIfForeignFilesRenamed(
        hostInodes hosts: [OSString: UInt64], viewInodes views: [OSString: UInt64]
    ) {
        let foreign = Set(inodes.filter { gate.writes[$0] == nil })
        for (name, inode) in views
        where foreign.contains(inode) && hosts[name] != inode && entries[name]?.view != inode {
            notices.warnOnce(.rename, about: name, in: path)
        }
    }

    /// Reopens the view's backing directory in the current mount namespace, because a hard link can't cross mounts.
    private func reopenBackingDirectory() {
        guard let backingPath else { return }
        if directory >= 0 { close(directory) }
        directory = open(backingPath, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
    }

    private func scheduleViewRepair(at now: MonotonicTime) {
        (repairAt, distrustedUntil) = (
            now + RunDirectoryView.repairDelay, now + RunDirectoryView.distrustDuration
        )
    }

    /// Returns whether one of the host's directories has vanished from the view. If so, a host process deleted it, because the
    /// directory is a mount point, which the workload can't delete.
    private func isHostDirectoryMissing(
        _ hosts: [OSString: UInt64], _ views: [OSString: UInt64], host: Int32
    )
        -> Bool
    {
        entries.contains { name, last in
            last.view != nil && views[name] == nil && hosts[name] != nil
                && RunDirectoryEntryStatus(name.cString, in: host)?.isDirectory == true
        }
    }

    /// Creates the view's backing directory, initially or to replace one that was deleted.
    private func createBackingDirectory(mode: mode_t) throws(LaunchFailure) {
        // Don't reset `distrustedUntil`, because a slow deletion of the view may continue in the new backing directory.
        (entries, hostMounts) = ([:], [:])
        // Drop the old store first, so that it releases its lock.
        store = nil
        if access != .readOnly { store = RunViewBackingDirectory(name, mode: mode) }
        if base < 0 {
            let isWritable: Bool = Glibc.access(path, W_OK) == 0 || access == .readOnly
            base = try MountSetup.createDetachedTmpfs(mode: isWritable ? mode : 0o555, for: path)
            guard store != nil else {
                directory = base
                return
            }
        }
        reopenBackingDirectory()
        try checked(directory, "cannot create a directory in \(RunViewBackingDirectory.path)")
        isGated = gate.startInterceptingOpens(in: directory)
        pendingView = try checked(
            mesh_open_entry_tree(directory, "."), "cannot bind-mount the view of \(path)")
    }

    /// Returns `inode`, with the top bit set if the view is a tmpfs, so that it never equals an inode number of the host.
    private func inodeNumberDistinctFromHost(_ inode: UInt64) -> UInt64 {
        store != nil ? inode : inode | 1 << 63
    }

    // MARK: Synchronizing a single entry

    private func synchronizeEntry(
        _ name: OSString, _ current: RunDirectoryEntryInodes, _ update: SyncPassContext
    ) {
        let last: RunDirectoryEntryInodes = entries[name] ?? RunDirectoryEntryInodes()
        guard current != last else { return }
        let isHidden: Bool = update.hidden.contains("\(path)/\(name)")
        var action: RunDirectoryEntryInodes.SyncAction = current.syncAction(since: last)
        let written: FileTime? =
            action == .withdraw ? RunDirectoryEntryStatus(name.cString, in: update.host)?.modified : nil
        if action == .withdraw || action == .export {
            guard store != nil, !isHidden else { return storeSyncedInodes(current, forName: name) }
            if mustKeepHostEntry(name, current, update) { action = .show }
        }
        if action == .show || action == .export, isSQLiteJournalInUse(name, current, action, update) {
            journalsDueAt = MonotonicTime.current() + SQLiteCompanionFile.recheckInterval
            return
        }
        // Defer this entry if too many mounts are pending. Attaching the pending mounts triggers another update, which handles
        // the deferred entries.
        if action == .show, isAttached, pending.count >= RunDirectoryView.pendingMaximum, !isHidden { return }
        // A nil result means that the entry has changed again. Its old inode numbers then stay in `entries`, and the new change
        // triggers another update.
        let result: RunDirectoryEntryInodes? =
            switch action {
            case .none: current
            case .show: importFromHost(name, current, since: last, from: update.host, isHidden: isHidden)
            // Don't delete a hidden directory: the workload may be using it by now, or it may contain sockets that the workload
            // was granted.
            case .remove: isHidden ? current : removeFromView(name, current)
            case .export: exportToHost(name, current, to: update.host)
            case .withdraw: removeFromHost(name, current, from: update.host, lastWritten: written)
            }
        if let result { storeSyncedInodes(result, forName: name) }
    }

    /// Returns whether `name` is an SQLite journal in use: its database is locked, or the journal has just changed.
    private func isSQLiteJournalInUse(
        _ name: OSString, _ current: RunDirectoryEntryInodes, _ action: RunDirectoryEntryInodes.SyncAction,
        _ update: SyncPassContext
    ) -> Bool {
        guard let file = SQLiteCompanionFile(name), file.isJournal else { return false }
        let (side, inode) = action == .show ? (update.host, current.host) : (directory, current.view)
        return file.isDatabaseLocked(in: update.host)
            || RunDirectoryEntryStatus(name.cString, in: side)?.inode != inode
    }

    /// Handles a host file whose link count may serve as a lock (`LinkCountLockProtector`). If a hard link into the view would
    /// break that lock, the file is delayed or bind-mounted instead.
    ///
    /// - Returns: false if the entry should be reconciled as usual.
    private func handleMultiplyLinkedFile(
        _ name: OSString, _ current: RunDirectoryEntryInodes, _ update: SyncPassContext, at now: MonotonicTime
    ) -> Bool {
        let last: RunDirectoryEntryInodes = entries[name] ?? RunDirectoryEntryInodes()
        let wasMounted: Bool = linkCounts.mounted.contains(name)
        guard store != nil, isAttached, let inode = current.host, current.view == last.view else {
            linkCounts.mounted.remove(name)
            return false
        }
        let isShared: Bool = linkCounts.hasSeveralNamesInRun(inode) && gate.writes[inode] == nil
        guard current.host != last.host || isShared != wasMounted, !update.hidden.contains("\(path)/\(name)"),
            let file = RunDirectoryEntryStatus(name.cString, in: update.host), file.isRegular,
            file.inode == inode
        else { return false }
        switch linkCounts.chooseHardLinkOrMount(for: name, file, at: now) {
        case .wait: return true
        case .mount where isShared:
            guard pending.count < RunDirectoryView.pendingMaximum else { return true }
            linkCounts.mounted.insert(name)
            mirrorUnlinkableEntry(name, mode: file.mode, from: update.host, isHidden: false)
            storeSyncedInodes(
                RunDirectoryEntryInodes(
                    host: inode, view: RunDirectoryEntryStatus(name.cString, in: directory)?.inode),
                forName: name
            )
            return true
        case .link, .mount:
            if linkCounts.mounted.remove(name) != nil { entries[name]?.host = nil }
            return false
        }
    }

    private func storeSyncedInodes(_ entry: RunDirectoryEntryInodes, forName name: OSString) {
        entries[name] = entry == RunDirectoryEntryInodes() ? nil : entry
    }

    /// Whether the host's file has to stay, although the workload has removed or replaced it.
    private func mustKeepHostEntry(
        _ name: OSString, _ current: RunDirectoryEntryInodes, _ update: SyncPassContext
    )
        -> Bool
    {
        let word: [CChar] = name.cString
        guard current.host != nil, let file = RunDirectoryEntryStatus(word, in: update.host) else {
            return false
        }
        if current.view == nil, MonotonicTime.current() < distrustedUntil { return true }
        guard file.inode == current.host, !file.isDirectory else { return false }
        let removal = DeletedRunFileTimestamps(
            modified: file.modified, changed: file.changed, viewModified: update.viewModified,
            ownWrite: gate.writes[file.inode], knowsOwnWrites: isGated)
        if removal.isFollowedByWrite { return true }
        // Keep a file that another process has locked, because waiting processes still find it and treat the lock as valid.
        guard
            current.view == nil
                || RunDirectoryEntryStatus(word, in: directory).map(isAwaitingFirstOpen) == true,
            file.lockHolder(word, in: update.host) == .other
        else { return false }
        if current.view == nil { notices.warnOnce(.keptLock, about: name, in: path) }
        return true
    }

    /// Returns whether `file` was just created in the view and its first open is still blocked by `gate`.
    private func isAwaitingFirstOpen(_ file: RunDirectoryEntryStatus) -> Bool {
        isGated && file.isRegular && file.isEmpty && file.linkCount == 1
            && gate.writes[file.inode] != file.modified
    }

    private func exportToHost(_ name: OSString, _ current: RunDirectoryEntryInodes, to host: Int32)
        -> RunDirectoryEntryInodes?
    {
        let word: [CChar] = name.cString
        guard let file = RunDirectoryEntryStatus(word, in: directory), file.inode == current.view, let store
        else {
            return nil
        }
        guard !file.isDirectory else {
            notices.warnOnce(.privateDirectory, about: name, in: path)
            return current
        }
        if file.linkCount > 1,
            entries.contains(where: {
                $1.view == file.inode
                    && RunDirectoryEntryStatus($0.cString, in: directory)?.inode == file.inode
            })
        {
            notices.warnOnce(.secondName, about: name, in: path)
        }
        switch store.staging.hardLinkEntry(word, from: directory, to: host, expecting: current.host) {
        case .taken: return nil
        case .impossible: return errno == ENOENT ? nil : current
        case .linked:
            gate.writes[file.inode] = file.modified
            // The workload may have replaced the entry just before the hard link was created.
            let isSame: Bool = RunDirectoryEntryStatus(word, in: directory)?.inode == file.inode
            let inode: UInt64 =
                isSame ? file.inode : RunDirectoryEntryStatus(word, in: host)?.inode ?? file.inode
            return RunDirectoryEntryInodes(host: inode, view: inode)
        }
    }

    private func removeFromHost(
        _ name: OSString, _ current: RunDirectoryEntryInodes, from host: Int32, lastWritten: FileTime?
    )
        -> RunDirectoryEntryInodes?
    {
        let word: [CChar] = name.cString
        guard RunDirectoryEntryStatus(word, in: directory) == nil, errno == ENOENT, let store else {
            return nil
        }
        guard let file = RunDirectoryEntryStatus(word, in: host), file.inode == current.host,
            !file.isDirectory
        else {
            return RunDirectoryEntryStatus(word, in: host) == nil ? RunDirectoryEntryInodes() : nil
        }
        // Keep the file if another process has opened it since the workload deleted it. In a shared /run, that process would have
        // created a new file.
        var isInUse: Bool = file.hasOtherWriter(word, in: host)
        let isRemoved: Bool =
            !isInUse
            && store.staging.removeIfInodeMatches(word, in: host, expecting: file.inode) { taken, place in
                isInUse =
                    taken.hasOtherWriter(place, in: AT_FDCWD)
                    || wasWrittenByOtherProcess(at: place, since: lastWritten)
                return !isInUse
            }
        guard isInUse else { return isRemoved ? RunDirectoryEntryInodes() : nil }
        notices.warnOnce(.keptOpen, about: name, in: path)
        return importFromHost(name, current, since: current, from: host, isHidden: false)
    }

    private func wasWrittenByOtherProcess(at place: [CChar], since lastWritten: FileTime?) -> Bool {
        guard let file = RunDirectoryEntryStatus(place, in: AT_FDCWD), file.modified != lastWritten,
            !file.isOpenInWorkload
        else { return false }
        gate.readOpenAndWriteEvents()
        return gate.writes[file.inode] != RunDirectoryEntryStatus(place, in: AT_FDCWD)?.modified
    }

    private func removeFromView(_ name: OSString, _ current: RunDirectoryEntryInodes)
        -> RunDirectoryEntryInodes?
    {
        let word: [CChar] = name.cString
        hostMounts[name] = nil
        guard let store, RunDirectoryEntryStatus(word, in: directory)?.isDirectory == false else {
            let isRemoved: Bool =
                unlinkat(directory, word, 0) == 0 || unlinkat(directory, word, AT_REMOVEDIR) == 0
            return isRemoved ? RunDirectoryEntryInodes() : current
        }
        let isRemoved: Bool = store.staging.removeIfInodeMatches(word, in: directory, expecting: current.view)
        {
            warnIfLockedByWorkload(on: $0, at: $1, named: name)
            return true
        }
        return isRemoved ? RunDirectoryEntryInodes() : nil
    }

    private func warnIfLockedByWorkload(
        on file: RunDirectoryEntryStatus, at place: [CChar], named name: OSString
    ) {
        if file.lockHolder(place, in: AT_FDCWD) == .workload {
            notices.warnOnce(.removedLock, about: name, in: path)
        }
    }

    private func importFromHost(
        _ name: OSString, _ current: RunDirectoryEntryInodes, since last: RunDirectoryEntryInodes,
        from host: Int32,
        isHidden: Bool
    )
        -> RunDirectoryEntryInodes?
    {
        let word: [CChar] = name.cString
        let file: RunDirectoryEntryStatus? = RunDirectoryEntryStatus(word, in: host)
        guard file != nil || errno != ENOENT else { return nil }
        let own: RunDirectoryEntryStatus? =
            current.view == last.view ? nil : RunDirectoryEntryStatus(word, in: directory)
        if let store, let file, !isHidden, !file.isDirectory {
            switch store.staging.hardLinkEntry(
                word, from: host, to: directory, expecting: current.view,
                isBeingOpened: own.map(isAwaitingFirstOpen) == true,
                inspect: { if own == nil { warnIfLockedByWorkload(on: $0, at: $1, named: name) } })
            {
            case .taken: return nil
            case .impossible: if RunDirectoryEntryStatus(word, in: host)?.inode != file.inode { return nil }
            case .linked:
                if let own, own.inode == current.view {
                    handleReplacedWorkloadFile(own, named: name, isNewName: last.view == nil)
                }
                hostMounts[name] = nil
                // The host may have replaced the entry just before the hard link was created.
                let isSame: Bool = RunDirectoryEntryStatus(word, in: host)?.inode == file.inode
                let inode: UInt64 =
                    isSame ? file.inode : RunDirectoryEntryStatus(word, in: directory)?.inode ?? file.inode
                return RunDirectoryEntryInodes(host: inode, view: inode)
            }
        }
        // Assume that an entry that can't be examined, such as another user's FUSE mount, is a directory.
        mirrorUnlinkableEntry(name, mode: file?.mode ?? S_IFDIR | 0o700, from: host, isHidden: isHidden)
        return RunDirectoryEntryInodes(
            host: current.host,
            view: RunDirectoryEntryStatus(word, in: directory).map { inodeNumberDistinctFromHost($0.inode) })
    }

    /// Records or reports that a file created by the workload was replaced by the host's file of the same name.
    private func handleReplacedWorkloadFile(
        _ file: RunDirectoryEntryStatus, named name: OSString, isNewName: Bool
    ) {
        if isAwaitingFirstOpen(file) {
            if displaced.count >= RunDirectoryView.displacedMaximum { displaced = [:] }
            displaced[file.inode] = name
        } else if isNewName {
            // Report a conflict only for a new name. When two processes replace an existing entry, either one may win even in a
            // shared /run.
            notices.warnOnce(.conflict, about: name, in: path)
        }
    }

    /// Adds an entry that can't be hard-linked to the view: a copied symlink, a bind mount, or an empty stand-in for a hidden entry.
    private func mirrorUnlinkableEntry(_ name: OSString, mode: mode_t, from host: Int32, isHidden: Bool) {
        let word: [CChar] = name.cString
        let kind: mode_t = mode & S_IFMT
        if kind == S_IFLNK { return RunDirectoryOperations.copySymbolicLink(word, from: host, to: directory) }
        // Keep the existing stand-in for a hidden entry, along with any socket that is mounted there.
        if isHidden, RunDirectoryEntryStatus(word, in: directory)?.isLink == false { return }
        unlinkat(directory, word, 0)
        if kind == S_IFDIR {
            // Deleting the old mount point detaches its mounts. A directory that contains the workload's own files is left in place.
            guard isHidden || unlinkat(directory, word, AT_REMOVEDIR) == 0 || errno == ENOENT,
                mkdirat(directory, word, 0o700) == 0
            else { return }
            if isHidden { return RunDirectoryOperations.setDirectoryMode(mode, of: word, in: directory) }
        } else {
            unlinkat(directory, word, AT_REMOVEDIR)
            guard mknodat(directory, word, S_IFREG, 0) == 0 else { return }
        }
        let mount: UInt64 = mesh_mount_of_entry(host, word)
        let tree: Int32 = isHidden ? mesh_open_tree("/dev/null", 0) : mesh_open_entry_tree(host, word)
        guard tree >= 0 else { return }
        if access != .following { _ = mesh_make_private(tree) }
        let isFollowed: Bool = access == .following && !isHidden && mount != mesh_mount_of_entry(host, ".")
        hostMounts[name] = isFollowed ? mount : nil
        pending.append((name, tree))
    }
}
