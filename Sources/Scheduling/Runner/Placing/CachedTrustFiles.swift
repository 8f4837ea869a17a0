// Loads the trusted root certificates and the revocations, against which signed deployments are verified. Both must have been
// verified before they were written to disk, normally by this host's node process.

import CLinuxShims
import Glibc
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct CachedTrustFiles {
    private let paths: MeshPaths
    private var stamp: [FileModificationStamp] = []
    private var trust: DeploymentOrderVerifier?
    /// The policies as of the last load if the domain is a pool, and otherwise none.
    private(set) var poolPolicies: [SignedPolicy] = []

    init(_ paths: MeshPaths) { self.paths = paths }

    /// Returns the current trust bundle and revocations, rereading the files if they have changed.
    mutating func loadCurrentVerifier() throws(RunnerFailure) -> DeploymentOrderVerifier {
        let paths = paths.withCurrentDomain
        let found = ([paths.trustBundleFile] + paths.policyFiles).map(FileModificationStamp.init)
        if found == stamp, let trust { return trust }
        guard
            let file = FileBytes.read(
                paths.trustBundleFile, limit: Limits.trustBundleBytesMaximum + 1, followsLink: false),
            let bundle = try? TrustBundle(canonical: file)
        else {
            throw RunnerFailure("cannot read \(paths.trustBundleFile)", fix: "restore it from a backup")
        }
        let policies = paths.policyFiles.compactMap { path in
            FileBytes.read(path, limit: Limits.policyBytesMaximum, followsLink: false).flatMap {
                try? SignedPolicy(canonical: $0)
            }
        }
        let next = DeploymentOrderVerifier(bundle: bundle, revoked: policies.revokedKeyIDs)
        poolPolicies = policies.poolName == nil ? [] : policies
        stamp = found
        trust = next
        return next
    }
}

extension MeshPaths {
    /// A copy of these paths in which the directory of the trust files (`domain`) is looked up again. The directory can change
    /// while the runner is running, because a system-wide node may be installed or removed.
    var withCurrentDomain: MeshPaths {
        var paths = self
        if DirectoryOwnership.isNonRootOwnedDirectory(MeshPaths.systemNodeDirectory, sameAs: nodeDirectory) {
            paths.domain = MeshPaths.systemDomain
        }
        return paths
    }
}
