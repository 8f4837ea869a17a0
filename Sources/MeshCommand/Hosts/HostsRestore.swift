// A host made again from its backup.
//
// The archive is unpacked into a directory of its own first. Only once its last piece has proved it whole do its parts take
// the places of those that are here, which are moved aside.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct HostsRestore: Command {
    static let configuration = CommandConfiguration(
        commandName: "restore", abstract: "Restore a host on this machine from a file of mesh hosts backup.",
        discussion: """
            The machine may have another address. It gets the host's name, keys and data, and starts its workloads. The \
            command refuses while the original answers at one of its addresses. An original that starts later ends its work \
            as soon as it hears of this one.

            Exit codes: 0 restored; 1 failed, and nothing has changed here, or restored and not connected yet.
            """)

    @Argument(help: "The file.", completion: .file()) var file: String
    @OptionGroup var passphrase: PassphraseOptions
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let sealed = try SealedFile(reading: file) { () throws(CommandError) in
            try passphrase.read(isNew: false)
        }
        guard let first = sealed.next() else {
            throw CommandError(
                "the passphrase doesn't open \(file)", fix: "try again; if it is right, the file is damaged")
        }
        guard let label = try? BackupLabel(canonical: first) else {
            throw CommandError("\(file) was written by a later version", fix: "install that version of mesh")
        }
        try refuse(label, paths)
        let draft = paths.state + "/.restoring"
        defer { _ = try? UserNamespaceRun.removeTrees([draft]) }
        try unpack(sealed, into: draft)
        let aside = try replace(from: draft, paths)
        try HostsRestore.noteRestoration(after: label, paths)
        var notes = aside.map { ["the former data is in \($0)"] } ?? []
        notes += try HostsRestore.writeNodeFile(label, paths)

        // A first runner moves this user's node, and so comes before it.
        _ = try RunnerClient.connectIfWorkloadsExist(options.directories.value)
        DomainPart.takeAgain(options.directories)
        let node = try RunningNode(options.directories.value)
        let isAlone = label.nodeFile.isEmpty
        let isLinked = try isAlone || node.isLinked(within: 10)
        if !isAlone, let advice = NodeUnit(paths).enable() { notes.append(advice) }
        if let advice = StartAtBoot().enable() { notes.append(advice) }
        return report(label, notes, isLinked: isLinked)
    }

    private func refuse(_ label: BackupLabel, _ paths: MeshPaths) throws(CommandError) {
        guard try Instance.all(in: paths).isEmpty, try RunnerClient(paths) == nil,
            !DomainHosts.couldTakePart(paths)
        else {
            throw CommandError(
                "mesh is in use here; nothing has changed",
                fix:
                    "restore it on a machine, or as a user, that runs neither workloads nor mesh-runner, and is in no domain with others"
            )
        }
        guard label.isShared == (paths.domain != paths.state), !label.isShared || geteuid() == 0 else {
            throw CommandError(
                label.isShared
                    ? "one node served all users of \(label.host)"
                    : "\(label.host) had no node for all users, and this machine has one",
                fix: "install mesh here in the same way, and restore it as the same user")
        }
        guard let place = try OriginalHost.place(of: label) else { return }
        throw CommandError(
            "\(label.host) still runs, at \(place), and two hosts mustn't have the same keys; nothing has changed",
            fix: "switch it off first, or add this machine as a further host: mesh invite")
    }

    private func unpack(_ sealed: SealedFile, into draft: String) throws(CommandError) {
        if FileStatus(draft) != nil { _ = try UserNamespaceRun.removeTrees([draft]) }
        try KeyFiles.makeDirectory(options.directories.paths.state)
        try KeyFiles.makeDirectory(draft)
        let script = """
            tar --extract --numeric-owner --preserve-permissions --acls --xattrs --xattrs-include='*' --ignore-zeros \
                --no-overwrite-dir --file - --directory "$1" && sync -f "$1"
            """
        let pipe = ToolRun.Pipe(STDIN_FILENO) { [file] (pipe) throws(CommandError) in
            while let piece = sealed.next() {
                // Where tar has ended, it says why.
                guard !piece.isEmpty, FileBytes.write(piece, to: pipe) else { return }
            }
            throw CommandError(
                "\(file) is damaged, or cut short; nothing has changed", fix: "use another copy of it")
        }
        let run = try UserNamespaceRun.run(["--only", draft, "sh", "-c", script, "sh", draft], through: pipe)
        guard run.hasSucceeded else {
            throw CommandError(
                "\(file) can't be unpacked: \(ImageToolErrors.lastOutput(run.errorOutput)); nothing has changed",
                fix: "check whether the disk of \(options.directories.paths.state) has room")
        }
    }

    /// - Returns: the directory with what was here; nil where there was nothing.
    private func replace(from draft: String, _ paths: MeshPaths) throws(CommandError) -> String? {
        // The node's user may have another number on this machine.
        if paths.domain != paths.state, let owner = FileStatus(paths.domain)?.owner {
            _ = try ToolRun.run(["chown", "-hR", "\(owner):", "--", draft + "/system"])
            guard Durable.syncDisk(of: draft) else { throw DiskSpace.failure(draft) }
        }
        DomainChange.endNode(paths)
        let aside = "\(paths.state)/host.replaced-\(KeyFiles.now().seconds)"
        let names = FileBytes.names(in: draft)
        for name in Set(names + ["trust", "issuer", "policy", "node"])
        where FileStatus("\(paths.state)/\(name)") != nil {
            try KeyFiles.makeDirectory(aside)
            try KeyFiles.move("\(paths.state)/\(name)", "\(aside)/\(name)")
        }
        for name in names { try KeyFiles.move("\(draft)/\(name)", "\(paths.state)/\(name)") }
        // A node that the system has started again meanwhile has read the former files.
        DomainChange.endNode(paths)
        return FileStatus(aside) == nil ? nil : aside
    }

    /// The noted time is later than the backup and any restoration recorded in it, whatever this machine's clock says.
    private static func noteRestoration(after label: BackupLabel, _ paths: MeshPaths) throws(CommandError) {
        let issuer = SigningKeyPair(seed: try KeyFiles.key(paths.issuerKeyFile))
        let former =
            OriginalHost.restoration(in: paths.restoredFile, of: issuer.publicKey)?.time ?? label.made
        let time = max(WallTime.current(), former + .milliseconds(1))
        try KeyFiles.replace(paths.restoredFile, HostRestoration(at: time, signedBy: issuer).encoded)
    }

    /// The node listens at all addresses of this machine, where it was bound to one of the original's.
    private static func writeNodeFile(_ label: BackupLabel, _ paths: MeshPaths) throws(CommandError)
        -> [String]
    {
        guard !label.nodeFile.isEmpty else { return [] }
        let file = paths.nodeConfigurationFile
        try NodeFile.write(label.nodeFile, to: file)
        let old = try NodeFile.configuration(file)
        var new = old
        new.listen = []
        for text in old.listen {
            guard let (host, port) = try? ConfigurationGrammar.hostAndPort(text, fix: "") else { continue }
            let isKept = ["::", "0.0.0.0", "::1"].contains(host) || host.hasPrefix("127.")
            let next = isKept ? text : (try? ListeningPort.free(port)) ?? text
            if !new.listen.contains(next) { new.listen.append(next) }
        }
        if new != old {
            let text = NodeFile.changed(String(decoding: label.nodeFile, as: UTF8.self), from: old, to: new)
            try NodeFile.write(Array(text.utf8), to: file)
        }
        return old.advertise.isEmpty ? [] : ["check whether advertise in \(file) is right for this machine"]
    }

    private func report(_ label: BackupLabel, _ notes: [String], isLinked: Bool) -> CommandOutput {
        let made = WallClock.rfc3339(Int(label.made.seconds))
        let domain = label.identity.bundle.trustDomain
        let facts: JSON = .object([
            "host": .text(label.host), "trust_domain": .text(domain), "made": .text(made),
            "connected": .bool(isLinked),
        ])
        let lines =
            ["this machine is \(label.host) in \(domain), as of \(made)"]
            + notes
        let warning =
            "mesh: no other host answers yet; if \(label.host) was removed meanwhile, or its certificate has ended, it comes"
            + " back by a new join token, and mesh join --leave\n"
        return CommandOutput(
            text: options.json ? "\(facts)\n" : lines.map { Table.visible($0) + "\n" }.joined(),
            exitCode: isLinked ? 0 : 1, warning: isLinked ? "" : warning)
    }
}
