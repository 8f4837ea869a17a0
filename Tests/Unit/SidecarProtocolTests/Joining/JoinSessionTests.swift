import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

@Suite("Session of a host that joins")
struct JoinSessionTests {
    private func pair(
        _ guest: InvitationSecret = JoinTokenTests.secret
    ) throws -> (guest: JoinSession, host: JoinSession) {
        (
            try JoinSession(joiningBy: guest, ephemeral: TrustFixture.exchange(1)),
            JoinSession(answering: JoinTokenTests.secret, ephemeral: TrustFixture.exchange(2))
        )
    }

    @Test(
        "a host with the token's secret establishes a session, and messages pass in chunks of any size",
        arguments: [1, 7, 9_999])
    func succeeds(chunk: Int) throws {
        var (guest, host) = try pair()
        func carry(_ from: inout JoinSession, _ to: inout JoinSession) throws -> [[UInt8]] {
            var rest = from.takeOutput()[...]
            var said = [[UInt8]]()
            while !rest.isEmpty {
                said += try to.receive(Array(rest.prefix(chunk)))
                rest = rest.dropFirst(chunk)
            }
            return said
        }
        #expect(try carry(&guest, &host) == [] && host.isEstablished && !guest.isEstablished)
        #expect(try carry(&host, &guest) == [] && guest.isEstablished)
        try guest.send([1, 2, 3])
        try guest.send([])
        #expect(try carry(&guest, &host) == [[1, 2, 3], []])
        let long = [UInt8](repeating: 9, count: Limits.joinMessageBytesMaximum - ChaChaPoly.tagByteCount)
        try host.send(long)
        #expect(try carry(&host, &guest) == [long])
        try host.send(long + [9])
        #expect(throws: SessionError.recordLength(Limits.joinMessageBytesMaximum + 1)) {
            try carry(&host, &guest)
        }
    }

    @Test("a host without the token's secret gets no answer, and can't forge one")
    func outsiders() throws {
        let other = try #require(InvitationSecret([UInt8](repeating: 1, count: 16)))
        var (guest, host) = try pair(other)
        let flight = guest.takeOutput()
        #expect(throws: SessionError.otherDomain) { try host.receive(flight) }
        #expect(host.takeOutput().isEmpty && !host.isEstablished)
        var liar = JoinSession(answering: other, ephemeral: TrustFixture.exchange(2))
        _ = try liar.receive(flight)
        var (honest, _) = try pair()
        _ = honest.takeOutput()
        let answer = liar.takeOutput()
        #expect(throws: SessionError.self) { try honest.receive(answer) }
        #expect(!honest.isEstablished)
    }

    @Test(
        "a flipped bit in the first flight fails the join handshake", arguments: [0, 4, 8, 41, 56, 90, 119])
    func changed(at index: Int) throws {
        var (guest, host) = try pair()
        var flight = guest.takeOutput()
        flight[index] ^= 1
        // Another pattern's flight may be longer, and is waited for.
        let error = #expect(throws: SessionError.self) {
            _ = try host.receive(flight)
            if !host.isEstablished { throw SessionError.malformedPreamble }
        }
        #expect(error != nil && host.takeOutput().isEmpty)
    }

    @Test("request and answer are read back")
    func messages() throws {
        let fixture = try TrustFixture()
        let key = TrustFixture.signing(5)
        let spec = IssuerCertificateRequest(host: "b", issuerKey: key.publicKey).signed(by: key)
        let request = JoinRequest(request: spec, time: TrustFixture.now)
        #expect(try JoinRequest(canonical: request.encoded()) == request)
        let grant = IssuerCertificateGrant(
            bundle: fixture.bundle, discoveryKey: fixture.discoveryKey, issuer: fixture.issuer)
        for answer in [JoinAnswer.admitted(grant, by: "a"), .refused("no; ask again")] {
            #expect(try JoinAnswer(canonical: answer.encoded()) == answer)
            let reply = HostAdminReply.admitted(answer)
            #expect(try HostAdminReply(canonical: reply.encoded()) == reply)
        }
        let pattern = IdentityPattern(namespace: .exactly("shop"), name: .any)
        for order in [
            HostAdminRequest.invite(proof: SHA256.hash([1]), names: [pattern], for: .seconds(60)),
            .invite(
                proof: SHA256.hash([1]), names: [], for: .seconds(60), hosts: Limits.invitationHostsMaximum),
            .admit(proof: SHA256.hash([2]), request), .renewal, .renew(request: [1]), .take(certificate: [2]),
            .remove(host: "b"),
        ] { #expect(HostAdminRequest(canonical: order.encoded()) == order) }
        #expect(HostAdminRequest(canonical: RunAsWorkloadGrant.taken) == nil)
        for reply in [HostAdminReply.done, .refused("no"), .request([1]), .certificate([2])] {
            #expect(try HostAdminReply(canonical: reply.encoded()) == reply)
        }
    }
}
