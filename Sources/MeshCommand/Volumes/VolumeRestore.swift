// A volume filled with what somebody has packed, who may be a stranger.
//
// Theory of operation
//
//   The archive is unpacked beside the volume, in a folder that nobody else may enter, by a program that can write nowhere
//   else and makes no devices (`InsideRun.unpack`). Only a single folder or file is taken, never a link. It takes the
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

struct VolumeRestore: Verb {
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

    /// What it was called that was packed doesn't matter: its files are the volume's.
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

    func answer() throws -> Answer {
        let paths = options.place.paths
        let parts = volume.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 2, WorkloadName.isLabel(parts[0]),
            (try? ConfigurationGrammar.volumeName(parts[1])) != nil
        else {
            throw Complaint("\"\(volume)\" is no volume's name", fix: "write NAMESPACE/NAME", exitCode: 64)
        }
        let volume = KeptVolume(
            namespace: parts[0], name: parts[1], folder: paths.volumeFolder(parts[1], of: parts[0]))
        try volume.refuseRunning(options.place.value)
        if backup {
            let (volumes, age) = try BackupRestore.restore(volume, from: file, options.place.value)
            var answer = answer(volumes, "is as it was backed up \(Amount.span(seconds: age)) ago")
            let next = try BackupRestore.resume(volume, paths)
            if !next.isEmpty { answer.warning += Table.visible("mesh: \(next)") + "\n" }
            return answer
        }
        guard let file else { return try useCopy(volume, paths) }
        guard FileStatus(file) != nil else {
            throw Complaint("\(file) can't be read: \(errorText(errno))", fix: "check its name")
        }
        try volume.refuseMounted()
        if let link = FileStatus(volume.folder, followsLink: false), link.isLink {
            throw Complaint(
                "\(volume.folder) is a link, and what it leads to stays as it is",
                fix: "remove the link first, or unpack \(file) there")
        }
        try restore(volume, from: file, paths)
        VolumeRecords(paths: paths).forget(volume.title)
        return VolumeOutcome(volume, "is as \(file) has it").answer(json: options.json)
    }

    private func useCopy(_ volume: KeptVolume, _ paths: MeshPaths) throws -> Answer {
        guard let record = VolumeRecords(paths: paths).copies(of: [volume.title]).first else {
            throw Complaint(
                "this host has no copy of \(volume.title)", fix: "name a file of mesh volume backup",
                exitCode: 64)
        }
        try HeldCopy(of: record.volumes, paths).adopt(record, only: record.volumes)
        return answer(
            record.volumes.map { KeptVolume($0, in: paths) },
            "is as it was on \(record.source) \(record.age) ago")
    }

    private func answer(_ volumes: [KeptVolume], _ outcome: String) -> Answer {
        Answer(text: volumes.map { VolumeOutcome($0, outcome).answer(json: options.json).text }.joined())
    }

    private func restore(_ volume: KeptVolume, from file: String, _ paths: MeshPaths) throws(Complaint) {
        let home = FilePath.folder(of: volume.folder)
        try PrivateFolder.make(home, in: paths)
        let lock = open(home, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        guard lock >= 0, flock(lock, LOCK_EX | LOCK_NB) == 0 else {
            throw Complaint("another volume of \(volume.namespace) is being restored", fix: "wait for that")
        }
        // No volume's name begins so.
        let (draft, whole) = ("\(home)/.\(volume.name).coming", "\(home)/.\(volume.name).whole")
        let run = try InsideRun.unpack(VolumeRestore.script, [file, draft, whole], into: home)
        guard run.hasSucceeded else {
            if InsideRun.lacksRoom(for: [file], at: home) { throw WriteFailure.full(volume.title) }
            throw Complaint(
                "\(file) can't be restored: \(ImageTrouble.lastWords(run.complaints))",
                fix: "name a file of mesh volume backup")
        }
        guard VolumeRestore.exchange(whole, volume.folder), Durable.syncName(volume.folder) else {
            throw WriteFailure.unwritable(volume.folder)
        }
        // What was there before.
        _ = try? InsideRun.removeTrees([whole])
    }

    /// - Returns: false with errno where all is as it was.
    private static func exchange(_ new: String, _ place: String) -> Bool {
        guard FileStatus(place, followsLink: false) != nil else { return rename(new, place) == 0 }
        if mesh_exchange(new, place) == 0 { return true }
        // A file system that can't.
        let old = new + ".old"
        guard errno == EINVAL, rename(place, old) == 0 else { return false }
        if rename(new, place) == 0 { return rename(old, new) == 0 }
        let code = errno
        rename(old, place)
        errno = code
        return false
    }
}
