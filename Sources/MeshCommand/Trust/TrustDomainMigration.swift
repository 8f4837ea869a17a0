// Moves this host from its trust domain to another. The old domain's files are moved aside, never deleted.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum TrustDomainMigration {
    /// Throws if any workload is running, because its identity belongs to the old domain.
    static func requireNoRunningWorkloads(_ paths: MeshPaths) throws(CommandError) {
        guard !FileBytes.entryNames(inDirectory: paths.instancesDirectory).isEmpty else { return }
        throw CommandError(
            "workloads of another domain are running here", fix: "stop them first (see mesh status)")
    }

    static func stopNode(_ paths: MeshPaths) {
        guard let client = try? NodeQueryConnection(paths) else { return }
        client.send(.stop)
        while true {
            switch client.receive(within: 10) {
            case .message: continue
            case .end, .silence, .malformed: return
            }
        }
    }

    /// Moves the current domain's files to a new directory, and returns its path. Returns nil if the host has no domain.
    @discardableResult
    static func moveDomainFilesAside(_ paths: MeshPaths, _ current: StoredTrustState?) throws(CommandError)
        -> String?
    {
        guard let current else { return nil }
        let aside =
            "\(paths.state)/\(current.bundle.trustDomain).replaced-\(KeyFiles.nowInWholeSeconds().seconds)"
        try KeyFiles.makeDirectory(aside)
        let directories = [
            // Move the trust directory first, because without it the host no longer belongs to any domain.
            (paths.trustDirectory, "trust"), (paths.issuerDirectory, "issuer"),
            (paths.policyDirectory, "policy"),
        ]
        for (directory, name) in directories where FileStatus(directory) != nil {
            guard DurableFileOperations.rename(directory, to: "\(aside)/\(name)"),
                DurableFileOperations.syncDirectoryEntry(directory)
            else {
                throw CommandError(
                    "cannot move \(directory) to \(aside): \(errorText(errno))", fix: "move it manually")
            }
        }
        // The links belong to the former domain, and their files contain keys that this host must not keep.
        for name in FileBytes.entryNames(inDirectory: paths.poolsDirectory) {
            unlink("\(paths.poolsDirectory)/\(name)")
        }
        return aside
    }

    /// Installs what this host has received to join a domain, such as its certificate and the trust bundle. A new trust directory
    /// is created last, by a rename, so the change takes effect only at that point.
    ///
    /// - Parameter secret: the private key of this host's certificate authority (issuer).
    static func installTrustGrant(
        _ given: IssuerCertificateGrant, issuerKey secret: SecretBytes, _ paths: MeshPaths
    ) throws(CommandError) {
        try KeyFiles.makeDirectory(paths.state)
        try KeyFiles.makeDirectory(paths.issuerDirectory)
        try KeyFiles.writeAtomically(paths.issuerKeyFile, secret.withUnsafeBytes { Array($0) })
        try KeyFiles.writeAtomically(paths.issuerCertificateFile, given.issuer.encoded)
        if FileStatus(paths.trustDirectory) != nil {
            try KeyFiles.writeAtomically(paths.trustBundleFile, given.bundle.encoded)
        } else {
            let fresh = paths.trustDirectory + ".new"
            try KeyFiles.makeDirectory(fresh)
            try KeyFiles.writeAtomically(fresh + "/bundle", given.bundle.encoded)
            try KeyFiles.writeAtomically(fresh + "/discovery.key", given.discoveryKey.bytes)
            guard DurableFileOperations.rename(fresh, to: paths.trustDirectory) else {
                throw CommandError(
                    "cannot install \(paths.trustDirectory): \(errorText(errno))",
                    fix: "check the directory"
                )
            }
        }
        unlink(paths.requestedKeyFile)
        // If all users of this machine share one node, stop that node again, because it may have restarted in the meantime. At
        // the next start, the node's systemd unit makes the new trust bundle readable to all users.
        if paths.domain != paths.state { stopNode(paths) }
    }
}
