// Decides how to synchronize a single directory entry between the host's /run and a workload's view of it.

/// The inode numbers that one file name has in the host's /run and in the workload's private /run (its view). A number is nil if
/// that directory lacks the name.
package struct RunDirectoryEntryInodes: Equatable, Sendable {
    package var host: UInt64?
    package var view: UInt64?

    package init(host: UInt64? = nil, view: UInt64? = nil) {
        self.host = host
        self.view = view
    }

    package enum SyncAction: Equatable, Sendable {
        case none
        /// Put the host's entry into the workload's private /run, replacing any entry of that name.
        case show
        /// Delete the entry from the workload's view, because the host has deleted it.
        case remove
        /// Link the workload's entry into the host's /run.
        case export
        /// Delete the entry from the host's /run, because the workload has deleted it from its private /run.
        case withdraw
    }

    /// Returns the action that synchronizes this entry between the host's /run and the workload's private /run. If both
    /// directories have changed, the host's entry wins. However, a deletion never wins over a new entry.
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
    /// The mtime of the workload's private /run directory. The workload deleted the file at or before this time.
    package var viewModified: FileTime
    /// The file's mtime after the workload's last known write.
    package var ownWrite: FileTime?
    /// Whether mesh is notified of the workload's writes to the file. `RunDirectoryOpenInterceptor` detects these writes.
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
        // The workload's deletion updated only the file's ctime, but a write updates both mtime and ctime. So if the two are
        // equal, the file was written after the deletion, or in the same clock tick.
        return modified > viewModified || modified == changed && (knowsOwnWrites || ownWrite == nil)
    }
}
