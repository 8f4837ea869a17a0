import ArgumentParser
import Glibc
import Primitives
import SidecarProtocol

struct HostsBackup: Verb {
    static let configuration = CommandConfiguration(
        commandName: "backup", abstract: "Write this host into one encrypted file.",
        discussion: """
            Its keys, node.yaml, orders, policy, states, volumes and images; no logs and no records. mesh hosts restore \
            makes the host again from it. A database that runs writes meanwhile: stop it first, or have it back itself up.

            Exit codes: 0 written; 1 not so, and a file of that name is as it was.
            """)

    @Argument(help: "The file.", completion: .file()) var file: String
    @Flag(help: "Leave images out; after a restore mesh apply fetches or builds them.") var withoutImages =
        false
    @OptionGroup var passphrase: PassphraseOptions
    @OptionGroup var options: ReportOptions

    /// Of the state folder. Other users back their own folders up, and the workloads by which a host takes part in
    /// its domain are made anew, since they name folders of the machine.
    private static let leftOut = [
        "./logs", "./records", "./run", "./user", "*.log", "*.log.[0-9]", "*.replaced-*", "./.restoring",
        "./kept/mesh/hosts", "./kept/mesh/images-*", "./orders/host/*+mesh+hosts",
        "./orders/host/*+mesh+images-*",
    ]

    func answer() throws -> Answer {
        let paths = options.place.paths
        let label = try HostsBackup.label(paths)
        let draft = "\(file).\(getpid())"
        let sealed = try SealedFile(creating: draft, passphrase: try passphrase.read(isNew: true))
        defer { unlink(draft) }
        try sealed.write(label.encoded())
        let run = try InsideRun.run(
            words(paths),
            through: ToolRun.Pipe(STDOUT_FILENO) { (pipe) throws(Complaint) in
                while case let piece = SealedFile.read(pipe, PassphraseSeal.pieceBytesMaximum), !piece.isEmpty
                {
                    try sealed.write(piece)
                }
            })
        // With 1, tar says that a file has changed meanwhile.
        guard run.hasSucceeded || run.status >> 8 == 1 else {
            throw Complaint(
                "\(paths.state) can't be read: \(ImageTrouble.lastWords(run.complaints))",
                fix: "do it as the user of that folder")
        }
        try sealed.write([])
        try KeyFiles.move(draft, file)
        let size = FileStatus(file)?.size
        let facts: JSON = .object([
            "host": .text(label.host), "file": .text(file), "bytes": .number(size ?? 0),
        ])
        let text =
            "host \(label.host) is in \(file), \(Amount.bytes(size)); keep it and its passphrase elsewhere"
        return Answer(
            text: (options.json ? "\(facts)" : Table.visible(text)) + "\n",
            warning: run.complaints.contains("./volumes/")
                ? "mesh: files of volumes changed meanwhile; stop what writes them first\n" : "")
    }

    private func words(_ paths: MeshPaths) -> [String] {
        // Open invitations stay with the original.
        let invitations = ["issuer", "node", "system/issuer", "system/node"].map { "./\($0)/invitations" }
        let names = HostsBackup.leftOut + invitations + (withoutImages ? ["./images"] : [])
        // A volume may hold files of any name, so patterns count at the top alone.
        let patterns = names.flatMap { $0.hasPrefix("./") ? [$0] : ["./" + $0, "./system/" + $0] }
        return ["tar", "--create", "--sparse", "--numeric-owner", "--acls", "--xattrs", "--anchored"]
            + ["--no-wildcards-match-slash"] + patterns.map { "--exclude=" + $0 }
            + ["--file", "-", "--directory", paths.state, "."]
    }

    private static func label(_ paths: MeshPaths) throws(Complaint) -> BackupLabel {
        guard let files = try TrustFiles(paths) else {
            throw Complaint(
                "there is no trust domain in \(paths.trustFolder) yet", fix: "there is nothing to back up")
        }
        let isShared = paths.domain != paths.state
        guard let issuer = files.issuer, !isShared || geteuid() == 0,
            let key = DiscoveryKey(try KeyFiles.key(paths.discoveryKeyFile).withUnsafeBytes { Array($0) })
        else { throw Complaint("this user can't read the keys of this host", fix: "do it as root") }
        let own = (try? HostsList.hosts(paths))?.first(where: \.isOwn) ?? savedHost(issuer, paths)
        let file = paths.nodeConfigurationFile
        return BackupLabel(
            made: KeyFiles.now(),
            identity: TrustGrant(bundle: files.bundle, discoveryKey: key, issuer: issuer),
            endpoints: own?.endpoints ?? [],
            nodeFile: FileStatus(file) == nil
                ? [] : try FileContent.read(file, atMost: Limits.configurationBytesMaximum),
            isShared: isShared)
    }

    /// As the last node has left it.
    private static func savedHost(_ issuer: Certificate, _ paths: MeshPaths) -> KnownHost? {
        guard let bytes = try? FileContent.read(paths.knownHostsFile, atMost: 1 << 20) else { return nil }
        return (try? KnownHosts(canonical: bytes))?.hosts[issuer.hostName ?? ""]
    }
}
