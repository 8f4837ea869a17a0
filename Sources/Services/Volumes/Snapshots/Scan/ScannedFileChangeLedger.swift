// Tells a scan which parts of a file it has to read again, if a volume server reports the writes.
//
// Once the scan has compared a whole file while the server was observing, the file differs from its copy only in the ranges that the
// server has reported since, or has yet to report. The server reports everything during a freeze, so the frozen pass is exact.

import VolumeServerLogic

extension SnapshotScan {
    struct ReportedChanges: Equatable {
        /// Whether every change since the previous pass is in `ranges`, or will be reported to a later pass.
        var continuesPreviousPass: Bool
        var ranges: [ChangedRange] = []
    }
}

struct ScannedFileChangeLedger {
    /// The ranges that remain to be copied, for each file that has been compared as a whole. Nil if writes aren't reported.
    private var ranges: [UInt64: [Range<Int>]]?

    /// Starts a pass, and returns the nodes that have changed.
    ///
    /// - Parameter nodeIDs: returns the nodes that may have an inode number.
    mutating func beginPass(_ changes: SnapshotScan.ReportedChanges?, nodeIDs: (UInt64) -> [UInt64])
        -> [UInt64]
    {
        if changes?.continuesPreviousPass != true { ranges = changes == nil ? nil : [:] }
        var changed: [UInt64] = []
        for range in changes?.ranges ?? [] {
            for id in nodeIDs(range.inode) {
                ranges?[id]?.append(range.bytes)
                changed.append(id)
            }
        }
        return changed
    }

    /// Returns the ranges to copy, or nil if the whole file must be compared.
    func rangesToCopy(ofNode id: UInt64) -> [Range<Int>]? { ranges?[id] }

    /// Records that the file's copy has all changes that were reported so far.
    mutating func markCopied(_ id: UInt64) { ranges?[id] = [] }

    mutating func forget(_ id: UInt64) { ranges?[id] = nil }
}
