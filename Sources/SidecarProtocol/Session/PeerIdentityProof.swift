// The proof of identity that each side sends in a handshake: the responder in message 2, and the initiator in message 3.

import Identity
import Primitives

/// A handshake payload, encoded as a canonical CBOR map with these keys:
///
/// - 0 and 1: the range of protocol versions.
/// - 2: the leaf certificate.
/// - 3: the leaf's chain (one issuer).
/// - 64: any additional record ciphers.
/// - 66: the ML-KEM key or ciphertext.
/// - 100 (nodes only): the trust bundle's statements about managers.
/// - 180 (nodes only): the sender's time.
struct PeerIdentityProof {
    var versions: ClosedRange<UInt8>
    var certificate: [UInt8]
    /// The issuer's certificate.
    var issuer: [UInt8]
    var ciphers: OptionalRecordCiphers
    /// The responder's ML-KEM encapsulation key, or the initiator's ciphertext. See `HybridKeyAgreement`.
    var encapsulation: [UInt8]?
    var statements: [[UInt8]] = []
    var time: WallTime?

    init(_ credential: Credential, versions: ClosedRange<UInt8>, ciphers: OptionalRecordCiphers = []) {
        self.versions = versions
        self.ciphers = ciphers
        certificate = credential.certificate.encoded
        issuer = credential.chain.first?.encoded ?? []
    }

    var encoded: [UInt8] {
        var fields = CBORFields()
        fields[0] = .unsigned(UInt64(versions.lowerBound))
        fields[1] = .unsigned(UInt64(versions.upperBound))
        fields[2] = .bytes(certificate)
        fields[3] = .array([.bytes(issuer)])
        if !ciphers.isEmpty { fields[64] = .unsigned(ciphers.rawValue) }
        fields[66] = encapsulation.map { .bytes($0) }
        if !statements.isEmpty { fields[100] = .byteStrings(statements) }
        if let time { fields[180] = time.item }
        return fields.item.encoded()
    }

    init(parsing payload: [UInt8]) throws(SessionError) {
        do throws(CBORError) {
            let fields = try CBORFields(CBOR(canonical: payload), of: "handshake payload")
            let lowest: UInt8 = try fields.integer(0, "lowest version")
            let highest: UInt8 = try fields.integer(1, "highest version")
            guard lowest <= highest else { throw CBORError.unexpected(field: "versions") }
            versions = lowest...highest
            certificate = try fields.bytes(2, "certificate")
            // The certificate chain must hold exactly one issuer certificate, because the receiver already has the root certificate.
            let issuers = try fields.byteStrings(3, "chain")
            guard issuers.count == 1 else { throw CBORError.unexpected(field: "chain") }
            issuer = issuers[0]
            ciphers = OptionalRecordCiphers(
                rawValue: fields[64] == nil ? 0 : try fields.unsigned(64, "ciphers"))
            if fields.has(66) { encapsulation = try fields.bytes(66, "ML-KEM") }
            if fields.has(100) { statements = try fields.byteStrings(100, "statements") }
            time = fields[180]?.asWallTime
        } catch { throw .handshakePayload(error) }
    }

    func parseChain() throws(SessionError) -> CertificateChain {
        do {
            return CertificateChain(
                leaf: try Certificate(canonical: certificate), issuer: try Certificate(canonical: issuer))
        } catch { throw .untrusted("\(error)") }
    }

    /// Returns the peer's identity, after verifying that its certificate belongs to one of `domains`, is currently valid, and contains
    /// the handshake's static key.
    ///
    /// - Parameters:
    ///   - staticKey: the key that the handshake authenticated.
    ///   - expected: the identity that the peer must have, if known.
    func verifyPeerIdentity(
        in domains: AcceptedDomains, staticKey: X25519PublicKey, expected: SPIFFEIdentity.Subject?,
        at now: WallTime
    ) throws(SessionError) -> VerifiedIdentity {
        let verified: VerifiedIdentity = try domains.verify(parseChain(), staticKey: staticKey, at: now)
        if let expected, verified.identity.subject != expected {
            let wanted = SPIFFEIdentity(trustDomain: verified.identity.trustDomain, subject: expected)
            throw .otherIdentity(expected: "\(wanted)", found: "\(verified.identity)")
        }
        return verified
    }
}
