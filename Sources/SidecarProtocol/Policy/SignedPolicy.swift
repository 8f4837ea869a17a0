// A policy with its signature and the signing key's certificate.
//
//     [ [body, signature], certificate ]     both parts as byte strings
//
// The certificate is of the kind `policy`: it is signed by a root, has no subject, and permits only signing policies of its domain.

import Identity
import Primitives

/// A well-formed signed policy. It isn't trusted until `TrustBundle.verify` has accepted it.
package struct SignedPolicy: Sendable, Hashable {
    package let document: PolicyDocument
    package let certificate: Certificate
    /// The canonical encoding, of at most `Limits.policyBytesMaximum` bytes.
    package let encoded: [UInt8]
    /// The policy's identifier: its version counter (epoch), and the SHA-256 of its body and signature. The hash excludes the
    /// signer's certificate, so that renewing the certificate doesn't change the identifier.
    package let head: PolicyEpochAndHash

    package init(canonical bytes: [UInt8]) throws(PolicyError) {
        guard bytes.count <= Limits.policyBytesMaximum else { throw .tooLarge(bytes: bytes.count) }
        let certificateBytes: [UInt8]
        let signedBytes: [UInt8]
        let signed: SignedBytes
        do throws(CBORError) {
            let fields = try CBORFields(array: CBOR(canonical: bytes), of: "signed policy", count: 2)
            signedBytes = try fields.bytes(0)
            certificateBytes = try fields.bytes(1)
            signed = try SignedBytes(canonical: signedBytes)
        } catch { throw PolicyError(error) }
        do { certificate = try Certificate(canonical: certificateBytes) } catch {
            throw .badCertificate(error)
        }
        document = try PolicyDocument(body: signed.body)
        guard let head = PolicyEpochAndHash(epoch: document.epoch, hash: SHA256.hash(signedBytes)) else {
            throw .invalid(field: "head")
        }
        self.head = head
        encoded = bytes
    }

    /// Whether the policy's signature is valid for the attached certificate's key.
    fileprivate var hasValidSignature: Bool {
        guard let bytes = try? CBORFields(array: CBOR(canonical: encoded)).bytes(0),
            let signed = try? SignedBytes(canonical: bytes)
        else { return false }
        return signed.isValid(context: .policy, signedBy: certificate.signingKey)
    }

    package static func == (left: SignedPolicy, right: SignedPolicy) -> Bool {
        left.encoded == right.encoded
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(head) }
}

extension PolicyDocument {
    /// Signs the policy. Throws if its rules contain evident mistakes, or if readers would reject it.
    ///
    /// - Parameter certificate: the certificate of the policy key.
    package func signed(
        by key: SigningKeyPair, certificate: Certificate
    ) throws(PolicyError) -> SignedPolicy {
        if let field = firstInvalidField { throw .invalid(field: field) }
        let problems = self.problems
        if let first = problems.first { throw .problems(first: first, count: problems.count) }
        return try signedWithoutValidation(by: key, certificate: certificate)
    }

    /// Signs the policy without checking its rules for evident mistakes. Tests use this to exercise readers.
    package func signedWithoutValidation(
        by key: SigningKeyPair, certificate: Certificate
    ) throws(PolicyError) -> SignedPolicy {
        let signed = SignedBytes(body: encodedBody(), context: .policy, signedBy: key)
        return try SignedPolicy(
            canonical: CBOR.array([.bytes(signed.encoded()), .bytes(certificate.encoded)]).encoded())
    }
}

// MARK: - Verifying

extension TrustBundle {
    /// Throws unless the domain trusts this policy.
    ///
    /// The key's certificate must have been valid when the policy was issued. The policy stays valid after the certificate
    /// expires, because its revocations must outlast it. An issue time in the future is accepted too, so that setting a clock
    /// back can't block a revocation.
    package func verify(_ policy: SignedPolicy) throws(PolicyError) {
        let document = policy.document
        let certificate = policy.certificate
        guard document.trustDomain == id else { throw .wrongDomain(document.trustDomain, expected: id) }
        guard certificate.kind == .policy, certificate.trustDomain == trustDomain else {
            throw .wrongCertificate
        }
        guard let root = roots.first(where: { $0.signingKey.keyID == certificate.issuerKeyID }),
            !isVoidedByRootRemoval(certificate)
        else {
            throw .unknownRoot(keyID: certificate.issuerKeyID)
        }
        guard certificate.isSigned(by: root.signingKey) else { throw .badCertificateSignature }
        guard policy.hasValidSignature else { throw .badSignature }
        for certificate in [root, certificate] {
            guard document.issuedAt >= certificate.notBefore, document.issuedAt < certificate.notAfter else {
                throw .signedOutsideCertificate
            }
        }
    }

    /// Verifies a policy that is being published, and also rejects an issue time in the future.
    package func verify(_ policy: SignedPolicy, at now: WallTime) throws(PolicyError) {
        try verify(policy)
        let issuedAt = policy.document.issuedAt
        guard issuedAt <= now + Limits.peerClockSkew else {
            throw .notYetIssued(
                milliseconds: issuedAt.milliseconds &- (now + Limits.peerClockSkew).milliseconds)
        }
    }
}
