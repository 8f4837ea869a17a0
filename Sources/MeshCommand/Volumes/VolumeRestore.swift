// A volume filled with what somebody has packed, who may be an outsider.
//
// Theory of operation
//
//   The archive is unpacked beside the volume, in a directory that nobody else may enter, by a program that can write nowhere
//   else and makes no devices (`UserNamespaceRun.unpack`). Only a single directory or file is taken, never a link. It takes the
//   volume's place in one step, once it is on the disk. So the volume is always whole, the old one or the new one.

import ArgumentParser
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Placement
import SystemIO
import Volumes
import Workloads

struct VolumeRestore: Command {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore a volume from a backup.",
        discussion: """
            Replaces the volume's content. If the volume is new, the next workload with a volume of this name gets it. Without \
            a file, this host's copy of another host's volume becomes the volume.

            Exit codes: 0 it is filled; 1 failed, and nothing was changed.
            """)

    @Argument(help: "NAMESPACE/NAME.") var volume: String
    @Argument(
        help: "The tar file; with --backup the place, if not that of the service's file.",
        completion: .file())
    var file: String?
    @Flag(help: "Restore all volumes of the newest backup of backup:. Those that are here are kept aside.")
    var backup = false
    @OptionGroup var options: ReportOptions

    /// The name of the archive's top entry doesn't matter: its files become the volume's.
    private static let script = """
        set -e
        umask 022
        trap 'rm -rf -- "$2"' EXIT
        trap 'exit 1' HUP INT TERM
        rm -rf -- "$2" "$3"
        mkdir -- "$2"
        tar --extract --numeric-owner --preserve-permissions --acls --xattrs --xattrs-include='user.*' \
            --xattrs-include=security.capability --force-local --file "$1" --directory "$2"
        name=$(ls -A -- "$2")
        case $name in
            "") echo "it is empty" >&2; exit 1 ;;
            *"
        "*) echo "it has more than one directory" >&2; exit 1 ;;
        esac
        if [ -L "$2/$name" ]; then echo "it holds a link in place of a directory" >&2; exit 1; fi
        if ! [ -d "$2/$name" ] && ! [ -f "$2/$name" ]; then echo "it holds no directory" >&2; exit 1; fi
        mv -T -- "$2/$name" "$3"
        sync -f "$3"
        """

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let parts = volume.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 2, WorkloadName.isLabel(parts[0]),
            (try? ConfigurationGrammar.volumeName(parts[1])) != nil
        else {
            throw CommandError("\"\(volume)\" is no volume's name", fix: "write NAMESPACE/NAME", exitCode: 64)
        }
        let volume = ManagedVolume(
            namespace: parts[0], name: parts[1], directory: paths.volumeDirectory(parts[1], of: parts[0]))
        try volume.refuseRunning(options.directories.value)
        if backup {
            let (volumes, age) = try BackupRestore.restore(volume, from: file, options.directories.value)
            var answer = answer(volumes, "is as it was backed up \(Amount.duration(seconds: age)) ago")
            let next = try BackupRestore.resume(volume, paths)
            if !next.isEmpty { answer.warning += Table.visible("mesh: \(next)") + "\n" }
            return answer
        }
        guard let file else { return try useCopy(volume, paths) }
        guard FileStatus(file) != nil else {
            throw CommandError("\(file) can't be read: \(errorText(errno))", fix: "check its name")
        }
        try volume.refuseMounted()
        if let link = FileStatus(volume.directory, followsLink: false), link.isLink {
            throw CommandError(
                "\(volume.directory) is a link, and what it leads to stays as it is",
                fix: "remove the link first, or unpack \(file) there")
        }
        try restore(volume, from: file, paths)
        VolumeRecords(paths: paths).forget(volume.title)
        return VolumeOutcome(volume, "is as \(file) has it").answer(json: options.json)
    }

    private func useCopy(_ volume: ManagedVolume, _ paths: MeshPaths) throws -> CommandOutput {
        guard let record = VolumeRecords(paths: paths).copies(of: [volume.title]).first else {
            throw CommandError(
                "this host has no copy of \(volume.title)", fix: "name a file of mesh volume backup",
                exitCode: 64)
        }
        try HeldCopy(of: record.volumes, paths).adopt(record, only: record.volumes)
        return answer(
            record.volumes.map { ManagedVolume($0, in: paths) },
            "is as it was on \(record.source) \(record.age) ago")
    }

    private func answer(_ volumes: [ManagedVolume], _ outcome: String) -> CommandOutput {
        CommandOutput(
            text: volumes.map { VolumeOutcome($0, outcome).answer(json: options.json).text }.joined())
    }

    private func restore(_ volume: ManagedVolume, from file: String, _ paths: MeshPaths) throws(CommandError)
    {
        let home = FilePath.directory(of: volume.directory)
        try PrivateDirectory.make(home, in: paths)
        let lock = open(home, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        guard lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            throw CommandError(
                "another volume of \(volume.namespace) is being restored", fix: "wait for that")
        }
        // No volume's name begins so.
        let draft = "\(home)/.\(volume.name).coming"
        let whole = "\(home)/.\(volume.name).whole"
        let run = try UserNamespaceRun.unpack(VolumeRestore.script, [file, draft, whole], into: home)
        guard run.hasSucceeded else {
            if UserNamespaceRun.lacksRoom(for: [file], at: home) { throw WriteFailure.full(volume.title) }
            throw CommandError(
                "\(file) can't be restored: \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "name a file of mesh volume backup")
        }
        guard VolumeRestore.exchange(whole, volume.directory), Durable.syncName(volume.directory) else {
            throw WriteFailure.unwritable(volume.directory)
        }
        // Remove the volume's former content.
        _ = try? UserNamespaceRun.removeTrees([whole])
    }

    /// - Returns: false with errno where all is as it was.
    private static func exchange(_ new: String, _ location: String) -> Bool {
        guard FileStatus(location, followsLink: false) != nil else { return rename(new, location) == 0 }
        if mesh_exchange(new, location) == 0 { return true }
        // Fallback for a file system without atomic exchange.
        let old = new + ".old"
        guard errno == EINVAL, rename(location, old) == 0 else { return false }
        if rename(new, location) == 0 { return rename(old, new) == 0 }
        let code = errno
        rename(old, location)
        errno = code
        return false
    }
}
