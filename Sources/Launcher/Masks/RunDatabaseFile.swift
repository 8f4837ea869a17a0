// The files that SQLite keeps beside a database directly in /run.
//
// A removal crosses between the host and a view a few milliseconds late. SQLite takes a journal that is left over for the sign
// of a crash, and rolls back the transaction that was just committed. A journal therefore stays on its own side until no process
// has the database locked. A write-ahead log must be shared at once, so its users get a notice instead.

import CLinuxShims
import Primitives

struct RunDatabaseFile {
    /// False for the two files of a write-ahead log.
    let isJournal: Bool

    private let database: SystemText

    /// How often a withheld journal is examined again, because the crash of its writer causes no event.
    static let recheckInterval: MonotonicTime.Duration = .milliseconds(50)

    init?(_ name: SystemText) {
        guard let text = name.text,
            let suffix = ["-journal", "-wal", "-shm"].first(where: { text.hasSuffix($0) })
        else { return nil }
        isJournal = suffix == "-journal"
        database = SystemText(String(text.dropLast(suffix.count)))
    }

    func hasDatabase(in host: Int32) -> Bool { RunFile(database.terminated, in: host)?.isRegular == true }

    func isDatabaseLocked(in host: Int32) -> Bool {
        hasDatabase(in: host) && mesh_is_entry_locked(host, database.terminated) != 0
    }
}
