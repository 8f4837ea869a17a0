import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

@Suite("The register of hosts")
struct HostRegisterTests {
    private let proof = JoinTokenTests.secret.proof
    private let pattern = IdentityPattern(namespace: .exactly("shop"), name: .any)
    private let start = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)

    private func later(_ duration: MonotonicTime.Duration) -> Now {
        Now(monotonic: start.monotonic + duration, wall: start.wall + duration)
    }

    private func request(_ host: String = "b", key: UInt8 = 5) -> IssuerCertificateRequest {
        IssuerCertificateRequest(host: host, issuerKey: TrustFixture.signing(key).publicKey)
    }

    private func invited() throws -> HostRegister {
        var register = HostRegister()
        try register.invite(SHA256.hash(proof), toRun: [pattern], for: .seconds(600), at: start.monotonic)
        return register
    }

    @Test("a join token admits one host with the token's names, and the host may repeat its request")
    func once() throws {
        var register = try invited()
        let host = try register.admit(request(), by: proof, besides: "a", at: later(.seconds(599)))
        #expect(host.name == "b" && host.names == [pattern] && register.hosts == [host])
        // The first answer may have been lost.
        let again = try register.admit(request(), by: proof, besides: "a", at: later(.seconds(700)))
        #expect(again == host && register.hosts.count == 1)
        #expect(throws: JoinRefusal.used(by: "b")) {
            try register.admit(request(key: 6), by: proof, besides: "a", at: start)
        }
        let fixture = try TrustFixture()
        let certificate = try host.certificate(
            of: fixture.bundle.trustDomain, by: fixture.rootKeys, at: start.wall, serial: 9)
        #expect(certificate.names == [pattern, .meshOwn] && certificate.subject == .host("b"))
        #expect(certificate.isSigned(by: fixture.rootKeys.publicKey))
    }

    @Test("only a host that was invited to run everything may operate the domain")
    func operators() throws {
        var register = HostRegister()
        let names = ["b": [IdentityPattern.everything], "c": [pattern]]
        for (index, host) in ["b", "c"].enumerated() {
            let proof = [UInt8](repeating: UInt8(index), count: 32)
            try register.invite(
                SHA256.hash(proof), toRun: names[host] ?? [], for: .seconds(600), at: start.monotonic)
            _ = try register.admit(request(host, key: UInt8(5 + index)), by: proof, besides: "a", at: start)
        }
        func spec(_ key: UInt8, _ kind: CertificateContents.Kind = .policy) -> OperatingKeyRequest {
            OperatingKeyRequest(
                domain: TrustDomainID([UInt8](repeating: 6, count: 32))!,
                key: TrustFixture.signing(9).publicKey,
                host: TrustFixture.signing(key).publicKey, kind: kind)
        }
        #expect(try register.host(of: spec(5)).name == "b")
        #expect(throws: JoinRefusal.mayNotOperate("b")) { try register.host(of: spec(5, .issuer)) }
        #expect(throws: JoinRefusal.mayNotOperate("c")) { try register.host(of: spec(6)) }
        #expect(throws: JoinRefusal.unregistered("?")) { try register.host(of: spec(7)) }
        #expect(throws: JoinRefusal.mayNotOperate("c")) { try register.promote("c") }
        #expect(try HostRegister(canonical: register.encoded()).hosts == register.hosts)
    }

    @Test("one code is good for as many hosts as it was made for, each of which may ask again")
    func several() throws {
        var register = HostRegister()
        try register.invite(
            SHA256.hash(proof), toRun: [pattern], places: 2, for: .seconds(600), at: start.monotonic)
        for (name, key) in [("b", UInt8(5)), ("c", 6), ("b", 5)] {
            let host = try register.admit(request(name, key: key), by: proof, besides: "a", at: start)
            #expect(host.name == name)
        }
        #expect(throws: JoinRefusal.used(by: "b, c")) {
            try register.admit(request("d", key: 7), by: proof, besides: "a", at: start)
        }
        #expect(register.hosts.map(\.name) == ["b", "c"])
    }

    @Test("a join is refused with an unknown or expired token, or with a key that has already joined")
    func refused() throws {
        var register = try invited()
        #expect(throws: JoinRefusal.unknown) {
            try register.admit(request(), by: [1, 2, 3], besides: "a", at: start)
        }
        #expect(throws: JoinRefusal.late) {
            try register.admit(request(), by: proof, besides: "a", at: later(.seconds(600)))
        }
        var next = HostRegister(hosts: [
            try { () throws in
                var other = try invited()
                return try other.admit(request(), by: proof, besides: "a", at: start)
            }()
        ])
        try next.invite(SHA256.hash(proof), toRun: [], for: .seconds(600), at: start.monotonic)
        #expect(throws: JoinRefusal.joined) {
            try next.admit(request(), by: proof, besides: "a", at: start)
        }
    }

    @Test("a registered host's issuer can be renewed until the host is removed")
    func renewal() throws {
        var register = try invited()
        let host = try register.admit(request(), by: proof, besides: "a", at: start)
        #expect(try register.host(of: request("renamed")) == host)
        #expect(throws: JoinRefusal.unregistered("b")) { try register.host(of: request(key: 6)) }
        let removed = [register.remove("b"), register.remove("b")]
        #expect(removed == [true, false])
        #expect(throws: JoinRefusal.unregistered("b")) { try register.host(of: request()) }
    }

    @Test("a token's lifetime is capped at ten minutes, and the number of open tokens is limited")
    func limits() throws {
        var register = HostRegister()
        for number in 0..<Limits.invitationsMaximum {
            try register.invite([UInt8(number)], toRun: [], for: .seconds(9_999), at: start.monotonic)
        }
        #expect(throws: JoinRefusal.tooManyInvitations) {
            try register.invite([255], toRun: [], for: .seconds(1), at: start.monotonic)
        }
        let forgotten = start.monotonic + Limits.invitationLife + Limits.invitationMemory
        try register.invite(SHA256.hash(proof), toRun: [], for: .seconds(9_999), at: forgotten)
        let over = Now(monotonic: forgotten + Limits.invitationLife, wall: start.wall)
        #expect(throws: JoinRefusal.late) {
            try register.admit(request(), by: proof, besides: "a", at: over)
        }
    }

    @Test("hosts with the same name get unique suffixes, and the number of hosts is limited")
    func names() throws {
        var register = HostRegister()
        func join(_ name: String, _ key: UInt8) throws -> String {
            try register.invite([key], toRun: [], for: .seconds(600), at: start.monotonic)
            let secret = InvitationSecret([UInt8](repeating: key, count: 16))!
            try register.invite(
                SHA256.hash(secret.proof), toRun: [], for: .seconds(600), at: start.monotonic)
            return try register.admit(request(name, key: key), by: secret.proof, besides: "a", at: start).name
        }
        #expect(try join("a", 1) == "a-2")
        #expect(try join("a", 2) == "a-3")
        let long = String(repeating: "x", count: 63)
        #expect(try join(long, 3) == long)
        #expect(try join(long, 4) == String(long.prefix(61)) + "-2")
        let host = register.hosts[0]
        var full = HostRegister(hosts: Array(repeating: host, count: Limits.registeredHostsMaximum))
        try full.invite(SHA256.hash(proof), toRun: [], for: .seconds(600), at: start.monotonic)
        #expect(throws: JoinRefusal.tooManyHosts) {
            try full.admit(request(key: 9), by: proof, besides: "a", at: start)
        }
    }

    @Test("the register's hosts round-trip through its encoding")
    func saved() throws {
        var register = try invited()
        _ = try register.admit(request(), by: proof, besides: "a", at: start)
        let read = try HostRegister(canonical: register.encoded())
        #expect(read.hosts == register.hosts && read.encoded() == register.encoded())
    }

    /// The register as one issuer saves it and the next one reads it; the second issuer runs in `boot`.
    private func restarted(
        _ register: HostRegister, at now: Now, in boot: String = "one", left: Now? = nil
    ) throws -> HostRegister {
        var next = try HostRegister(canonical: register.encoded())
        let bytes = try #require(register.encodedInvitations(in: "one", at: left ?? now))
        try next.load(invitations: bytes, in: boot, at: now)
        #expect(next.encodedInvitations(in: "one", at: now) != nil)
        return next
    }

    @Test("an invitation outlives its issuer for its time, is used up permanently, and ends in time")
    func lasting() throws {
        var register = HostRegister()
        try register.invite(
            SHA256.hash(proof), toRun: [pattern], places: 2, for: .seconds(600), at: start.monotonic)
        register = try restarted(register, at: later(.seconds(60)))
        let host = try register.admit(request(), by: proof, besides: "a", at: later(.seconds(61)))
        #expect(host.names == [pattern] && !register.isUsedUp(proof))
        register = try restarted(register, at: later(.seconds(70)))
        // The first answer may have been lost with the process.
        #expect(try register.admit(request(), by: proof, besides: "a", at: later(.seconds(71))) == host)
        _ = try register.admit(request("c", key: 6), by: proof, besides: "a", at: later(.seconds(72)))
        #expect(register.isUsedUp(proof))
        register = try restarted(register, at: later(.seconds(80)))
        #expect(throws: JoinRefusal.used(by: "b, c")) {
            try register.admit(request("d", key: 7), by: proof, besides: "a", at: later(.seconds(81)))
        }
        #expect(register.hosts.map(\.name) == ["b", "c"])

        var late = try invited()
        late = try restarted(late, at: later(.seconds(599)))
        #expect(throws: JoinRefusal.late) {
            try late.admit(request(), by: proof, besides: "a", at: later(.seconds(600)))
        }
    }

    @Test("after a reboot a token expires by the wall clock, and a clock set back doesn't revive it")
    func boots() throws {
        func admits(_ wall: MonotonicTime.Duration, after: Bool = true) throws -> Bool {
            let wall = after ? start.wall + wall : start.wall - wall
            let now = Now(monotonic: MonotonicTime(nanoseconds: 5), wall: wall)
            var next = try restarted(try invited(), at: now, in: "two", left: start)
            return (try? next.admit(request(), by: proof, besides: "a", at: now)) != nil
        }
        #expect(try admits(.seconds(599)))
        #expect(try !admits(.seconds(600)))
        #expect(try !admits(.seconds(1), after: false))
    }

    @Test("join tokens can be cancelled, and removing a host invalidates the token that it used")
    func takenBack() throws {
        var register = try invited()
        register.expireAllInvitations(at: start.monotonic)
        #expect(throws: JoinRefusal.late) {
            try register.admit(request(), by: proof, besides: "a", at: start)
        }
        register = HostRegister()
        try register.invite(
            SHA256.hash(proof), toRun: [], places: 2, for: .seconds(600), at: start.monotonic)
        _ = try register.admit(request(), by: proof, besides: "a", at: start)
        let isRemoved = register.remove("b")
        #expect(isRemoved && register.encodedInvitations(in: "one", at: start) == nil)
        for key: UInt8 in [5, 6] {
            #expect(throws: JoinRefusal.unknown) {
                try register.admit(request(key: key), by: proof, besides: "a", at: start)
            }
        }
    }

    @Test("a host whose register was lost with the power is in it again once it asks")
    func halfWritten() throws {
        var register = HostRegister()
        let everything = IdentityPattern(namespace: .any, name: .any)
        try register.invite(SHA256.hash(proof), toRun: [everything], for: .seconds(600), at: start.monotonic)
        let host = try register.admit(request(), by: proof, besides: "a", at: start)
        #expect(host.mayOperate)
        var next = HostRegister()
        let bytes = try #require(register.encodedInvitations(in: "one", at: start))
        try next.load(invitations: bytes, in: "one", at: start)
        #expect(try next.admit(request(), by: proof, besides: "a", at: start) == host)
        #expect(next.hosts == [host])
    }

    @Test("a node's secrets are read back from its disk")
    func secrets() throws {
        let end = InvitationExpiry(start.monotonic + .seconds(9), in: "one", at: start)
        let saved = [SavedInvitation(JoinTokenTests.secret, until: end)]
        let read = try SavedInvitation.decodeList(SavedInvitation.encoded(saved))
        #expect(read == saved)
        #expect(read[0].end.time(in: "one", at: start) == start.monotonic + .seconds(9))
    }

    @Test("a clock that is further off than peers allow is said, with its direction", arguments: [-1, 1])
    func clock(sign: Int64) {
        let now = TrustFixture.now
        func at(_ seconds: Int64) -> WallTime {
            WallTime(milliseconds: now.milliseconds + sign * seconds * 1000)
        }
        #expect(JoinRefusal.forClockSkew(at(30), at: now) == nil)
        #expect(JoinRefusal.forClockSkew(at(31), at: now) == .otherClock(milliseconds: sign * 31_000))
        let words = JoinRefusal.forClockSkew(at(3600), at: now).map { "\($0)" } ?? ""
        #expect(words.contains("60 minutes \(sign < 0 ? "behind" : "ahead of")"))
    }
}
