import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

@Suite("The renewal of an expired host by a join token")
struct HostRenewalTests {
    private let fixture: TrustFixture
    private let request: IssuerCertificateRequest
    private let former: HostRegistry.RegisteredHost
    private let proof = JoinTokenTests.secret.proof
    private let now = Now(
        monotonic: MonotonicTime(nanoseconds: 9), wall: TrustFixture.now + .seconds(100 * 86_400))

    init() throws {
        fixture = try TrustFixture(names: ["shop/*"])
        request = IssuerCertificateRequest(host: "other", issuerKey: fixture.issuerKeys.publicKey)
        former = try HostRegistry.RegisteredHost(
            renewing: fixture.issuer.encoded, request, fixture.bundle, isRevoked: false)
    }

    private func invited(_ hosts: [HostRegistry.RegisteredHost], toRun names: [IdentityPattern] = []) throws
        -> HostRegistry
    {
        var register = HostRegistry(hosts: hosts)
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: names, for: .seconds(600), at: now.monotonic)
        return register
    }

    @Test(
        "a renewed host keeps its name at any manager, and its rights unless the token names others",
        arguments: [true, false])
    func renewed(isRegistered: Bool) throws {
        for names in [[], [IdentityPattern.everything]] {
            var register = try invited(isRegistered ? [former] : [], toRun: names)
            let host = try register.admitHost(request, proof: proof, ownName: "a", renewing: former, at: now)
            #expect(host.name == "host-a" && host.names == (names.isEmpty ? fixture.issuer.names : names))
            #expect(
                register.hosts == [host] && register.isInvitationUsedUp(proof)
                    && host.mayOperate == !names.isEmpty)
        }
    }

    @Test("a removed key, another key's or domain's certificate, and a taken name are refused")
    func refused() throws {
        #expect(throws: JoinRefusal.removed) {
            try HostRegistry.RegisteredHost(
                renewing: fixture.issuer.encoded, request, fixture.bundle, isRevoked: true)
        }
        let other = try TrustFixture(seed: 0xB0)
        let foreign = IssuerCertificateRequest(host: "b", issuerKey: other.issuerKeys.publicKey)
        for bytes in [fixture.issuer.encoded, other.issuer.encoded, [1]] {
            #expect(throws: JoinRefusal.notRenewable) {
                try HostRegistry.RegisteredHost(renewing: bytes, foreign, fixture.bundle, isRevoked: false)
            }
        }
        var register = try invited([former])
        #expect(throws: JoinRefusal.nameTaken("host-a")) {
            try register.admitHost(
                request, proof: proof, ownName: "a", otherNames: ["host-a"], renewing: former, at: now)
        }
        #expect(throws: JoinRefusal.unknown) {
            try register.admitHost(request, proof: [1], ownName: "a", renewing: former, at: now)
        }
        #expect(register.hosts == [former] && !register.isInvitationUsedUp(proof))
    }
}
