// The policy head that goes with each certificate, and whom the policy revokes.
//
// Theory of operation
//
//   The node keeps the signed policy in policy/current, and others that stand beside it. The issuer reads them
//   whenever they have changed, and believes them by their signatures alone, as a sidecar does: what any of them
//   revokes is revoked. The highest head that it has ever seen lies in
//   issuer/policy.head, written before the first certificate that carries it: if the policy's file is
//   lost, or an older one is put in its place, certificates go on naming the newer head. New sidecars then
//   let nothing pass until they find that policy at a peer or a node, which is what a rollback deserves.

import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct IssuedPolicyHead {
    private let paths: MeshPaths
    private var saved: SavedPolicyHead?
    private var hasRead = false
    private var stamp: [DomainFiles.Stamp] = []
    private var revocations: [PolicyRevocation.Subject: PolicyRevocation] = [:]

    init(paths: MeshPaths) { self.paths = paths }

    /// The head for a certificate that is made now. A file that can't be read or verified is logged, and left out.
    mutating func current(of domain: IssuerDomain) throws(FileError) -> PolicyHead {
        let id = domain.bundle.id
        if !hasRead { try readSaved() }
        if saved?.domain != id {
            saved = nil
            stamp = []
        }
        let found = paths.policyFiles.map { DomainFiles.stamp($0) }
        if stamp != found {
            stamp = found
            try adopt(paths.policyFiles.compactMap { readPolicy($0, domain) }, of: id)
        }
        return saved?.head ?? .initial(of: id)
    }

    /// Why nobody gets a certificate under this name or for this instance any more; nil where that isn't so.
    func refusal(of request: IssuerRequest) -> String? {
        var subjects: [PolicyRevocation.Subject] = [.instance(request.instance)]
        if case .workload(let workload) = request.subject { subjects.append(.identity(workload)) }
        guard let revocation = subjects.lazy.compactMap({ revocations[$0] }).first else { return nil }
        let epoch = saved?.head.epoch ?? 0
        let reason = revocation.reason.isEmpty ? "" : " (\(revocation.reason))"
        return "\(revocation.subject) is revoked by the policy of epoch \(epoch)\(reason):"
            + " see `mesh policy show`"
    }

    /// Whether the key is revoked, of an issuer, an operator or a policy.
    func revokes(_ keyID: [UInt8]) -> Bool { revocations[.issuer(keyID: keyID)] != nil }

    private mutating func readSaved() throws(FileError) {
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

    private func readPolicy(_ path: String, _ domain: IssuerDomain) -> SignedPolicy? {
        do {
            guard let bytes = try FileBytes.readPrivate(path, limit: Limits.policyBytesMaximum) else {
                return nil
            }
            let policy = try SignedPolicy(canonical: bytes)
            try domain.bundle.verify(policy)
            return policy
        } catch {
            NodeProgram.say("ignoring \(path): \(error)")
            return nil
        }
    }

    private mutating func adopt(_ policies: [SignedPolicy], of domain: TrustDomainID) throws(FileError) {
        guard let policy = policies.first else { return }
        let known = saved?.head
        guard policy.head.epoch >= known?.epoch ?? 0 else {
            NodeProgram.say(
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
        for document in policies.standing.map(\.document) where document.mode == .enforce {
            for revocation in document.revocations { revocations[revocation.subject] = revocation }
        }
    }
}
