// The trust bundle and the revocations that orders are judged by, as this host's node keeps them. It has verified both.

import CLinuxShims
import Glibc
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct TrustOnDisk {
    private let paths: MeshPaths
    private var stamp: [ChangeStamp] = []
    private var trust: OrderTrust?

    init(_ paths: MeshPaths) { self.paths = paths }

    /// The files are read again once they have changed.
    mutating func current() throws(RunnerFailure) -> OrderTrust {
        let paths = paths.withDomain
        let found = ([paths.trustBundleFile] + paths.policyFiles).map(ChangeStamp.init)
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
        let next = OrderTrust(bundle: bundle, revoked: policies.revokedKeyIDs)
        stamp = found
        trust = next
        return next
    }
}

extension MeshPaths {
    /// These paths with the domain's current directory: a node for all users may come and go while a runner lives.
    var withDomain: MeshPaths {
        var paths = self
        if SharedDirectory.isReached(MeshPaths.systemNodeDirectory, by: nodeDirectory) {
            paths.domain = MeshPaths.systemDomain
        }
        return paths
    }
}
