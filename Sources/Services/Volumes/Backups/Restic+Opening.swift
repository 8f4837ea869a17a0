// Opens a restic repository, creates it on first use, and repairs its keys.
//
// Theory of operation
//
//   `restic init` takes no lock. Two concurrent runs leave two key files with different master keys, but one config.
//   restic uses the first key file that its password opens, so directory order then decides whether anything is readable.
//   Releases up to 0.2.0 created such repositories. The repair moves the files written with the mismatched key
//   (`ResticWrongKeyFileFinder`), and then moves that key file to `keys-aside`.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

extension Restic {
    /// restic itself tries at most this many key files.
    private static let keyFilesMaximum = 20

    /// Opens the repository for a backup, and creates it unless the destination is known to have had a repository.
    ///
    /// - Returns: the repository's id.
    func openOrCreateRepository(at destination: BackupDestination) throws -> String {
        let id = try withDestinationLock { scratch in
            var failure: (any Error)?
            if try files?.read("config") != nil {
                try requireWritableDirectory()
                return try openAndRepairRepository(at: destination, scratch: scratch)
            } else if files == nil {
                do { return try openAndRepairRepository(at: destination, scratch: scratch) } catch {
                    failure = error
                }
            }
            guard !destination.hadRepository else {
                throw destination.missingOrUnopenableRepositoryError(
                    reason: failure.map { CommandError($0).what })
            }
            try requireWritableDirectory()
            do { try createRepository(waitingSecondsForTurn: destination.creationDelaySeconds) } catch {
                // Try to open the repository anyway, because another host may have created it first.
                guard let id = try? openAndRepairRepository(at: destination, scratch: scratch) else {
                    throw failure ?? error
                }
                return id
            }
            return try openAndRepairRepository(at: destination, scratch: scratch)
        }
        try destination.requireSameRepository(id: id)
        return id
    }

    /// Selects the key file that matches the config without repairing the repository, because a restore must not modify it.
    func selectKeyFileWithoutRepair() throws {
        try withDestinationLock { scratch in
            command.keyHint = try partitionKeyFilesByConfigMatch(for: command.key, scratch: scratch)?.fitting
        }
    }

    private func requireWritableDirectory() throws {
        guard let directory else { return }
        var existing = directory
        while FileStatus(existing) == nil, existing.count > 1 {
            existing = FilePath.directory(of: existing)
        }
        guard access(existing, W_OK | X_OK) != 0 else { return }
        throw CommandError(
            "cannot write \(directory): \(errorText(errno))",
            fix: errno == EACCES ? "as root: install -d -o \(geteuid()) \(directory)" : "check its disk")
    }

    /// Runs `restic init`. Hosts that share a mounted directory coordinate through a lock file. For other destinations, each host
    /// first waits `wait` seconds for its turn.
    private func createRepository(waitingSecondsForTurn wait: Int) throws {
        guard let directory else {
            let deadline = MonotonicTime.millisecondsExcludingSuspend() + wait * 1_000
            while MonotonicTime.millisecondsExcludingSuspend() < deadline {
                sleep(2)
                if (try? repositoryID(using: command)) != nil { return }
            }
            try command.runAndReturnOutput(arguments: ["init"])
            return
        }
        _ = try? Directory.createWithParents(directory, parentMode: 0o777)
        try RepositoryDirectory(path: directory).withLock {
            if FileStatus(directory + "/config") == nil {
                try command.runAndReturnOutput(arguments: ["init"])
            }
        }
    }

    private func repositoryID(using command: ResticCommand) throws -> String {
        guard
            let id = JSON(
                parsing: try command.runAndReturnOutput(arguments: ["cat", "config", "--no-lock"]))?["id"]
                .text
        else {
            throw CommandError("restic did not report the repository id", fix: "install restic 0.14 or later")
        }
        return id
    }

    /// Opens an existing repository, repairing it and adding this service's key if necessary. Returns the repository's id.
    private func openAndRepairRepository(at destination: BackupDestination, scratch: SnapshotStore) throws
        -> String
    {
        func repairKeysAndReadRepositoryID() throws -> String {
            command.keyHint = try repairKeyFiles(at: destination, scratch)
            return try repositoryID(using: command)
        }
        do { return try repairKeysAndReadRepositoryID() } catch {
            guard
                try destination.keysOfOtherProjectServices().contains(where: {
                    try addServiceKeyToRepository(using: $0, at: destination, scratch: scratch)
                })
            else {
                throw error
            }
            return try repairKeysAndReadRepositoryID()
        }
    }

    // MARK: Key files

    /// Among the key files that `key` opens, separates the file that matches the repository's config from the files that don't.
    /// Each file is tested in a scratch repository, to avoid parsing restic's error messages.
    ///
    /// - Returns: nil if only restic can reach the repository's files, if there are fewer than two key files, or if no key file
    ///   matches.
    private func partitionKeyFilesByConfigMatch(for key: BackupKey, scratch: SnapshotStore) throws -> (
        fitting: String, unfit: [String]
    )? {
        guard let files, case let names = try files.keyFileNames().prefix(Restic.keyFilesMaximum),
            names.count > 1,
            let config = try files.read("config")
        else { return nil }
        func canOpenWithKeyFiles(_ chosen: [String]) throws -> Bool {
            scratch.deleteStoreDirectory()
            try PrivateDirectory.createWithParents(scratch.directory + "/keys", inStateDirectoryOf: paths)
            try FileContent.write(config, to: scratch.directory + "/config")
            for name in chosen {
                try FileContent.write(
                    try files.read("keys/" + name) ?? [], to: "\(scratch.directory)/keys/\(name)")
            }
            let trial = ResticCommand(repository: scratch.directory, key: key, keyHint: chosen[0])
            return (try? repositoryID(using: trial)) != nil
        }
        guard let fitting = try names.first(where: { try canOpenWithKeyFiles([$0]) }) else { return nil }
        // Test each other key file by putting it before the matching key file. restic skips key files that have other passwords,
        // so a failed open means that the tested file doesn't match the repository's config. Try twice to rule out a transient
        // failure.
        return (
            fitting,
            try names.filter {
                try $0 != fitting && !canOpenWithKeyFiles([$0, fitting])
                    && !canOpenWithKeyFiles([$0, fitting])
            }
        )
    }

    /// Moves aside the key files that don't match the repository's config, and the files that were encrypted with those keys.
    /// Returns the name of the matching key file if there were several to choose from.
    private func repairKeyFiles(at destination: BackupDestination, _ scratch: SnapshotStore) throws -> String?
    {
        guard let files,
            let (fitting, unfit) = try partitionKeyFilesByConfigMatch(for: command.key, scratch: scratch)
        else {
            return nil
        }
        command.keyHint = fitting
        // Look for files that were encrypted with a second master key. Also look on the first open, because a second key with
        // another password isn't in `unfit`. Check only a local directory. A host that receives backups doesn't need the check,
        // because it refuses to overwrite a repository's config.
        if let directory, !unfit.isEmpty || !destination.wasOpened {
            let count = try ResticWrongKeyFileFinder(
                directory: RepositoryDirectory(path: directory), command: command
            )
            .moveWrongKeyFilesAside()
            if count > 0 {
                AgentLog.write("\(directory): set aside \(count) files encrypted with another master key")
            }
        }
        guard !unfit.isEmpty else { return fitting }
        for name in unfit { try files.moveKeyFileAside(named: name) }
        AgentLog.write(
            "\(settings.repository): moved \(unfit.count) mismatched key files to keys-aside")
        try runRetryingOnLock(["check"])
        return fitting
    }

    /// Adds this service's key to a repository that another service of the project created. `other` is the creating service's
    /// key, which is used to open the repository.
    ///
    /// - Returns: false if `other` can't open the repository either, or this service's key was already added.
    private func addServiceKeyToRepository(
        using other: BackupKey, at destination: BackupDestination, scratch: SnapshotStore
    )
        throws
        -> Bool
    {
        let own = command
        let user = "mesh-\(command.key.id)"
        defer { command = own }
        command.key = other
        command.keyHint = try repairKeyFiles(at: destination, scratch)
        guard let list = try? command.runAndReturnOutput(arguments: ["key", "list", "--json", "--no-lock"]),
            JSON(parsing: list)?.list.contains(where: { $0["userName"].text == user }) == false
        else { return false }
        let file = try InheritedMemoryFile(Array(own.key.text.utf8))
        defer { withExtendedLifetime(file) {} }
        try runRetryingOnLock(["key", "add", "--user", user, "--new-password-file", file.path])
        return true
    }
}
