// A repository of restic. Each backup in it has a service's volumes as folders at its top, and their names as its tags.

import Glibc
import Placement
import SidecarProtocol

struct Restic {
    struct Backup {
        let id: String
        let seconds: Int
        let volumes: [String]
    }

    /// restic writes files of this size, and removes one that doesn't fit.
    private static let packBytes = 16 << 20

    private let settings: BackupSettings
    private let key: BackupKey
    /// As restic names it.
    private var repository: String
    private var relay: RepositoryRelay?

    /// - Parameter volume: one of those that it is for.
    init(_ settings: BackupSettings, key: BackupKey, for volume: String, _ paths: MeshPaths) throws {
        guard
            ProgramSearch.find(
                "restic", folder: "/", searchPath: getenv("PATH").map { String(cString: $0) } ?? "") != nil
        else {
            throw Complaint("backups need restic, which isn't installed", fix: "as root: apt install restic")
        }
        (self.settings, self.key, repository) = (settings, key, settings.repository)
        guard let host = settings.host else { return }
        repository = HeldRepository.folder(of: volume, keyID: key.id, paths)
        guard host != ImageHost.ownName(paths) else { return }
        // A host that has left its domain still has the backups that it kept there.
        let isKnown = try DomainHosts.ofVolumes(paths)?.all().contains { $0.hostStatus.host == host } ?? false
        guard isKnown || FileStatus(repository) == nil else { return }
        let relay = try RepositoryRelay(to: host, volume: volume, keyID: key.id, paths)
        (self.relay, repository) = (relay, relay.repository)
    }

    /// Nil where it is no folder of this host.
    private var folder: String? { repository.hasPrefix("/") ? repository : nil }

    /// Makes the repository where there is none yet.
    func open() throws {
        if let folder {
            var existing = folder
            while FileStatus(existing) == nil, existing.count > 1 {
                existing = ComposeFolder.folder(of: existing)
            }
            guard access(existing, W_OK | X_OK) == 0 else {
                throw Complaint(
                    "\(folder) can't be written: \(errorText(errno))",
                    fix: errno == EACCES ? "as root: install -d -o \(geteuid()) \(folder)" : "check its disk")
            }
            try run(FileStatus(folder + "/config") == nil ? ["init"] : ["cat", "config", "--no-lock"])
            return
        }
        do { try run(["cat", "config", "--no-lock"]) } catch {
            guard (try? run(["init"])) != nil else { throw relay?.failure ?? error }
        }
    }

    /// - Parameter tree: holds the volumes under their names.
    func backUp(_ volumes: [String], in tree: String) throws {
        let names = volumes.map { String($0.split(separator: "/").last ?? "") }
        // Those of a process that was killed.
        try run(["unlock"])
        do {
            try run(
                ["backup", "--host", "mesh", "--tag", volumes.joined(separator: ","), "--"] + names, in: tree)
        } catch {
            guard let folder, (try? DiskRoom.need(Restic.packBytes, at: folder)) == nil else { throw error }
            // Half a backup must not keep the disk full.
            _ = try? run(["prune"])
            throw Complaint(
                "the disk of \(folder) is too full for the backup: \(Complaint(error).what)",
                fix: "make room there, or lower keep:")
        }
    }

    func forgetOlder(_ volumes: [String]) throws {
        let which = ["--host", "mesh", "--tag", volumes.joined(separator: ","), "--group-by", "host"]
        try run(["forget", "--prune", "--keep-last", "\(settings.keep)"] + which)
    }

    /// The newest backup that has this volume.
    func newest(of volume: String) throws -> Backup? {
        let list = JSON(
            parsing: try run(["snapshots", "--json", "--no-lock", "--host", "mesh", "--tag", volume]))?.list
        guard let last = list?.last, let id = last["id"].text else { return nil }
        let seconds = WallClock.seconds(rfc3339: last["time"].text ?? "") ?? 0
        return Backup(id: id, seconds: seconds, volumes: last["tags"].list.compactMap(\.text))
    }

    /// Restores a backup into a store's folder `tree`, and compares each file with its hashes. Nothing else can be written.
    func restore(_ backup: Backup, into store: SnapshotStore) throws -> String {
        store.remove()
        try store.make()
        let size = JSON(parsing: try run(["stats", "--json", "--no-lock", "--", backup.id]))?["total_size"]
            .integer
        try DiskRoom.need(Int(size ?? 0), at: store.folder)
        let tree = store.folder + "/tree"
        try run(
            ["restore", "--no-lock", "--verify", "--target", tree, "--", backup.id], writingTo: store.folder)
        return tree
    }

    /// With the ids of the images. The secrets are variables, which other users can't read.
    @discardableResult
    private func run(_ words: [String], in folder: String = "/", writingTo only: String? = nil) throws
        -> [UInt8]
    {
        let own = ["RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": key.text, "TZ": "UTC"]
        let variables = settings.variables.merging(own) { $1 }
        let former = variables.keys.map { name in (name, getenv(name).map { String(cString: $0) }) }
        for (name, value) in variables { setenv(name, value, 1) }
        defer { for (name, value) in former { _ = value.map { setenv(name, $0, 1) } ?? unsetenv(name) } }
        let confinement = only.map { ["--no-devices", "--only", $0] } ?? []
        let run = try InsideRun.run(
            confinement + ["env", "-C", folder, "restic", "--no-cache", "--quiet"] + words,
            hasStalled: { relay?.failure != nil })
        guard run.hasSucceeded else {
            let fatal = run.complaints.split(separator: "\n").first { $0.hasPrefix("Fatal: ") }
            throw relay?.failure
                ?? Complaint(
                    "restic \(words[0]): \(fatal.map { String($0.dropFirst(7)) } ?? ImageTrouble.lastWords(run.complaints))",
                    fix:
                        "check the place; older backups there need their own key, as password: or RESTIC_PASSWORD"
                )
        }
        return run.output
    }
}
