import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

/// The next version of the policy, not yet signed. Once signed, it replaces the policies that this host has stored.
struct PolicyDraft {
    let key: PolicyKey
    let held: [SignedPolicy]
    var document: PolicyDocument
    /// The policy document as it was before this command edited it, or nil if the draft comes from a file.
    private var former: PolicyDocument?
    /// The names of the rules that were dropped because they have expired.
    private(set) var dropped: [String] = []

    /// Starts the draft by merging the valid policies that this host has stored. If there are none, starts with an empty policy,
    /// under which each workload's config decides which connections are allowed.
    init(following paths: MeshPaths) throws(CommandError) {
        key = try PolicyKey.loadInstalled(paths)
        held = try StoredPolicyReader.allPolicies(paths)
        document =
            PolicyDocument.mergeConcurrentPolicies(held)
            ?? PolicyDocument(
                trustDomain: key.bundle.id, epoch: 0, issuedAt: KeyFiles.nowInWholeSeconds(), mode: .enforce,
                unmatched: .configs)
        updateIssueTime()
        removeExpiredEntries()
        former = document
    }

    /// Starts from a policy file, which replaces everything in the current policy except the pool's name and links.
    init(_ file: CompiledPolicyFile, following paths: MeshPaths) throws(CommandError) {
        key = try PolicyKey.loadInstalled(paths)
        held = try StoredPolicyReader.allPolicies(paths)
        let epoch = held.first?.head.epoch ?? 0
        document = file.document(of: key.bundle.id, epoch: epoch, at: KeyFiles.nowInWholeSeconds())
        document.poolName = held.poolName
        document.links = PolicyDocument.mergeConcurrentPolicies(held)?.links ?? []
        updateIssueTime()
    }

    private mutating func updateIssueTime() {
        document.issuedAt = held.reduce(KeyFiles.nowInWholeSeconds()) { max($0, $1.document.issuedAt) }
    }

    /// Removes expired rules and expired locks (temporary blocks of an identity). Expired entries no longer affect any
    /// connection, and a new policy that contained them would be rejected.
    private mutating func removeExpiredEntries() {
        let now = document.issuedAt
        document.locks.removeAll { $0.until <= now }
        func isOver(_ rule: PolicyRule) -> Bool { (rule.window.notAfter ?? .distantFuture) <= now }
        dropped = document.allRules.filter(isOver).map(\.name)
        document.allRules.removeAll(where: isOver)
    }

    func signed() throws(CommandError) -> SignedPolicy {
        var document = document
        let isSame = former.map { document.hasSameRules(as: $0) } ?? false
        document.setEpochAndLedger(toSucceed: held, rulesChangedAt: isSame ? nil : WallTime.current())
        let policy: SignedPolicy
        do throws(PolicyError) {
            policy = try document.signed(by: key.key, certificate: key.certificate)
        } catch {
            throw CommandError(
                "cannot sign the policy: \(error)", fix: "correct the policy; nothing has changed")
        }
        // Only a file is limited, because a revocation or a lock must never be refused.
        if former == nil, !document.links.isEmpty { try Self.requireSizeForLinks(policy) }
        return policy
    }

    /// Throws if a policy leaves too little room for revocations below the size that linked pools accept.
    static func requireSizeForLinks(_ policy: SignedPolicy) throws(CommandError) {
        guard policy.encoded.count > Limits.linkedPolicyBytesMaximum else { return }
        throw CommandError(
            "the policy has \((policy.encoded.count + 1_023) >> 10) KiB, and a pool with links may have "
                + "\(Limits.linkedPolicyBytesMaximum >> 10) KiB; nothing has changed",
            fix: "use fewer rules, for example with patterns")
    }

    /// Notes for the operator about expired rules and merged policies.
    var notes: [String] {
        let over =
            dropped.isEmpty ? [] : ["expired and removed: \(dropped.joined(separator: ", "))"]
        return over + mergeNotes
    }

    /// Notes for the user if the draft replaces several policies that were signed independently of each other. The rules of at
    /// most one of those policies stay in force.
    private var mergeNotes: [String] {
        let held = held.validPolicies
        guard held.count > 1 else { return [] }
        let joined = ["it replaces \(held.count) independently signed policies"]
        guard let former = former ?? PolicyDocument.mergeConcurrentPolicies(held) else { return joined }
        let lost = held.filter { !$0.document.hasSameRules(as: former) }
        return joined
            + lost.map { policy in
                let names = policy.document.allRules.map(\.name)
                return
                    "the rules of epoch \(policy.head.epoch), signed with key "
                    + "\(policy.certificate.signingKey.keyID.hex), no longer apply: "
                    + "\(names.isEmpty ? "none" : names.joined(separator: ", "))"
            }
    }
}
