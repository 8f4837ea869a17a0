// Which of two orders about one thing holds, and what a removal means for the orders of the removed host.
//
// Theory of operation
//
//   The domain's store has one value for each key, and any host can write it. A host follows the later of two orders, and
//   writes its own back where the store has an earlier one.
//
//   An order whose key is revoked after this host has accepted it is an orphan. It goes on holding, so that a removal ends no
//   work, and yields to any order that verifies, whatever its number. Hosts that have such an order write it back for as long
//   as the store has the orphan.
//
//   Orders can come before the trust bundle that has their manager's root. The store tells each order once, so those that
//   were refused are kept, and judged again when the trust is another.

import Identity
import Primitives
import Workloads

/// The trust bundle and revocations against which orders are verified.
package struct OrderTrust: Hashable, Sendable {
    package let bundle: TrustBundle
    /// Key ids.
    package let revoked: Set<[UInt8]>

    package init(bundle: TrustBundle, revoked: Set<[UInt8]>) {
        self.bundle = bundle
        self.revoked = revoked
    }

    package func read(_ bytes: [UInt8]) throws(PlacementOrderError) -> PlacementOrder {
        try PlacementOrder(canonical: bytes, verifiedBy: bundle, but: revoked)
    }

    /// Whether the key that has signed this order was revoked, or its root removed.
    package func hasEnded(keyOf bytes: [UInt8]) -> Bool {
        guard let certificate = PlacementOrder.certificate(of: bytes) else { return false }
        return certificate.revocableKeyIDs.contains(where: revoked.contains) || bundle.isCutOff(certificate)
    }
}

package struct OrderDisputes: Sendable {
    /// The orders that hold on a host, by their keys.
    package typealias Held = [String: (order: PlacementOrder, bytes: [UInt8])]

    package enum Step: Sendable {
        /// The order holds from now on; under a former order's key it is the one that held before.
        case follow(key: String, PlacementOrder, [UInt8])
        case write(key: String, [UInt8])
    }

    /// The store's values that don't verify.
    private var refused: [String: [UInt8]] = [:]
    /// Keys under which the store has an orphan, and when it is answered next.
    private var answersAt: [String: MonotonicTime] = [:]
    /// Keys of the orphans that hold here, and since when they are known to be such.
    private var orphans: [String: MonotonicTime] = [:]
    private var judgedBy: OrderTrust?

    /// Any host can write into the store.
    private static let refusedBytesMaximum = 16 << 20
    /// Between two answers to an orphan: a host that hasn't heard of the removal writes it again each time.
    package static let answerTimeout = MonotonicTime.Duration.seconds(5)

    package init() {}

    /// Takes the store's value of a key.
    package mutating func hear(
        _ bytes: [UInt8], under key: String, _ held: Held, _ trust: OrderTrust
    ) throws(PlacementOrderError) -> Step? {
        refused[key] = nil
        guard bytes != held[key]?.bytes else { return nil }
        let order: PlacementOrder
        do { order = try trust.read(bytes) } catch {
            keep(bytes, under: key, trust)
            throw error
        }
        guard !key.hasPrefix(PlacementOrder.formerPrefix) else {
            return .follow(key: PlacementOrder.formerPrefix + order.key, order, bytes)
        }
        guard let known = held[order.key], !trust.hasEnded(keyOf: known.bytes) else {
            return .follow(key: order.key, order, bytes)
        }
        let old = known.order.issuedAt
        let new = order.issuedAt
        // Of two of one millisecond all hosts choose the same.
        var isLater = old < new || old == new && known.bytes.lexicographicallyPrecedes(bytes)
        // The same order, in another seal or without one.
        if old == new, order.spec?.isOutline == true || known.order.spec?.isOutline == true { isLater = true }
        return isLater ? .follow(key: order.key, order, bytes) : .write(key: order.key, known.bytes)
    }

    private mutating func keep(_ bytes: [UInt8], under key: String, _ trust: OrderTrust) {
        guard refused.values.reduce(bytes.count, { $0 + $1.count }) <= OrderDisputes.refusedBytesMaximum,
            PlacementOrder.certificate(of: bytes) != nil
        else { return }
        refused[key] = bytes
        if trust.hasEnded(keyOf: bytes), answersAt[key] == nil {
            answersAt[key] = MonotonicTime(nanoseconds: 0)
        }
    }

    /// To be called about once a second.
    package mutating func review(_ held: Held, _ trust: OrderTrust, at now: MonotonicTime) -> [Step] {
        var steps: [Step] = []
        if trust != judgedBy {
            judgedBy = trust
            for (key, entry) in held where orphans[key] == nil && trust.hasEnded(keyOf: entry.bytes) {
                orphans[key] = now
            }
            for (key, bytes) in refused {
                if let step = try? hear(bytes, under: key, held, trust) { steps.append(step) }
            }
        }
        orphans = orphans.filter { key, _ in held[key].map { trust.hasEnded(keyOf: $0.bytes) } == true }
        for (key, due) in answersAt where due <= now {
            answersAt[key] = nil
            guard let found = refused[key], trust.hasEnded(keyOf: found), let own = held[key]?.bytes,
                orphans[key] == nil
            else { continue }
            refused[key] = nil
            answersAt[key] = now + OrderDisputes.answerTimeout
            steps.append(.write(key: key, own))
        }
        return steps
    }

    /// Keys of the orphans that no other order has replaced in time.
    package func lastingOrphans(at now: MonotonicTime) -> Set<String> {
        Set(orphans.filter { now - $0.value >= OrderDisputes.answerTimeout }.keys)
    }
}
