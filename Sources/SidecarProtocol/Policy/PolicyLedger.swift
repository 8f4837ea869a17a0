// Lossless merging of policies that were signed on hosts which hadn't heard from each other.
//
// Theory of operation
//
//   A lock or a revocation is stated, taken back, and maybe stated again. Its count of these turns tells which of two
//   policies knows more of it, and an odd count that it stands. What was never taken back needs no count. So policies
//   are joined by taking the greater count of each; in whatever order that is done, the outcome is the same.
//
//   Mode, rules, splits and what else a file says hold as a whole: those that were signed last.
//
//   A release that doesn't know the ledger signs the next policy with the ledger as it was; the epoch in it tells. Such
//   a policy takes the place of those before it, as it always did.

import Identity
import Primitives

package struct PolicyLedger: Hashable, Sendable {
    package struct Turns: Hashable, Sendable {
        package var count: UInt64
        /// For a lock: when its time is over, and its turns are forgotten. Nil for a revocation.
        package var until: WallTime?
    }

    /// The epoch of the policy that the ledger was written for.
    package var epoch: UInt64
    /// When the current rules were signed.
    package var rulesSince: WallTime
    /// The turns of locks and revocations that were taken back at some time, by `PolicyDocument.id(of:)`.
    package var turns: [[UInt8]: Turns] = [:]

    package init(epoch: UInt64, rulesSince: WallTime) {
        self.epoch = epoch
        self.rulesSince = rulesSince
    }
}

extension PolicyDocument {
    /// Whether its signer knew of ledgers.
    package var hasLedger: Bool { ledger?.epoch == epoch }

    package var rulesSince: WallTime { ledger?.rulesSince ?? issuedAt }

    /// The same subject is revoked once, whatever the reasons.
    private static func id(of revocation: PolicyRevocation) -> [UInt8] {
        Array(SHA256.hash(Array("revocation \(revocation.subject)".utf8)).prefix(16))
    }

    private static func id(of lock: PolicyLock) -> [UInt8] {
        Array(SHA256.hash(Array("lock \(lock.pattern) \(lock.until.milliseconds)".utf8)).prefix(16))
    }

    /// All turns that the policy knows, including those of its current locks and revocations.
    private var turns: [[UInt8]: PolicyLedger.Turns] {
        var turns = ledger?.turns ?? [:]
        var named: Set<[UInt8]> = []
        func name(_ id: [UInt8], until: WallTime?) {
            named.insert(id)
            let count = turns[id]?.count ?? 0
            turns[id] = PolicyLedger.Turns(count: count | 1, until: until)
        }
        for revocation in revocations { name(PolicyDocument.id(of: revocation), until: nil) }
        for lock in locks { name(PolicyDocument.id(of: lock), until: lock.until) }
        for (id, known) in turns where known.count % 2 == 1 && !named.contains(id) {
            turns[id]?.count = known.count + 1
        }
        return turns
    }

    /// Whether both policies agree in everything that a policy file sets.
    package func hasRules(of other: PolicyDocument) -> Bool {
        mode == other.mode && unmatched == other.unmatched && discovery == other.discovery
            && rules == other.rules && channelRules == other.channelRules
            && requestRules == other.requestRules && splits == other.splits
            && freshnessKeys == other.freshnessKeys
    }

    /// Whether nothing of an earlier policy is lost where this one takes its place.
    func covers(_ earlier: SignedPolicy) -> Bool {
        if settles.contains(earlier.head) { return true }
        let document = earlier.document
        guard rulesSince > document.rulesSince || hasRules(of: document) else { return false }
        let known = turns
        return document.turns.allSatisfy { id, turns in
            (turns.until ?? .latest) <= issuedAt || (known[id]?.count ?? 0) >= turns.count
        }
    }

    /// Merges policies: every lock and revocation that none of them has taken back, and the rules that were signed
    /// last. Nil where there are none.
    package static func joined(_ policies: [SignedPolicy]) -> PolicyDocument? {
        let ordered = policies.standing.sorted { left, right in
            let one = left.document
            let other = right.document
            guard one.rulesSince == other.rulesSince else { return one.rulesSince > other.rulesSince }
            guard one.epoch == other.epoch else { return one.epoch > other.epoch }
            return right.head.hash.lexicographicallyPrecedes(left.head.hash)
        }
        guard var joined = ordered.first?.document else { return nil }
        guard ordered.count > 1 else { return joined }
        var turns: [[UInt8]: PolicyLedger.Turns] = [:]
        for policy in ordered {
            turns.merge(policy.document.turns) { $0.count >= $1.count ? $0 : $1 }
        }
        joined.revocations = []
        joined.locks = []
        var named: Set<[UInt8]> = []
        func stands(_ id: [UInt8]) -> Bool {
            (turns[id]?.count ?? 0) % 2 == 1 && named.insert(id).inserted
        }
        for document in ordered.map(\.document) {
            joined.revocations += document.revocations.filter { stands(PolicyDocument.id(of: $0)) }
            joined.locks += document.locks.filter { stands(PolicyDocument.id(of: $0)) }
        }
        joined.epoch = ordered.map(\.document.epoch).max() ?? joined.epoch
        joined.ledger = PolicyLedger(epoch: joined.epoch, rulesSince: joined.rulesSince)
        joined.ledger?.turns = turns.filter { $0.value.count > 1 }
        return joined
    }

    /// Makes this the next policy after all that are held: what it doesn't name of them is taken back by it.
    ///
    /// - Parameter rulesSince: where the rules are others than before: now.
    package mutating func follow(_ held: [SignedPolicy], rulesSince: WallTime?) {
        let former = PolicyDocument.joined(held)
        epoch = (held.map(\.document.epoch).max() ?? 0) + 1
        var since = rulesSince ?? former?.rulesSince ?? issuedAt
        if rulesSince != nil, let former { since = max(since, former.rulesSince + .milliseconds(1)) }
        var next = PolicyLedger(epoch: epoch, rulesSince: since)
        next.turns = former?.turns ?? [:]
        ledger = next
        next.turns = turns.filter { $0.value.count > 1 && ($0.value.until ?? .latest) > issuedAt }
        ledger = next
        // Earlier releases that hold any of these take this one in their place.
        var heads = held.map(\.head)
        for head in held.standing.flatMap(\.document.settles).sorted(by: { $0.epoch > $1.epoch })
        where !heads.contains(head) {
            heads.append(head)
        }
        settles = Array(heads.prefix(Limits.policySettlesMaximum))
    }
}

// MARK: - Encoding

extension PolicyLedger {
    var item: CBOR {
        .array([
            .unsigned(epoch), rulesSince.item,
            .array(
                turns.keys.sorted { $0.lexicographicallyPrecedes($1) }.compactMap { id in
                    turns[id].map { PolicyLedger.item(id, $0) }
                }),
        ])
    }

    private static func item(_ id: [UInt8], _ turns: Turns) -> CBOR {
        guard let until = turns.until else { return .array([.bytes(id), .unsigned(turns.count)]) }
        return .array([.bytes(id), .unsigned(turns.count), until.item])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "ledger", count: 3)
        try self.init(epoch: fields.unsigned(0), rulesSince: fields.wallTime(1))
        for item in try fields.array(2, atMost: Limits.policyRevocationsMaximum) {
            let row = try CBORFields(array: item, of: "ledger", atMost: 3)
            turns[try row.bytes(0, count: 16)] = try Turns(
                count: row.unsigned(1, in: 2...UInt64(UInt32.max)), until: row.has(2) ? row.wallTime(2) : nil)
        }
    }
}

extension WallTime {
    fileprivate static let latest = WallTime(milliseconds: .max)
}
