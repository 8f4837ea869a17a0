// A restic repository. Each backup has a service's volumes as its top-level directories, and their names as its tags.
//
// Several services may share a repository. Commands on one host are serialized, and a command waits for the locks of other hosts.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

final class Restic {
    /// The size of restic's pack files. restic deletes a pack that doesn't fit on the disk.
    private static let packBytes = 16 << 20
    /// restic's exit codes if another process holds the lock: 11 since version 0.17, and the generic code 1 before.
    private static let lockedCodes: Set<Int32> = [1, 11]

    let settings: BackupSettings
    let paths: MeshPaths
    var command: ResticCommand
    /// Direct access to the repository's files, or nil if only restic can reach them.
    private(set) var files: (any RepositoryFiles)?

    /// - Parameter volume: any of the volumes that the repository backs up.
    init(_ settings: BackupSettings, key: BackupKey, for volume: String, _ paths: MeshPaths) throws {
        guard
            ProgramSearch.findExecutable(
                "restic", directory: "/", searchPath: getenv("PATH").map { String(cString: $0) } ?? "") != nil
        else {
            throw CommandError(
                "backups need restic, which isn't installed", fix: "as root: apt install restic")
        }
        self.settings = settings
        self.paths = paths
        command = ResticCommand(repository: settings.repository, key: key, variables: settings.variables)
        if let host = settings.host {
            command.repository = HostedRepository.directory(of: volume, keyID: key.id, paths)
            // If the host that stores the backups isn't in this domain, use the local repository directory if it exists. This
            // host may have left its domain, and then still has the backups that it stored.
            func isBackupHostInDomain() throws -> Bool {
                try DomainHosts.connectIfDomainStateReceived(paths)?.allHosts().contains {
                    $0.hostStatus.host == host
                }
                    ?? false
            }
            if host != ImageServerWorkload.localHostName(paths),
                try isBackupHostInDomain() || FileStatus(command.repository) == nil
            {
                let relay = try RepositoryRelay(to: host, volume: volume, keyID: key.id, paths)
                command.relay = relay
                command.repository = relay.repository
                files = RemoteRepositoryFiles(on: host, volume: volume, keyID: key.id, paths)
            }
        }
        if let directory { files = RepositoryDirectory(path: directory) }
    }

    /// The repository's path, or nil if the repository isn't a local directory.
    var directory: String? { command.repository.hasPrefix("/") ? command.repository : nil }

    /// Runs `body` once no other process on this host uses the destination. `body` receives a store for temporary files.
    func withDestinationLock<Value>(_ body: (SnapshotStore) throws -> Value) throws -> Value {
        let turn = try SnapshotStore(.repository, of: [settings.repository], in: paths)
        defer { turn.deleteStoreDirectory() }
        return try body(turn)
    }

    // MARK: Backups

    /// Creates a backup of `volumes`.
    ///
    /// - Parameter tree: the directory that contains the volumes under their names.
    func backUp(_ volumes: [String], _ lineages: [String: VolumeLineage], in tree: String) throws {
        let names = volumes.map { String($0.split(separator: "/").last ?? "") }
        let tags: [String] = try listBackups().tagsForNewBackup(of: volumes, lineages: lineages)
        let words = ["backup", "--host", "mesh", "--tag", tags.joined(separator: ","), "--"] + names
        try withDestinationLock { _ in
            do { try runRetryingOnLock(words, in: tree) } catch {
                guard let directory, isDiskFull else { throw error }
                // Prune the partial backup, so that it doesn't keep the disk full.
                _ = try? command.runAndReturnOutput(arguments: ["prune"])
                throw CommandError(
                    "the disk of \(directory) is too full for the backup: \(CommandError(error).what)",
                    fix: "free disk space, or lower keep:")
            }
        }
    }

    private var isDiskFull: Bool {
        directory.map { (try? DiskSpace.requireSpace(Restic.packBytes, at: $0)) == nil } ?? false
    }

    /// Deletes the backups beyond the retention `count`. This needs an exclusive lock, so a few may remain until the next run if
    /// another host is using the repository.
    func pruneOldBackups(_ volumes: [String], keeping count: UInt64) throws {
        let lineages: [String: VolumeLineage] = VolumeLineageStore(paths: paths).lineages(of: volumes)
        // Delete no backups if one of the volumes is now blocked from use, so that its service can't start. Such a volume has no
        // version history to compare the backups with.
        guard volumes.allSatisfy({ VolumeLineageStore(paths: paths).record(of: $0)?.hold == nil }) else {
            return
        }
        let expired: [String] = try listBackups().backupsToPrune(
            of: volumes, lineages: lineages, keeping: Int(clamping: count)
        )
        .map(\.id)
        guard !expired.isEmpty else { return }
        let words: [String] = ["forget", "--prune", "--"] + expired.prefix(1_000)
        try withDestinationLock { _ in
            if try run(words, waitingSeconds: 15) == nil, expired.count > 3 { try runRetryingOnLock(words) }
        }
    }

    func listBackups() throws -> BackupCatalog {
        let output: [UInt8] = try withDestinationLock { _ in
            try runRetryingOnLock(["snapshots", "--json", "--no-lock", "--host", "mesh"])
        }
        return BackupCatalog(
            (JSON(parsing: output)?.list ?? []).compactMap { backup in
                backup["id"].text.map {
                    BackupCatalog.Backup(
                        id: $0, seconds: WallTime.seconds(rfc3339: backup["time"].text ?? "") ?? 0,
                        tags: backup["tags"].list.compactMap(\.text))
                }
            })
    }

    /// Restores a backup into the directory `tree` of `store`, and verifies each file's hashes. restic is confined to writing in
    /// the store.
    func restore(_ backup: BackupCatalog.Backup, into store: SnapshotStore) throws -> String {
        store.deleteStoreDirectory()
        try store.createDirectories()
        let tree = store.directory + "/tree"
        try withDestinationLock { _ in
            let facts = try runRetryingOnLock(["stats", "--json", "--no-lock", "--", backup.id])
            let bytes = Int(JSON(parsing: facts)?["total_size"].integer ?? 0)
            try DiskSpace.requireSpace(bytes, at: store.directory)
            command.progress = RestoreProgress(into: store.directory, expecting: bytes)
            defer { command.progress = nil }
            // Probe for `--sparse`, which restic supports from version 0.15 and rejects before.
            let options: [String] =
                try command.runIgnoringExitStatus(arguments: ["restore", "--sparse", "--help"]).hasSucceeded
                ? ["--sparse"] : []
            try runRetryingOnLock(
                ["restore", "--no-lock", "--verify"] + options + ["--target", tree, "--", backup.id],
                writingTo: store.directory)
        }
        return tree
    }

    // MARK: Lock contention with other hosts

    @discardableResult
    func runRetryingOnLock(_ words: [String], in directory: String = "/", writingTo only: String? = nil)
        throws
        -> [UInt8]
    {
        if let output = try run(words, in: directory, writingTo: only, waitingSeconds: 600) { return output }
        throw CommandError(
            "restic \(words[0]): another program has kept the repository locked for 10 minutes",
            fix: "wait for that program; a lost host's lock expires after 30 minutes")
    }

    /// Runs a restic command, and retries if it may have collided with another host's command. Even a lock-free command can fail
    /// if the other host removes files.
    ///
    /// - Returns: nil if the repository is still locked after `waitingSeconds`.
    private func run(
        _ words: [String], in directory: String = "/", writingTo only: String? = nil, waitingSeconds: Int
    ) throws -> [UInt8]? {
        let takesLock = !words.contains("--no-lock")
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + waitingSeconds * 1_000
        // Retry a few times even if no lock is visible, because two hosts that collide both withdraw their locks.
        var triesWithoutLock = 3
        while true {
            // Remove the locks of killed processes.
            if takesLock { _ = try? command.runAndReturnOutput(arguments: ["unlock"]) }
            let run = try command.runIgnoringExitStatus(
                arguments: words, in: directory, writableDirectory: only)
            if run.hasSucceeded { return run.output }
            let failure = command.commandError(for: run, subcommand: words[0])
            guard command.relay?.failure == nil, Restic.lockedCodes.contains(run.status >> 8), !isDiskFull
            else {
                throw failure
            }
            if takesLock,
                (try? command.runAndReturnOutput(arguments: ["list", "locks", "--no-lock"]))?.isEmpty == false
            {
                guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return nil }
            } else {
                triesWithoutLock -= 1
                guard triesWithoutLock > 0 else { throw failure }
            }
            usleep(UInt32.random(in: 500_000...4_000_000))
        }
    }
}
