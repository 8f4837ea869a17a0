import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SidecarProtocol
import SystemIO
import Volumes
import Workloads

struct HostsBackup: Command {
    static let configuration = CommandConfiguration(
        commandName: "backup", abstract: "Back up this host to an encrypted file.",
        discussion: """
            The backup contains the host's keys, node.yaml, deployment orders, policy, state stores, volumes \
            and images, but no logs or flow records. Use mesh hosts restore to restore it. Programs that \
            write to volumes are paused for less than a second, so that databases can start from the backup.

            Exit codes: 0 written; 1 failed, and any existing file is unchanged.
            """)

    @Argument(help: "The backup file.", completion: .file()) var file: String
    @Flag(help: "Exclude images; after a restore, mesh apply pulls or builds them.") var withoutImages =
        false
    @OptionGroup var passphrase: PassphraseOptions
    @OptionGroup var options: ReportOptions

    /// The paths in the state directory that a backup excludes. `./user` holds the state directories of workloads that root
    /// starts as other users. The internal workloads `mesh/hosts` and `mesh/images-*` are excluded because they refer to this
    /// machine's directories; they are recreated after a restore. The volumes' version histories (`./lineage`) are excluded too.
    /// A restored volume therefore has no history when mesh compares it with its copies on other hosts.
    private static let leftOut = [
        "./logs", "./records", "./run", "./user", "*.log", "*.log.[0-9]", "*.replaced-*", "./.restoring",
        "./kept/mesh/hosts", "./kept/mesh/images-*", "./orders/host/*+mesh+hosts",
        "./orders/host/*+mesh+images-*", "./replaced", "./lineage", "./volumes/.snapshots/backup-*",
        "./volumes/.snapshots/own-*/worker",
    ]

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let label = try HostsBackup.makeBackupHeader(paths)
        let draft = "\(file).\(getpid())"
        let sealed = try PassphraseEncryptedFile(
            creating: draft, passphrase: try passphrase.read(isNew: true))
        defer { unlink(draft) }
        try sealed.write(label.encoded())
        let groups = HostsBackup.volumesInUse(paths)
        var doubts: [String] = []
        let broken = ManagedVolume.all(in: paths).filter {
            FileStatus($0.directory) == nil && !$0.isBindMountLink
        }.map {
            Table.sanitized("mesh: the backup omits \($0.qualifiedName), which is a broken link") + "\n"
        }
        if try appendTarArchive(arguments: tarArguments(paths, excluding: groups.flatMap { $0 }), to: sealed)
            .contains(
                "./volumes/")
        {
            doubts.append("files in volumes changed during the backup")
        }
        // After the state directory's archive, append a separate tar archive for each group of volumes that are in use.
        for volumes in groups {
            let moment = VolumeSnapshotView(of: volumes, paths)
            let location = "--transform=s,^,./volumes/\(volumes[0].namespace)/,S"
            try appendTarArchive(
                arguments: [location, "--directory", moment.directory, "--"] + moment.members, to: sealed)
            if let doubt = moment.doubt {
                doubts.append("a database may not start from \(volumes[0].qualifiedName): \(doubt)")
            }
        }
        try sealed.write([])
        try KeyFiles.move(draft, file)
        let size = FileStatus(file)?.size
        let facts: JSON = .object([
            "host": .text(label.host), "file": .text(file), "bytes": .number(size ?? 0),
        ])
        let text =
            "backed up host \(label.host) to \(file), \(HumanReadable.bytes(size)); store the file and its "
            + "passphrase off this host"
        return CommandOutput(
            text: (options.json ? "\(facts)" : Table.sanitized(text)) + "\n",
            warning: broken.joined()
                + doubts.map {
                    Table.sanitized("mesh: \($0); stop the programs that write to the volumes first") + "\n"
                }.joined())
    }

    /// Returns the volumes that running programs can write to, grouped so that the volumes of one program are together. Volumes
    /// that are symbolic links are included too, because the state directory's archive would contain only the link. The links
    /// that stand for bind mounts are left out.
    private static func volumesInUse(_ paths: MeshPaths) -> [[ManagedVolume]] {
        var groups: [(launches: Set<pid_t>, volumes: [ManagedVolume])] = []
        for volume in ManagedVolume.all(in: paths) where !volume.isBindMountLink {
            let launches = Set(VolumeWriterProcesses(of: [volume.qualifiedName], in: paths).launches)
            guard !launches.isEmpty || volume.isLinked else { continue }
            let joined = groups.filter { !$0.launches.isDisjoint(with: launches) }
            groups.removeAll { !$0.launches.isDisjoint(with: launches) }
            groups.append((launches.union(joined.flatMap(\.launches)), joined.flatMap(\.volumes) + [volume]))
        }
        return groups.map(\.volumes)
    }

    /// Runs tar with these arguments, and writes its output to the encrypted file. Returns tar's error output.
    @discardableResult
    private func appendTarArchive(arguments words: [String], to sealed: PassphraseEncryptedFile) throws
        -> String
    {
        let run = try UserNamespaceRunner.runInUserNamespace(
            ["tar", "--create", "--sparse", "--numeric-owner", "--acls", "--xattrs", "--file", "-"] + words,
            through: ExternalToolResult.Pipe(STDOUT_FILENO) { (pipe) throws(CommandError) in
                while case let piece = FileBytes.read(pipe, upTo: PassphraseStreamCipher.pieceBytesMaximum)
                    ?? [],
                    !piece.isEmpty
                {
                    try sealed.write(piece)
                }
            })
        // Accept exit code 1, which means that a file changed while tar was reading it.
        guard run.hasSucceeded || run.status >> 8 == 1 else {
            throw CommandError(
                "cannot read \(options.directories.paths.state): "
                    + "\(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "run this command as the owner of that directory")
        }
        return run.errorOutput
    }

    private func tarArguments(_ paths: MeshPaths, excluding volumes: [ManagedVolume]) -> [String] {
        // Exclude the pending invitations to join the domain. They stay on this host, and aren't restored elsewhere.
        let invitations = ["issuer", "node", "system/issuer", "system/node"].map { "./\($0)/invitations" }
        let names =
            HostsBackup.leftOut + invitations + (withoutImages ? ["./images"] : [])
            + volumes.map { "./volumes/\($0.qualifiedName)" }
        // Anchor the patterns at the top of the state directory, because a volume may contain files with any name.
        let patterns = names.flatMap { $0.hasPrefix("./") ? [$0] : ["./" + $0, "./system/" + $0] }
        return ["--anchored", "--no-wildcards-match-slash"] + patterns.map { "--exclude=" + $0 }
            + ["--directory", paths.state, "."]
    }

    private static func makeBackupHeader(_ paths: MeshPaths) throws(CommandError) -> HostBackupHeader {
        guard let files = try StoredTrustState(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet", fix: "there is nothing to back up")
        }
        let isShared = paths.domain != paths.state
        guard let issuer = files.issuer, !isShared || geteuid() == 0,
            let key = DiscoveryKey(try KeyFiles.readKey(paths.discoveryKeyFile).withUnsafeBytes { Array($0) })
        else {
            throw CommandError("this user can't read the keys of this host", fix: "run this command as root")
        }
        let own =
            (try? NodeQueryConnection.hosts(paths))?.first(where: \.isOwn) ?? savedHostEntry(issuer, paths)
        let file = paths.nodeConfigurationFile
        return HostBackupHeader(
            made: KeyFiles.nowInWholeSeconds(),
            identity: IssuerCertificateGrant(bundle: files.bundle, discoveryKey: key, issuer: issuer),
            endpoints: own?.endpoints ?? [],
            nodeFile: FileStatus(file) == nil
                ? [] : try FileContent.read(file, atMost: Limits.configurationBytesMaximum),
            isShared: isShared)
    }

    /// Returns this host's entry from the host list that the node last saved.
    private static func savedHostEntry(_ issuer: Certificate, _ paths: MeshPaths) -> KnownHost? {
        KnownHosts.savedHostsOrEmpty(paths)[issuer.hostName ?? ""]
    }
}
