import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

@Suite("The renewal of an expired host by a join token")
struct HostRenewalTests {
    private let fixture: TrustFixture
    private let request: IssuerCertificateRequest
    private let former: HostRegister.Host
    private let proof = JoinTokenTests.secret.proof
    private let now = Now(
        monotonic: MonotonicTime(nanoseconds: 9), wall: TrustFixture.now + .seconds(100 * 86_400))

    init() throws {
        fixture = try TrustFixture(names: ["shop/*"])
        request = IssuerCertificateRequest(host: "other", issuerKey: fixture.issuerKeys.publicKey)
        former = try HostRegister.Host(
            renewing: fixture.issuer.encoded, request, fixture.bundle, isRevoked: false)
    }

    private func invited(_ hosts: [HostRegister.Host], toRun names: [IdentityPattern] = []) throws
        -> HostRegister
    {
        var register = HostRegister(hosts: hosts)
        try register.invite(SHA256.hash(proof), toRun: names, for: .seconds(600), at: now.monotonic)
        return register
    }

    @Test(
        "a renewed host keeps its name at any manager, and its rights unless the token names others",
        arguments: [true, false])
    func renewed(isRegistered: Bool) throws {
        for names in [[], [IdentityPattern.everything]] {
            var register = try invited(isRegistered ? [former] : [], toRun: names)
            let host = try register.admit(request, by: proof, besides: "a", renewing: former, at: now)
            #expect(host.name == "host-a" && host.names == (names.isEmpty ? fixture.issuer.names : names))
            #expect(register.hosts == [host] && register.isUsedUp(proof) && host.mayOperate == !names.isEmpty)
        }
    }

    @Test("a removed key, another key's or domain's certificate, and a taken name are refused")
    func refused() throws {
        #expect(throws: JoinRefusal.removed) {
            try HostRegister.Host(renewing: fixture.issuer.encoded, request, fixture.bundle, isRevoked: true)
        }
        let other = try TrustFixture(seed: 0xB0)
        let foreign = IssuerCertificateRequest(host: "b", issuerKey: other.issuerKeys.publicKey)
        for bytes in [fixture.issuer.encoded, other.issuer.encoded, [1]] {
            #expect(throws: JoinRefusal.notRenewable) {
                try HostRegister.Host(renewing: bytes, foreign, fixture.bundle, isRevoked: false)
            }
        }
        var register = try invited([former])
        #expect(throws: JoinRefusal.nameTaken("host-a")) {
            try register.admit(request, by: proof, besides: "a", and: ["host-a"], renewing: former, at: now)
        }
        #expect(throws: JoinRefusal.unknown) {
            try register.admit(request, by: [1], besides: "a", renewing: former, at: now)
        }
        #expect(register.hosts == [former] && !register.isUsedUp(proof))
    }
}
