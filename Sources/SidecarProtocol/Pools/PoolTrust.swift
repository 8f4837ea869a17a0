// Decides which identities of a linked pool are genuine. Nodes and sidecars both run this code, so a sidecar needn't believe its node.
//
// Theory of operation
//
//   The local policy names the other pool's trust bundle by its hash. From that bundle on, the pool's signed statements tell which
//   managers it has, and its signed policy tells which identities it has revoked or locked. Nothing else in that policy is used,
//   and nothing here ever applies to an identity of another domain.
//
//   If this host may have missed a revocation, it trusts no workload of that pool (`Obstacle`).

import Identity
import Primitives

/// A pool's changes of managers since one trust bundle, in the order of their acceptance. A `ManagerRoster` forgets removed managers,
/// so a linked pool that was out of contact needs this whole sequence to reach the present roots.
package struct ManagerStatementLog: Sendable {
    /// The trust bundle that results from the statements.
    package private(set) var bundle: TrustBundle
    package private(set) var statements: [ManagerChangeStatement] = []

    package init(from bundle: TrustBundle) { self.bundle = bundle }

    /// Whether the log has more statements than its limit. It then accepts no more, and so may miss a removal.
    package var isFull: Bool { statements.count > Limits.poolStatementsMaximum }

    /// Appends a statement if it is new and valid. A takeover is valid only by a standby whose host isn't revoked.
    package mutating func append(_ statement: ManagerChangeStatement, revokedKeyIDs: Set<[UInt8]>) -> Bool {
        guard !isFull, !statements.contains(where: { $0.id == statement.id }),
            let next = try? bundle.applyingManagerStatements(
                [statement],
                acceptsTakeover: { takeover, roster in
                    roster.standbys.contains {
                        $0.subject == takeover.subject && !revokedKeyIDs.contains($0.hostKeyID)
                    }
                }), next.sequence != bundle.sequence
        else { return false }
        bundle = next
        statements.append(statement)
        return true
    }

    func documents(as kind: PoolDocument.Kind) -> [OfferedPoolDocument] {
        statements.map { OfferedPoolDocument(kind, $0.encoded, identity: $0.id) }
    }
}

/// The reason why a document or an identity of another pool is refused.
package struct PoolRefusal: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String

    package init(_ reason: String) { description = reason }

    /// Runs `body`, and turns its error into a refusal.
    static func wrapping<Value>(_ body: () throws -> Value) throws(PoolRefusal) -> Value {
        do { return try body() } catch { throw PoolRefusal("\(error)") }
    }
}

package struct PoolTrust: Sendable {
    /// A reason to trust no workload of the pool.
    package enum Obstacle: Hashable, Sendable {
        case noPolicy
        case oversizedPolicy
        case tooManyStatements
    }

    package let link: PoolLink
    private let first: OfferedPoolDocument
    package private(set) var log: ManagerStatementLog
    private var store: PolicyStore
    /// The epoch that was held when the pool offered a policy that is too large. A later policy of an acceptable size ends the obstacle.
    private var oversizedAfter: UInt64?
    /// The held policies, reduced to their revocations and locks.
    private var compiled: [CompiledPolicy] = []
    /// The highest epoch of a valid policy. The value is stored, because finding the valid policies reads all their revocations.
    private var epoch: UInt64 = 0

    /// Throws unless `bytes` are the trust bundle that the link names.
    package init(_ link: PoolLink, bundle bytes: [UInt8]) throws(PoolRefusal) {
        guard SHA256.hash(bytes) == link.bundleHash, let bundle = try? TrustBundle(canonical: bytes),
            bundle.id == link.domain,
            bundle.trustDomain == link.trustDomain
        else { throw PoolRefusal("the trust bundle doesn't match the link") }
        self.link = link
        first = OfferedPoolDocument(.bundle, bytes, identity: link.bundleHash)
        log = ManagerStatementLog(from: bundle)
        store = PolicyStore(domain: link.domain)
    }

    package var policies: [SignedPolicy] { store.policies }

    package var obstacle: Obstacle? {
        if log.isFull { return .tooManyStatements }
        if oversizedAfter == epoch { return .oversizedPolicy }
        return epoch < max(link.policyEpoch, 1) ? .noPolicy : nil
    }

    /// Whether the pool's policy no longer has this link.
    package var hasEndedLink: Bool {
        obstacle == nil && !PoolLinks(of: policies).usable.contains { $0.id == link.id }
    }

    // MARK: Documents

    /// The documents for a sidecar, in the order in which they can be verified.
    package var documents: [OfferedPoolDocument] { [first] + laterDocuments }

    var laterDocuments: [OfferedPoolDocument] {
        let notice: [UInt8]? = oversizedAfter == epoch ? oversizedPolicyNotice.bytes : nil
        return log.documents(as: .statement) + policies.map(OfferedPoolDocument.init)
            + (notice.map { [OfferedPoolDocument(.oversizedPolicy, $0, identity: SHA256.hash($0))] } ?? [])
    }

    /// The document that records that the pool has just offered a policy that is too large.
    package var oversizedPolicyNotice: PoolDocument {
        PoolDocument(.oversizedPolicy, CBOR.unsigned(epoch).encoded())
    }

    /// Verifies and applies a statement, a policy or a notice. Returns whether anything has changed.
    package mutating func accept(_ document: PoolDocument) throws(PoolRefusal) -> Bool {
        guard document.bytes.count <= document.kind.bytesMaximum else {
            throw PoolRefusal("the document is too large")
        }
        switch document.kind {
        case .statement:
            let statement = try PoolRefusal.wrapping { try ManagerChangeStatement(canonical: document.bytes) }
            let hosts: [[UInt8]] = log.bundle.roster.standbys.map(\.hostKeyID)
            return log.append(statement, revokedKeyIDs: Set(hosts.filter(isRevoked(keyID:))))
        case .policy:
            let policy = try PoolRefusal.wrapping { try SignedPolicy(canonical: document.bytes) }
            let bundle: TrustBundle = log.bundle
            guard try PoolRefusal.wrapping({ try store.verifyAndStore(policy, bundle: bundle) }) != .known
            else { return false }
            compiled = policies.validPolicies.map(Self.revocationsAndLocks)
            epoch = compiled.first?.head.epoch ?? 0
            return true
        case .oversizedPolicy:
            guard document == oversizedPolicyNotice, oversizedAfter != epoch else { return false }
            oversizedAfter = epoch
            return true
        case .anchor, .bundle, .host, .ownStatement, .instance, .tombstone: return false
        }
    }

    /// Revocations apply even if the other pool only audits its policy, because a stolen key endangers this pool too.
    private static func revocationsAndLocks(of policy: SignedPolicy) -> CompiledPolicy {
        let whole: PolicyDocument = policy.document.resolvingOwnPool
        var reduced = PolicyDocument(
            trustDomain: whole.trustDomain, epoch: whole.epoch, issuedAt: whole.issuedAt, mode: .enforce,
            unmatched: .configs)
        reduced.revocations = whole.revocations
        reduced.locks = whole.mode == .enforce ? whole.locks.filter { $0.pattern.pool == nil } : []
        return CompiledPolicy(reduced, head: policy.head)
    }

    // MARK: Identities

    /// Returns the revocations and locks that apply to the pool's workloads, or nil if none of its workloads is trusted.
    package func restrictions(at now: Now) -> ActivePolicySet? {
        guard obstacle == nil, let first = compiled.first else { return nil }
        var set = ActivePolicySet(first, at: now)
        set.replacePolicies(with: compiled)
        return set
    }

    /// Verifies a chain, and checks that the pool hasn't revoked it.
    package func verify(_ chain: CertificateChain, at now: WallTime) throws(PoolRefusal) -> VerifiedIdentity {
        let verified: VerifiedIdentity = try PoolRefusal.wrapping {
            try log.bundle.verify(chain, inPool: link.pool, at: now)
        }
        guard !isRevoked(chain) else {
            throw PoolRefusal("\(link.pool) has revoked the certificate of \(verified.identity)")
        }
        return verified
    }

    package func isRevoked(_ chain: CertificateChain) -> Bool {
        let subject: PolicySubject? = PolicySubject(chain.leaf, issuer: chain.issuer)
        return chain.issuer.revocableKeyIDs.contains(where: isRevoked(keyID:))
            || compiled.contains { policy in
                subject.map(policy.isRevoked) == true
            }
    }

    func isRevoked(keyID: [UInt8]) -> Bool {
        compiled.contains { $0.isRevoked(keyID: keyID) }
    }

    /// Verifies the announcement of an instance that is offered to other pools.
    package func verifyInstance(_ sent: CertifiedMessage, at now: WallTime) throws(PoolRefusal)
        -> (announcement: Announcement, identity: VerifiedIdentity, name: WorkloadName)
    {
        let verified: VerifiedIdentity = try verify(PoolRefusal.wrapping { try sent.parseChain() }, at: now)
        let announcement = try PoolRefusal.wrapping { try Announcement(canonical: sent.message) }
        // The topic's ID can't be checked without the pool's discovery key. The certificate must grant the service's topic instead.
        guard let name = verified.identity.workload,
            verified.certificate.topics.contains(TopicName.serviceTopic(for: name)),
            announcement.isOfferedToPools
        else { throw PoolRefusal("\(verified.identity) isn't a service that is offered to other pools") }
        try PoolRefusal.wrapping {
            try announcement.verifySignature(certificate: verified.certificate, at: now)
        }
        return (announcement, verified, name)
    }

    package func verifyTombstone(_ sent: CertifiedMessage, at now: WallTime) throws(PoolRefusal)
        -> (tombstone: Tombstone, name: WorkloadName)
    {
        let verified: VerifiedIdentity = try verify(PoolRefusal.wrapping { try sent.parseChain() }, at: now)
        let tombstone = try PoolRefusal.wrapping { try Tombstone(canonical: sent.message) }
        try PoolRefusal.wrapping { try tombstone.verify(certificate: verified.certificate) }
        guard let name = verified.identity.workload else {
            throw PoolRefusal("\(verified.identity) isn't a workload")
        }
        return (tombstone, name)
    }
}
