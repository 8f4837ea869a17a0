// Lossless merging of policies that were signed concurrently, on hosts that couldn't communicate.
//
// Theory of operation
//
//   An entry (a lock, a revocation or a link to a pool) can be added, withdrawn and added again. A policy's ledger counts these changes, in
//   `turns`. The greater count shows which of two policies has the entry's later state, and an odd count means that the entry is
//   active. An entry that was never withdrawn needs no count. Merging takes the greater count of each entry, so the order of
//   merges doesn't matter.
//
//   The mode, rules, splits and other settings of a policy file are merged as a unit: the settings that were signed last win.
//
//   A pool's name is kept by every merge. If two hosts have chosen different names, the name that sorts first wins.
//
//   A release without ledger support copies the ledger unchanged into the next policy. The ledger's epoch (version number) then
//   differs from the policy's. Such a policy normally replaces the latest earlier policy.

import Identity
import Primitives

package struct ConcurrentPolicyMergeLedger: Hashable, Sendable {
    package struct EntryChangeCount: Hashable, Sendable {
        package var count: UInt64
        /// For a lock (a temporary block of an identity), the time at which the lock expires and this count is discarded. Nil for
        /// a revocation.
        package var until: WallTime?
    }

    /// The version number (epoch) of the policy that this ledger belongs to.
    package var epoch: UInt64
    /// When the current rules were signed.
    package var rulesSince: WallTime
    /// How often each lock or revocation has been added or withdrawn, keyed by `PolicyDocument.mergeLedgerKey(for:)`. Entries
    /// that were never withdrawn are omitted.
    package var turns: [[UInt8]: EntryChangeCount] = [:]

    package init(epoch: UInt64, rulesSince: WallTime) {
        self.epoch = epoch
        self.rulesSince = rulesSince
    }
}

extension PolicyDocument {
    /// Whether the policy's ledger, the data for merging concurrent policies, was written for this version of the policy. If so,
    /// the release that signed the policy supports ledgers.
    package var hasLedger: Bool { ledger?.epoch == epoch }

    package var rulesSince: WallTime { ledger?.rulesSince ?? issuedAt }

    /// Returns the key under which a revocation's additions and withdrawals are counted. The key depends only on what is revoked,
    /// so revocations that differ in their reason count as the same entry.
    private static func mergeLedgerKey(for revocation: PolicyRevocation) -> [UInt8] {
        Array(SHA256.hash(Array("revocation \(revocation.subject)".utf8)).prefix(16))
    }

    private static func mergeLedgerKey(for lock: PolicyLock) -> [UInt8] {
        Array(SHA256.hash(Array("lock \(lock.pattern) \(lock.until.milliseconds)".utf8)).prefix(16))
    }

    private static func mergeLedgerKey(for link: PoolLink) -> [UInt8] {
        Array(SHA256.hash(Array("link \(link.id)".utf8)).prefix(16))
    }

    /// How often each lock and revocation has been added or withdrawn, keyed by `mergeLedgerKey(for:)`. Combines the counts that
    /// are stored in `ledger` with the locks and revocations that the policy lists now.
    private var changeCounts: [[UInt8]: ConcurrentPolicyMergeLedger.EntryChangeCount] {
        var turns = ledger?.turns ?? [:]
        var named: Set<[UInt8]> = []
        func markActive(_ id: [UInt8], until: WallTime?) {
            named.insert(id)
            let count = turns[id]?.count ?? 0
            turns[id] = ConcurrentPolicyMergeLedger.EntryChangeCount(count: count | 1, until: until)
        }
        for revocation in revocations {
            markActive(PolicyDocument.mergeLedgerKey(for: revocation), until: nil)
        }
        for lock in locks {
            markActive(PolicyDocument.mergeLedgerKey(for: lock), until: lock.until)
        }
        for link in links { markActive(PolicyDocument.mergeLedgerKey(for: link), until: nil) }
        for (id, known) in turns where known.count % 2 == 1 && !named.contains(id) {
            turns[id]?.count = known.count + 1
        }
        return turns
    }

    /// Whether both policies agree in everything that a policy file sets, except locks and revocations.
    package func hasSameRules(as other: PolicyDocument) -> Bool {
        mode == other.mode && unmatched == other.unmatched && discovery == other.discovery
            && rules == other.rules && channelRules == other.channelRules
            && requestRules == other.requestRules && splits == other.splits
            && freshnessKeys == other.freshnessKeys
    }

    /// Returns whether this policy can replace `earlier` without losing any of its changes.
    func canReplaceWithoutLosingChanges(of earlier: SignedPolicy) -> Bool {
        if settles.contains(earlier.head) { return true }
        let document = earlier.document
        guard rulesSince > document.rulesSince || hasSameRules(as: document) else { return false }
        if let name = document.poolName, poolName.map({ $0 <= name }) != true { return false }
        let known = changeCounts
        return document.changeCounts.allSatisfy { id, turns in
            (turns.until ?? .latest) <= issuedAt || (known[id]?.count ?? 0) >= turns.count
        }
    }

    /// Merges policies into one with all active locks and revocations and the most recently signed rules. Returns nil if there is
    /// no valid policy.
    package static func mergeConcurrentPolicies(_ policies: [SignedPolicy]) -> PolicyDocument? {
        let ordered = policies.validPolicies.sorted { left, right in
            let one = left.document
            let other = right.document
            guard one.rulesSince == other.rulesSince else { return one.rulesSince > other.rulesSince }
            guard one.epoch == other.epoch else { return one.epoch > other.epoch }
            return right.head.hash.lexicographicallyPrecedes(left.head.hash)
        }
        guard var joined = ordered.first?.document else { return nil }
        guard ordered.count > 1 else { return joined }
        var turns: [[UInt8]: ConcurrentPolicyMergeLedger.EntryChangeCount] = [:]
        for policy in ordered {
            turns.merge(policy.document.changeCounts) { $0.count >= $1.count ? $0 : $1 }
        }
        joined.poolName = ordered.poolName
        joined.revocations = []
        joined.locks = []
        joined.links = []
        var named: Set<[UInt8]> = []
        func takeEntryIfActiveAndUnseen(_ id: [UInt8]) -> Bool {
            (turns[id]?.count ?? 0) % 2 == 1 && named.insert(id).inserted
        }
        for document in ordered.map(\.document) {
            joined.revocations += document.revocations.filter {
                takeEntryIfActiveAndUnseen(PolicyDocument.mergeLedgerKey(for: $0))
            }
            joined.links += document.links.filter {
                takeEntryIfActiveAndUnseen(PolicyDocument.mergeLedgerKey(for: $0))
            }
            joined.locks += document.locks.filter {
                takeEntryIfActiveAndUnseen(PolicyDocument.mergeLedgerKey(for: $0))
            }
        }
        joined.epoch = ordered.map(\.document.epoch).max() ?? joined.epoch
        joined.ledger = ConcurrentPolicyMergeLedger(epoch: joined.epoch, rulesSince: joined.rulesSince)
        joined.ledger?.turns = turns.filter { $0.value.count > 1 }
        return joined
    }

    /// Makes this policy the successor of all policies in `held`. If one of those policies has a lock or revocation that this
    /// policy omits, that entry counts as withdrawn.
    ///
    /// - Parameter rulesSince: the current time if the rules have changed, and otherwise nil.
    package mutating func setEpochAndLedger(
        toSucceed held: [SignedPolicy], rulesChangedAt rulesSince: WallTime?
    ) {
        let former = PolicyDocument.mergeConcurrentPolicies(held)
        epoch = (held.map(\.document.epoch).max() ?? 0) + 1
        var since = rulesSince ?? former?.rulesSince ?? issuedAt
        if rulesSince != nil, let former { since = max(since, former.rulesSince + .milliseconds(1)) }
        var next = ConcurrentPolicyMergeLedger(epoch: epoch, rulesSince: since)
        next.turns = former?.changeCounts ?? [:]
        ledger = next
        next.turns = changeCounts.filter { $0.value.count > 1 && ($0.value.until ?? .latest) > issuedAt }
        ledger = next
        // List the policies that this policy replaces in `settles`. If a process of an earlier release has two of them in
        // conflict, that process accepts this policy only if the list names both.
        var heads = held.map(\.head)
        for head in held.validPolicies.flatMap(\.document.settles).sorted(by: { $0.epoch > $1.epoch })
        where !heads.contains(head) {
            heads.append(head)
        }
        settles = Array(heads.prefix(Limits.policySettlesMaximum))
    }
}

// MARK: - Encoding

extension ConcurrentPolicyMergeLedger {
    var item: CBOR {
        .array([
            .unsigned(epoch), rulesSince.item,
            .array(
                turns.keys.sorted { $0.lexicographicallyPrecedes($1) }.compactMap { id in
                    turns[id].map { ConcurrentPolicyMergeLedger.encodeChangeCount(id, $0) }
                }),
        ])
    }

    private static func encodeChangeCount(_ id: [UInt8], _ turns: EntryChangeCount) -> CBOR {
        guard let until = turns.until else { return .array([.bytes(id), .unsigned(turns.count)]) }
        return .array([.bytes(id), .unsigned(turns.count), until.item])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "ledger", count: 3)
        try self.init(epoch: fields.unsigned(0), rulesSince: fields.wallTime(1))
        for item in try fields.array(2, atMost: Limits.policyRevocationsMaximum) {
            let row = try CBORFields(array: item, of: "ledger", atMost: 3)
            turns[try row.bytes(0, count: 16)] = try EntryChangeCount(
                count: row.unsigned(1, in: 2...UInt64(UInt32.max)), until: row.has(2) ? row.wallTime(2) : nil)
        }
    }
}

extension WallTime {
    fileprivate static let latest = WallTime(milliseconds: .max)
}
