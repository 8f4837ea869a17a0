// A volume filled with what somebody has packed, who may be an outsider.
//
// Theory of operation
//
//   The archive is unpacked beside the volume, in a directory that nobody else may enter, by a program that can write nowhere
//   else and makes no devices (`UserNamespaceRun.unpack`). Only a single directory or file is taken, never a link. It takes the
//   volume's place once it is on the disk, and the former volume is set aside.

import AgentLogic
import ArgumentParser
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
            Replaces the volume's content, and keeps the former one aside. If the volume is new, the next workload with a volume of \
            this name gets it. Without a file, the newest copy becomes the volume. The service goes on where its restored data is.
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

    /// The archive's top is the volume. Only a single entry without `./` stands for it, as in mesh's own archives, whatever its name.
    private static let script = """
        set -e
        umask 022
        trap 'rm -rf -- "$2"' EXIT
        trap 'exit 1' HUP INT TERM
        rm -rf -- "$2" "$3"
        mkdir -- "$2"
        tar --extract --numeric-owner --preserve-permissions --acls --xattrs --xattrs-include='user.*' \
            --xattrs-include=security.capability --xattrs-exclude=user.mesh.volume --force-local --file "$1" --directory "$2"
        name=$(ls -A -- "$2")
        [ -n "$name" ] || { echo "it is empty" >&2; exit 1; }
        first=$(tar --list --force-local --file "$1" | head -n 1)
        if [ "$first" = ./ ] || [ "$(ls -Aq -- "$2" | wc -l)" != 1 ]; then
            mv -T -- "$2" "$3"
            exec sync -f "$3"
        fi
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
        let volume = ManagedVolume(self.volume, in: paths)
        if file == nil, !backup, let (group, hosts) = try VolumeRecovery.living(volume.title, paths) {
            let (host, record) = try VolumeRecovery.useNewestCopy(group, hosts)
            return answer(
                group.volumes.map { ManagedVolume($0, in: paths) },
                "is as it was on \(record.source) \(record.age) ago, and \(host) is its home")
        }
        try volume.refuseRunning(options.directories.value)

        var answer: CommandOutput
        var lines: [String] = []
        if backup {
            let (volumes, age) = try BackupRestore.restore(volume, from: file, options.directories.value)
            answer = self.answer(volumes, "is as it was backed up \(Amount.duration(seconds: age)) ago")
        } else if let file {
            try restore(volume, from: file, paths)
            answer = self.answer([volume], "is as \(file) has it")
        } else {
            answer = try useCopy(volume, paths)
        }
        lines += try VolumeRecovery.afterRestore(of: volume.title, paths)
        if backup { lines.append(try BackupRestore.resume(volume, paths)) }
        answer.warning += lines.filter { !$0.isEmpty }.map { Table.visible("mesh: \($0)") + "\n" }.joined()
        return answer
    }

    private func useCopy(_ volume: ManagedVolume, _ paths: MeshPaths) throws -> CommandOutput {
        guard var record = VolumeRecords(paths: paths).copies(of: [volume.title]).first else {
            throw CommandError(
                "this host has no copy of \(volume.title)", fix: "name a file of mesh volume backup",
                exitCode: 64)
        }
        // A new id tells a person's choice from a takeover that broke off.
        record.lineages = record.lineages.mapValues { Lineage(id: .random(in: 0 ... .max), point: $0.point) }
        try HeldCopy(of: record.volumes, paths).adopt(record, only: record.volumes)
        return answer(
            record.volumes.map { ManagedVolume($0, in: paths) },
            "is as it was on \(record.source) \(record.age) ago")
    }

    private func answer(_ volumes: [ManagedVolume], _ outcome: String) -> CommandOutput {
        CommandOutput(
            text: volumes.map { VolumeOutcome($0, outcome).answer(json: options.json).text }.joined())
    }

    private func restore(_ volume: ManagedVolume, from file: String, _ paths: MeshPaths) throws {
        guard FileStatus(file) != nil else {
            throw CommandError("\(file) can't be read: \(errorText(errno))", fix: "check its name")
        }
        try VolumeRecovery.refuseRunning(volume.title, paths)
        try volume.refuseMounted()
        if volume.linkTarget != nil, !volume.isUsersDirectory {
            throw CommandError(
                "\(volume.directory) is a link, and what it leads to stays as it is",
                fix: "remove the link first, or unpack \(file) there")
        }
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
        let run = try UserNamespaceRun.unpack(
            VolumeRestore.script, [file, draft, whole], into: home,
            eachSecond: RestoreProgress(into: home).report)
        guard run.hasSucceeded else {
            if UserNamespaceRun.lacksRoom(for: [file], at: home) { throw WriteFailure.full(volume.title) }
            throw CommandError(
                "\(file) can't be restored: \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "name a file of mesh volume backup")
        }
        try volume.restore(by: whole, paths)
    }
}
