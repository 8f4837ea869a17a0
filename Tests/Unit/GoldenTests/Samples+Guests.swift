import Identity
import Primitives
import SidecarProtocol
import Workloads

extension Samples {
    mutating func addGuests() throws {
        let names = [try IdentityPattern(parsing: "shop/web", namespace: "", trustDomain: nil)]
        var register = GuestTokenRegistry()
        try register.addToken(filled(1), toRun: names, for: .seconds(60), bundle: [4], at: given.time)
        try add(
            "guest-register", [register], write: { $0.encoded() }, read: GuestTokenRegistry.init(canonical:))
        try add(
            "guest-secrets", [[given.secret]], write: GuestTokenRegistry.encoded(secrets:),
            read: GuestTokenRegistry.decodeSecrets)
        let token = JoinToken(
            addresses: [.endpoint(given.endpoint)], bundle: given.grant.bundle, secret: given.secret,
            isForGuests: true)
        try add("guest-token", [token], write: { $0.encoded }, read: JoinToken.init(parsing:))
        let request = IssuerCertificateRequest(host: "pod", issuerKey: given.issuerKey.publicKey)
        let issuer = try register.tokens[0].guestCertificateContents(
            for: request, domain: "a", serial: 1, at: given.time
        ).signed(
            by: given.issuerKey)
        try add("guest-certificate", [issuer], write: { $0.encoded }, read: Certificate.init(canonical:))
        let guest = KnownGuest(issuer, host: "a", since: given.time)!
        let messages: [GuestMessage] = [
            .listens(topics: [1], version: "1"), .deposit(tombstone: [2]), .accepted(true),
            .connected(host: "a"), .arrived(guest),
            .left(issuerKeyID: guest.issuerKeyID), .page([guest], unlistedHosts: ["b"]),
        ]
        try add("guest-message", messages.map(NodeMessage.guest))
        try add("guest-query", [ClientMessage.inviteGuests(given.secret), .guests(after: [1])])
        let orders: [HostAdminRequest] = [
            .inviteGuests(proof: filled(1), names: names, for: .seconds(60)),
            .cancelGuests(tokenID: guest.tokenID),
        ]
        try add("guest-order", orders, write: { $0.encoded() }, read: HostAdminRequest.init(canonical:))
        var beside = WorkloadConfiguration(workload: try WorkloadName(namespace: "shop", name: "web"))
        beside.isBeside = true
        try add("beside-config", [beside])
        beside.metricsPort = 9464
        try add("beside-metrics-config", [beside])
        try addSharedTokens(register.tokens[0], guest)
    }

    private mutating func addSharedTokens(_ terms: GuestTokenRegistry.Token, _ known: KnownGuest) throws {
        let (key, address) = (
            given.secret.guestKey, SharedGuestToken.Address(.endpoint(given.endpoint), isOfHost: true)
        )
        let token = try SharedGuestToken(
            terms, verifier: key.publicKey, manager: "a", addresses: [address], signedBy: given.issuerKey)
        try add("shared-guest-token", [token], write: { $0.encoded }, read: SharedGuestToken.init(canonical:))
        try add(
            "guest-token-store", [GuestTokenStore(domain: given.grant.bundle.id)], write: { $0.encoded() },
            read: GuestTokenStore.init(canonical:))
        let trustRequest = IssuerCertificateRequest(host: "pod", issuerKey: given.issuerKey.publicKey).signed(
            by: given.issuerKey)
        let request = try GuestJoinRequest(
            canonical: GuestJoinRequest.encoded(trustRequest, at: given.time, signedBy: key))
        try add("guest-request", [request], write: { $0.encoded }, read: GuestJoinRequest.init(canonical:))
        try add(
            "guest-answer", [GuestJoinResponse(.refused("a"), isFinal: true)], write: { $0.encoded() },
            read: GuestJoinResponse.init(canonical:))
        var guest = known
        guest.instances = [
            .init(try WorkloadName(namespace: "shop", name: "web"), id: InstanceID(token.recordID)!)
        ]
        (guest.rootKeyID, guest.renewsAnywhere) = (token.signer, true)
        let session = InvitationSecret(sessionOf: key.publicKey).bytes
        let messages: [GuestMessage] = [
            .disconnected, .runs(guest.instances), .arrived(guest), .token(.offer([token.recordID])),
            .token(.fetch([token.termsID])), .token(.part(session, isLast: true)),
            .token(.certify(number: 1, recordID: token.recordID, request: [2])),
            .token(.certified(number: 1, reply: [3])),
        ]
        try add("guest-token-message", messages.map(NodeMessage.guest))
        try add("guest-token-query", [ClientMessage.inviteGuests(given.secret, addresses: [address.value])])
        let orders: [HostAdminRequest] = [
            .shareGuestToken(tokenID: terms.id, verifier: key.publicKey, addresses: [address]),
            .certifyGuest(token: [1], request: [2]),
        ]
        try add("guest-token-order", orders, write: { $0.encoded() }, read: HostAdminRequest.init(canonical:))
    }
}
