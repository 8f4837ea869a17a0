// Certification of the two keys with which a host administers its domain. The policy key signs policies, and the operator key
// signs deployments.
//
// If the root key is offline, the person who has it signs each request manually, as for a host's certificate authority (see
// TrustExchange), but returns only the certificate. If a host stores the root key, that host automatically signs the requests of
// the hosts that it admitted and that may administer the domain (see HostRegistry).

import Primitives

/// A request for the certificate of a policy key or an operator key. It is signed with that key, as proof of possession.
package struct PolicyOrOperatorKeyRequest: Hashable, Sendable {
    /// The requester's trust domain. A root signs only for its own domain.
    package let domain: TrustDomainID
    package let key: SigningPublicKey
    /// Identifies the host that stores `key`, by the public key of the host's certificate authority (issuer). The encoded request
    /// carries the issuer's signature of `key`. Nil in requests of earlier releases, or if the requester couldn't read an issuer key.
    package let host: SigningPublicKey?
    /// The kind of certificate requested; nil lets the signer decide.
    package let kind: CertificateContents.Kind?
    /// The previous certificate of `key`, which lets any manager host renew the certificate. If the request offers `key` as a new
    /// root key for the domain, this is the self-signed certificate of `key` instead.
    package let former: Certificate?

    package init(
        domain: TrustDomainID, key: SigningPublicKey, host: SigningPublicKey? = nil,
        kind: CertificateContents.Kind? = nil, former: Certificate? = nil
    ) {
        self.domain = domain
        self.key = key
        self.host = host
        self.kind = kind
        self.former = former
    }

    private enum FieldKey {
        static let domain: UInt64 = 2
        static let key: UInt64 = 3
        /// Earlier releases skip this field and the following ones, instead of rejecting the request.
        static let host: UInt64 = 64
        static let word: UInt64 = 66
        static let kind: UInt64 = 68
        static let former: UInt64 = 100
    }

    /// Returns the signed, encoded request.
    ///
    /// - Parameters:
    ///   - key: the key pair to be certified, which signs the request. The public half must equal `self.key`.
    ///   - issuer: the key pair of the host's certificate authority, which signs `self.key`. The public half must equal `host`.
    package func signed(by key: SigningKeyPair, hostIssuer issuer: SigningKeyPair? = nil) -> [UInt8] {
        var written = VersionedCBORFields()
        written.known[FieldKey.domain] = .bytes(domain.bytes)
        written.known[FieldKey.key] = .bytes(self.key.bytes)
        if let host, let issuer {
            let word = SignedBytes(body: self.key.bytes, context: .hostKey, signedBy: issuer)
            written.known[FieldKey.host] = .bytes(host.bytes)
            written.known[FieldKey.word] = .bytes(word.encoded())
        }
        written.known[FieldKey.kind] = kind.map { .unsigned($0.rawValue) }
        written.known[FieldKey.former] = former.map { .bytes($0.encoded) }
        return SignedBytes(body: written.encoded(), context: .policyKeyRequest, signedBy: key).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.certificateBytesMaximum else { throw .tooLong(bytes.count) }
        do throws(CBORError) {
            let signed = try SignedBytes(canonical: bytes)
            let fields = try CBORFields(try CBOR(canonical: signed.body), of: "policy key request")
            guard let domain = TrustDomainID(try fields.bytes(FieldKey.domain, "domain id", count: 32)),
                let key = SigningPublicKey(try fields.bytes(FieldKey.key, "policy key", count: 32)),
                signed.isValid(context: .policyKeyRequest, signedBy: key)
            else { throw .unexpected(field: "domain id, policy key or signature") }
            let kind = fields[FieldKey.kind] == nil ? nil : try fields.unsigned(FieldKey.kind, "kind")
            let former =
                fields[FieldKey.former] == nil ? nil : try fields.bytes(FieldKey.former, "former certificate")
            self.init(
                domain: domain, key: key,
                host: try PolicyOrOperatorKeyRequest.decodeAndVerifyHostIssuerKey(
                    from: fields, endorsing: key),
                kind: kind.flatMap(CertificateContents.Kind.init),
                former: former.flatMap { try? Certificate(canonical: $0) })
        } catch { throw CertificateError(error) }
    }

    private static func decodeAndVerifyHostIssuerKey(
        from fields: CBORFields, endorsing key: SigningPublicKey
    ) throws(CBORError) -> SigningPublicKey? {
        guard fields.has(FieldKey.host) else { return nil }
        let word = try SignedBytes(canonical: try fields.bytes(FieldKey.word, "host's signature"))
        guard let host = SigningPublicKey(try fields.bytes(FieldKey.host, "host's key", count: 32)),
            word.body == key.bytes, word.isValid(context: .hostKey, signedBy: host)
        else { throw .unexpected(field: "host's key or signature") }
        return host
    }
}

extension CertificateContents {
    /// Creates the certificate contents for a key that signs policies, or for a key that may deploy the workloads in `names`.
    ///
    /// - Parameter host: the host that stores the key, given as the key id of the host's certificate authority; nil if unknown.
    package init(
        operating kind: Kind, in trustDomain: String, key: SigningPublicKey, names: [IdentityPattern] = [],
        on host: [UInt8]?, at now: WallTime, for life: MonotonicTime.Duration, serial: UInt64
    ) {
        self.init(
            kind: kind, trustDomain: trustDomain, subject: nil, signingKey: key,
            notBefore: now - Limits.certificateBackdating, notAfter: now + life, serial: serial)
        if kind == .placement { self.names = names }
        hostKeyID = host
    }
}

extension IdentityPattern {
    /// The pattern that matches every workload of the domain.
    package static let everything = IdentityPattern(namespace: .any, name: .any)
}

extension Limits {
    package static let policyKeyLifetime = MonotonicTime.Duration.seconds(365 * 86_400)
}
