// The guest tokens that a manager host has created. With such a token, a container joins the domain as a guest, without being a
// host. Other hosts know the tokens as `SharedGuestToken`s. Guests themselves are never stored: a guest renews its certificate by
// joining again with the same key.
//
// On disk: `[1, [[hash of the proof, [pattern…], created, expires, cancelled, bundle]…]]`.

import Identity
import Primitives

package struct GuestTokenRegistry: Equatable, Sendable {
    package struct Token: Hashable, Sendable {
        let proofHash: [UInt8]
        /// A container that joins with this token may run the workloads whose names match these patterns.
        package let names: [IdentityPattern]
        package let created: WallTime
        package let expires: WallTime
        package var isCancelled: Bool = false
        /// The encoded list of the domain's root certificates. The token contains a hash of this list.
        package let bundle: [UInt8]

        package var id: [UInt8] { Token.tokenID(forProofHash: proofHash) }

        static func tokenID(forProofHash hash: [UInt8]) -> [UInt8] { Array(hash.prefix(16)) }

        package func isActive(at now: WallTime) -> Bool { !isCancelled && now < expires }

        /// Whether the token is in the last tenth of its lifetime.
        package func expiresSoon(at now: WallTime) -> Bool {
            isActive(at: now)
                && (expires.milliseconds - now.milliseconds) < (expires.milliseconds - created.milliseconds)
                    / 10
        }
    }

    /// The tokens, oldest first. Cancelled and expired tokens are retained while there is room, so that a container that uses one
    /// can be told why it is refused.
    package private(set) var tokens: [Token] = []

    package init() {}

    /// Throws if `names` is empty or matches mesh's own workloads. Matching those workloads would let a container that isn't a
    /// host take part in scheduling.
    package static func validateWorkloadPatterns(_ names: [IdentityPattern]) throws(JoinRefusal) {
        guard !names.isEmpty else { throw .noGuestNames }
        for pattern in names
        where pattern.namespace == .any || pattern.namespace == IdentityPattern.meshOwn.namespace {
            throw .notForGuests(pattern)
        }
    }

    package mutating func addToken(
        _ proofHash: [UInt8], toRun names: [IdentityPattern], for life: MonotonicTime.Duration,
        bundle: [UInt8], at now: WallTime
    ) throws(JoinRefusal) {
        try GuestTokenRegistry.validateWorkloadPatterns(names)
        tokens.removeAll { $0.proofHash == proofHash }
        if tokens.count >= Limits.guestTokensMaximum {
            guard let oldest = tokens.firstIndex(where: { !$0.isActive(at: now) }) else {
                throw .tooManyGuestTokens
            }
            tokens.remove(at: oldest)
        }
        tokens.append(
            Token(proofHash: proofHash, names: names, created: now, expires: now + life, bundle: bundle))
    }

    package mutating func cancelTokens(where isCancelled: (_ id: [UInt8]) -> Bool) {
        for index in tokens.indices where isCancelled(tokens[index].id) { tokens[index].isCancelled = true }
    }

    /// Returns the token whose stored hash is the SHA-256 of `proof`, or nil if this registry has no such token.
    package func token(matchingProof proof: [UInt8]) -> Token? {
        let hash: [UInt8] = SHA256.hash(proof)
        return tokens.first { $0.proofHash == hash }
    }
}

extension GuestTokenRegistry.Token {
    /// Returns the unsigned certificate with which a container that joins with this token certifies its own workloads. A root key
    /// must then sign the certificate. Throws if the token is cancelled or expired.
    package func guestCertificateContents(
        for request: IssuerCertificateRequest, domain: String,
        lifetime life: MonotonicTime.Duration = Limits.guestLifetime,
        serial: UInt64, at now: WallTime
    ) throws(JoinRefusal) -> CertificateContents {
        guard !isCancelled else { throw .guestTokenCancelled }
        guard now < expires else { throw .guestTokenExpired(expires) }
        var contents = CertificateContents(
            kind: .issuer, trustDomain: domain, subject: .host(Self.guestName(for: request)),
            signingKey: request.issuerKey,
            notBefore: now - Limits.certificateBackdating, notAfter: now + min(life, Limits.guestLifetime),
            serial: serial)
        contents.names = names
        contents.labels = [Certificate.guestLabel: id.hex]
        return contents
    }

    /// Returns the name for a container that joins the domain: the hostname plus a suffix derived from the container's key,
    /// because containers often share a hostname. The name stays the same when the certificate is renewed.
    private static func guestName(for request: IssuerCertificateRequest) -> String {
        let suffix: String = "-" + request.issuerKey.keyID.prefix(4).hex
        return request.host.hasSuffix(suffix)
            ? request.host : request.host.prefix(Limits.nameBytesMaximum - suffix.count) + suffix
    }
}

// MARK: - Encoding

extension GuestTokenRegistry.Token {
    var item: CBOR {
        .array([
            .bytes(proofHash), .texts(names.map(\.description)), created.item, expires.item,
            .bool(isCancelled), .bytes(bundle),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "guest token", atLeast: 6)
        try self.init(
            proofHash: fields.bytes(0, count: 32), names: fields.identityPatterns(1),
            created: fields.wallTime(2),
            expires: fields.wallTime(3), isCancelled: fields.bool(4), bundle: fields.bytes(5))
    }
}

extension GuestTokenRegistry {
    package func encoded() -> [UInt8] { CBOR.array([.unsigned(1), .array(tokens.map(\.item))]).encoded() }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (schema, file) = try CBORFields.decodeMessage(bytes, of: "guest tokens")
        try file.require(schema == 1)
        tokens = try file.array(0, atMost: Limits.guestTokensMaximum).map(Token.init)
    }

    /// Encodes the file in which the node process stores the secrets of the tokens that let containers join: `[1, [secret…]]`.
    package static func encoded(secrets: [InvitationSecret]) -> [UInt8] {
        CBOR.array([.unsigned(1), .byteStrings(secrets.map(\.bytes))]).encoded()
    }

    package static func decodeSecrets(_ bytes: [UInt8]) throws(CBORError) -> [InvitationSecret] {
        let (schema, file) = try CBORFields.decodeMessage(bytes, of: "secrets of guest tokens")
        try file.require(schema == 1)
        return try file.list(0, atMost: Limits.guestTokensMaximum) {
            $0.asBytes.flatMap(InvitationSecret.init)
        }
    }
}

extension Limits {
    /// Each manager host stores at most this many guest tokens, which let containers join without being hosts.
    package static let guestTokensMaximum: Int = 256
    package static let guestRegisterBytes: Int = 8 << 20
    package static let guestTokenLife: MonotonicTime.Duration = .seconds(365 * 86_400)
    /// The lifetime of the CA certificate of a guest (a container that joined without being a host). After the guest's token is
    /// cancelled, hosts on earlier releases may keep accepting the guest for this long.
    package static let guestLifetime: MonotonicTime.Duration = .seconds(86_400)
}
