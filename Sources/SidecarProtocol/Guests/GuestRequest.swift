// The request and response of the session in which a guest joins at any host. The session's secret is derived from the token's
// public key (its verifier).

import Identity
import Primitives

/// A request for a certificate, signed with the token's key: `[1, trust request, time]`.
package struct GuestRequest: Hashable, Sendable {
    package let trustRequest: IssuerCertificateRequest
    package let time: WallTime
    private let signed: SignedBytes

    /// Returns an encoded request, signed with the guest token's key.
    ///
    /// - Parameter trustRequest: the output of `IssuerCertificateRequest.signed`.
    package static func encoded(_ trustRequest: [UInt8], at time: WallTime, signedBy key: SigningKeyPair)
        -> [UInt8]
    {
        let body: [UInt8] = CBOR.array([.unsigned(1), .bytes(trustRequest), time.item]).encoded()
        return SignedBytes(body: body, context: .guestRequest, signedBy: key).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        signed = try SignedBytes(canonical: bytes)
        let (kind, fields) = try CBORFields.decodeMessage(
            signed.body, of: "guest's request", maximum: Limits.guestRequestBytesMaximum)
        try fields.require(kind == 1)
        trustRequest = try fields.bytes(0, "trust request", as: IssuerCertificateRequest.init(canonical:))
        time = try fields.wallTime(1, "time")
    }

    package var encoded: [UInt8] { signed.encoded() }

    func isSigned(by verifier: SigningPublicKey) -> Bool {
        signed.isValid(context: .guestRequest, signedBy: verifier)
    }
}

/// A host's response to a `GuestRequest`, encoded as `[1, answer, [statement…], is final]`.
package struct GuestAnswer: Hashable, Sendable {
    /// The admission or refusal. An admission contains the trust bundle from the time of the token's creation.
    package let answer: JoinAnswer
    /// The signed statements about manager changes since the token was created, with which the guest verifies a newer manager's root.
    package let statements: [ManagerStatement]
    /// Whether the guest shouldn't ask other hosts, which may not know of a cancellation yet.
    package let isFinal: Bool

    package init(_ answer: JoinAnswer, statements: [ManagerStatement] = [], isFinal: Bool = false) {
        self.answer = answer
        self.statements = statements
        self.isFinal = isFinal
    }

    package init(refusing refusal: JoinRefusal) {
        self.init(.refused("\(refusal)"), isFinal: refusal == .guestTokenCancelled)
    }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(1), .bytes(answer.encoded()), .byteStrings(statements.map(\.encoded)), .bool(isFinal),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "answer to a guest")
        try fields.require(kind == 1)
        answer = try JoinAnswer(canonical: fields.bytes(0, "answer"))
        statements = try fields.list(1, atMost: Limits.managerStatementsMaximum) {
            $0.asBytes.flatMap { try? ManagerStatement(canonical: $0) }
        }
        isFinal = try fields.bool(2)
    }
}

extension TrustBundle {
    /// Returns the trust bundle that a guest derives by applying later manager statements, or this bundle if they can't be
    /// applied. A takeover by any standby is accepted, because a joining guest can't tell whether the managers were unreachable.
    package func applyingStatementsAsGuest(_ statements: [ManagerStatement]) -> TrustBundle {
        let next: TrustBundle? = try? applying(statements) { takeover, roster in
            roster.standbys.contains { $0.subject == takeover.subject }
        }
        return next ?? self
    }

    /// Returns whether the certificate was signed by an active root whose manager isn't revoked. The policy revokes a manager
    /// shortly before its root is retired, so that guests have time to get certificates from other managers.
    package func isSignedByCurrentManager(_ certificate: Certificate, revoked: Set<[UInt8]>) -> Bool {
        isSignedByActiveRoot(certificate)
            && !roster.managers.contains {
                $0.subject == certificate.issuerKeyID && revoked.contains($0.hostKeyID)
            }
    }
}

extension Limits {
    static let guestRequestBytesMaximum: Int = 2_048
}
