import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO

/// Requests a certificate for a guest: a container that joins the domain without being a host. Starts asking one host after
/// another, until one returns a valid certificate or a final refusal.
struct GuestCertificateClient {
    let token: GuestToken
    let key: SigningKeyPair
    let name: String
    let workloads: [WorkloadName]
    /// This container's saved list of the domain's root certificates, or nil if the container has no saved state.
    let bundle: TrustBundle?
    let revoked: Set<[UInt8]>

    /// The delay between connection attempts, in milliseconds. The delay gives a head start to the manager host that created the
    /// token. So this container's certificate rarely depends on another manager's root certificate.
    private static let interval: Int = 250

    /// Requests this container's certificate.
    ///
    /// - Parameter others: the addresses to try after the addresses in the token.
    /// - Returns: the certificate together with the newest list of root certificates that this container can verify, and the
    ///   address of the host that answered.
    func requestCertificate(fallbackAddresses others: [JoinToken.Address]) throws(CommandError) -> (
        grant: IssuerCertificateGrant, address: JoinToken.Address
    ) {
        let secret: InvitationSecret = token.code.secret
        let request: [UInt8] = IssuerCertificateRequest(host: name, issuerKey: key.publicKey).signed(by: key)
        let handshakes: [ParallelJoinConnector.Handshake] = [
            .init(secret: InvitationSecret(sessionOf: secret.guestKey.publicKey)) {
                GuestJoinRequest.encoded(request, at: .current(), signedBy: secret.guestKey)
            },
            // Fall back to the older handshake for a manager host built from commit `fbf1f80b`. Such a manager recognizes only
            // the tokens that it has created itself, and identifies them by their secrets.
            .init(secret: secret) { JoinRequest(request: request, time: .current()).encoded() },
        ]
        var seen: Set<JoinToken.Address> = []
        let addresses: [JoinToken.Address] = (token.addresses + others).filter { seen.insert($0).inserted }
        var dialler = ParallelJoinConnector(
            addresses.map { .init(address: $0, handshakes: handshakes) }, interval: Self.interval)
        var refusal: CommandError?
        while let (address, session, message) = dialler.waitForNextAnswer() {
            let answer: GuestJoinResponse? =
                session == secret
                ? try? GuestJoinResponse(JoinAnswer(canonical: message))
                : try? GuestJoinResponse(canonical: message)
            guard let answer else { continue }
            do throws(CommandError) { return (try verifiedGrant(in: answer, from: address), address) } catch {
                if answer.isFinal { throw error }
                refusal = refusal ?? error
            }
        }
        throw refusal ?? dialler.connectionError(for: .guests)
    }

    private func verifiedGrant(in answer: GuestJoinResponse, from address: JoinToken.Address)
        throws(CommandError)
        -> IssuerCertificateGrant
    {
        let given: IssuerCertificateGrant
        switch answer.answer {
        case .refused(let reason): throw CommandError(refusal: reason)
        case .admitted(let grant, _, _): given = grant
        }
        let fix: String = "create a new token with mesh invite --guests"
        guard token.code.matchesTrustBundle(given.bundle) else {
            throw CommandError(
                "the trust domain of the host at \(address) does not match the token", fix: fix)
        }
        let own: TrustBundle = bundle ?? given.bundle
        guard own.id == given.bundle.id else {
            throw CommandError(
                "it is for \(given.bundle.trustDomain), but this guest is in \(own.trustDomain)",
                fix: "start the guest with an empty state directory")
        }
        // Use the newer of two lists of root certificates: this container's saved one, or the received one. The received list is
        // newer if the token was created after the domain's roots were rotated.
        let newest: TrustBundle = (own.sequence >= given.bundle.sequence ? own : given.bundle)
            .applyingManagerChangesAsGuest(
                own.roster.statements + given.bundle.roster.statements + answer.statements)
        guard given.issuer.guestTokenID == token.id,
            newest.isSignedByCurrentManager(given.issuer, revoked: revoked)
        else {
            throw CommandError("the certificate from \(address) isn't signed by a current manager", fix: fix)
        }
        if let other = workloads.first(where: { name in !given.issuer.names.contains { $0.matches(name) } }) {
            throw CommandError(
                "it is for \(given.issuer.names.map(\.description).joined(separator: ", ")), and not for \(other)",
                fix: "use a token from mesh invite --guests --may-run \(other)")
        }
        let grant = IssuerCertificateGrant(
            bundle: newest, discoveryKey: given.discoveryKey, issuer: given.issuer)
        if let objection = grant.validationError(forIssuerKey: key.publicKey, at: .current()) {
            throw CommandError("the certificate from \(address) is invalid: \(objection)", fix: fix)
        }
        return grant
    }
}
