// Synchronizes a single entry between the host's /run and a workload's view of it.

import CLinuxShims
import Glibc
import Primitives
import SystemIO

extension RunDirectoryView {
    func synchronizeEntry(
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
        // Skip this entry for now if too many mounts are waiting to be attached. Attaching those mounts triggers another update,
        // which handles the skipped entries.
        if action == .show, isAttached, pending.count >= RunDirectoryView.pendingMaximum, !isHidden { return }
        // The result is nil if the entry has changed again in the meantime. In that case, leave its old inode numbers in
        // `entries`. The new change triggers another update.
        let result: RunDirectoryEntryInodes? =
            switch action {
            case .none: current
            case .show: importFromHost(name, current, since: last, from: update.host, isHidden: isHidden)
            // Don't delete the placeholder that hides a host directory. The workload may be using the placeholder by now, or it
            // may contain sockets that the workload is allowed to use.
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

    /// Handles a host file that a program may be using as a lock, by counting its hard links (`LinkCountLockProtector`). If
    /// another hard link in the workload's private /run would break the lock, the file is added later or bind-mounted instead.
    ///
    /// - Returns: false if the entry should be synchronized as usual.
    func handleMultiplyLinkedFile(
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

    /// Whether the file must stay in the host's /run, although the workload has removed or replaced it in its private /run.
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
        // Keep a file that another process has locked. Processes that are waiting for the lock still find the file, and treat the
        // lock as valid.
        guard
            current.view == nil
                || RunDirectoryEntryStatus(word, in: directory).map(isAwaitingFirstOpen) == true,
            file.lockHolder(word, in: update.host) == .other
        else { return false }
        if current.view == nil { notices.warnOnce(.keptLock, about: name, in: path) }
        return true
    }

    /// Returns whether `file` was just created in the workload's private /run, and the open interceptor (`gate`) is still
    /// blocking its first open.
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
        // Keep the host's file if another process has opened it since the workload deleted it. If the two shared one /run, the
        // other process would have created a new file.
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
            // Warn of a conflict only if the name is new. If two processes replace an existing entry, either may win even when
            // both use the same /run.
            notices.warnOnce(.conflict, about: name, in: path)
        }
    }

    /// Adds an entry that can't be hard-linked to the view: a copied symlink, a bind mount, or an empty stand-in for a hidden entry.
    private func mirrorUnlinkableEntry(_ name: OSString, mode: mode_t, from host: Int32, isHidden: Bool) {
        let word: [CChar] = name.cString
        let kind: mode_t = mode & S_IFMT
        if kind == S_IFLNK { return RunDirectoryOperations.copySymbolicLink(word, from: host, to: directory) }
        // If the hidden entry already has a placeholder, keep the placeholder and any socket that is mounted there.
        if isHidden, RunDirectoryEntryStatus(word, in: directory)?.isLink == false { return }
        unlinkat(directory, word, 0)
        if kind == S_IFDIR {
            // Remove the old directory, which detaches anything mounted on it. If it contains the workload's own files, leave it
            // in place.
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
