// Recognizes the files that belong to a database. Replacing such a file loses the database's writes, even while it is stopped.

import Glibc
import HostSupport

struct DatabaseFileDetector {
    private static let headBytes: Int = 4_096
    /// The offsets and bytes that identify SQLite, DuckDB, Redis, H2, bbolt, LMDB, and the two formats of Berkeley DB.
    private static let signatures: [(offset: Int, bytes: [UInt8])] = [
        (0, Array("SQLite format 3\0".utf8)), (8, Array("DUCK".utf8)), (0, Array("REDIS0".utf8)),
        (0, Array("H:2,".utf8)), (16, [0xED, 0xDA, 0x0C, 0xED]), (16, [0xDE, 0xC0, 0xEF, 0xBE]),
        (12, [0x62, 0x31, 0x05, 0x00]), (12, [0x61, 0x15, 0x06, 0x00]),
    ]
    /// The suffixes of the log files that accompany a single-file database.
    private static let logEndings: [String] = ["-wal", "-shm", "-journal", ".wal"]
    private static let endings: [String] = [
        ".sqlite", ".sqlite3", ".duckdb", ".rdb", ".aof", ".aof.manifest", ".ibd", ".frm", ".myd", ".myi",
        ".wt",
        ".ldb", ".sst", ".mdb", ".bolt",
    ]
    /// Suffixes that indicate a database only in a binary file, because DNS zone files and other text files use them too.
    private static let ambiguousEndings: [String] = [".db", ".db3"]
    /// The files that identify the data directories of PostgreSQL, MySQL, MariaDB, MongoDB, LMDB, etcd and Prometheus.
    private static let markers: [String] = [
        "PG_VERSION", "ibdata1", "aria_log_control", "WiredTiger", "data.mdb", "member/wal", "chunks_head",
    ]
    /// The name prefixes of the text files that databases write into their data directories.
    private static let textPrefixes: [String] = [
        "PG_VERSION", "backup_label", "tablespace_map", "CURRENT", "MANIFEST-", "WiredTiger", "db.opt",
        "meta.json", "postmaster.",
    ]
    private static let configEndings: [String] = [
        ".conf", ".cnf", ".cfg", ".ini", ".yaml", ".yml", ".toml", ".json", ".xml", ".env", ".pem", ".crt",
        ".key",
        ".sh", ".sql", ".txt", ".md", ".signal",
    ]

    private let root: ParentRelativeFileLocation
    /// A cache of whether each examined directory belongs to a database, keyed by relative path.
    private var directories: [String: Bool] = [:]

    init(in root: ParentRelativeFileLocation) { self.root = root }

    /// Whether writing or removing this path would change a database. The path needn't exist.
    mutating func belongsToDatabase(_ path: String) -> Bool {
        let parts: [Substring] = path.split(separator: "/")
        let name: String = parts.last.map(String.init) ?? ""
        let head: [UInt8]? = leadingBytes(of: path)
        if let head, looksLikeDatabaseFile(path, leadingBytes: head) { return true }
        for ending in DatabaseFileDetector.logEndings where path.hasSuffix(ending) {
            let main: String = String(path.dropLast(ending.count))
            if head != nil || self.leadingBytes(of: main) != nil { return true }
        }
        guard
            let depth = parts.indices.first(where: {
                isDatabase(directory: parts[..<$0].joined(separator: "/"))
            }),
            !name.hasPrefix(".")
        else { return false }
        if DatabaseFileDetector.textPrefixes.contains(where: name.hasPrefix) { return true }
        if DatabaseFileDetector.configEndings.contains(where: name.hasSuffix) { return false }
        if let head { return head.isEmpty || head.contains(0) }
        // Count an existing directory as part of the database, because a database needs even its empty directories. Also count a
        // new file that the database could mistake for a log or a table.
        return exists(path) || depth < parts.count - 1 || name.first?.isNumber == true
    }

    private func looksLikeDatabaseFile(_ path: String, leadingBytes head: [UInt8]) -> Bool {
        let name: String = path.lowercased()
        return DatabaseFileDetector.signatures.contains { head.dropFirst($0.offset).starts(with: $0.bytes) }
            || DatabaseFileDetector.endings.contains(where: name.hasSuffix)
            || DatabaseFileDetector.ambiguousEndings.contains(where: name.hasSuffix)
                && (head.isEmpty || head.contains(0))
            || !path.isEmpty && DatabaseFileDetector.logEndings.contains { exists(path + $0) }
    }

    private mutating func isDatabase(directory: String) -> Bool {
        if let known = directories[directory] { return known }
        // LevelDB and RocksDB name their manifest in the file CURRENT.
        let found: Bool =
            DatabaseFileDetector.markers.contains { exists("\(directory)/\($0)") }
            || leadingBytes(of: directory + "/CURRENT")?.starts(with: "MANIFEST-".utf8) == true
        directories[directory] = found
        return found
    }

    private func exists(_ path: String) -> Bool { state(of: path) != nil }

    private func state(of path: String) -> FileFingerprint? {
        root.descendant(path).flatMap { FileFingerprint($0.name, in: $0.parent, hashes: false) }
    }

    /// The first bytes of a regular file; nil for any other path.
    private func leadingBytes(of path: String) -> [UInt8]? {
        guard let state = state(of: path), state.kind == .file, let place = root.descendant(path) else {
            return nil
        }
        return
            (try? place.parent.openChild(place.name)?.read(
                min(state.size, DatabaseFileDetector.headBytes), at: 0))
            ?? []
    }
}
