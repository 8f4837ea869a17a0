// A repository of restic. Each backup in it has a service's volumes as folders at its top, and their names as its tags.
//
// Several services may share one. On one host their commands take turns, and a command waits for the locks of other hosts.

import Glibc
import HostClient
import HostSupport
import Placement
import Workloads

final class Restic {
    struct Backup {
        let id: String
        let seconds: Int
        let volumes: [String]
    }

    /// restic writes files of this size, and removes one that doesn't fit.
    private static let packBytes = 16 << 20
    /// restic's exit codes for a lock of another process: 11 since version 0.17, and the general one before.
    private static let lockedCodes: Set<Int32> = [1, 11]

    let settings: BackupSettings
    let paths: MeshPaths
    var command: ResticCommand
    /// Nil where only restic can reach the files.
    private(set) var files: (any RepositoryFiles)?

    /// - Parameter volume: one of those that it is for.
    init(_ settings: BackupSettings, key: BackupKey, for volume: String, _ paths: MeshPaths) throws {
        guard
            ProgramSearch.find(
                "restic", folder: "/", searchPath: getenv("PATH").map { String(cString: $0) } ?? "") != nil
        else {
            throw Complaint("backups need restic, which isn't installed", fix: "as root: apt install restic")
        }
        (self.settings, self.paths) = (settings, paths)
        command = ResticCommand(repository: settings.repository, key: key, variables: settings.variables)
        if let host = settings.host {
            command.repository = HeldRepository.folder(of: volume, keyID: key.id, paths)
            // A host that has left its domain still has the backups that it kept there.
            func isKnown() throws -> Bool {
                try DomainHosts.ofVolumes(paths)?.all().contains { $0.hostStatus.host == host } ?? false
            }
            if host != ImageHost.ownName(paths), try isKnown() || FileStatus(command.repository) == nil {
                let relay = try RepositoryRelay(to: host, volume: volume, keyID: key.id, paths)
                (command.relay, command.repository) = (relay, relay.repository)
                files = HeldRepositoryFiles(on: host, volume: volume, keyID: key.id, paths)
            }
        }
        if let folder { files = RepositoryDirectory(path: folder) }
    }

    /// Nil where it is no folder of this host.
    var folder: String? { command.repository.hasPrefix("/") ? command.repository : nil }

    /// Waits until no other process of this host works at the place. The store's folder is for temporary files.
    func inTurn<Value>(_ body: (SnapshotStore) throws -> Value) throws -> Value {
        let turn = try SnapshotStore(.repository, of: [settings.repository], in: paths)
        defer { turn.remove() }
        return try body(turn)
    }

    // MARK: Backups

    /// - Parameter tree: holds the volumes under their names.
    func backUp(_ volumes: [String], in tree: String) throws {
        let names = volumes.map { String($0.split(separator: "/").last ?? "") }
        let words = ["backup", "--host", "mesh", "--tag", volumes.joined(separator: ","), "--"] + names
        try inTurn { _ in
            do { try runBesideOthers(words, in: tree) } catch {
                guard let folder, isFull else { throw error }
                // Half a backup must not keep the disk full.
                _ = try? command.run(["prune"])
                throw Complaint(
                    "the disk of \(folder) is too full for the backup: \(Complaint(error).what)",
                    fix: "make room there, or lower keep:")
            }
        }
    }

    private var isFull: Bool { folder.map { (try? DiskRoom.need(Restic.packBytes, at: $0)) == nil } ?? false }

    /// Needs the repository alone. While another host works in it, a few older backups stay until the next time.
    func forgetOlder(_ volumes: [String], keeping count: UInt64) throws {
        let which = ["--host", "mesh", "--tag", volumes.joined(separator: ",")]
        let words = ["forget", "--prune", "--keep-last", "\(count)", "--group-by", "host"] + which
        try inTurn { _ in
            guard try run(words, waitingSeconds: 15) == nil, try backups(which).count - 3 > count else {
                return
            }
            try runBesideOthers(words)
        }
    }

    /// The newest backup that has this volume.
    func newest(of volume: String) throws -> Backup? {
        try inTurn { _ in try backups(["--host", "mesh", "--tag", volume]).last }
    }

    private func backups(_ filter: [String]) throws -> [Backup] {
        let list = JSON(parsing: try runBesideOthers(["snapshots", "--json", "--no-lock"] + filter))?.list
        return (list ?? []).compactMap { backup in
            backup["id"].text.map {
                Backup(
                    id: $0, seconds: WallClock.seconds(rfc3339: backup["time"].text ?? "") ?? 0,
                    volumes: backup["tags"].list.compactMap(\.text))
            }
        }
    }

    /// Restores a backup into a store's folder `tree`, and compares each file with its hashes. Nothing else can be written.
    func restore(_ backup: Backup, into store: SnapshotStore) throws -> String {
        store.remove()
        try store.make()
        let tree = store.folder + "/tree"
        try inTurn { _ in
            let facts = try runBesideOthers(["stats", "--json", "--no-lock", "--", backup.id])
            try DiskRoom.need(Int(JSON(parsing: facts)?["total_size"].integer ?? 0), at: store.folder)
            try runBesideOthers(
                ["restore", "--no-lock", "--verify", "--target", tree, "--", backup.id],
                writingTo: store.folder)
        }
        return tree
    }

    // MARK: Locks of other hosts

    @discardableResult
    func runBesideOthers(_ words: [String], in folder: String = "/", writingTo only: String? = nil) throws
        -> [UInt8]
    {
        if let output = try run(words, in: folder, writingTo: only, waitingSeconds: 600) { return output }
        throw Complaint(
            "restic \(words[0]): another program has kept the repository locked for 10 minutes",
            fix: "wait for it; the lock of a lost host ends after 30 minutes")
    }

    /// Repeats a command that may have met another host's. One without a lock fails, too, if that host removes files.
    ///
    /// - Returns: nil where the repository is still locked after that time.
    private func run(
        _ words: [String], in folder: String = "/", writingTo only: String? = nil, waitingSeconds: Int
    ) throws -> [UInt8]? {
        let takesLock = !words.contains("--no-lock")
        let deadline = monotonicMilliseconds() + waitingSeconds * 1_000
        // Two hosts that meet both withdraw their locks, so a failure without one is no proof yet.
        var triesWithoutLock = 3
        while true {
            // Those of a process that was killed.
            if takesLock { _ = try? command.run(["unlock"]) }
            let run = try command.attempt(words, in: folder, writingTo: only)
            if run.hasSucceeded { return run.output }
            let failure = command.failure(of: run, words[0])
            guard command.relay?.failure == nil, Restic.lockedCodes.contains(run.status >> 8), !isFull else {
                throw failure
            }
            if takesLock, (try? command.run(["list", "locks", "--no-lock"]))?.isEmpty == false {
                guard monotonicMilliseconds() < deadline else { return nil }
            } else {
                triesWithoutLock -= 1
                guard triesWithoutLock > 0 else { throw failure }
            }
            usleep(UInt32.random(in: 500_000...4_000_000))
        }
    }
}
