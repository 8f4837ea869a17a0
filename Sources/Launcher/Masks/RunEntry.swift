// Decides what happens to one name that the host's /run or a workload's view of it has.

/// The inode numbers of a name on both sides; nil on a side that lacks the name.
package struct RunEntry: Equatable, Sendable {
    package var host: UInt64?
    package var view: UInt64?

    package init(host: UInt64? = nil, view: UInt64? = nil) {
        self.host = host
        self.view = view
    }

    package enum Action: Equatable, Sendable {
        case none
        /// The view gets the host's entry, in place of its own.
        case show
        /// The view loses an entry that the host has removed.
        case remove
        /// The host gets the workload's entry.
        case export
        /// The host loses an entry that the workload has removed.
        case withdraw
    }

    /// If both sides have changed, the host's entry wins. A removal never wins over a new entry.
    ///
    /// - Parameter last: the numbers after the previous action.
    package func action(since last: RunEntry) -> Action {
        guard host != view else { return .none }
        if host != last.host, host != nil { return .show }
        if view != last.view { return view == nil ? .withdraw : .export }
        return host != last.host ? .remove : .none
    }
}

/// The times that tell whether a file was written after the workload had removed or replaced its name. On a plain host that
/// write would have gone to a new file, which must stay.
package struct RunRemoval {
    /// The file's mtime and ctime.
    package var modified: FileTime
    package var changed: FileTime
    /// The mtime of the view, which is no earlier than the removal.
    package var viewModified: FileTime
    /// The file's mtime after the workload's last known write.
    package var ownWrite: FileTime?
    /// Whether all of the workload's writes are known (`RunGate`).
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
        // A write sets both times, so an mtime after the ctime was set by utimensat(2).
        guard modified != ownWrite, modified <= changed else { return false }
        // The removal has set the ctime alone. Equal times therefore mean a later write, or one in the same tick of the clock.
        return modified > viewModified || modified == changed && (knowsOwnWrites || ownWrite == nil)
    }
}
