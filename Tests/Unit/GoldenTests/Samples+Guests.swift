import Identity
import Primitives
import SidecarProtocol
import Workloads

extension Samples {
    mutating func addGuests() throws {
        let names = [try IdentityPattern(parsing: "shop/web", namespace: "", trustDomain: nil)]
        var register = GuestRegister()
        try register.invite(filled(1), toRun: names, for: .seconds(60), bundle: [4], at: given.time)
        try add("guest-register", [register], write: { $0.encoded() }, read: GuestRegister.init(canonical:))
        try add(
            "guest-secrets", [[given.secret]], write: GuestRegister.encoded(secrets:),
            read: GuestRegister.secrets)
        let token = JoinToken(
            addresses: [.endpoint(given.endpoint)], bundle: given.grant.bundle, secret: given.secret,
            isForGuests: true)
        try add("guest-token", [token], write: { $0.encoded }, read: JoinToken.init(parsing:))
        let request = TrustRequest(host: "pod", issuerKey: given.issuerKey.publicKey)
        let issuer = try register.tokens[0].admit(request, to: "a", serial: 1, at: given.time).signed(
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
        let orders: [HostOrder] = [
            .inviteGuests(proof: filled(1), names: names, for: .seconds(60)),
            .cancelGuests(tokenID: guest.tokenID),
        ]
        try add("guest-order", orders, write: { $0.encoded() }, read: HostOrder.init(canonical:))
        var beside = WorkloadConfiguration(workload: try WorkloadName(namespace: "shop", name: "web"))
        beside.isBeside = true
        try add("beside-config", [beside])
    }
}
