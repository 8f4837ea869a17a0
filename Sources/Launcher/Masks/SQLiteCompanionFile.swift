// A journal or write-ahead log file of an SQLite database that is stored directly in /run.
//
// A deletion takes a few milliseconds to propagate between the host's /run and a workload's view of it. SQLite treats a leftover
// journal as evidence of a crash, and rolls back the transaction that was just committed. So a journal isn't propagated until no
// process has the database locked. A write-ahead log must be shared immediately, so its users get a warning instead.

import CLinuxShims
import Primitives

struct SQLiteCompanionFile {
    /// True for a rollback journal; false for the `-wal` and `-shm` files of a write-ahead log.
    let isJournal: Bool

    private let database: OSString

    /// How often to recheck an SQLite journal that isn't shared between the host's /run and the workload's /run yet. Polling is
    /// needed because no event occurs if the process that writes the journal crashes.
    static let recheckInterval: MonotonicTime.Duration = .milliseconds(50)

    init?(_ name: OSString) {
        guard let text = name.text,
            let suffix = ["-journal", "-wal", "-shm"].first(where: { text.hasSuffix($0) })
        else { return nil }
        isJournal = suffix == "-journal"
        database = OSString(String(text.dropLast(suffix.count)))
    }

    func databaseFileExists(inDirectory host: Int32) -> Bool {
        RunDirectoryEntryStatus(database.cString, in: host)?.isRegular == true
    }

    func isDatabaseLocked(in host: Int32) -> Bool {
        databaseFileExists(inDirectory: host) && mesh_is_entry_locked(host, database.cString) != 0
    }
}
