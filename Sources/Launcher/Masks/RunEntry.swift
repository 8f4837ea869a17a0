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
