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
        /// Put the deployment order into effect. If the key starts with `PlacementOrder.formerPrefix`, the order is instead
        /// stored as the workload's previous deployment.
        case follow(key: String, PlacementOrder, [UInt8])
        case write(key: String, [UInt8])
    }

    /// The deployment orders from the shared store that failed verification, by store key. They are kept to be verified again.
    private var refused: [String: [UInt8]] = [:]
    /// For each store key whose deployment order was signed with a revoked key, when this host may next overwrite that order.
    private var answersAt: [String: MonotonicTime] = [:]
    /// The deployment orders that are in effect on this host although their signing key was revoked. Maps each order's store key
    /// to the time when this host noticed the revocation.
    private var orphans: [String: MonotonicTime] = [:]
    private var judgedBy: DeploymentOrderVerifier?

    /// The limit on the total size of retained rejected orders, needed because any host can write to the store.
    private static let refusedBytesMaximum = 16 << 20
    /// The minimum interval at which this host overwrites a stored deployment order whose signing key was revoked. Overwrites can
    /// repeat, because a host that hasn't learned of the revocation writes the old order back each time.
    package static let answerTimeout = MonotonicTime.Duration.seconds(5)

    package init() {}

    /// Verifies a deployment order that was read from the shared store under `key`, and compares it with the order that this host
    /// follows. Returns the action to take, if any: follow the stored order, or overwrite it.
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
        // If both orders have the same time and this host can't decrypt one of them (`isOutline`), they are the same order,
        // encrypted for different hosts. Accept the one from the store.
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

    /// Verifies rejected deployment orders again if the trusted roots or the revoked keys have changed. Also overwrites stored
    /// orders that were signed with a revoked key. Call this about once a second.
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

    /// Returns the store keys of the deployment orders that this host still follows, although it has known for at least
    /// `answerTimeout` that their signing key was revoked.
    package func keysStuckWithRevokedSignature(at now: MonotonicTime) -> Set<String> {
        Set(orphans.filter { now - $0.value >= DeploymentOrderConflictResolver.answerTimeout }.keys)
    }
}
