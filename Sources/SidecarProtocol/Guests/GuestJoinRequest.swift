// The request and response with which a guest (a container) joins the domain through any host. The secret of their session is
// derived from the guest token's public key (its verifier).

import Identity
import Primitives

/// A guest's request for an issuer certificate, signed with the guest token's key. Encoded as `[1, trust request, time]`.
package struct GuestJoinRequest: Hashable, Sendable {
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

/// A host's response to a `GuestJoinRequest`, encoded as `[1, answer, [statement…], is final]`.
package struct GuestJoinResponse: Hashable, Sendable {
    /// Whether the guest is admitted or refused. An admission contains the trust bundle as it was when the guest token was created.
    package let answer: JoinAnswer
    /// The signed statements about changes of managers since the guest token was created. The guest uses them to verify the root
    /// certificate of a newer manager.
    package let statements: [ManagerChangeStatement]
    /// Whether the guest should stop instead of asking other hosts. Those hosts may not know yet that the token was cancelled.
    package let isFinal: Bool

    package init(_ answer: JoinAnswer, statements: [ManagerChangeStatement] = [], isFinal: Bool = false) {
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
            $0.asBytes.flatMap { try? ManagerChangeStatement(canonical: $0) }
        }
        isFinal = try fields.bool(2)
    }
}

extension TrustBundle {
    /// Returns this trust bundle updated with later statements about manager changes, or unchanged if they can't be applied. Any
    /// standby's promotion to manager (takeover) is accepted, because a joining guest can't tell whether the managers were
    /// unreachable.
    package func applyingManagerChangesAsGuest(_ statements: [ManagerChangeStatement]) -> TrustBundle {
        let next: TrustBundle? = try? applyingManagerStatements(statements) { takeover, roster in
            roster.standbys.contains { $0.subject == takeover.subject }
        }
        return next ?? self
    }

    /// Returns whether the certificate was signed by an active root whose manager isn't revoked. The policy revokes a manager
    /// shortly before that manager's root is retired. The interval gives guests time to get certificates from other managers.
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
