// The policies that this host's node holds, and the one that may follow them.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum HeldPolicy {
    /// Nil where the domain has none yet. Its signature is checked, as every reader does.
    package static func read(_ paths: MeshPaths) throws(CommandError) -> SignedPolicy? {
        try all(paths).standing.first
    }

    /// Includes concurrent policies, which were signed on hosts that hadn't heard of each other.
    package static func all(_ paths: MeshPaths) throws(CommandError) -> [SignedPolicy] {
        guard let files = try TrustFiles(paths) else { return [] }
        var policies: [SignedPolicy] = []
        for path in paths.policyFiles where FileStatus(path) != nil {
            let bytes = try FileContent.read(path, atMost: Limits.policyBytesMaximum + 1)
            do throws(PolicyError) {
                let policy = try SignedPolicy(canonical: bytes)
                // A removed manager has signed it, and the policy that removes that manager is on its way.
                if files.bundle.isCutOff(policy.certificate) { continue }
                try files.bundle.verify(policy)
                if !policies.contains(where: { $0.head == policy.head }) { policies.append(policy) }
            } catch {
                throw CommandError(
                    "cannot verify \(path): \(error)",
                    fix:
                        "stop the node and remove the file; then wait for a peer to resend the "
                        + "policy, or sign it again"
                )
            }
        }
        return policies
    }

    /// All held policies, merged and compiled for decisions.
    package static func compiled(_ paths: MeshPaths) throws(CommandError) -> CompiledPolicy? {
        let policies = try all(paths)
        guard let first = policies.first, let document = PolicyDocument.joined(policies) else { return nil }
        return CompiledPolicy(document, head: first.head)
    }

    /// The revoked keys of issuers, operators and policies. An unreadable policy revokes nothing: receivers of anything signed
    /// here check it against their own.
    package static func revokedKeyIDs(_ paths: MeshPaths) -> Set<[UInt8]> {
        paths.policyFiles.compactMap { path -> SignedPolicy? in
            guard FileStatus(path) != nil,
                let bytes = try? FileContent.read(path, atMost: Limits.policyBytesMaximum + 1)
            else { return nil }
            return try? SignedPolicy(canonical: bytes)
        }.revokedKeyIDs
    }
}

extension WallTime {
    package static let distantFuture = WallTime(milliseconds: .max)
}
