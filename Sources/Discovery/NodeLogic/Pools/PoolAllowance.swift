// Limits the work that another pool can cause on this host, and through this host in its pool.

import Primitives

/// The budgets of one linked pool, in units of about one small message.
///
/// Each host has its own budget too, so that a stolen host can't use up that of the whole pool, and thereby keep its own removal from
/// arriving. Peers that aren't verified, which include removed hosts, have no access to the budget of verified hosts.
struct PoolAllowance: Sendable {
    enum Payer: Hashable, Sendable {
        /// A verified host, by the key ID of its issuer.
        case host([UInt8])
        case unverified(IPAddress?)
    }

    enum Cost {
        static let message: Int = 1
        static let handshake: Int = 16
        static let refusedDocument: Int = 16
        /// The following changes cost most, because they are sent to all hosts of this pool, and each host saves them.
        static let newHost: Int = 8
        static let newContact: Int = 128
        static let newPolicy: Int = 256
    }

    private static let unitOfPayer: MonotonicTime.Duration = .seconds(1) / 128
    private static let unitOfPool: MonotonicTime.Duration = .seconds(1) / 512
    /// A budget may be spent this far in advance.
    private static let burst: MonotonicTime.Duration = .seconds(64)

    /// The times until which the budgets are spent.
    private var verified: MonotonicTime = MonotonicTime(nanoseconds: 0)
    private var unverified: MonotonicTime = MonotonicTime(nanoseconds: 0)
    private var payers: [Payer: MonotonicTime] = [:]

    /// Returns false if the payer or its pool has no budget left.
    func hasBudget(_ payer: Payer, at now: MonotonicTime) -> Bool {
        let pool: MonotonicTime = if case .host = payer { verified } else { unverified }
        return max(pool, payers[payer] ?? now) < now + Self.burst
    }

    /// Records work that has been done. The cost may exceed the budget, and the payer then has to wait longer.
    mutating func spend(_ cost: Int, by payer: Payer, at now: MonotonicTime) {
        payers[payer] = max(payers[payer] ?? now, now) + Self.unitOfPayer * UInt64(cost)
        if case .host = payer {
            verified = max(verified, now) + Self.unitOfPool * UInt64(cost)
        } else {
            unverified = max(unverified, now) + Self.unitOfPool * UInt64(cost)
        }
    }

    mutating func forgetIdlePayers(at now: MonotonicTime) { payers = payers.filter { now < $0.value } }
}
