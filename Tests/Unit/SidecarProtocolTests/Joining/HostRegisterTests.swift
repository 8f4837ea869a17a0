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

    private func invited() throws -> HostRegistry {
        var register = HostRegistry()
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [pattern], for: .seconds(600), at: start.monotonic)
        return register
    }

    @Test("a join token admits one host with the token's names, and the host may repeat its request")
    func once() throws {
        var register = try invited()
        let host = try register.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(599)))
        #expect(host.name == "b" && host.names == [pattern] && register.hosts == [host])
        // The first answer may have been lost.
        let again = try register.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(700)))
        #expect(again == host && register.hosts.count == 1)
        #expect(throws: JoinRefusal.used(by: "b")) {
            try register.admitHost(request(key: 6), proof: proof, ownName: "a", at: start)
        }
        let fixture = try TrustFixture()
        let certificate = try host.makeIssuerCertificate(
            trustDomain: fixture.bundle.trustDomain, signedBy: fixture.rootKeys, at: start.wall, serial: 9)
        #expect(certificate.names == [pattern, .meshOwn] && certificate.subject == .host("b"))
        #expect(certificate.isSigned(by: fixture.rootKeys.publicKey))
    }

    @Test("only a host that was invited to run everything may operate the domain")
    func operators() throws {
        var register = HostRegistry()
        let names = ["b": [IdentityPattern.everything], "c": [pattern]]
        for (index, host) in ["b", "c"].enumerated() {
            let proof = [UInt8](repeating: UInt8(index), count: 32)
            try register.addInvitation(
                SHA256.hash(proof), allowedWorkloads: names[host] ?? [], for: .seconds(600),
                at: start.monotonic)
            _ = try register.admitHost(
                request(host, key: UInt8(5 + index)), proof: proof, ownName: "a", at: start)
        }
        func spec(_ key: UInt8, _ kind: CertificateContents.Kind = .policy) -> PolicyOrOperatorKeyRequest {
            PolicyOrOperatorKeyRequest(
                domain: TrustDomainID([UInt8](repeating: 6, count: 32))!,
                key: TrustFixture.signing(9).publicKey,
                host: TrustFixture.signing(key).publicKey, kind: kind)
        }
        #expect(try register.authorizedOperatorHost(for: spec(5)).name == "b")
        #expect(throws: JoinRefusal.mayNotOperate("b")) {
            try register.authorizedOperatorHost(for: spec(5, .issuer))
        }
        #expect(throws: JoinRefusal.mayNotOperate("c")) { try register.authorizedOperatorHost(for: spec(6)) }
        #expect(throws: JoinRefusal.unregistered("?")) { try register.authorizedOperatorHost(for: spec(7)) }
        #expect(throws: JoinRefusal.mayNotOperate("c")) { try register.promoteToManager("c") }
        #expect(try HostRegistry(canonical: register.encoded()).hosts == register.hosts)
    }

    @Test("one code is good for as many hosts as it was made for, each of which may ask again")
    func several() throws {
        var register = HostRegistry()
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [pattern], hostLimit: 2, for: .seconds(600),
            at: start.monotonic)
        for (name, key) in [("b", UInt8(5)), ("c", 6), ("b", 5)] {
            let host = try register.admitHost(request(name, key: key), proof: proof, ownName: "a", at: start)
            #expect(host.name == name)
        }
        #expect(throws: JoinRefusal.used(by: "b, c")) {
            try register.admitHost(request("d", key: 7), proof: proof, ownName: "a", at: start)
        }
        #expect(register.hosts.map(\.name) == ["b", "c"])
    }

    @Test("a join is refused with an unknown or expired token, or with a key that has already joined")
    func refused() throws {
        var register = try invited()
        #expect(throws: JoinRefusal.unknown) {
            try register.admitHost(request(), proof: [1, 2, 3], ownName: "a", at: start)
        }
        #expect(throws: JoinRefusal.late) {
            try register.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(600)))
        }
        var next = HostRegistry(hosts: [
            try { () throws in
                var other = try invited()
                return try other.admitHost(request(), proof: proof, ownName: "a", at: start)
            }()
        ])
        try next.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [], for: .seconds(600), at: start.monotonic)
        #expect(throws: JoinRefusal.joined) {
            try next.admitHost(request(), proof: proof, ownName: "a", at: start)
        }
    }

    @Test("a registered host's issuer can be renewed until the host is removed")
    func renewal() throws {
        var register = try invited()
        let host = try register.admitHost(request(), proof: proof, ownName: "a", at: start)
        #expect(try register.registeredHost(for: request("renamed")) == host)
        #expect(throws: JoinRefusal.unregistered("b")) { try register.registeredHost(for: request(key: 6)) }
        let removed = [register.removeHost("b"), register.removeHost("b")]
        #expect(removed == [true, false])
        #expect(throws: JoinRefusal.unregistered("b")) { try register.registeredHost(for: request()) }
    }

    @Test("a token's lifetime is capped at ten minutes, and the number of open tokens is limited")
    func limits() throws {
        var register = HostRegistry()
        for number in 0..<Limits.invitationsMaximum {
            try register.addInvitation(
                [UInt8(number)], allowedWorkloads: [], for: .seconds(9_999), at: start.monotonic)
        }
        #expect(throws: JoinRefusal.tooManyInvitations) {
            try register.addInvitation([255], allowedWorkloads: [], for: .seconds(1), at: start.monotonic)
        }
        let forgotten = start.monotonic + Limits.invitationLife + Limits.invitationMemory
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [], for: .seconds(9_999), at: forgotten)
        let over = Now(monotonic: forgotten + Limits.invitationLife, wall: start.wall)
        #expect(throws: JoinRefusal.late) {
            try register.admitHost(request(), proof: proof, ownName: "a", at: over)
        }
    }

    @Test("hosts with the same name get unique suffixes, and the number of hosts is limited")
    func names() throws {
        var register = HostRegistry()
        func join(_ name: String, _ key: UInt8) throws -> String {
            try register.addInvitation([key], allowedWorkloads: [], for: .seconds(600), at: start.monotonic)
            let secret = InvitationSecret([UInt8](repeating: key, count: 16))!
            try register.addInvitation(
                SHA256.hash(secret.proof), allowedWorkloads: [], for: .seconds(600), at: start.monotonic)
            return try register.admitHost(
                request(name, key: key), proof: secret.proof, ownName: "a", at: start
            ).name
        }
        #expect(try join("a", 1) == "a-2")
        #expect(try join("a", 2) == "a-3")
        let long = String(repeating: "x", count: 63)
        #expect(try join(long, 3) == long)
        #expect(try join(long, 4) == String(long.prefix(61)) + "-2")
        let host = register.hosts[0]
        var full = HostRegistry(hosts: Array(repeating: host, count: Limits.registeredHostsMaximum))
        try full.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [], for: .seconds(600), at: start.monotonic)
        #expect(throws: JoinRefusal.tooManyHosts) {
            try full.admitHost(request(key: 9), proof: proof, ownName: "a", at: start)
        }
    }

    @Test("the register's hosts round-trip through its encoding")
    func saved() throws {
        var register = try invited()
        _ = try register.admitHost(request(), proof: proof, ownName: "a", at: start)
        let read = try HostRegistry(canonical: register.encoded())
        #expect(read.hosts == register.hosts && read.encoded() == register.encoded())
    }

    /// The register as one issuer saves it and the next one reads it; the second issuer runs in `boot`.
    private func restarted(
        _ register: HostRegistry, at now: Now, in boot: String = "one", left: Now? = nil
    ) throws -> HostRegistry {
        var next = try HostRegistry(canonical: register.encoded())
        let bytes = try #require(register.encodedInvitations(bootID: "one", at: left ?? now))
        try next.loadInvitations(bytes, bootID: boot, at: now)
        #expect(next.encodedInvitations(bootID: "one", at: now) != nil)
        return next
    }

    @Test("an invitation outlives its issuer for its time, is used up permanently, and ends in time")
    func lasting() throws {
        var register = HostRegistry()
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [pattern], hostLimit: 2, for: .seconds(600),
            at: start.monotonic)
        register = try restarted(register, at: later(.seconds(60)))
        let host = try register.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(61)))
        #expect(host.names == [pattern] && !register.isInvitationUsedUp(proof))
        register = try restarted(register, at: later(.seconds(70)))
        // The first answer may have been lost with the process.
        #expect(
            try register.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(71))) == host)
        _ = try register.admitHost(request("c", key: 6), proof: proof, ownName: "a", at: later(.seconds(72)))
        #expect(register.isInvitationUsedUp(proof))
        register = try restarted(register, at: later(.seconds(80)))
        #expect(throws: JoinRefusal.used(by: "b, c")) {
            try register.admitHost(request("d", key: 7), proof: proof, ownName: "a", at: later(.seconds(81)))
        }
        #expect(register.hosts.map(\.name) == ["b", "c"])

        var late = try invited()
        late = try restarted(late, at: later(.seconds(599)))
        #expect(throws: JoinRefusal.late) {
            try late.admitHost(request(), proof: proof, ownName: "a", at: later(.seconds(600)))
        }
    }

    @Test("after a reboot a token expires by the wall clock, and a clock set back doesn't revive it")
    func boots() throws {
        func admits(_ wall: MonotonicTime.Duration, after: Bool = true) throws -> Bool {
            let wall = after ? start.wall + wall : start.wall - wall
            let now = Now(monotonic: MonotonicTime(nanoseconds: 5), wall: wall)
            var next = try restarted(try invited(), at: now, in: "two", left: start)
            return (try? next.admitHost(request(), proof: proof, ownName: "a", at: now)) != nil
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
            try register.admitHost(request(), proof: proof, ownName: "a", at: start)
        }
        register = HostRegistry()
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [], hostLimit: 2, for: .seconds(600), at: start.monotonic)
        _ = try register.admitHost(request(), proof: proof, ownName: "a", at: start)
        let isRemoved = register.removeHost("b")
        #expect(isRemoved && register.encodedInvitations(bootID: "one", at: start) == nil)
        for key: UInt8 in [5, 6] {
            #expect(throws: JoinRefusal.unknown) {
                try register.admitHost(request(key: key), proof: proof, ownName: "a", at: start)
            }
        }
    }

    @Test("a host whose register was lost with the power is in it again once it asks")
    func halfWritten() throws {
        var register = HostRegistry()
        let everything = IdentityPattern(namespace: .any, name: .any)
        try register.addInvitation(
            SHA256.hash(proof), allowedWorkloads: [everything], for: .seconds(600), at: start.monotonic)
        let host = try register.admitHost(request(), proof: proof, ownName: "a", at: start)
        #expect(host.mayOperate)
        var next = HostRegistry()
        let bytes = try #require(register.encodedInvitations(bootID: "one", at: start))
        try next.loadInvitations(bytes, bootID: "one", at: start)
        #expect(try next.admitHost(request(), proof: proof, ownName: "a", at: start) == host)
        #expect(next.hosts == [host])
    }

    @Test("a node's secrets are read back from its disk")
    func secrets() throws {
        let end = InvitationExpiry(start.monotonic + .seconds(9), in: "one", at: start)
        let saved = [SavedInvitation(JoinTokenTests.secret, until: end)]
        let read = try SavedInvitation.decodeList(SavedInvitation.encoded(saved))
        #expect(read == saved)
        #expect(read[0].end.monotonicTime(bootID: "one", at: start) == start.monotonic + .seconds(9))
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
