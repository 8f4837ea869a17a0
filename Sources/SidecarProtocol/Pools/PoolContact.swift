// The state of the connections with a linked pool, which hosts report to each other because most of them have no such connection.

import Identity
import Primitives
import Workloads

/// Describes a set of policies, so that a pool can tell whether a linked pool enforces its latest revocations and locks.
package struct PoolPolicyReceipt: Hashable, Sendable {
    package private(set) var epoch: UInt64 = 0
    /// A hash of the revocations, which doesn't change when only rules or locks do.
    private var revocations: UInt64 = 0
    private var locks: UInt64 = 0
    /// Whether the other pool has stated a higher epoch than this pool had reached.
    private var isAhead: Bool = false

    package init() {}

    package init(of policies: [SignedPolicy]) {
        func hash(_ texts: [String]) -> UInt64 {
            texts.isEmpty ? 0 : CBOR.texts(Set(texts).sorted()).shortHash
        }
        let valid: [SignedPolicy] = policies.validPolicies
        epoch = valid.map(\.head.epoch).max() ?? 0
        revocations = hash(valid.flatMap(\.document.revocations).map(\.subject.description))
        locks = hash(valid.flatMap(\.document.locks).map { "\($0.pattern) \($0.until.milliseconds)" })
    }

    /// Limits the epoch to this pool's own. A receipt for a policy that doesn't exist would otherwise hide all later receipts.
    package func limited(toEpoch own: UInt64) -> PoolPolicyReceipt {
        var result: PoolPolicyReceipt = self
        (result.epoch, result.isAhead) = (min(epoch, own), epoch > own)
        return result
    }

    package func hasSameRevocations(as other: PoolPolicyReceipt) -> Bool { revocations == other.revocations }

    /// Returns whether the other pool enforces changes that this pool doesn't have, as after a restore from an older disk.
    package func diverges(from own: PoolPolicyReceipt) -> Bool {
        isAhead || epoch == own.epoch && self != own
    }

    var item: CBOR { .array([.unsigned(epoch), .unsigned(revocations), .unsigned(locks), .bool(isAhead)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "receipt of a policy", atLeast: 4)
        epoch = try fields.unsigned(0)
        revocations = try fields.unsigned(1)
        locks = try fields.unsigned(2)
        isAhead = try fields.bool(3)
    }
}

package struct PoolContact: Hashable, Sendable {
    /// When a host of this pool was last known to be connected to the other pool; nil if none has been.
    package var time: WallTime?
    /// This pool's policy, as the other pool has last confirmed it, and the time of that confirmation.
    package var receipt: PoolPolicyReceipt = PoolPolicyReceipt()
    package var confirmedAt: WallTime?
    /// The number of seconds by which the other pool's clock was ahead, and the time of that measurement.
    package var clockAhead: Int64 = 0
    package var clockReadAt: WallTime?

    package init() {}

    /// Takes the newer parts of another host's report. Returns whether the result is worth forwarding and saving.
    package mutating func merge(_ other: PoolContact, at now: WallTime) -> Bool {
        let before: PoolContact = self
        let latest: WallTime = now + Limits.peerClockSkew
        // A time in the future comes from a wrong clock. It is neither taken, nor does it keep a later report out.
        func isNewer(_ theirs: WallTime?, than ours: WallTime?) -> Bool {
            theirs.map { time in time <= latest && ours.map { $0 < time || $0 > latest } != false } == true
        }
        if let reported = other.time, reported <= latest,
            time.map({ $0 > latest || $0 + Limits.poolContactStep < reported }) ?? true
        {
            time = reported
        }
        let isSameEpoch: Bool = other.receipt.epoch == receipt.epoch
        if other.receipt != receipt,
            isSameEpoch ? isNewer(other.confirmedAt, than: confirmedAt) : other.receipt.epoch > receipt.epoch
        {
            (receipt, confirmedAt) = (other.receipt, other.confirmedAt)
        }
        if (other.clockAhead &- clockAhead).magnitude > 2, isNewer(other.clockReadAt, than: clockReadAt) {
            (clockAhead, clockReadAt) = (other.clockAhead, other.clockReadAt)
        }
        return self != before
    }

    var item: CBOR {
        .array([
            time?.item ?? .null, receipt.item, confirmedAt?.item ?? .null, .unsigned(clockAhead.magnitude),
            .bool(clockAhead > 0),
            clockReadAt?.item ?? .null,
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "contact with a pool", atLeast: 6)
        time = fields[0]?.asWallTime
        receipt = try PoolPolicyReceipt(fields.item(1))
        confirmedAt = fields[2]?.asWallTime
        clockAhead = Int64(clamping: try fields.unsigned(3)) * (fields.isTrue(4) ? 1 : -1)
        clockReadAt = fields[5]?.asWallTime
    }
}

extension Limits {
    /// The least progress of the time of contact that hosts report to each other.
    package static let poolContactStep: MonotonicTime.Duration = .seconds(120)
    /// A link without contact for this long counts as disconnected.
    package static let poolContactTimeout: MonotonicTime.Duration = .seconds(600)
}
