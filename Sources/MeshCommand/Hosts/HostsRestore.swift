// Implements `mesh hosts restore`, which recreates a host from its backup.
//
// The archive is first unpacked into a temporary directory. The existing files are moved aside and replaced only after the last
// chunk has shown that the archive is complete.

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
        commandName: "restore",
        abstract: "Restore a host on this machine from a file created by mesh hosts backup.",
        discussion: """
            This machine gets the host's name, keys and data, and starts its workloads. Its address may \
            differ from the original's. The command fails if the original host responds at any of its \
            addresses. If the original starts later, it stops its workloads as soon as it detects the \
            restored host.

            Exit codes: 0 restored; 1 failed and nothing was changed, or restored but not connected yet.
            """)

    @Argument(help: "The backup file.", completion: .file()) var file: String
    @OptionGroup var passphrase: PassphraseOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let sealed = try PassphraseEncryptedFile(reading: file) { () throws(CommandError) in
            try passphrase.read(isNew: false)
        }
        guard let first = sealed.readAndDecryptChunk() else {
            throw CommandError(
                "cannot decrypt \(file) with this passphrase",
                fix: "try again; if the passphrase is correct, the file is damaged")
        }
        guard let label = try? HostBackupHeader(canonical: first) else {
            throw CommandError("\(file) was written by a later version", fix: "install that version of mesh")
        }
        try checkPreconditions(label, paths)
        let draft = paths.state + "/.restoring"
        defer { _ = try? UserNamespaceRunner.removeTrees([draft]) }
        try unpack(sealed, into: draft)
        let aside = try installRestoredFiles(from: draft, paths)
        try HostsRestore.recordRestorationTime(after: label, paths)
        var notes = aside.map { ["the previous data is in \($0)"] } ?? []
        notes += try HostsRestore.restoreNodeConfigFile(label, paths)
        let links: [String] = PoolLinks(of: (try? StoredPolicyReader.allPolicies(paths)) ?? []).all.map(
            \.pool.description)
        if !links.isEmpty {
            notes.append(
                "the backup has links to \(links.joined(separator: ", ")); repeat any mesh pool unlink and any "
                    + "removal of a host since the backup")
        }

        // Connect to the runner daemon, which may start it, before starting the node daemon. A runner's first start may stop the
        // node that belongs to the login session.
        _ = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value)
        DomainSchedulingMembership.joinSchedulingIfPermitted(options.directories)
        let node = try RunningNodeClient(options.directories.value)
        let isAlone = label.nodeFile.isEmpty
        // A pool of one host listens for its linked pools, and has no neighbour to wait for.
        let isOnlyHostOfPool: Bool = !links.isEmpty && !DomainHosts.isEligibleForDomainScheduling(paths)
        let isLinked = try isAlone || isOnlyHostOfPool || node.waitUntilAnotherNodeConnects(within: 10)
        if !isAlone, let advice = MeshNodeServiceUnit(paths).enableAtBoot() { notes.append(advice) }
        if let advice = RunnerBootUnit().enableAtBoot() { notes.append(advice) }
        return makeOutput(for: label, notes: notes, isConnected: isLinked)
    }

    private func checkPreconditions(_ label: HostBackupHeader, _ paths: MeshPaths) throws(CommandError) {
        guard try Instance.allRunning(in: paths).isEmpty, try RunnerClient(paths) == nil,
            !DomainHosts.isEligibleForDomainScheduling(paths)
        else {
            throw CommandError(
                "mesh is in use here; nothing has changed",
                fix: "restore on a machine, or as a user, with no running workloads, no mesh-runner, and "
                    + "no other hosts in its domain"
            )
        }
        guard label.isShared == (paths.domain != paths.state), !label.isShared || geteuid() == 0 else {
            throw CommandError(
                label.isShared
                    ? "\(label.host) had a node shared by all users"
                    : "\(label.host) had no node shared by all users, but this machine does",
                fix: "install mesh here in the same way, and restore as the same user")
        }
        guard let place = try BackupSourceHostProbe.respondingEndpoint(of: label) else { return }
        throw CommandError(
            "\(label.host) is still running at \(place), and two hosts must not share keys; nothing has "
                + "changed",
            fix: "shut it down first, or add this machine as a new host: mesh invite")
    }

    private func unpack(_ sealed: PassphraseEncryptedFile, into draft: String) throws(CommandError) {
        if FileStatus(draft) != nil { _ = try UserNamespaceRunner.removeTrees([draft]) }
        try KeyFiles.makeDirectory(options.directories.paths.state)
        try KeyFiles.makeDirectory(draft)
        let script = """
            tar --extract --numeric-owner --preserve-permissions --acls --xattrs --xattrs-include='*' --ignore-zeros \
                --no-overwrite-dir --file - --directory "$1" && sync -f "$1"
            """
        let pipe = ExternalToolResult.Pipe(STDIN_FILENO) { [file] (pipe) throws(CommandError) in
            while let piece = sealed.readAndDecryptChunk() {
                // Stop silently if tar has exited, because tar reports the error itself.
                guard !piece.isEmpty, FileBytes.write(piece, to: pipe) else { return }
            }
            throw CommandError(
                "\(file) is damaged or truncated; nothing has changed", fix: "use another copy of the backup")
        }
        let run = try UserNamespaceRunner.runInUserNamespace(
            ["--only", draft, "sh", "-c", script, "sh", draft], through: pipe)
        guard run.hasSucceeded else {
            throw CommandError(
                "cannot unpack \(file): \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput)); nothing has changed",
                fix: "check the free disk space in \(options.directories.paths.state)")
        }
    }

    /// Moves the restored files into place. Returns the directory that now holds the previous files, or nil if there were none.
    private func installRestoredFiles(from draft: String, _ paths: MeshPaths) throws(CommandError) -> String?
    {
        // Change the owner, because the node's user may have a different uid on this machine.
        if paths.domain != paths.state, let owner = FileStatus(paths.domain)?.owner {
            _ = try ExternalToolResult.run(["chown", "-hR", "\(owner):", "--", draft + "/system"])
            guard DurableFileOperations.syncFileSystem(of: draft) else { throw DiskSpace.writeError(draft) }
        }
        TrustDomainMigration.stopNode(paths)
        let aside = "\(paths.state)/host.replaced-\(KeyFiles.nowInWholeSeconds().seconds)"
        let names = FileBytes.entryNames(inDirectory: draft)
        for name in Set(names + ["trust", "issuer", "policy", "node"])
        where FileStatus("\(paths.state)/\(name)") != nil {
            try KeyFiles.makeDirectory(aside)
            try KeyFiles.move("\(paths.state)/\(name)", "\(aside)/\(name)")
        }
        for name in names { try KeyFiles.move("\(draft)/\(name)", "\(paths.state)/\(name)") }
        // Stop the node again, because if the system has restarted it in the meantime, it has read the old files.
        TrustDomainMigration.stopNode(paths)
        return FileStatus(aside) == nil ? nil : aside
    }

    /// Signs and stores the time of this restore. Whatever this machine's clock says, the time is later than the previous restore
    /// recorded in the backup. If the backup records no restore, the time is later than the backup's creation.
    private static func recordRestorationTime(after label: HostBackupHeader, _ paths: MeshPaths)
        throws(CommandError)
    {
        let issuer = SigningKeyPair(seed: try KeyFiles.readKey(paths.issuerKeyFile))
        let former =
            BackupSourceHostProbe.readHostRestorationRecord(
                from: paths.restoredFile, issuer: issuer.publicKey)?.time
            ?? label.made
        let time = max(WallTime.current(), former + .milliseconds(1))
        try KeyFiles.writeAtomically(
            paths.restoredFile, HostRestoredFromBackupRecord(at: time, signedBy: issuer).encoded)
    }

    /// Restores the node's config file, and returns notes for the user. A listen address specific to the original machine is
    /// replaced by the wildcard address, if its port can be bound here.
    private static func restoreNodeConfigFile(_ label: HostBackupHeader, _ paths: MeshPaths)
        throws(CommandError)
        -> [String]
    {
        guard !label.nodeFile.isEmpty else { return [] }
        let file = paths.nodeConfigurationFile
        try NodeConfigFile.write(label.nodeFile, to: file)
        let old = try NodeConfigFile.readConfiguration(from: file)
        var new = old
        new.listen = []
        for text in old.listen {
            guard let (host, port) = try? ConfigurationGrammar.parseHostAndPort(text, fix: "") else {
                continue
            }
            let isKept = ["::", "0.0.0.0", "::1"].contains(host) || host.hasPrefix("127.")
            let next = isKept ? text : (try? NodeListeningPort.listenAddress(port)) ?? text
            if !new.listen.contains(next) { new.listen.append(next) }
        }
        if new != old {
            let text = NodeConfigFile.editedText(
                String(decoding: label.nodeFile, as: UTF8.self), from: old, to: new)
            try NodeConfigFile.write(Array(text.utf8), to: file)
        }
        return old.advertise.isEmpty ? [] : ["check that advertise in \(file) is correct for this machine"]
    }

    private func makeOutput(for label: HostBackupHeader, notes: [String], isConnected isLinked: Bool)
        -> CommandOutput
    {
        let made = WallTime.rfc3339(seconds: Int(label.made.seconds))
        let domain = label.identity.bundle.trustDomain
        let facts: JSON = .object([
            "host": .text(label.host), "trust_domain": .text(domain), "made": .text(made),
            "connected": .bool(isLinked),
        ])
        let lines =
            ["restored host \(label.host) of the domain \(domain) from the backup of \(made)"]
            + notes
        let warning =
            "mesh: no other host has responded yet; if \(label.host) was removed since the backup, or "
            + "its certificate has expired, run mesh join --leave with a new join token\n"
        return CommandOutput(
            text: options.json ? "\(facts)\n" : lines.map { Table.sanitized($0) + "\n" }.joined(),
            exitCode: isLinked ? 0 : 1, warning: isLinked ? "" : warning)
    }
}
