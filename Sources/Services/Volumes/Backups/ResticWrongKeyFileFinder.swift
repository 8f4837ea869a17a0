// Finds the files of a restic repository that were encrypted with a different master key.
//
// A backup can start between two `restic init` runs at one destination. The second config then replaces the first, so restic
// can't read that backup, and its index, snapshot or lock makes every later backup fail. These files are moved to directories
// such as `index-aside`.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO

struct ResticWrongKeyFileFinder {
    private static let fileBytesMaximum = 64 << 20

    let directory: RepositoryDirectory
    /// The restic command, configured with the key and the key file that match the repository's config.
    let command: ResticCommand

    /// Moves the files that use a different master key out of the repository, and returns their number.
    func moveWrongKeyFilesAside() throws -> Int {
        try directory.withLock {
            let names = try undecryptableFiles("lock", in: "locks") + mismatchedBackupFiles()
            for name in names { try directory.moveToAsideDirectory(name) }
            return names.count
        }
    }

    /// Returns restic's pack, snapshot and index files that are encrypted with a different master key than the repository's. The
    /// indexes come last in the list, so that an interrupted repair can resume.
    private func mismatchedBackupFiles() throws -> [String] {
        guard try !command.runIgnoringExitStatus(arguments: ["check", "--no-lock"]).hasSucceeded else {
            return []
        }
        // List restic's pack files before reading its indexes, so that a running backup's packs aren't mistaken for bad ones. No
        // backup can start while an undecryptable index exists. So if such an index is found afterwards, none of the listed packs
        // belongs to a running backup.
        let packs = FileBytes.entryNames(inDirectory: directory.path + "/data").flatMap {
            directory.names(in: "data/" + $0)
        }
        var (indexes, indexed): ([String], Set<String>) = ([], [])
        for id in directory.names(in: "index") {
            guard let index = try decryptedContent(ofKind: "index", id: id, in: "index") else {
                indexes.append("index/" + id)
                continue
            }
            guard case .list(let listed)? = JSON(parsing: index)?["packs"] else {
                throw corruptionError("index/" + id)
            }
            indexed.formUnion(listed.compactMap { $0["id"].text })
        }
        // Also move the packs that no readable index lists. Otherwise restic's next prune would delete the unreadable backup's data.
        let unindexed = indexes.isEmpty ? [] : packs.filter { !indexed.contains($0) }
        return try unindexed.map { "data/\($0.prefix(2))/\($0)" }
            + undecryptableFiles("snapshot", in: "snapshots")
            + indexes
    }

    private func undecryptableFiles(_ kind: String, in subdirectory: String) throws -> [String] {
        try directory.names(in: subdirectory).filter {
            try decryptedContent(ofKind: kind, id: $0, in: subdirectory) == nil
        }
        .map { "\(subdirectory)/\($0)" }
    }

    /// Decrypts a repository file. The file is assumed to use another master key if it is intact (its hash matches its name), but
    /// restic rejects it twice while still being able to read the repository's config.
    ///
    /// - Returns: nil if the file uses another master key, or an empty array if the file was deleted meanwhile.
    private func decryptedContent(ofKind kind: String, id: String, in subdirectory: String) throws -> [UInt8]?
    {
        let name = "\(subdirectory)/\(id)"
        for _ in 0..<2 {
            let run = try command.runIgnoringExitStatus(arguments: ["cat", "--no-lock", kind, id])
            if run.hasSucceeded { return run.output }
            guard run.status == 1 << 8 else { throw command.commandError(for: run, subcommand: "cat") }
            guard let bytes = try directory.read(name, atMost: ResticWrongKeyFileFinder.fileBytesMaximum)
            else {
                return []
            }
            guard SHA256.hash(bytes).hex == id else { throw corruptionError(name) }
            try command.runAndReturnOutput(arguments: ["cat", "--no-lock", "config"])
        }
        return nil
    }

    private func corruptionError(_ name: String) -> CommandError {
        CommandError(
            "\(directory.path)/\(name) is damaged, or was changed while it was read",
            fix: "check that disk, and run restic check there")
    }
}
