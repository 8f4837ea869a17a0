// The exchange by which a host joins a domain that has an offline root:
//
//     host            mesh trust request  ──▶  IssuerCertificateRequest: the issuer's public key, self-signed
//     root's machine  mesh trust sign     ──▶  IssuerCertificateGrant: bundle, discovery key, issuer's certificate
//     host            mesh trust install
//
// The exchange transfers no private signing key. The grant contains the discovery key, which must stay secret within the domain,
// but which gives no access to workloads without a certificate.

import Primitives

/// A host's request for an issuer certificate.
package struct IssuerCertificateRequest: Hashable, Sendable {
    /// The host's name, which is a single DNS label.
    package let host: String
    package let issuerKey: SigningPublicKey

    package init(host: String, issuerKey: SigningPublicKey) {
        self.host = host
        self.issuerKey = issuerKey
    }

    private enum FieldKey {
        static let host: UInt64 = 2
        static let issuerKey: UInt64 = 3
    }

    /// Returns the encoded request, signed with `key`. The signature proves that the host has the private key to be certified.
    package func signed(by key: SigningKeyPair) -> [UInt8] {
        var written = VersionedCBORFields()
        written.known[FieldKey.host] = .text(host)
        written.known[FieldKey.issuerKey] = .bytes(issuerKey.bytes)
        return SignedBytes(body: written.encoded(), context: .trustRequest, signedBy: key).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.certificateBytesMaximum else { throw .tooLong(bytes.count) }
        do throws(CBORError) {
            let signed = try SignedBytes(canonical: bytes)
            let fields = try CBORFields(try CBOR(canonical: signed.body), of: "trust request")
            host = try fields.text(FieldKey.host, "host")
            guard WorkloadName.isDNSLabel(host),
                let key = SigningPublicKey(try fields.bytes(FieldKey.issuerKey, "issuer key", count: 32)),
                signed.isValid(context: .trustRequest, signedBy: key)
            else { throw .unexpected(field: "host, issuer key or signature") }
            issuerKey = key
        } catch { throw CertificateError(error) }
    }
}

/// The answer to an `IssuerCertificateRequest`: the trust bundle, the discovery key, and the host's issuer certificate.
package struct IssuerCertificateGrant: Hashable, Sendable {
    package let bundle: TrustBundle
    package let discoveryKey: DiscoveryKey
    package let issuer: Certificate

    package init(bundle: TrustBundle, discoveryKey: DiscoveryKey, issuer: Certificate) {
        self.bundle = bundle
        self.discoveryKey = discoveryKey
        self.issuer = issuer
    }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1), .bytes(bundle.encoded), .bytes(discoveryKey.bytes), .bytes(issuer.encoded),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.trustGrantBytesMaximum else { throw .tooLong(bytes.count) }
        let item: CBOR
        do { item = try CBOR(canonical: bytes) } catch { throw CertificateError(error) }
        guard let fields = try? CBORFields(array: item, count: 4), fields[0] == .unsigned(1),
            let bundle = fields[1]?.asBytes, let discoveryKey = try? DiscoveryKey(fields.bytes(2)),
            let issuer = fields[3]?.asBytes
        else { throw .invalid(field: "trust grant") }
        self.bundle = try TrustBundle(canonical: bundle)
        self.discoveryKey = discoveryKey
        self.issuer = try Certificate(canonical: issuer)
    }

    /// Returns why the grant is unusable, or nil if it contains an unexpired issuer certificate for `key` that a root of its
    /// bundle has signed.
    package func validationError(forIssuerKey key: SigningPublicKey, at now: WallTime) -> String? {
        if issuer.kind != .issuer { return "the grant contains no issuer certificate" }
        if issuer.signingKey != key { return "the grant was issued for another request" }
        if issuer.trustDomain != bundle.trustDomain {
            return "the grant's certificate belongs to another trust domain"
        }
        guard let root = bundle.signingRoot(of: issuer) else {
            return "the grant's certificate isn't signed by a root in its trust bundle"
        }
        if now >= issuer.notAfter || now >= root.notAfter { return "the grant's certificate has expired" }
        return nil
    }
}

extension Limits {
    package static let trustGrantBytesMaximum = 12_288
}
