// Decides how to synchronize a single directory entry between the host's /run and a workload's view of it.

/// The inode numbers of one name in the host's /run and in the workload's view. A number is nil if the name is missing on that side.
package struct RunDirectoryEntryInodes: Equatable, Sendable {
    package var host: UInt64?
    package var view: UInt64?

    package init(host: UInt64? = nil, view: UInt64? = nil) {
        self.host = host
        self.view = view
    }

    package enum SyncAction: Equatable, Sendable {
        case none
        /// Put the host's entry into the workload's view, replacing any entry there.
        case show
        /// Delete the entry from the workload's view, because the host has deleted it.
        case remove
        /// Link the workload's entry into the host's /run.
        case export
        /// Delete the entry from the host's /run, because the workload has deleted it.
        case withdraw
    }

    /// Returns the action that synchronizes the entry between the host's /run and the workload's view. If both sides have
    /// changed, the host's entry wins, but a deletion never wins over a new entry.
    ///
    /// - Parameter last: the inode numbers after the previous action.
    package func syncAction(since last: RunDirectoryEntryInodes) -> SyncAction {
        guard host != view else { return .none }
        if host != last.host, host != nil { return .show }
        if view != last.view { return view == nil ? .withdraw : .export }
        return host != last.host ? .remove : .none
    }
}

/// Timestamps for a host file that the workload has deleted or replaced in its own view of /run. They show whether the host's
/// file was written afterwards. If so, the file must be preserved: in a shared /run, that write would have gone to a new file.
package struct DeletedRunFileTimestamps {
    /// The file's mtime and ctime.
    package var modified: FileTime
    package var changed: FileTime
    /// The mtime of the directory that is the workload's view of /run. The deletion happened at or before this time.
    package var viewModified: FileTime
    /// The file's mtime after the workload's last known write.
    package var ownWrite: FileTime?
    /// Whether all of the workload's writes are known (`RunDirectoryOpenInterceptor`).
    package var knowsOwnWrites: Bool

    package init(
        modified: FileTime, changed: FileTime, viewModified: FileTime, ownWrite: FileTime?,
        knowsOwnWrites: Bool
    ) {
        self.modified = modified
        self.changed = changed
        self.viewModified = viewModified
        self.ownWrite = ownWrite
        self.knowsOwnWrites = knowsOwnWrites
    }

    package var isFollowedByWrite: Bool {
        // A write sets both timestamps, so an mtime later than the ctime must come from utimensat(2).
        guard modified != ownWrite, modified <= changed else { return false }
        // The deletion updated only the file's ctime, whereas a write updates both timestamps. So an mtime equal to the ctime
        // means that a write followed the deletion, or happened in the same clock tick.
        return modified > viewModified || modified == changed && (knowsOwnWrites || ownWrite == nil)
    }
}
