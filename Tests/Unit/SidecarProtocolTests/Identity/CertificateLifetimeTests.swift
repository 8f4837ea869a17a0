import Testing

@testable import Identity
@testable import Primitives

@Suite("The life of a certificate")
struct CertificateLifetimeTests {
    private static let start = WallTime(seconds: 1_800_000_000)

    private func life(seconds: Int64, end: Int64? = nil) throws -> CertificateLifetime {
        let key = TrustFixture.signing(1)
        let contents = CertificateContents(
            kind: .root, trustDomain: "mesh.test", subject: nil, signingKey: key.publicKey,
            notBefore: Self.start - Limits.certificateBackdating,
            notAfter: Self.start + .seconds(UInt64(seconds)), serial: 1)
        return CertificateLifetime(
            of: try contents.signed(by: key), end: end.map { Self.start + .seconds(UInt64($0)) })
    }

    private func at(_ seconds: UInt64) -> WallTime { Self.start + .seconds(seconds) }

    @Test("a certificate's lifetime starts at its issue, regardless of a backdated not-before")
    func begin() throws {
        #expect(try life(seconds: 3600).begin == Self.start)
        #expect(try life(seconds: 2).begin == Self.start)
    }

    @Test("a certificate's midpoint is at 50% of its lifetime, and its alarm starts at 66%")
    func shares() throws {
        let life = try life(seconds: 1000)
        #expect(life.midpoint == at(500))
        #expect(!life.isRenewalOverdue(at: at(659)) && life.isRenewalOverdue(at: at(660)))
        #expect(
            [0, 10, 500, 999, 1000, 2000].map { life.percentUsed(at: at($0)) } == [0, 1, 50, 99, 100, 100])
        #expect(life.percentUsed(at: Self.start - .seconds(10)) == 0)
    }

    @Test("a certificate's lifetime ends with its chain's if that is earlier")
    func chainEnd() throws {
        #expect(try life(seconds: 1000, end: 100).midpoint == at(50))
        #expect(try life(seconds: 1000, end: 5000).end == at(1000))
        #expect(try life(seconds: 1000, end: 100).remaining(at: at(90)) == .seconds(10))
        #expect(try life(seconds: 1000, end: 100).remaining(at: at(110)) == .seconds(0))
    }

    @Test("a clock that was set back before the issue renews at once")
    func clock() throws {
        let life = try life(seconds: 1000)
        let early = Self.start - .seconds(301)
        #expect(life.renewalTime(at: early) == early)
        #expect(life.renewalTime(at: Self.start - .seconds(299)) == life.midpoint)
    }

    @Test(
        "attempts come a tenth of the life apart, within bounds",
        arguments: [
            (1, 100), (2, 200), (100, 10_000), (3600, 30_000),
        ])
    func retry(seconds: Int64, milliseconds: UInt64) throws {
        #expect(try life(seconds: seconds).retryDelay == .milliseconds(milliseconds))
    }

    @Test("a certificate until the last year there is overflows nothing")
    func last() throws {
        let key = TrustFixture.signing(1)
        let contents = CertificateContents(
            kind: .root, trustDomain: "mesh.test", subject: nil, signingKey: key.publicKey,
            notBefore: WallTime(milliseconds: 0),
            notAfter: WallTime(milliseconds: Int64(WallTime.millisecondsMaximum)), serial: 1)
        let life = CertificateLifetime(of: try contents.signed(by: key))
        #expect(life.remaining(at: Self.start) > .seconds(1_000_000))
        #expect((0...100).contains(life.percentUsed(at: Self.start)))
        #expect(life.retryDelay == Limits.renewalRetry)
    }
}
