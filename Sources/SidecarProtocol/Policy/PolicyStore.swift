// The policies that a sidecar, a node or an issuer holds, and what may take their place.
//
// Theory of operation
//
//   A policy of a higher epoch takes the place of those whose locks, revocations and rules it knows (PolicyLedger). One
//   that was signed without them, on a host that hadn't heard of them, stands beside them: the strictest verdict of all
//   holds, and the next policy that anybody signs joins them.
//
//   Between policies of releases without ledgers a higher epoch replaces a lower one, and nothing else does. A second one
//   of the same epoch means that somebody signed two: both are kept, and from then on nothing is taken but a policy that
//   names both among the heads that it settles.
//
//   What is held decides first: a policy signed by a revoked key isn't taken, and one that revokes the key of another ends
//   that one. An ended policy of a higher epoch stays, since certificates name its head, and says nothing any more. Policies
//   of other keys that it had replaced come back, so that a removed manager takes nobody else's revocations with it.

import Identity
import Primitives

package struct PolicyStore: Sendable {
    package enum Change: Hashable, Sendable {
        /// The highest policy from now on; others may stand beside it.
        case adopted
        /// The policy is in force beside those already held.
        case conflict
        /// Held already, or nothing new.
        case known
    }

    package let domain: TrustDomainID
    /// The highest epoch first, and of one epoch the one that came first.
    package private(set) var policies: [SignedPolicy] = []
    /// Heads of policies that came, and that others cover.
    private var outdated: [PolicyHead] = []
    /// The last policy of each key that one of another key has replaced, the newest last.
    package private(set) var replaced: [SignedPolicy] = []
    private let keepsReplaced: Bool
    /// How often a policy has ended another one by revoking its key.
    private(set) var endings = 0

    /// - Parameter keepsReplaced: nodes do; sidecars get such policies from them again.
    package init(domain: TrustDomainID, keepsReplaced: Bool = false) {
        self.domain = domain
        self.keepsReplaced = keepsReplaced
    }

    package var current: SignedPolicy? { policies.first }

    /// The highest policy whose key isn't revoked.
    package var leading: SignedPolicy? { policies.standing.first }

    /// Concurrent policies that stand beside the current one.
    package var rivals: ArraySlice<SignedPolicy> { policies.dropFirst() }

    package var rival: SignedPolicy? { rivals.first }

    /// Epoch 0 before any policy.
    package var head: PolicyHead { current?.head ?? .initial(of: domain) }

    /// The heads of all held policies; several if they are concurrent.
    package var heads: [PolicyHead] { policies.isEmpty ? [head] : policies.map(\.head) }

    package var isFrozen: Bool { rival != nil }

    package func policy(of head: PolicyHead) -> SignedPolicy? { policies.first { $0.head == head } }

    /// Whether a policy with this head would be new. One that settles a conflict has a higher epoch.
    package func wants(_ head: PolicyHead) -> Bool {
        if head.epoch == 0 || heads.contains(head) { return false }
        if head.epoch > self.head.epoch { return true }
        guard policies.contains(where: \.document.hasLedger) else {
            return head.epoch == self.head.epoch && rival == nil
        }
        return policies.count < Limits.policySettlesMaximum && !outdated.contains(head)
            && !policies.standing.contains { $0.document.settles.contains(head) }
    }

    /// Adopts a policy that `bundle` verifies.
    package mutating func take(
        _ policy: SignedPolicy, bundle: TrustBundle
    ) throws(PolicyError) -> Change {
        guard self.policy(of: policy.head) == nil else { return .known }
        try bundle.verify(policy)
        let epoch = policy.document.epoch
        let isJoined = policy.document.hasLedger || policies.contains(where: \.document.hasLedger)
        guard isJoined || epoch >= head.epoch else { throw .olderEpoch(epoch, held: head.epoch) }
        for held in policies.standing {
            if let keyID = held.revokedKey(of: policy) { throw .revokedKey(keyID: keyID) }
        }
        guard isJoined else { return try takeOfEarlierRelease(policy) }
        guard !isCovered(policy) else {
            if outdated.count >= Limits.policyRefusedMaximum { outdated.removeFirst() }
            outdated.append(policy.head)
            return .known
        }
        let endsOthers = policies.standing.contains { policy.revokedKey(of: $0) != nil }
        try insert(policy)
        if endsOthers { restoreReplaced() }
        return head == policy.head ? .adopted : .conflict
    }

    /// Takes over one of `replaced`, as an earlier node has left it.
    package mutating func recall(replaced policy: SignedPolicy, bundle: TrustBundle) {
        if (try? bundle.verify(policy)) != nil { remember(policy) }
    }

    private func isCovered(_ policy: SignedPolicy) -> Bool {
        policies.standing.contains { $0.document.epoch > policy.document.epoch && $0.knows(policy) }
    }

    private mutating func insert(_ policy: SignedPolicy) throws(PolicyError) {
        let epoch = policy.document.epoch
        let leaving = policies.filter { $0.document.epoch < epoch && replaces(policy, $0) }
        guard policies.count - leaving.count < Limits.policySettlesMaximum else {
            throw .frozen(epoch: head.epoch)
        }
        policies.removeAll { held in leaving.contains { $0.head == held.head } }
        policies.insert(policy, at: policies.firstIndex { $0.document.epoch < epoch } ?? policies.count)
        for held in leaving where policy.revokedKey(of: held) == nil { remember(held) }
        // A release without ledgers takes things back without a trace.
        replaced.removeAll { !policy.document.hasLedger || $0.hasKey(of: policy) }
    }

    private mutating func remember(_ policy: SignedPolicy) {
        guard keepsReplaced else { return }
        let others = replaced.filter { !$0.hasKey(of: policy) }
        replaced = (others + [policy]).suffix(Limits.policySettlesMaximum)
    }

    private mutating func restoreReplaced() {
        outdated = []
        endings = endings + 1
        for policy in replaced.reversed() where self.policy(of: policy.head) == nil && !isCovered(policy) {
            guard policies.standing.allSatisfy({ $0.revokedKey(of: policy) == nil }) else { continue }
            try? insert(policy)
        }
    }

    private mutating func takeOfEarlierRelease(_ policy: SignedPolicy) throws(PolicyError) -> Change {
        let epoch = policy.document.epoch
        if isFrozen {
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

    /// Whether `next`, of a higher epoch, takes the place of `earlier`, which is held.
    private func replaces(_ next: SignedPolicy, _ earlier: SignedPolicy) -> Bool {
        if next.knows(earlier) { return true }
        // A policy of an earlier release replaces the highest that there was.
        return !next.document.hasLedger
            && policies.count { $0.document.epoch >= earlier.document.epoch } == 1
    }
}

extension SignedPolicy {
    /// Whether nothing is lost where this one, of a higher epoch, stands in the place of another.
    fileprivate func knows(_ earlier: SignedPolicy) -> Bool {
        if revokedKey(of: earlier) != nil { return true }
        if document.hasLedger { return document.covers(earlier) }
        return document.settles.contains(earlier.head) || hasKey(of: earlier)
    }

    fileprivate func hasKey(of other: SignedPolicy) -> Bool {
        certificate.signingKey == other.certificate.signingKey
    }

    /// The key id by which this policy revokes the key of another; nil where it doesn't.
    fileprivate func revokedKey(of other: SignedPolicy) -> [UInt8]? {
        let ids = other.certificate.revocableKeyIDs
        return ids.first { keyID in document.revocations.contains { $0.subject == .issuer(keyID: keyID) } }
    }
}

extension [SignedPolicy] {
    /// The policies that count: no other policy that counts revokes their keys.
    package var standing: [SignedPolicy] {
        count < 2 ? self : filter { !isEnded($0, besides: [$0.head]) }
    }

    /// The ids of revoked issuers, policy keys and operators' keys.
    package var revokedKeyIDs: Set<[UInt8]> {
        standing.reduce(into: []) { $0.formUnion($1.document.revokedKeyIDs) }
    }

    private func isEnded(_ policy: SignedPolicy, besides asked: [PolicyHead]) -> Bool {
        contains { other in
            !asked.contains(other.head) && other.revokedKey(of: policy) != nil
                && !isEnded(other, besides: asked + [other.head])
        }
    }
}
