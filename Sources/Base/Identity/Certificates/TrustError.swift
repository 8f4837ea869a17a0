import Primitives

/// Why a chain of certificates isn't trusted.
package enum TrustError: Error, Equatable, Sendable, CustomStringConvertible {
    case wrongKind(CertificateContents.Kind)
    case wrongDomain(String, expected: String)
    case unknownRoot(keyID: [UInt8])
    case removedRoot(keyID: [UInt8])
    /// The leaf names a different issuer than the one that was sent with it.
    case wrongIssuer
    case badSignature(CertificateContents.Kind)
    /// The certificate isn't valid yet. `milliseconds` is the time until it is, after subtracting the allowed clock skew.
    case notYetValid(CertificateContents.Kind, milliseconds: Int64)
    /// The certificate has expired. `milliseconds` is the time since its expiry.
    case expired(CertificateContents.Kind, milliseconds: Int64)
    case issuerMayNotName(SPIFFEIdentity)
    case issuerMayNotGrant(topic: String)
    case wrongStaticKey(SPIFFEIdentity)
    /// The identity is valid in its pool, but is a guest's or one of mesh's own workloads.
    case confinedToPool(SPIFFEIdentity)

    package var description: String {
        switch self {
        case .wrongKind(let kind): "unexpected certificate type: \(kind)"
        case .wrongDomain(let found, let expected):
            "the certificate belongs to trust domain \(found), not \(expected)"
        case .unknownRoot(let keyID):
            "the issuer is signed by root \(keyID.hex), which is not in the trust bundle: install"
                + " the latest trust bundle"
        case .removedRoot(let keyID):
            "the issuer is signed by root \(keyID.hex), whose host was removed: on a host, run mesh join"
                + " --leave with a new join token; a guest renews its certificate if its token is still valid"
        case .wrongIssuer: "the certificate was not signed by the issuer sent with it"
        case .badSignature(let kind): "the \(kind) certificate's signature is invalid"
        case .notYetValid(let kind, let milliseconds):
            "the \(kind) certificate is not valid for another"
                + " \(TrustError.formatDuration(milliseconds)): check the clocks"
        case .expired(let kind, let milliseconds):
            "the \(kind) certificate expired \(TrustError.formatDuration(milliseconds)) ago:"
                + (kind == .leaf || kind == .host
                    ? " its sidecar couldn't renew it, or the clocks differ"
                    : " renew it with `mesh trust request` and `mesh trust sign`")
        case .issuerMayNotName(let identity): "the issuer is not authorized to certify \(identity)"
        case .issuerMayNotGrant(let topic): "the issuer is not authorized to grant topic \(topic)"
        case .wrongStaticKey(let identity):
            "the certificate of \(identity) doesn't match the handshake's static key"
        case .confinedToPool(let identity):
            "\(identity) is a guest or one of mesh's own workloads, which other pools don't accept"
        }
    }

    private static func formatDuration(_ milliseconds: Int64) -> String {
        milliseconds < 10_000 ? "\(milliseconds) ms" : "\(milliseconds / 1000) s"
    }
}
