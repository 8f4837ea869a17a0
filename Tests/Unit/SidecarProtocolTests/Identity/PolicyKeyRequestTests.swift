import Testing

@testable import Identity
@testable import Primitives

@Suite struct PolicyKeyRequestTests {
    private let key = SigningKeyPair(seed: [UInt8](repeating: 5, count: 32))
    private let domain = TrustDomainID([UInt8](repeating: 6, count: 32))!

    @Test("a request comes back as it was made, and only with its own key's signature")
    func roundTrip() throws {
        let request = PolicyOrOperatorKeyRequest(domain: domain, key: key.publicKey)
        let bytes = request.signed(by: key)
        #expect(try PolicyOrOperatorKeyRequest(canonical: bytes) == request)
        let other = SigningKeyPair(seed: [UInt8](repeating: 7, count: 32))
        #expect(throws: CertificateError.self) {
            try PolicyOrOperatorKeyRequest(canonical: request.signed(by: other))
        }
        #expect(throws: CertificateError.self) { try IssuerCertificateRequest(canonical: bytes) }
        for index in bytes.indices {
            var damaged = bytes
            damaged[index] ^= 1
            #expect((try? PolicyOrOperatorKeyRequest(canonical: damaged)) == nil, "byte \(index)")
        }
        #expect(throws: CertificateError.tooLong(1025)) {
            try PolicyOrOperatorKeyRequest(canonical: [UInt8](repeating: 0, count: 1025))
        }
    }

    @Test("a request names the host on which its key lies by that host's own word alone")
    func host() throws {
        let issuer = SigningKeyPair(seed: [UInt8](repeating: 8, count: 32))
        let request = PolicyOrOperatorKeyRequest(
            domain: domain, key: key.publicKey, host: issuer.publicKey, kind: .placement)
        let bytes = request.signed(by: key, hostIssuer: issuer)
        #expect(try PolicyOrOperatorKeyRequest(canonical: bytes) == request)
        #expect(throws: CertificateError.self) {
            try PolicyOrOperatorKeyRequest(canonical: request.signed(by: key, hostIssuer: key))
        }
        // Without the word it is one of an earlier release, whose key is bound to no host.
        #expect(try PolicyOrOperatorKeyRequest(canonical: request.signed(by: key)).host == nil)
    }

    @Test("a saved policy head comes back, and nothing else is taken for one")
    func savedHead() throws {
        let head = PolicyEpochAndHash(epoch: .max, hash: [UInt8](repeating: 8, count: 32))!
        let saved = SavedPolicyHead(domain: domain, head: head)
        let bytes = saved.encoded()
        #expect(bytes.count <= Limits.savedPolicyHeadBytesMaximum)
        #expect(try SavedPolicyHead(canonical: bytes) == saved)
        for count in bytes.indices {
            #expect((try? SavedPolicyHead(canonical: Array(bytes.prefix(count)))) == nil)
        }
    }
}
