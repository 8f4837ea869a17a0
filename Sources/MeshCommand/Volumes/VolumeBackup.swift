import AgentLogic
import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Images
import SystemIO
import Volumes
import Workloads

struct VolumeBackup: Command {
    static let configuration = CommandConfiguration(
        commandName: "backup",
        abstract: "Write a volume into a tar file, or back it up as its service's file says.",
        discussion: """
            The files keep the owners that they have in their images. Programs that write to it pause for less than a second, so \
            that the file shows one moment, from which a database starts. That needs room for a second copy on the volume's \
            disk; without that room the files are read as they change, with a warning. Exit codes: 0 written; 1 failed.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind's path such as ./data.") var volume: String
    @Argument(
        help: "The file; it is packed where its name ends in .gz, .zst or .xz. Without it, as backup: says.",
        completion: .file())
    var file: String?
    @Flag(
        help:
            "Without a file: go on with a new repository, though the place has lost the one with the former backups."
    )
    var newRepository = false
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard file == nil || !newRepository else { throw ValidationError("--new-repository takes no file") }
    }

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let volume = try ManagedVolume.named(self.volume, in: paths)
        guard let file else { return try backUp(volume, paths) }
        try volume.refuseBrokenLink()
        let moment = PointInTimeVolumes(of: [volume], paths)
        defer { withExtendedLifetime(moment) {} }
        let pause = moment.pauseMilliseconds
        var doubt = moment.doubt ?? ""
        if try !pack(volume, from: moment, into: file), doubt.isEmpty {
            doubt = "some files changed meanwhile"
        }
        var outcome = VolumeOutcome(volume, "is in \(file), \(Amount.bytes(FileStatus(file)?.size))")
        if !doubt.isEmpty {
            outcome.warning =
                Table.visible(
                    "mesh: a database may not start from it: \(doubt); stop the programs that write them first"
                )
                + "\n"
        }
        return outcome.answer(
            json: options.json, adding: ["consistent": .bool(doubt.isEmpty), "pause_ms": .number(pause)])
    }

    private func backUp(_ volume: ManagedVolume, _ paths: MeshPaths) throws -> CommandOutput {
        let own = ImageHost.ownName(paths)
        let group = try VolumeGroup.known(paths).first {
            $0.volumes.contains(volume.title) && ($0.home.isEmpty || $0.home == own)
        }
        guard let backup = group.flatMap({ ScheduledBackup($0, paths) }) else {
            throw CommandError(
                "no service of this host backs \(volume.title) up",
                fix: "name a file, or write backup: into the service's", exitCode: 64)
        }
        try backup.run(isForced: true, acceptsNewRepository: newRepository)
        return VolumeOutcome(volume, "is backed up").answer(json: options.json)
    }

    /// - Returns: false where a file has changed meanwhile.
    private func pack(_ volume: ManagedVolume, from moment: PointInTimeVolumes, into file: String) throws
        -> Bool
    {
        let draft = "\(file).\(getpid())"
        let packing =
            ["gz": "--gzip", "tgz": "--gzip", "zst": "--zstd", "xz": "--xz"]
            .first { file.hasSuffix("." + $0.key) }.map { [$0.value] } ?? []
        let run = try UserNamespaceRun.run(
            [
                "tar", "--create", "--sparse", "--numeric-owner", "--acls", "--xattrs",
                "--xattrs-exclude=user.mesh.volume",
            ] + packing
                + ["--force-local", "--file", draft, "--directory", moment.directory, "--"] + moment.members)
        guard run.hasSucceeded || run.status >> 8 == 1 else {
            unlink(draft)
            throw CommandError(
                "\(volume.title) can't be written to \(file): \(ImageToolErrors.lastOutput(run.errorOutput))",
                fix: "check whether the file's disk has room")
        }
        guard Durable.sync(draft), Durable.rename(draft, to: file) else {
            defer { unlink(draft) }
            throw DiskSpace.failure(file)
        }
        return run.hasSucceeded
    }
}
