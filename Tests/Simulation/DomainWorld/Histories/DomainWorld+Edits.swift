// A bind whose directory a person edits in any host's checkout, while its service holds a file open.

import AgentLogic
import Glibc
import HostClient
import Planning
import Volumes
import Workloads

extension DomainWorld {
    private static let database: [UInt8] = Array("SQLite format 3\0".utf8)
    /// The program never changes these files, so an edit of them is no conflict.
    private static let files: [(name: String, content: [UInt8])] = [
        ("config", Array("config".utf8)), ("held", Array("held".utf8)), ("store", database),
    ]

    func installCheckout(in root: DiskPlace) {
        for (name, content) in DomainWorld.files {
            put(content, at: "\(DomainScenario.bindPath)/\(name)", in: root)
        }
        root.disk.syncAll()
    }

    /// Creates the files that a restore or a fresh start has left out.
    func openFiles(in place: DiskPlace, on host: DomainMachine) -> (inode: Inode, since: Int)? {
        for (name, content) in DomainWorld.files where place.inode[name] == nil {
            put(content, at: name, in: place)
        }
        return place.inode["held"].map { ($0, nextNumber()) }
    }

    func copy(_ inode: Inode, to name: String, in parent: DiskPlace) {
        let new: Inode = makeInode(inode.mode, content: inode.current.content)
        parent.disk.apply([(parent.inode, name, new)], at: readWallClock())
        for (key, value) in inode.current.attributes {
            parent.disk.setAttribute(key, of: new, to: value, at: readWallClock())
        }
        for (name, child) in inode.current.entries {
            copy(child, to: name, in: DiskPlace(disk: parent.disk, inode: new))
        }
        new.current.modified = inode.current.modified
        parent.disk.syncAll()
    }

    /// Is called before the worker of an edit renames a file over this one.
    func checkReplacement(of inode: Inode?, by process: SimulatedProcess) {
        count(.editDelivered)
        guard let inode else { return }
        if inode.current.content.starts(with: DomainWorld.database) {
            fail(.sparesFiles, "an edit replaces a database on \(process.host.name)")
        }
        // A program that starts during a delivery writes to the version that is set aside.
        if process.host.programs.compactMap(\.openFile).contains(where: {
            $0.inode === inode && $0.since < Int(process.id) / 4
        }) {
            fail(.sparesFiles, "an edit replaces an open file on \(process.host.name)")
        }
    }

    /// Changes a file in the checkout, and types a command that delivers it. A refused edit is then forced, discarded or left.
    func edit(_ variant: Int, on host: DomainMachine) {
        guard let directory = host.root.inode["shop"]?["data"],
            let file = directory[DomainWorld.files[variant % 3].name]
        else { return }
        file.current.content += Array(" \(nextNumber())".utf8)
        file.touch(at: readWallClock())
        host.root.disk.sync(file)
        count(.edit)
        var options = LifecycleOptions()
        options.checkout = "/shop"
        let command: SimulatedProcess =
            variant % 2 == 0
            ? apply(on: host)
            : plan(
                "restart", .change(.restart, WorkloadSelection(scenario.names), options), as: .edit, on: host)
        guard !finish(command, within: 3), variant < 9 else { return }
        if variant < 6 { finish(decideEdits(overwrites: true, on: host), within: 3) }
        finish(decideEdits(overwrites: false, on: host), within: 3)
    }

    /// `mesh volume edits` with `--deliver` or `--discard`.
    @discardableResult
    func decideEdits(overwrites: Bool, on host: DomainMachine) -> SimulatedProcess {
        type("volume edits \(overwrites ? "--deliver" : "--discard")", as: .edit, on: host) {
            [unowned self] _ in
            let bind: BindMountWithDataElsewhere = try BindMountEditTarget(
                DomainScenario.bindVolume, DomainWorld.paths
            )
            .relocatedBindMount(
                forDirectory: DomainScenario.bindPath)
            let edits = BindMountEditSender(bind, DomainWorld.paths)
            if overwrites { return try edits.deliverEditsOverwritingConflicts() }
            if try !edits.resolveConflictsInFavorOfService().isEmpty { count(.editDiscarded) }
        }
    }
}
