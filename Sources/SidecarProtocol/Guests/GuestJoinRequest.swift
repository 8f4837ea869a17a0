// The request and response with which a container joins the domain as a guest, without becoming a host. The container may ask any
// host. Both sides derive the secret of their session from the public key of the guest token, which is the container's credential
// for joining.

import Identity
import Primitives

/// The request of a container that joins the domain without becoming a host (a guest). The container asks for a certificate for
/// its certificate authority, and signs with the key of its guest token. Encoded as `[1, trust request, time]`.
package struct GuestJoinRequest: Hashable, Sendable {
    package let trustRequest: IssuerCertificateRequest
    package let time: WallTime
    private let signed: SignedBytes

    /// Returns an encoded request, signed with the key of the token that lets the container join the domain.
    ///
    /// - Parameter trustRequest: the signed certificate request, as `IssuerCertificateRequest.signed` returns it.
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
    /// Whether the joining container is admitted or refused. An admission contains the domain's root certificates as they were
    /// when the container's token was created.
    package let answer: JoinAnswer
    /// Signed statements of how the domain's manager hosts have changed since the joining container's token was created. The
    /// container uses the statements to verify the root certificate of a newer manager.
    package let statements: [ManagerChangeStatement]
    /// Whether the joining container should give up instead of asking other hosts, which may not know yet that its token was cancelled.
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
    /// Returns this trust bundle updated with later changes of the manager hosts, or unchanged if `statements` can't be applied.
    /// Accepts every statement by which a standby host took over as manager, because a joining container can't tell whether the
    /// old managers were unreachable.
    package func applyingManagerChangesAsGuest(_ statements: [ManagerChangeStatement]) -> TrustBundle {
        let next: TrustBundle? = try? applyingManagerStatements(statements) { takeover, roster in
            roster.standbys.contains { $0.subject == takeover.subject }
        }
        return next ?? self
    }

    /// Returns whether the certificate was signed by an active root key, and the manager host that holds this key isn't revoked.
    /// A manager is revoked shortly before its root key is retired, so that joined containers (guests) have time to get
    /// certificates from other managers.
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
