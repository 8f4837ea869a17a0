// Resolves conflicts between deployment orders with the same key, and handles the orders signed by a removed host.
//
// Theory of operation
//
// The domain's store has one value for each key, and any host can write that value. Of two orders, a host follows the newer one.
// If the store has the older one, the host writes its newer order back.
//
// An orphan is an order whose signing key was revoked after this host accepted the order. An orphan stays in effect, so that
// removing a host stops no workload. Any order with a valid signature replaces an orphan, even if that order is older. Hosts that
// have such a valid order keep writing it back as long as the store has the orphan.
//
// An order can arrive before the trust bundle that contains the root key of the order's manager. The store delivers each order
// only once, so rejected orders are retained, and verified again when the trust bundle or revocations change.

import Identity
import Primitives
import Workloads

/// The trust bundle and revocations against which orders are verified.
package struct DeploymentOrderVerifier: Hashable, Sendable {
    package let bundle: TrustBundle
    /// The IDs of the revoked keys.
    package let revoked: Set<[UInt8]>

    package init(bundle: TrustBundle, revoked: Set<[UInt8]>) {
        self.bundle = bundle
        self.revoked = revoked
    }

    package func decodeAndVerifyOrder(_ bytes: [UInt8]) throws(PlacementOrderError) -> PlacementOrder {
        try PlacementOrder(canonical: bytes, verifiedBy: bundle, but: revoked)
    }

    /// Returns whether the key that signed this order was revoked, or its root was removed.
    package func isSigningKeyRevoked(ofOrder bytes: [UInt8]) -> Bool {
        guard let certificate = PlacementOrder.certificate(of: bytes) else { return false }
        return certificate.revocableKeyIDs.contains(where: revoked.contains)
            || bundle.isVoidedByRootRemoval(certificate)
    }
}

package struct DeploymentOrderConflictResolver: Sendable {
    /// The deployment orders in effect on a host, by key.
    package typealias CurrentOrders = [String: (order: PlacementOrder, bytes: [UInt8])]

    package enum ResolutionAction: Sendable {
        /// Put the order into effect. If the key starts with `PlacementOrder.formerPrefix`, store it as the workload's previous
        /// order instead.
        case follow(key: String, PlacementOrder, [UInt8])
        case write(key: String, [UInt8])
    }

    /// The orders from the store that failed verification, by key.
    private var refused: [String: [UInt8]] = [:]
    /// The store keys that hold a deployment order with a revoked signature, each with the time of its next overwrite.
    private var answersAt: [String: MonotonicTime] = [:]
    /// The store keys of this host's current deployment orders whose signing key was revoked, each with the time of detection.
    private var orphans: [String: MonotonicTime] = [:]
    private var judgedBy: DeploymentOrderVerifier?

    /// The limit on the total size of retained rejected orders, needed because any host can write to the store.
    private static let refusedBytesMaximum = 16 << 20
    /// The minimum interval between overwrites of a revoked deployment order in the store. A host that hasn't learned of the
    /// revocation restores the revoked order after each overwrite.
    package static let answerTimeout = MonotonicTime.Duration.seconds(5)

    package init() {}

    /// Verifies the deployment order that the store has under `key`, and compares it with the order in effect on this host.
    /// Returns the action to take, if any.
    package mutating func resolveStoredOrder(
        _ bytes: [UInt8], forKey key: String, currentOrders held: CurrentOrders,
        verifier trust: DeploymentOrderVerifier
    ) throws(PlacementOrderError) -> ResolutionAction? {
        refused[key] = nil
        guard bytes != held[key]?.bytes else { return nil }
        let order: PlacementOrder
        do { order = try trust.decodeAndVerifyOrder(bytes) } catch {
            retainOrderForReverification(bytes, forKey: key, verifier: trust)
            throw error
        }
        guard !key.hasPrefix(PlacementOrder.formerPrefix) else {
            return .follow(key: PlacementOrder.formerPrefix + order.key, order, bytes)
        }
        guard let known = held[order.key], !trust.isSigningKeyRevoked(ofOrder: known.bytes) else {
            return .follow(key: order.key, order, bytes)
        }
        let old = known.order.issuedAt
        let new = order.issuedAt
        // If both deployment orders were issued in the same millisecond, compare their bytes, so that all hosts choose the same one.
        var isLater = old < new || old == new && known.bytes.lexicographicallyPrecedes(bytes)
        // If two deployment orders have the same time and either is redacted (`isOutline`), they are one order, encrypted for
        // different hosts. Accept the store's version.
        if old == new, order.spec?.isOutline == true || known.order.spec?.isOutline == true { isLater = true }
        return isLater ? .follow(key: order.key, order, bytes) : .write(key: order.key, known.bytes)
    }

    private mutating func retainOrderForReverification(
        _ bytes: [UInt8], forKey key: String, verifier trust: DeploymentOrderVerifier
    ) {
        guard
            refused.values.reduce(bytes.count, { $0 + $1.count })
                <= DeploymentOrderConflictResolver.refusedBytesMaximum,
            PlacementOrder.certificate(of: bytes) != nil
        else { return }
        refused[key] = bytes
        if trust.isSigningKeyRevoked(ofOrder: bytes), answersAt[key] == nil {
            answersAt[key] = MonotonicTime(nanoseconds: 0)
        }
    }

    /// Verifies rejected deployment orders again if the trust bundle or the revocations have changed, and overwrites revoked
    /// orders in the store. Call this about once a second.
    package mutating func reverifyDeploymentOrders(
        current held: CurrentOrders, verifier trust: DeploymentOrderVerifier, at now: MonotonicTime
    )
        -> [ResolutionAction]
    {
        var steps: [ResolutionAction] = []
        if trust != judgedBy {
            judgedBy = trust
            for (key, entry) in held
            where orphans[key] == nil && trust.isSigningKeyRevoked(ofOrder: entry.bytes) {
                orphans[key] = now
            }
            for (key, bytes) in refused {
                if let step = try? resolveStoredOrder(
                    bytes, forKey: key, currentOrders: held, verifier: trust)
                {
                    steps.append(step)
                }
            }
        }
        orphans = orphans.filter { key, _ in
            held[key].map { trust.isSigningKeyRevoked(ofOrder: $0.bytes) } == true
        }
        for (key, due) in answersAt where due <= now {
            answersAt[key] = nil
            guard let found = refused[key], trust.isSigningKeyRevoked(ofOrder: found),
                let own = held[key]?.bytes,
                orphans[key] == nil
            else { continue }
            refused[key] = nil
            answersAt[key] = now + DeploymentOrderConflictResolver.answerTimeout
            steps.append(.write(key: key, own))
        }
        return steps
    }

    /// Returns the store keys whose deployment order has a revoked signature, and wasn't replaced by a valid order within
    /// `answerTimeout`.
    package func keysStuckWithRevokedSignature(at now: MonotonicTime) -> Set<String> {
        Set(orphans.filter { now - $0.value >= DeploymentOrderConflictResolver.answerTimeout }.keys)
    }
}
