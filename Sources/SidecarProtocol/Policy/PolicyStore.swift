// The policies that a sidecar or node holds, and the rules for replacing them.
//
// Theory of operation
//
//   A policy of a higher epoch replaces those whose locks, revocations and rules it incorporates (`ConcurrentPolicyMergeLedger`). A
//   policy that was signed without knowledge of them is held alongside them. The strictest verdict of all then
//   applies, until the next signed policy merges them.
//
//   Among policies from releases without ledgers, only a higher epoch replaces a lower one. Two of the same epoch
//   conflict: both are kept, and only a policy that lists both in `settles` is accepted afterwards.
//
//   Stored policies take precedence: a policy signed with a key that they revoke is rejected. A new policy that revokes
//   the key of a stored one invalidates it. An invalidated policy of a higher epoch is retained without effect, because
//   certificates refer to its head. The policies of other keys that it had replaced are restored, so that removing a
//   manager doesn't discard other managers' revocations.

import Identity
import Primitives

package struct PolicyStore: Sendable {
    package enum PolicyAcceptResult: Hashable, Sendable {
        /// The new policy is now the stored policy with the highest version number (epoch). Other policies may remain in force too.
        case adopted
        /// The new policy was stored but didn't become the current one. Normally both policies are in force.
        case conflict
        /// Nothing was stored, because the store already has the received policy, or has a policy that supersedes it.
        case known
    }

    package let domain: TrustDomainID
    /// The stored policies, by descending epoch. Policies of the same epoch are in order of arrival.
    package private(set) var policies: [SignedPolicy] = []
    /// The version number and hash of each recent policy that, when it arrived, was already superseded by a stored policy.
    private var outdated: [PolicyEpochAndHash] = []
    /// Former policies whose replacement was signed with a different key. The list has at most one policy for each signing key,
    /// with the newest last.
    package private(set) var replaced: [SignedPolicy] = []
    private let keepsReplaced: Bool
    /// The number of times that a new policy has invalidated a stored policy by revoking the stored policy's signing key.
    private(set) var endings = 0

    /// Creates an empty store.
    ///
    /// - Parameter keepsReplaced: whether to retain replaced policies so that they can be restored. Nodes do; sidecars fetch such
    ///   policies from their node again.
    package init(domain: TrustDomainID, keepsReplaced: Bool = false) {
        self.domain = domain
        self.keepsReplaced = keepsReplaced
    }

    package var current: SignedPolicy? { policies.first }

    /// The policy with the highest version number (epoch), among the stored policies whose signing key isn't revoked.
    package var highestValidPolicy: SignedPolicy? { policies.validPolicies.first }

    /// All stored policies except the current one. These remain stored because the current policy hasn't replaced them.
    package var concurrentPolicies: ArraySlice<SignedPolicy> { policies.dropFirst() }

    package var firstConcurrentPolicy: SignedPolicy? { concurrentPolicies.first }

    /// The version number (epoch) and hash of the current policy. Without a policy, this is a placeholder with version 0.
    package var head: PolicyEpochAndHash { current?.head ?? .initial(of: domain) }

    /// The version number and hash of each stored policy, or just `head` if none is stored. There are several if policies were
    /// signed concurrently.
    package var heads: [PolicyEpochAndHash] { policies.isEmpty ? [head] : policies.map(\.head) }

    package var hasConflict: Bool { firstConcurrentPolicy != nil }

    package func policy(of head: PolicyEpochAndHash) -> SignedPolicy? { policies.first { $0.head == head } }

    /// Returns whether to fetch the policy with the version number and hash in `head`. A policy is worth fetching if it could
    /// replace the stored policies or be stored alongside them.
    package func needsPolicy(_ head: PolicyEpochAndHash) -> Bool {
        if head.epoch == 0 || heads.contains(head) { return false }
        if head.epoch > self.head.epoch { return true }
        guard policies.contains(where: \.document.hasLedger) else {
            return head.epoch == self.head.epoch && firstConcurrentPolicy == nil
        }
        return policies.count < Limits.policySettlesMaximum && !outdated.contains(head)
            && !policies.validPolicies.contains { $0.document.settles.contains(head) }
    }

    /// Verifies a policy against `bundle` and stores it, unless it is already known or superseded.
    package mutating func verifyAndStore(
        _ policy: SignedPolicy, bundle: TrustBundle
    ) throws(PolicyError) -> PolicyAcceptResult {
        guard self.policy(of: policy.head) == nil else { return .known }
        try bundle.verify(policy)
        let epoch = policy.document.epoch
        let isJoined = policy.document.hasLedger || policies.contains(where: \.document.hasLedger)
        guard isJoined || epoch >= head.epoch else { throw .olderEpoch(epoch, held: head.epoch) }
        for held in policies.validPolicies {
            if let keyID = held.keyIDRevokingSigner(of: policy) { throw .revokedKey(keyID: keyID) }
        }
        guard isJoined else { return try acceptLegacyPolicy(policy) }
        guard !isSuperseded(policy) else {
            if outdated.count >= Limits.policyRefusedMaximum { outdated.removeFirst() }
            outdated.append(policy.head)
            return .known
        }
        let endsOthers = policies.validPolicies.contains { policy.keyIDRevokingSigner(of: $0) != nil }
        try insert(policy)
        if endsOthers { reinstatePoliciesAfterRevocation() }
        return head == policy.head ? .adopted : .conflict
    }

    /// Restores an entry of `replaced` that an earlier node process saved.
    package mutating func restoreReplacedPolicy(_ policy: SignedPolicy, bundle: TrustBundle) {
        if (try? bundle.verify(policy)) != nil { retainReplacedPolicy(policy) }
    }

    private func isSuperseded(_ policy: SignedPolicy) -> Bool {
        policies.validPolicies.contains {
            $0.document.epoch > policy.document.epoch && $0.includesAllChanges(of: policy)
        }
    }

    private mutating func insert(_ policy: SignedPolicy) throws(PolicyError) {
        let epoch = policy.document.epoch
        let leaving = policies.filter { $0.document.epoch < epoch && doesPolicy(policy, replace: $0) }
        guard policies.count - leaving.count < Limits.policySettlesMaximum else {
            throw .frozen(epoch: head.epoch)
        }
        policies.removeAll { held in leaving.contains { $0.head == held.head } }
        policies.insert(policy, at: policies.firstIndex { $0.document.epoch < epoch } ?? policies.count)
        for held in leaving where policy.keyIDRevokingSigner(of: held) == nil { retainReplacedPolicy(held) }
        // Discard all replaced policies if the new policy has no ledger (its count of changes to locks and revocations). Releases
        // without ledgers remove locks and revocations without a trace.
        replaced.removeAll { !policy.document.hasLedger || $0.hasSameSigningKey(as: policy) }
    }

    private mutating func retainReplacedPolicy(_ policy: SignedPolicy) {
        guard keepsReplaced else { return }
        let others = replaced.filter { !$0.hasSameSigningKey(as: policy) }
        replaced = (others + [policy]).suffix(Limits.policySettlesMaximum)
    }

    private mutating func reinstatePoliciesAfterRevocation() {
        outdated = []
        endings = endings + 1
        for policy in replaced.reversed() where self.policy(of: policy.head) == nil && !isSuperseded(policy) {
            guard policies.validPolicies.allSatisfy({ $0.keyIDRevokingSigner(of: policy) == nil }) else {
                continue
            }
            try? insert(policy)
        }
    }

    private mutating func acceptLegacyPolicy(_ policy: SignedPolicy) throws(PolicyError) -> PolicyAcceptResult
    {
        let epoch = policy.document.epoch
        if hasConflict {
            guard epoch > head.epoch, heads.allSatisfy(policy.document.settles.contains) else {
                throw .frozen(epoch: head.epoch)
            }
        } else if let current, epoch == head.epoch {
            policies = [current, policy]
            return .conflict
        }
        policies = [policy]
        return .adopted
    }

    /// Returns whether `next`, which has a higher epoch, replaces the stored policy `earlier`.
    private func doesPolicy(_ next: SignedPolicy, replace earlier: SignedPolicy) -> Bool {
        if next.includesAllChanges(of: earlier) { return true }
        // A policy from a release that doesn't track changes in a ledger replaces the stored policy with the highest version
        // number, provided that no other stored policy has that number.
        return !next.document.hasLedger
            && policies.count { $0.document.epoch >= earlier.document.epoch } == 1
    }
}

extension SignedPolicy {
    /// Returns whether this policy can replace `earlier` without losing anything. `earlier` must have a lower version number.
    fileprivate func includesAllChanges(of earlier: SignedPolicy) -> Bool {
        if keyIDRevokingSigner(of: earlier) != nil { return true }
        if document.hasLedger { return document.canReplaceWithoutLosingChanges(of: earlier) }
        return document.settles.contains(earlier.head) || hasSameSigningKey(as: earlier)
    }

    fileprivate func hasSameSigningKey(as other: SignedPolicy) -> Bool {
        certificate.signingKey == other.certificate.signingKey
    }

    /// If this policy revokes the key that signed `other`, returns the key ID named in that revocation. Otherwise returns nil.
    fileprivate func keyIDRevokingSigner(of other: SignedPolicy) -> [UInt8]? {
        let ids = other.certificate.revocableKeyIDs
        return ids.first { keyID in document.revocations.contains { $0.subject == .issuer(keyID: keyID) } }
    }
}

extension [SignedPolicy] {
    /// The valid policies: those whose signing key isn't revoked by another valid policy.
    package var validPolicies: [SignedPolicy] {
        count < 2 ? self : filter { !isSignerRevoked(of: $0, ignoring: [$0.head]) }
    }

    /// The domain's name as a pool, according to the valid policies; nil if the domain has none.
    package var poolName: PoolName? { validPolicies.compactMap(\.document.poolName).min() }

    /// The ids of the issuers, policy keys, operators' keys and guest tokens that valid, enforced policies revoke.
    package var revokedKeyIDs: Set<[UInt8]> {
        validPolicies.reduce(into: []) { $0.formUnion($1.document.revokedKeyIDs) }
    }

    private func isSignerRevoked(of policy: SignedPolicy, ignoring asked: [PolicyEpochAndHash]) -> Bool {
        contains { other in
            !asked.contains(other.head) && other.keyIDRevokingSigner(of: policy) != nil
                && !isSignerRevoked(of: other, ignoring: asked + [other.head])
        }
    }
}
