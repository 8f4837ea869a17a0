// The public record of a guest token, with which a container joins the domain without being a host. The manager host that created
// the token signs the record with its root key. The record is shared with all hosts.
//
// Theory of operation
//
//   The container derives a signing key from the token's secret. Hosts hold only the public key (the verifier), so any manager
//   can check the container's request, but can't forge a request. The manager that created the token also stores the secret.
//
//   The token is valid while the root key that signed it is active. The signed statement that removes a root key lists the keys
//   of the remaining hosts. The statement also lists the token's `termsID`, which keeps the token valid.
//
// Signed body: `[1, token, verifier, manager, signer's key ID, [[address, is a host's]…]]`.

import Identity
import Primitives

package struct SharedGuestToken: Hashable, Sendable {
    /// An address that is listed in the guest token's text.
    package struct Address: Hashable, Sendable {
        package let value: JoinToken.Address
        /// Whether a host announced this address. For other addresses, such as DNS names and forwarded ports, mesh can't tell
        /// which host they lead to.
        package let isOfHost: Bool

        package init(_ value: JoinToken.Address, isOfHost: Bool) {
            self.value = value
            self.isOfHost = isOfHost
        }

        var item: CBOR { .array([value.item, .bool(isOfHost)]) }

        init?(_ item: CBOR) {
            guard let parts = item.asArray, parts.count >= 2, let value = JoinToken.Address(parts[0]),
                let isOfHost = parts[1].asBool
            else { return nil }
            self.init(value, isOfHost: isOfHost)
        }
    }

    package enum State: String, Sendable {
        case active, expired, cancelled
        /// The token is no longer valid, because the root key that signed the token was removed from the domain or replaced.
        case ended
    }

    package let terms: GuestTokenRegistry.Token
    package let verifier: SigningPublicKey
    /// The name of the manager that created the token, and that holds its secret.
    package let manager: String
    /// The key ID of the manager's root that signed this token.
    package let signer: [UInt8]
    package let addresses: [Address]
    /// A hash of this token record's signed body. Hosts use the hash to refer to the record.
    package let recordID: [UInt8]
    private let signed: SignedBytes

    package init(
        _ terms: GuestTokenRegistry.Token, verifier: SigningPublicKey, manager: String, addresses: [Address],
        signedBy root: SigningKeyPair
    ) throws(CBORError) {
        let body: CBOR = .array([
            .unsigned(1), terms.item, .bytes(verifier.bytes), .text(manager), .bytes(root.publicKey.keyID),
            .array(addresses.map(\.item)),
        ])
        try self.init(
            canonical: SignedBytes(body: body.encoded(), context: .guestToken, signedBy: root).encoded())
    }

    /// Decodes a token without verifying its signature; see `hasTrustedSignature`.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        signed = try SignedBytes(canonical: bytes)
        let (schema, fields) = try CBORFields.decodeMessage(
            signed.body, of: "shared guest token", maximum: Limits.sharedGuestTokenBytesMaximum)
        try fields.require(schema == 1)
        terms = try GuestTokenRegistry.Token(fields.item(0))
        verifier = try fields.bytes(1, "verifier", as: SigningPublicKey.init)
        manager = try fields.text(2, "manager", maximum: Limits.nameBytesMaximum)
        signer = try fields.bytes(3, "signer", count: 16)
        addresses = try fields.list(4, atMost: Limits.guestAddressesMaximum, as: Address.init)
        recordID = Array(SHA256.hash(signed.body).prefix(16))
    }

    package var encoded: [UInt8] { signed.encoded() }

    /// A hash of the token's rights, lifetime and public key. The signed statement that removes a root key lists this hash for
    /// each token that stays valid. The removed key can't widen such a token's rights, because that would change the hash.
    package var termsID: [UInt8] { Array(SHA256.hash(terms.item.encoded() + verifier.bytes).prefix(16)) }

    package func hasTrustedSignature(in bundle: TrustBundle) -> Bool {
        isSigningRootTrusted(in: bundle.roster)
            && bundle.roots.contains {
                $0.signingKey.keyID == signer && signed.isValid(context: .guestToken, signedBy: $0.signingKey)
            }
    }

    private func isSigningRootTrusted(in roster: ManagerRoster) -> Bool {
        roster.isRootActive(signer) || roster.isKeyKeptValid(termsID, afterRemovalOfRoot: signer)
    }

    /// Returns the token's state: active, expired, cancelled, or ended because the key that signed the token is no longer trusted.
    ///
    /// - Parameter isRevoked: returns whether the policy revokes a key ID or a token ID.
    package func state(in roster: ManagerRoster, isRevoked: ([UInt8]) -> Bool, at now: WallTime) -> State {
        if isRevoked(terms.id) { return .cancelled }
        guard isSigningRootTrusted(in: roster) else { return .ended }
        return now < terms.expires ? .active : .expired
    }

    /// Checks a container's request to join the domain with this token, and returns the certificate request inside. Throws unless
    /// the token entitles the container to that certificate.
    package func validateGuestRequest(
        _ request: GuestJoinRequest, in roster: ManagerRoster, isRevoked: ([UInt8]) -> Bool, at now: WallTime
    ) throws(JoinRefusal) -> IssuerCertificateRequest {
        guard request.isSigned(by: verifier) else { throw .unknown }
        switch state(in: roster, isRevoked: isRevoked, at: now) {
        case .active: break
        case .expired: throw .guestTokenExpired(terms.expires)
        case .cancelled: throw .guestTokenCancelled
        case .ended: throw .guestTokenEnded
        }
        // Reject a request whose time is too far from this host's clock. This also limits how long a host that has seen the
        // request can replay it.
        if let refusal = JoinRefusal.forClockSkew(request.time, at: now) { throw refusal }
        guard !isRevoked(request.trustRequest.issuerKey.keyID) else { throw .guestRevoked }
        try GuestTokenRegistry.validateWorkloadPatterns(terms.names)
        return request.trustRequest
    }
}

extension Limits {
    /// The maximum size of an encoded guest token, which leaves room for the largest trust bundle.
    package static let sharedGuestTokenBytesMaximum: Int = 16_384
    package static let guestAddressesMaximum: Int = 10
}
