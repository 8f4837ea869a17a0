// Opens a restic repository, creates it on first use, and repairs its keys.
//
// Theory of operation
//
//   `restic init` takes no lock. Two concurrent runs leave two key files with different master keys, but one config.
//   restic uses the first key file that its password opens, so directory order then decides whether anything is readable.
//   Releases up to 0.2.0 created such repositories. The repair moves the files written with the mismatched key
//   (`MismatchedKeyFiles`), and then moves that key file to `keys-aside`.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

extension Restic {
    /// restic itself tries at most this many key files.
    private static let keyFilesMaximum = 20

    /// Opens the repository for a backup, and creates it if the destination has never had a repository.
    ///
    /// - Returns: the repository's id.
    func open(at destination: BackupDestination) throws -> String {
        let id = try withDestinationLock { scratch in
            var failure: (any Error)?
            if try files?.read("config") != nil {
                try requireWritableDirectory()
                return try openExisting(destination, scratch)
            } else if files == nil {
                do { return try openExisting(destination, scratch) } catch { failure = error }
            }
            guard !destination.hadRepository else {
                throw destination.lostRepositoryError(failure.map { CommandError($0).what })
            }
            try requireWritableDirectory()
            do { try createRepository(afterSeconds: destination.creationDelaySeconds) } catch {
                // Try to open the repository anyway, because another host may have created it first.
                guard let id = try? openExisting(destination, scratch) else { throw failure ?? error }
                return id
            }
            return try openExisting(destination, scratch)
        }
        try destination.requireSameRepository(id: id)
        return id
    }

    /// Selects the key file that matches the config without repairing the repository, because a restore must not modify it.
    func chooseKeyFile() throws {
        try withDestinationLock { scratch in
            command.keyHint = try classifyKeyFiles(for: command.key, scratch)?.fitting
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
    private func createRepository(afterSeconds wait: Int) throws {
        guard let directory else {
            let deadline = MonotonicTime.millisecondsExcludingSuspend() + wait * 1_000
            while MonotonicTime.millisecondsExcludingSuspend() < deadline {
                sleep(2)
                if (try? repositoryID(using: command)) != nil { return }
            }
            try command.run(["init"])
            return
        }
        _ = try? Directory.createWithParents(directory, parentMode: 0o777)
        try RepositoryDirectory(path: directory).withLock {
            if FileStatus(directory + "/config") == nil { try command.run(["init"]) }
        }
    }

    private func repositoryID(using command: ResticCommand) throws -> String {
        guard let id = JSON(parsing: try command.run(["cat", "config", "--no-lock"]))?["id"].text else {
            throw CommandError("restic did not report the repository id", fix: "install restic 0.14 or later")
        }
        return id
    }

    /// Opens an existing repository, repairing it and adding this service's key if necessary. Returns the repository's id.
    private func openExisting(_ destination: BackupDestination, _ scratch: SnapshotStore) throws -> String {
        func repairAndReadID() throws -> String {
            command.keyHint = try repairKeyFiles(at: destination, scratch)
            return try repositoryID(using: command)
        }
        do { return try repairAndReadID() } catch {
            guard
                try destination.otherKeys().contains(where: {
                    try addOwnKey(using: $0, at: destination, scratch)
                })
            else {
                throw error
            }
            return try repairAndReadID()
        }
    }

    // MARK: Key files

    /// Among the key files that `key` opens, separates the file that matches the repository's config from the files that don't.
    /// Each file is tested in a scratch repository, to avoid parsing restic's error messages.
    ///
    /// - Returns: nil if there are fewer than two key files, or if no key file matches.
    private func classifyKeyFiles(for key: BackupKey, _ scratch: SnapshotStore) throws -> (
        fitting: String, unfit: [String]
    )? {
        guard let files, case let names = try files.keyFileNames().prefix(Restic.keyFilesMaximum),
            names.count > 1,
            let config = try files.read("config")
        else { return nil }
        func canOpenWithKeyFiles(_ chosen: [String]) throws -> Bool {
            scratch.remove()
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
        // restic skips key files that have other passwords. So if the open fails when a key file is tried first, that key file
        // doesn't match the config. Try twice to rule out a transient failure.
        return (
            fitting,
            try names.filter {
                try $0 != fitting && !canOpenWithKeyFiles([$0, fitting])
                    && !canOpenWithKeyFiles([$0, fitting])
            }
        )
    }

    /// Moves aside the key files that don't match the config, and the files written with those keys. Returns the matching key
    /// file if there were several to choose from.
    private func repairKeyFiles(at destination: BackupDestination, _ scratch: SnapshotStore) throws -> String?
    {
        guard let files, let (fitting, unfit) = try classifyKeyFiles(for: command.key, scratch) else {
            return nil
        }
        command.keyHint = fitting
        // Look for files written with a second master key. Do so on the first open too, because that key may have another
        // password. Only a local directory needs this check, because a backup host never replaces a repository's config.
        if let directory, !unfit.isEmpty || !destination.wasOpened {
            let count = try MismatchedKeyFiles(
                directory: RepositoryDirectory(path: directory), command: command
            )
            .setAside()
            if count > 0 {
                AgentLog.write("\(directory): set aside \(count) files encrypted with another master key")
            }
        }
        guard !unfit.isEmpty else { return fitting }
        for name in unfit { try files.setAside(key: name) }
        AgentLog.write(
            "\(settings.repository): moved \(unfit.count) mismatched key files to keys-aside")
        try runRetryingOnLock(["check"])
        return fitting
    }

    /// Adds this service's key to a repository that another service of the project created, using that service's key `other`.
    ///
    /// - Returns: false if `other` can't open the repository either, or the key was already added.
    private func addOwnKey(
        using other: BackupKey, at destination: BackupDestination, _ scratch: SnapshotStore
    )
        throws
        -> Bool
    {
        let own = command
        let user = "mesh-\(command.key.id)"
        defer { command = own }
        command.key = other
        command.keyHint = try repairKeyFiles(at: destination, scratch)
        guard let list = try? command.run(["key", "list", "--json", "--no-lock"]),
            JSON(parsing: list)?.list.contains(where: { $0["userName"].text == user }) == false
        else { return false }
        let file = try InheritedMemoryFile(Array(own.key.text.utf8))
        defer { withExtendedLifetime(file) {} }
        try runRetryingOnLock(["key", "add", "--user", user, "--new-password-file", file.path])
        return true
    }
}
