// Reads and verifies the signed policies that this host's node has stored.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum StoredPolicyReader {
    /// Returns the current policy after verifying its signature, or nil if the domain has none yet.
    package static func currentPolicy(_ paths: MeshPaths) throws(CommandError) -> SignedPolicy? {
        try allPolicies(paths).validPolicies.first
    }

    /// Returns the stored policies, including concurrent ones that were signed on hosts that hadn't heard of each other.
    package static func allPolicies(_ paths: MeshPaths) throws(CommandError) -> [SignedPolicy] {
        guard let files = try StoredTrustState(paths) else { return [] }
        var policies: [SignedPolicy] = []
        for path in paths.policyFiles where FileStatus(path) != nil {
            let bytes = try FileContent.read(path, atMost: Limits.policyBytesMaximum + 1)
            do throws(PolicyError) {
                let policy = try SignedPolicy(canonical: bytes)
                // Skip a policy signed by a removed manager. The trust bundle may record the removal before a newer policy arrives.
                if files.bundle.isVoidedByRootRemoval(policy.certificate) { continue }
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

    /// Returns the name of the pool that this host belongs to, or nil if its domain has no name.
    package static func poolName(_ paths: MeshPaths) throws(CommandError) -> PoolName? {
        try allPolicies(paths).poolName
    }

    /// Returns the pool's name for resolving a name that the user has written. If the policy can't be read, the result is nil, so
    /// that no name counts as local by mistake.
    package static func poolNameIfReadable(_ paths: MeshPaths) -> PoolName? { try? poolName(paths) }

    /// Returns the valid stored policies, merged and compiled for authorization decisions.
    package static func compiledPolicy(_ paths: MeshPaths) throws(CommandError) -> CompiledPolicy? {
        let policies = try allPolicies(paths)
        guard let first = policies.first, let document = PolicyDocument.mergeConcurrentPolicies(policies)
        else { return nil }
        return CompiledPolicy(document, head: first.head)
    }

    /// Returns the IDs of the revoked keys of hosts' certificate authorities, policy signers and operators. A policy in audit
    /// mode revokes nothing. An unreadable policy file is skipped, so its revocations are missing from the result. Anything
    /// signed on this host is also checked against its receiver's own policy.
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
