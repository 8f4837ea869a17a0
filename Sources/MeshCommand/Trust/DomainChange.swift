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
    static func refuseWhileWorkloadsRun(_ paths: MeshPaths) throws(Complaint) {
        guard !entries(of: paths.instancesFolder).isEmpty else { return }
        throw Complaint("workloads of another domain run here", fix: "end them first: mesh status")
    }

    static func endNode(_ paths: MeshPaths) {
        guard let client = try? NodeQuestion(paths) else { return }
        client.send(.stop)
        while true {
            switch client.receive(within: 10) {
            case .message: continue
            case .end, .silence, .malformed: return
            }
        }
    }

    /// - Returns: the folder that has it now; nil where there was nothing.
    @discardableResult
    static func moveAside(_ paths: MeshPaths, _ current: TrustFiles?) throws(Complaint) -> String? {
        guard let current else { return nil }
        let aside = "\(paths.state)/\(current.bundle.trustDomain).replaced-\(KeyFiles.now().seconds)"
        try KeyFiles.makeFolder(aside)
        let folders = [
            // The trust folder goes first: without it, nothing here is of any domain.
            (paths.trustFolder, "trust"), (paths.issuerFolder, "issuer"), (paths.policyFolder, "policy"),
        ]
        for (folder, name) in folders where FileStatus(folder) != nil {
            guard rename(folder, "\(aside)/\(name)") == 0 else {
                throw Complaint("\(folder) can't be moved to \(aside): \(errorText(errno))", fix: "move it")
            }
        }
        return aside
    }

    /// The trust folder comes last and by rename: before it is there, nothing has changed.
    ///
    /// - Parameter secret: the issuer's.
    static func write(
        _ given: TrustGrant, _ secret: SecretBytes, _ paths: MeshPaths
    ) throws(Complaint) {
        try KeyFiles.makeFolder(paths.state)
        try KeyFiles.makeFolder(paths.issuerFolder)
        try KeyFiles.replace(paths.issuerKeyFile, secret.withUnsafeBytes { Array($0) })
        try KeyFiles.replace(paths.issuerCertificateFile, given.issuer.encoded)
        if FileStatus(paths.trustFolder) != nil {
            try KeyFiles.replace(paths.trustBundleFile, given.bundle.encoded)
        } else {
            let fresh = paths.trustFolder + ".new"
            try KeyFiles.makeFolder(fresh)
            try KeyFiles.replace(fresh + "/bundle", given.bundle.encoded)
            try KeyFiles.replace(fresh + "/discovery.key", given.discoveryKey.bytes)
            guard Durable.rename(fresh, to: paths.trustFolder) else {
                throw Complaint(
                    "\(paths.trustFolder) can't be put in place: \(errorText(errno))",
                    fix: "check the directory"
                )
            }
        }
        unlink(paths.requestedKeyFile)
        // The node for all users has started again meanwhile. Its next start lets them read the new bundle.
        if paths.domain != paths.state { endNode(paths) }
    }
}
