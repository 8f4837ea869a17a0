import Primitives

/// A canonically encoded structure and its Ed25519 signature, as a CBOR array of two byte strings.
///
/// The structure is transmitted as the exact bytes that were signed, so that relaying or storing it never requires re-encoding.
/// The signature also covers a context string, so that bytes signed as one kind of structure are never valid as another.
package struct SignedBytes: Hashable, Sendable {
    package enum SignatureContext: String, Sendable {
        case certificate = "mesh/1 certificate"
        case announcement = "mesh/1 announcement"
        case tombstone = "mesh/1 tombstone"
        case certificateRequest = "mesh/1 certificate request"
        case records = "mesh/1 records"
        case trustRequest = "mesh/1 trust request"
        case policyKeyRequest = "mesh/1 policy key request"
        case hostKey = "mesh/1 key of a host"
        case policy = "mesh/1 policy"
        case beacon = "mesh/1 beacon"
        case placementOrder = "mesh/1 placement order"
        case managerStatement = "mesh/1 manager statement"
        case hostRestoration = "mesh/1 restoration of a host"
        case managerRecord = "mesh/1 manager record"
        case orderReader = "mesh/1 reader of orders"
        case callRequest = "mesh/1 call request"
        case volumeLink = "mesh/1 volume link"
        case guestToken = "mesh/1 guest token"
        case guestRequest = "mesh/1 guest request"
    }

    package let body: [UInt8]
    /// The 64-byte Ed25519 signature.
    package let signature: [UInt8]

    package init(body: [UInt8], context: SignatureContext, signedBy key: SigningKeyPair) {
        self.body = body
        signature = key.sign(SignedBytes.messageToSign(body, context))
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "signed structure", count: 2)
        body = try fields.bytes(0)
        signature = try fields.bytes(1, count: 64)
    }

    package func encoded() -> [UInt8] { CBOR.array([.bytes(body), .bytes(signature)]).encoded() }

    package func isValid(context: SignatureContext, signedBy key: SigningPublicKey) -> Bool {
        key.isValid(signature: signature, over: SignedBytes.messageToSign(body, context))
    }

    private static func messageToSign(_ body: [UInt8], _ context: SignatureContext) -> [UInt8] {
        Array(context.rawValue.utf8) + [0] + body
    }
}

extension SigningPublicKey {
    /// The first 16 bytes of the key's SHA-256 hash, which identify it in the certificates that it has signed.
    package var keyID: [UInt8] { Array(SHA256.hash(bytes).prefix(16)) }
}
