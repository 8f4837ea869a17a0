// A repository of restic. Each backup in it has a service's volumes as folders at its top, and their names as its tags.

import Glibc
import SidecarProtocol

struct Restic {
    let settings: BackupSettings

    init(_ settings: BackupSettings) throws {
        guard
            ProgramSearch.find(
                "restic", folder: "/", searchPath: getenv("PATH").map { String(cString: $0) } ?? "") != nil
        else {
            throw Complaint("backups need restic, which isn't installed", fix: "as root: apt install restic")
        }
        self.settings = settings
    }

    /// Makes the repository where there is none yet.
    func open() throws {
        do { try run(["cat", "config"]) } catch {
            guard (try? run(["init"])) != nil else { throw error }
        }
    }

    /// - Parameter tree: holds the volumes under their names.
    func backUp(_ volumes: [String], in tree: String) throws {
        let names = volumes.map { String($0.split(separator: "/").last ?? "") }
        // Those of a process that was killed.
        try run(["unlock"])
        try run(
            ["backup", "--host", "mesh", "--tag", volumes.joined(separator: ","), "--"] + names, in: tree)
    }

    func forgetOlder(_ volumes: [String]) throws {
        let which = ["--host", "mesh", "--tag", volumes.joined(separator: ","), "--group-by", "host"]
        try run(["forget", "--prune", "--keep-last", "\(settings.keep)"] + which)
    }

    /// The newest backup that has this volume.
    func newest(of volume: String) throws -> (id: String, seconds: Int, volumes: [String]) {
        let list = JSON(
            parsing: try run(["snapshots", "--json", "--no-lock", "--host", "mesh", "--tag", volume]))?.list
        guard let last = list?.last, let id = last["id"].text else {
            throw Complaint("the repository has no backup of \(volume)", fix: "check the names of both")
        }
        let seconds = WallClock.seconds(rfc3339: last["time"].text ?? "") ?? 0
        return (id, seconds, last["tags"].list.compactMap(\.text))
    }

    /// Restores a backup into a store's folder `tree`, and compares each file with its hashes. Nothing else can be written.
    func restore(_ id: String, into store: SnapshotStore) throws -> String {
        store.remove()
        try store.make()
        let tree = store.folder + "/tree"
        try run(["restore", "--no-lock", "--verify", "--target", tree, "--", id], writingTo: store.folder)
        return tree
    }

    /// With the ids of the images. The secrets are variables, which other users can't read.
    @discardableResult
    private func run(_ words: [String], in folder: String = "/", writingTo only: String? = nil) throws
        -> [UInt8]
    {
        let own = [
            "RESTIC_REPOSITORY": settings.repository, "RESTIC_PASSWORD": settings.password, "TZ": "UTC",
        ]
        let variables = settings.variables.merging(own) { $1 }
        let former = variables.keys.map { name in (name, getenv(name).map { String(cString: $0) }) }
        for (name, value) in variables { setenv(name, value, 1) }
        defer { for (name, value) in former { _ = value.map { setenv(name, $0, 1) } ?? unsetenv(name) } }
        let confinement = only.map { ["--no-devices", "--only", $0] } ?? []
        let run = try InsideRun.run(
            confinement + ["env", "-C", folder, "restic", "--no-cache", "--quiet"] + words)
        guard run.hasSucceeded else {
            let fatal = run.complaints.split(separator: "\n").first { $0.hasPrefix("Fatal: ") }
            throw Complaint(
                "restic \(words[0]): \(fatal.map { String($0.dropFirst(7)) } ?? ImageTrouble.lastWords(run.complaints))",
                fix: "check the place and the password under backup:")
        }
        return run.output
    }
}
