// This host leaves its trust domain for another. What was here is moved aside, never deleted.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum DomainChange {
    /// Workloads must have ended: their identities are the old domain's.
    static func refuseWhileWorkloadsRun(_ paths: MeshPaths) throws(CommandError) {
        guard !FileBytes.names(in: paths.instancesDirectory).isEmpty else { return }
        throw CommandError(
            "workloads of another domain are running here", fix: "stop them first (see mesh status)")
    }

    static func endNode(_ paths: MeshPaths) {
        guard let client = try? NodeQuery(paths) else { return }
        client.send(.stop)
        while true {
            switch client.receive(within: 10) {
            case .message: continue
            case .end, .silence, .malformed: return
            }
        }
    }

    /// - Returns: the directory that has it now; nil where there was nothing.
    @discardableResult
    static func moveAside(_ paths: MeshPaths, _ current: TrustFiles?) throws(CommandError) -> String? {
        guard let current else { return nil }
        let aside = "\(paths.state)/\(current.bundle.trustDomain).replaced-\(KeyFiles.now().seconds)"
        try KeyFiles.makeDirectory(aside)
        let directories = [
            // The trust directory goes first: without it, nothing here is of any domain.
            (paths.trustDirectory, "trust"), (paths.issuerDirectory, "issuer"),
            (paths.policyDirectory, "policy"),
        ]
        for (directory, name) in directories where FileStatus(directory) != nil {
            guard Durable.rename(directory, to: "\(aside)/\(name)"), Durable.syncName(directory) else {
                throw CommandError(
                    "cannot move \(directory) to \(aside): \(errorText(errno))", fix: "move it manually")
            }
        }
        return aside
    }

    /// The trust directory comes last and by rename: before it is there, nothing has changed.
    ///
    /// - Parameter secret: the issuer's.
    static func write(
        _ given: TrustGrant, _ secret: SecretBytes, _ paths: MeshPaths
    ) throws(CommandError) {
        try KeyFiles.makeDirectory(paths.state)
        try KeyFiles.makeDirectory(paths.issuerDirectory)
        try KeyFiles.replace(paths.issuerKeyFile, secret.withUnsafeBytes { Array($0) })
        try KeyFiles.replace(paths.issuerCertificateFile, given.issuer.encoded)
        if FileStatus(paths.trustDirectory) != nil {
            try KeyFiles.replace(paths.trustBundleFile, given.bundle.encoded)
        } else {
            let fresh = paths.trustDirectory + ".new"
            try KeyFiles.makeDirectory(fresh)
            try KeyFiles.replace(fresh + "/bundle", given.bundle.encoded)
            try KeyFiles.replace(fresh + "/discovery.key", given.discoveryKey.bytes)
            guard Durable.rename(fresh, to: paths.trustDirectory) else {
                throw CommandError(
                    "cannot install \(paths.trustDirectory): \(errorText(errno))",
                    fix: "check the directory"
                )
            }
        }
        unlink(paths.requestedKeyFile)
        // The node for all users has started again meanwhile. Its next start lets them read the new bundle.
        if paths.domain != paths.state { endNode(paths) }
    }
}
