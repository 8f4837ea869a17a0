// Decides whether a guest token will keep working, for `mesh check` and for alerts. A guest token lets a container join the
// domain without being a host.

import Identity
import Primitives

package struct GuestTokenDiagnoser {
    package enum TokenProblem: Hashable, Sendable {
        case expiresSoon
        /// The token has expired, but containers that joined with it may still be using their certificates.
        case expired
        /// None of the token's addresses still leads to a host that lets containers join with such tokens.
        case addressesGone
        /// The domain's managers have changed since the token was created. A container that joins now can't derive the current
        /// managers from the root certificates in the token.
        case managersChanged
        /// The manager that signed the token was removed from the domain. The token stays valid only while the domain's trust
        /// bundle (its list of roots) still records that removal, and the bundle will soon drop that record.
        case managerRemoved
    }

    private let bundle: TrustBundle
    private let hosts: [KnownHost]
    private let revoked: Set<[UInt8]>
    private let now: WallTime
    /// Caches the results of `canGuestDeriveCurrentManagers`, keyed by its encoded argument. Each result takes several signature
    /// checks to compute.
    private var proofs: [[UInt8]: Bool] = [:]

    package init(_ bundle: TrustBundle, hosts: [KnownHost], revoked: Set<[UInt8]>, at now: WallTime) {
        self.bundle = bundle
        self.hosts = hosts.filter { $0.sharesGuestTokens && !revoked.contains($0.issuerKeyID) }
        self.revoked = revoked
        self.now = now
    }

    package func validityState(of token: SharedGuestToken) -> SharedGuestToken.State {
        token.state(in: bundle.roster, isRevoked: revoked.contains, at: now)
    }

    /// Returns the hosts at the token's addresses that let containers join with such tokens. A container without saved state can
    /// join only through those addresses.
    package func hostsAdmittingGuests(atAddressesOf token: SharedGuestToken) -> [KnownHost] {
        let addresses: Set<JoinToken.Address> = Set(token.addresses.map(\.value))
        return hosts.filter { $0.endpoints.contains { addresses.contains(.endpoint($0)) } }
    }

    /// Returns the token's most urgent problem, or nil if it has none.
    package mutating func mostUrgentProblem(of token: SharedGuestToken) -> TokenProblem? {
        switch validityState(of: token) {
        case .cancelled, .ended: return nil
        case .expired: return token.mayHaveValidGuestCertificates(at: now) ? .expired : nil
        case .active: break
        }
        if !token.addresses.isEmpty, token.addresses.allSatisfy(\.isOfHost),
            hostsAdmittingGuests(atAddressesOf: token).isEmpty
        {
            return .addressesGone
        }
        if !canGuestDeriveCurrentManagers(fromTrustBundle: token.terms.bundle) { return .managersChanged }
        if bundle.roster.isRemovedRootNearEviction(token.signer) { return .managerRemoved }
        return token.terms.expiresSoon(at: now) ? .expiresSoon : nil
    }

    private mutating func canGuestDeriveCurrentManagers(fromTrustBundle first: [UInt8]) -> Bool {
        if let known = proofs[first] { return known }
        func activeRoots(_ bundle: TrustBundle) -> Set<[UInt8]> {
            Set(bundle.roots.map(\.signingKey.keyID).filter(bundle.roster.isRootActive))
        }
        let derived: TrustBundle? = try? TrustBundle(canonical: first).applyingManagerChangesAsGuest(
            bundle.roster.statements)
        let isProved: Bool = derived.map(activeRoots) == activeRoots(bundle)
        proofs[first] = isProved
        return isProved
    }
}

extension SharedGuestToken {
    /// Returns the abbreviated token ID that commands display.
    package static func abbreviatedTokenID(_ id: [UInt8]) -> String { id.prefix(6).hex }

    package var shortID: String { Self.abbreviatedTokenID(terms.id) }

    /// Returns whether a container that joined with this token could still have a valid certificate.
    package func mayHaveValidGuestCertificates(at now: WallTime) -> Bool {
        now < terms.expires + Limits.guestLifetime
    }

    /// Returns a description of the problem, phrased to follow the token as the subject of a sentence.
    package func problemDescription(_ problem: GuestTokenDiagnoser.TokenProblem) -> String {
        switch problem {
        case .expiresSoon:
            "expires at \(terms.expires.rfc3339), and its guests stop working within a day of that"
        case .expired: "expired at \(terms.expires.rfc3339), and its guests stop working within a day of that"
        case .addressesGone:
            "names only addresses that no host has any more (\(addresses.map { "\($0.value)" }.joined(separator: ", ")))"
                + ", so guests can't start without state"
        case .managersChanged:
            "is too old to verify the current managers, so guests can't rely on starting without state"
        case .managerRemoved:
            "was created by the removed manager \(manager), and can end with one of the next two removals of managers"
        }
    }
}
