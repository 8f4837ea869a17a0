import Launcher
import Testing

@Suite struct RunEntryTests {
    @Test(
        "each side gets the other's changes, the host wins a conflict, and a removal never wins over a new entry"
    )
    func actions() {
        let both = RunDirectoryEntryInodes(host: 1, view: 1)
        let cases:
            [(
                last: RunDirectoryEntryInodes, now: RunDirectoryEntryInodes,
                action: RunDirectoryEntryInodes.SyncAction
            )] = [
                (both, both, .none), (both, RunDirectoryEntryInodes(), .none),
                (RunDirectoryEntryInodes(), RunDirectoryEntryInodes(host: 1), .show),
                (both, RunDirectoryEntryInodes(host: 2, view: 1), .show),
                (both, RunDirectoryEntryInodes(host: 2, view: 3), .show),
                (both, RunDirectoryEntryInodes(host: 2), .show),
                (both, RunDirectoryEntryInodes(view: 1), .remove),
                (both, RunDirectoryEntryInodes(host: 1), .withdraw),
                (RunDirectoryEntryInodes(), RunDirectoryEntryInodes(view: 1), .export),
                (both, RunDirectoryEntryInodes(host: 1, view: 2), .export),
                (both, RunDirectoryEntryInodes(view: 2), .export),
                // A mount point has a number of its own.
                (RunDirectoryEntryInodes(host: 1, view: 9), RunDirectoryEntryInodes(host: 1, view: 9), .none),
            ]
        for (last, now, action) in cases {
            #expect(now.syncAction(since: last) == action, "\(last), then \(now)")
        }
    }

    @Test("a file stays on the host if another process wrote it after the workload's removal")
    func laterWrites() {
        let cases:
            [(modified: FileTime, changed: FileTime, ownWrite: FileTime?, isGated: Bool, isKept: Bool)] = [
                // The removal is at time 10.
                (5, 10, nil, true, false), (5, 10, 5, true, false),
                (12, 12, nil, false, true), (12, 12, 5, true, true),
                // Another view has linked the file after the write.
                (12, 14, nil, true, true),
                // The workload itself wrote its deleted file.
                (12, 12, 12, true, false),
                // The write and the removal have one tick of the clock.
                (10, 10, nil, false, true), (10, 10, 5, true, true), (10, 10, 10, true, false),
                (10, 10, 5, false, false),
                // The file has a date in the future.
                (99, 10, nil, true, false),
            ]
        for (modified, changed, ownWrite, isGated, isKept) in cases {
            let removal = DeletedRunFileTimestamps(
                modified: modified, changed: changed, viewModified: 10, ownWrite: ownWrite,
                knowsOwnWrites: isGated)
            #expect(removal.isFollowedByWrite == isKept, "\(removal)")
        }
    }
}
