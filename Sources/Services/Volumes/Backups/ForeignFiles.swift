// Files of a repository that were written under another master key.
//
// A backup can begin between two `restic init` at one place. The second config then replaces the first, so restic can't read
// that backup, and its index, snapshot or lock stops every later one. These files move to directories such as `index-aside`.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

struct ForeignFiles {
    private static let fileBytesMaximum = 64 << 20

    let directory: RepositoryDirectory
    /// Has the key and the key file that fit the config.
    let command: ResticCommand

    /// - Returns: the number of files that were moved.
    func setAside() throws -> Int {
        try directory.locked {
            let names = try foreign("lock", in: "locks") + backupFiles()
            for name in names { try directory.setAside(name) }
            return names.count
        }
    }

    /// The indexes come last, so that an interrupted repair is continued.
    private func backupFiles() throws -> [String] {
        guard try !command.attempt(["check", "--no-lock"]).hasSucceeded else { return [] }
        // No backup begins beside a foreign index, so packs that are listed before one is found belong to no running backup.
        let packs = FileBytes.names(in: directory.path + "/data").flatMap {
            directory.names(in: "data/" + $0)
        }
        var (indexes, indexed): ([String], Set<String>) = ([], [])
        for id in directory.names(in: "index") {
            guard let index = try decrypted("index", id, in: "index") else {
                indexes.append("index/" + id)
                continue
            }
            guard case .list(let listed)? = JSON(parsing: index)?["packs"] else {
                throw damage("index/" + id)
            }
            indexed.formUnion(listed.compactMap { $0["id"].text })
        }
        // restic's next prune would delete the packs of the foreign backup.
        let unindexed = indexes.isEmpty ? [] : packs.filter { !indexed.contains($0) }
        return try unindexed.map { "data/\($0.prefix(2))/\($0)" } + foreign("snapshot", in: "snapshots")
            + indexes
    }

    private func foreign(_ kind: String, in subdirectory: String) throws -> [String] {
        try directory.names(in: subdirectory).filter { try decrypted(kind, $0, in: subdirectory) == nil }
            .map { "\(subdirectory)/\($0)" }
    }

    /// A file is foreign if it has the hash in its name, and restic refuses it twice while it reads the config.
    ///
    /// - Returns: nil for a foreign file, and no bytes for a file that has gone meanwhile.
    private func decrypted(_ kind: String, _ id: String, in subdirectory: String) throws -> [UInt8]? {
        let name = "\(subdirectory)/\(id)"
        for _ in 0..<2 {
            let run = try command.attempt(["cat", "--no-lock", kind, id])
            if run.hasSucceeded { return run.output }
            guard run.status == 1 << 8 else { throw command.failure(of: run, "cat") }
            guard let bytes = try directory.read(name, atMost: ForeignFiles.fileBytesMaximum) else {
                return []
            }
            guard SHA256.hash(bytes).hex == id else { throw damage(name) }
            try command.run(["cat", "--no-lock", "config"])
        }
        return nil
    }

    private func damage(_ name: String) -> CommandError {
        CommandError(
            "\(directory.path)/\(name) is damaged, or was changed while it was read",
            fix: "check that disk, and run restic check there")
    }
}
