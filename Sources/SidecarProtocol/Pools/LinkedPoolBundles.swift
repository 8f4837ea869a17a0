import Identity
import Primitives

/// The trust bundles of the linked pools that a sidecar's config names, against which its handshakes verify foreign peers.
///
/// This is a class because all sessions of one event loop must see a change at their next handshake.
package final class LinkedPoolBundles {
    package var bundles: [PoolName: TrustBundle] = [:]

    package init() {}
}

/// The trust bundles that may verify a handshake's peer.
struct AcceptedDomains {
    private let own: TrustBundle?
    private let pools: [PoolName: TrustBundle]

    /// Accepts callers from the local domain and from all pools.
    init(callersOf own: TrustBundle, pools: LinkedPoolBundles?) {
        self.own = own
        self.pools = pools?.bundles ?? [:]
    }

    /// Accepts one domain alone: the linked pool `pool`, or the local domain if `pool` is nil.
    init(only pool: PoolName?, own: TrustBundle, pools: LinkedPoolBundles?) {
        self.own = pool == nil ? own : nil
        self.pools = pools?.bundles.filter { $0.key == pool } ?? [:]
    }

    /// Verifies a chain. The certificate's trust domain only selects the bundle to try, since no two links have the same trust domain.
    func verify(_ chain: CertificateChain, staticKey: X25519PublicKey, at now: WallTime) throws(SessionError)
        -> VerifiedIdentity
    {
        let name: String = chain.leaf.trustDomain
        do throws(TrustError) {
            if name != own?.trustDomain,
                let (pool, bundle) = pools.first(where: { $0.value.trustDomain == name })
                    ?? (own == nil ? pools.first : nil)
            {
                return try bundle.verify(chain, inPool: pool, at: now, staticKey: staticKey)
            }
            if let own { return try own.verify(chain, at: now, staticKey: staticKey) }
        } catch { throw .untrusted("\(error)") }
        throw .untrusted("the peer's pool isn't linked")
    }
}
