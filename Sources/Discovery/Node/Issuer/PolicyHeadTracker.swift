// Tracks the policy head (epoch and hash) that the issuer sends with each certificate, and the policy's revocations.
//
// Theory of operation
//
//   The node stores the signed policy in policy/current, with any concurrent policies beside it. The issuer rereads these files
//   whenever they change. Like a sidecar, the issuer trusts a policy only for its signature. A revocation in any of these
//   policies applies, if that policy is valid and enforced.
//
//   The highest head ever seen is saved in issuer/policy.head before any certificate carries that head. So if the policy file is
//   lost or rolled back, certificates still name the newer head. New sidecars then block traffic within the mesh until they
//   obtain the newer policy from a peer or a node.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PolicyHeadTracker {
    private let paths: MeshPaths
    private var saved: SavedPolicyHead?
    private var hasRead = false
    private var stamp: [TrustDomainStorage.FileVersion] = []
    private var revocations: [PolicyRevocation.Subject: PolicyRevocation] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// Returns the policy version (counter and hash) to send with a certificate that is issued now. A policy file that can't be
    /// read or verified is logged and ignored.
    mutating func currentPolicyHead(of domain: IssuerKeyMaterial) throws(FileError) -> PolicyEpochAndHash {
        let id = domain.bundle.id
        if !hasRead { try loadSavedPolicyHead() }
        if saved?.domain != id {
            saved = nil
            stamp = []
        }
        let found = paths.policyFiles.map { TrustDomainStorage.fileVersion($0) }
        if stamp != found {
            stamp = found
            try applyPolicies(
                paths.policyFiles.compactMap { readVerifiedPolicy(at: $0, domain: domain) }, of: id)
        }
        return saved?.head ?? .initial(of: id)
    }

    /// Returns the reason for refusing a certificate if the policy revokes the request's workload or instance, and otherwise nil.
    func revocationRefusalReason(for request: IssuerRequest) -> String? {
        var subjects: [PolicyRevocation.Subject] = [.instance(request.instance)]
        if case .workload(let workload) = request.subject { subjects.append(.identity(workload)) }
        guard let revocation = subjects.lazy.compactMap({ revocations[$0] }).first else { return nil }
        let epoch = saved?.head.epoch ?? 0
        let reason = revocation.reason.isEmpty ? "" : " (\(revocation.reason))"
        return "\(revocation.subject) is revoked by the policy of epoch \(epoch)\(reason):"
            + " see `mesh policy show`"
    }

    /// Returns whether the policy revokes the issuer, operator key, policy key or guest token with this ID.
    func isKeyRevoked(_ keyID: [UInt8]) -> Bool { revocations[.issuer(keyID: keyID)] != nil }

    private mutating func loadSavedPolicyHead() throws(FileError) {
        let path = paths.issuerPolicyHeadFile
        if let bytes = try FileBytes.readPrivate(path, limit: Limits.savedPolicyHeadBytesMaximum) {
            do { saved = try SavedPolicyHead(canonical: bytes) } catch {
                throw FileError(
                    path, "the saved policy version is corrupt (\(error))",
                    fix: "restore it from a backup; without it, this host could accept an older policy")
            }
        }
        hasRead = true
    }

    private func readVerifiedPolicy(at path: String, domain: IssuerKeyMaterial) -> SignedPolicy? {
        do {
            guard let bytes = try FileBytes.readPrivate(path, limit: Limits.policyBytesMaximum) else {
                return nil
            }
            let policy = try SignedPolicy(canonical: bytes)
            try domain.bundle.verify(policy)
            return policy
        } catch {
            NodeProgram.writeLogLine("ignoring \(path): \(error)")
            return nil
        }
    }

    private mutating func applyPolicies(_ policies: [SignedPolicy], of domain: TrustDomainID)
        throws(FileError)
    {
        guard let policy = policies.first else { return }
        let known = saved?.head
        guard policy.head.epoch >= known?.epoch ?? 0 else {
            NodeProgram.writeLogLine(
                "ignoring \(paths.policyFile): its epoch \(policy.head.epoch) is older than the last known"
                    + " epoch \(known?.epoch ?? 0)")
            return
        }
        if policy.head.epoch > known?.epoch ?? 0 {
            let newest = SavedPolicyHead(domain: domain, head: policy.head)
            try FileBytes.replace(paths.issuerPolicyHeadFile, with: newest.encoded())
            saved = newest
        }
        revocations = [:]
        for document in policies.validPolicies.map(\.document) where document.mode == .enforce {
            for revocation in document.revocations { revocations[revocation.subject] = revocation }
        }
    }
}
