// The joining host's request to its inviter. Connects to all of the join token's addresses in parallel, and uses the first that
// recognizes the token.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO

struct JoinRequestExchange {
    /// The address from which the answer came.
    let address: JoinToken.Address
    let answer: JoinAnswer

    /// - Parameter former: the host's expired or not yet valid certificate, if it is requesting a renewal.
    init(
        _ code: JoinToken, _ request: IssuerCertificateRequest, signedBy key: SigningKeyPair,
        former: Certificate? = nil
    )
        throws(CommandError)
    {
        let handshake = ParallelJoinConnector.Handshake(secret: code.secret) {
            JoinRequest(request: request.signed(by: key), time: .current(), former: former?.encoded).encoded()
        }
        var dialler = ParallelJoinConnector(
            code.addresses.map { .init(address: $0, handshakes: [handshake]) })
        while let (address, _, message) = dialler.waitForNextAnswer() {
            guard let answer = try? JoinAnswer(canonical: message) else { continue }
            self.address = address
            self.answer = answer
            return
        }
        throw dialler.connectionError(for: .hosts)
    }

    /// Validates and returns the inviting host's answer, which holds this host's certificate. Throws unless the answer admits
    /// `key` to the domain that the join token names.
    func validatedAdmission(token code: JoinToken, key: SigningPublicKey) throws(CommandError) -> (
        grant: IssuerCertificateGrant, inviter: String, manages: Bool
    ) {
        switch answer {
        case .refused(let reason): throw CommandError(refusal: reason)
        case .admitted(let grant, let inviter, let manages):
            guard code.matchesTrustBundle(grant.bundle) else {
                throw CommandError(
                    "the trust domain of the host at \(address) does not match the token",
                    fix: "don't trust that host; create a new join token on the intended host")
            }
            if let objection = grant.validationError(forIssuerKey: key, at: KeyFiles.nowInWholeSeconds()) {
                throw CommandError(
                    "cannot join: the certificate that \(inviter) issued is invalid: \(objection)",
                    fix: "create a new join token")
            }
            return (grant, inviter, manages)
        }
    }
}
