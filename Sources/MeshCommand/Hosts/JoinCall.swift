// The joining host's call to its inviter. Dials all of the join token's addresses at once; the first that knows the token wins.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO

struct JoinCall {
    /// Where the answer came from.
    let address: JoinToken.Address
    let answer: JoinAnswer

    /// - Parameter former: the expired certificate of a host that asks to be renewed.
    init(_ code: JoinToken, _ request: TrustRequest, signedBy key: SigningKeyPair, former: Certificate? = nil)
        throws(CommandError)
    {
        let handshake = JoinDialler.Handshake(secret: code.secret) {
            JoinRequest(request: request.signed(by: key), time: .current(), former: former?.encoded).encoded()
        }
        var dialler = JoinDialler(code.addresses.map { .init(address: $0, handshakes: [handshake]) })
        while let (address, _, message) = dialler.nextAnswer() {
            guard let answer = try? JoinAnswer(canonical: message) else { continue }
            self.address = address
            self.answer = answer
            return
        }
        throw dialler.failure(isForGuests: false)
    }

    /// The answer, if it admits this key to the domain that the token names.
    func admission(by code: JoinToken, of key: SigningPublicKey) throws(CommandError) -> (
        grant: TrustGrant, inviter: String, manages: Bool
    ) {
        switch answer {
        case .refused(let reason): throw CommandError(refusal: reason)
        case .admitted(let grant, let inviter, let manages):
            guard code.names(grant.bundle) else {
                throw CommandError(
                    "the trust domain of the host at \(address) does not match the token",
                    fix: "don't trust that host; create a new join token on the intended host")
            }
            if let objection = grant.objection(to: key, at: KeyFiles.now()) {
                throw CommandError(
                    "cannot join: the certificate that \(inviter) issued is invalid: \(objection)",
                    fix: "create a new join token")
            }
            return (grant, inviter, manages)
        }
    }
}
