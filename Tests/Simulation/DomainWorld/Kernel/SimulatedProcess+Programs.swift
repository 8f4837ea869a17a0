// The programs that the product starts. Its own worker is the real one, and the others are as much of mv, rm and restic as it uses.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Volumes

/// A backup in the repository that all hosts share.
struct StoredBackup {
    let id: String
    let seconds: Int
    let tags: [String]
    /// The file of each volume, by the volume's name; nil for an empty volume.
    let files: [String: [UInt8]?]
}

extension SimulatedProcess {
    /// - Returns: the program's main function.
    func program(_ given: [String]) -> () -> Int32 {
        // The simulated project isn't in a repository.
        if given.first == "git" { return { 128 } }
        if given.first?.hasSuffix("/mesh-runner") == true {
            return { [self] in
                outside { world.startRunner(on: host) }
                return wait(milliseconds: 5_000) { [host] in host.runner != nil } ? 0 : 1
            }
        }
        var words: ArraySlice<String> = given.dropFirst()
        // These are the options of mesh-launch.
        while let option = words.first, option.hasPrefix("--") {
            words.removeFirst(option == "--only" ? 2 : 1)
        }
        let operands: [String] = Array(words.drop { $0 != "--" }.dropFirst())
        let last: String = words.last ?? ""
        switch words.first {
        case "mv": return { Glibc.rename(operands[0], operands[1]) == 0 ? 0 : 1 }
        case "rm": return { operands.allSatisfy { (try? removeTree($0)) != nil } ? 0 : 1 }
        case "sh" where words.contains(SnapshotWorker.subcommand):
            return {
                guard (try? removeTree(last + "/tree")) != nil, mkdir(last + "/tree", 0o700) == 0 else {
                    return 1
                }
                return SnapshotWorker.performTask(["unpack", last])
            }
        // This is the script of `BindMountSourceDirectory`.
        case "sh":
            let paths: [String] = words.suffix(3)
            return { [self] in
                (try? returnData(paths[0], to: paths[1], renamingItTo: paths[2])) == nil ? 1 : 0
            }
        case "env":
            return { [world] in (try? SimulatedRestic(world, Array(words)).run(on: operands)) == nil ? 1 : 0 }
        default:
            precondition(words.dropFirst().first == SnapshotWorker.subcommand, "\(given) is no known program")
            return { SnapshotWorker.performTask(Array(words.dropFirst(2))) }
        }
    }

    /// Moves a volume from the data disk to the user's directory on the system disk.
    private func returnData(_ volume: String, to path: String, renamingItTo stale: String) throws {
        guard !isKilled, !world.isFull(host) else { throw Failure(ENOSPC) }
        let (source, parent): (DiskPlace, DiskPlace) = (
            try find(volume), try find(FilePath.directory(of: path))
        )
        let name: String = String(stale.split(separator: "/").last ?? "") + ".new"
        outside { world.copy(source.inode, to: name, in: parent) }
        try removeTree(volume)
        guard FileStatus(path) == nil || DurableFileOperations.rename(path, to: stale),
            DurableFileOperations.rename(stale + ".new", to: path)
        else {
            throw Failure(EIO)
        }
    }
}

private struct SimulatedRestic {
    private let world: DomainWorld
    /// `env -C DIRECTORY restic OPTION… SUBCOMMAND ARGUMENT…`
    private let words: [String]

    init(_ world: DomainWorld, _ words: [String]) { (self.world, self.words) = (world, words) }

    private func value(of option: String) -> String { words.drop { $0 != option }.dropFirst().first ?? "" }

    private func print(_ json: JSON) throws { try StandardOutput.write(Array(json.description.utf8)) }

    func run(on operands: [String]) throws {
        switch words.drop(while: { $0 != "restic" }).dropFirst().first(where: { !$0.hasPrefix("--") }) {
        case "init": try FileBytes.create(DomainScenario.repository + "/config", with: [1])
        case "cat": try print(.object(["id": .text("repository")]))
        case "stats": try print(.object(["total_size": .number(4_096)]))
        case "snapshots":
            try print(
                .list(
                    world.backups.map { backup in
                        .object([
                            "id": .text(backup.id), "time": .text(WallTime.rfc3339(seconds: backup.seconds)),
                            "tags": .list(backup.tags.map(JSON.text)),
                        ])
                    }))
        case "backup": try backUp(operands)
        case "restore":
            for (name, file) in world.backups.first(where: { [$0.id] == operands })?.files ?? [:] {
                try Directory.createWithParents("\(value(of: "--target"))/\(name)", parentMode: 0o700)
                guard let file else { continue }
                try FileBytes.create(
                    "\(value(of: "--target"))/\(name)/\(WriteLog.fileName)", with: file, isDurable: false)
            }
        case "forget":
            try requireLife()
            world.backups.removeAll { operands.contains($0.id) }
        default: break
        }
    }

    private func backUp(_ names: [String]) throws {
        var files: [String: [UInt8]?] = [:]
        for name in names {
            files[name] = .some(FileBytes.read("\(value(of: "-C"))/\(name)/\(WriteLog.fileName)"))
        }
        try requireLife()
        world.backups.append(
            StoredBackup(
                id: "\(world.nextNumber())-backup", seconds: world.wallSeconds,
                tags: value(of: "--tag").split(separator: ",").map(String.init), files: files))
        world.count(.backup)
    }

    /// The repository lies outside of the simulated disks, so a killed process has to be stopped here.
    private func requireLife() throws { try Directory.sync(DomainScenario.repository) }
}
