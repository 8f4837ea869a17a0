import AgentLogic
import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Images
import Orders
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

struct VolumeBackup: Command {
    static let configuration = CommandConfiguration(
        commandName: "backup",
        abstract: "Back up a volume to a tar file, or to its configured backup location.",
        discussion: """
            Files keep the owners that they have inside their images. Programs that write to the volume are \
            paused for less than a second, to take a consistent snapshot that a database can start from. \
            This needs space for a second copy on the volume's disk; otherwise the files are read while they \
            change, and a warning is printed. Exit codes: 0 written; 1 failed.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME, or a bind mount path such as ./data.") var volume: String
    @Argument(
        help: """
            The tar file, compressed if its name ends in .gz, .zst or .xz (default: use the service's \
            backup: setting).
            """,
        completion: .file())
    var file: String?
    @Flag(
        help:
            """
            Without a file: create a new repository if the previous one is missing from the backup location.
            """
    )
    var newRepository = false
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard file == nil || !newRepository else {
            throw ValidationError("--new-repository can't be combined with a file")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let silentHome: String? = try silentHomeIfDataIsOutdated(paths)
        let volume = try ManagedVolume.named(self.volume, in: paths)
        guard let file else { return try runConfiguredBackup(volume, paths) }
        // Require a regular file, because the archive is renamed into place, which would replace a device, a pipe or /dev/stdout.
        if let status = FileStatus(file), !status.isRegular || FilePath.directory(of: file) == "/dev" {
            throw CommandError("\(file) is not a regular file", fix: "specify a file's name", exitCode: 64)
        }
        try volume.requireSymlinkNotBroken()
        let moment = VolumeSnapshotView(of: [volume], paths)
        defer { withExtendedLifetime(moment) {} }
        let pause = moment.pauseMilliseconds
        var doubt = moment.doubt ?? ""
        if try !writeArchive(volume, from: moment, into: file), doubt.isEmpty {
            doubt = "some files changed during the backup"
        }
        let size: String = HumanReadable.bytes(FileStatus(file)?.size)
        var outcome = VolumeCommandResult(
            volume, OutcomeText("backed up to \(file), \(size)", json: "is in \(file), \(size)"))
        if !doubt.isEmpty {
            outcome.warning =
                Table.sanitized(
                    "mesh: a database may not start from this backup: \(doubt); stop the programs that "
                        + "write to the volume first"
                )
                + "\n"
        }
        if let silentHome {
            outcome.warning +=
                Table.sanitized(
                    "mesh: this backup may be outdated: the data of \(self.volume) is on \(silentHome), "
                        + "which isn't responding, and this host has only an earlier directory") + "\n"
        }
        return outcome.makeOutput(
            json: options.json, adding: ["consistent": .bool(doubt.isEmpty), "pause_ms": .number(pause)])
    }

    /// Throws if the volume's home is another host. A directory that is left here, as after a move, is outdated, and so is saved
    /// only while that home doesn't answer. Returns the home's name in that case, and nil if this host has the current data.
    private func silentHomeIfDataIsOutdated(_ paths: MeshPaths) throws -> String? {
        let own: String? = ImageServerWorkload.localHostName(paths)
        let groups: [VolumeGroup] = try VolumeGroup.localAndDomainVolumeGroups(in: paths).filter {
            $0.volumes.contains(volume)
        }
        guard let home = groups.first?.home, !home.isEmpty, home != own else { return nil }
        if ManagedVolume.all(in: paths).contains(where: { $0.qualifiedName == volume }) {
            let homes: [String] = groups.flatMap(\.members).map(\.spec.placement.home)
            guard !homes.contains(where: { $0.isEmpty || $0 == own }) else { return nil }
            guard let hosts = DomainHosts.connectIfRunning(paths), try HostStatusLookup.isAlive(home, hosts)
            else { return home }
        }
        throw CommandError("the data of \(volume) is on \(home)", fix: "run this command on \(home)")
    }

    private func runConfiguredBackup(_ volume: ManagedVolume, _ paths: MeshPaths) throws -> CommandOutput {
        let own = ImageServerWorkload.localHostName(paths)
        let group = try VolumeGroup.localAndDomainVolumeGroups(in: paths).first {
            $0.volumes.contains(volume.qualifiedName) && ($0.home.isEmpty || $0.home == own)
        }
        guard let backup = group.flatMap({ ScheduledBackup($0, paths) }) else {
            throw CommandError(
                "no service on this host has backups configured for \(volume.qualifiedName)",
                fix: "specify a file, or add backup: to the service's file", exitCode: 64)
        }
        try backup.run(isForced: true, acceptsNewRepository: newRepository)
        return VolumeCommandResult(
            volume, OutcomeText("backed up to its configured repository", json: "is backed up")
        ).makeOutput(
            json: options.json)
    }

    /// Writes the volume's tar archive. Returns false if a file changed while it was being read.
    private func writeArchive(_ volume: ManagedVolume, from moment: VolumeSnapshotView, into file: String)
        throws
        -> Bool
    {
        let draft = "\(file).\(getpid())"
        let packing =
            ["gz": "--gzip", "tgz": "--gzip", "zst": "--zstd", "xz": "--xz"]
            .first { file.hasSuffix("." + $0.key) }.map { [$0.value] } ?? []
        let run = try UserNamespaceRunner.runInUserNamespace(
            [
                "tar", "--create", "--sparse", "--numeric-owner", "--acls", "--xattrs",
                "--xattrs-exclude=user.mesh.volume",
            ] + packing
                + ["--force-local", "--file", draft, "--directory", moment.directory, "--"] + moment.members)
        guard run.hasSucceeded || run.status >> 8 == 1 else {
            unlink(draft)
            throw CommandError(
                "cannot write \(volume.qualifiedName) to \(file): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "check the free disk space at the destination")
        }
        guard DurableFileOperations.sync(draft), DurableFileOperations.rename(draft, to: file) else {
            defer { unlink(draft) }
            throw DiskSpace.writeError(file)
        }
        return run.hasSucceeded
    }
}
