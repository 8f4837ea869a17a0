import Identity
import NodeLogic
import Primitives
import SeededInput
import SidecarProtocol
import Testing

@Suite struct MutationTests {
    /// A sample of everything that the parsers read.
    static func seeds() throws -> [[UInt8]] {
        let fixture = try TrustFixture()
        let leaf = try fixture.leaf()
        let keys = TrustFixture.signing(1)
        var announcement = Announcement(
            topic: TopicID(name: "svc/default/web", key: fixture.discoveryKey), certificate: leaf,
            incarnation: 1, sequence: 300, timeToLive: .seconds(90),
            endpoints: [Endpoint(IPAddress(v4: 0x7F00_0001), 443)], versions: 1...1)
        announcement.extensions[TopicBloomFilter.key] = TopicBloomFilter([announcement.topic]).bytes
        var initiator = HandshakeStateTests.sides().0
        let request = try IssuerMessageTests().request()
        let policies = try PolicyFixture(trust: fixture)
        return [
            leaf.encoded, fixture.issuer.encoded, fixture.bundle.encoded,
            try announcement.signed(by: keys),
            Tombstone(certificate: leaf, incarnation: 1, sequence: 1).signed(by: keys),
            request.signed(by: keys), IssuerResponse.issued(try IssuerMessageTests().issued()).encoded(),
            try initiator.writeMessage(payload: [1, 2, 3]), try policies.sign(policies.full()).encoded,
            policies.full().encodedBody(),
            FreshnessBeacon.signedBeaconBytes(of: fixture.bundle.id, at: TrustFixture.now, by: keys),
            PolicyMessage.part(PolicyChunk(head: PolicyFixture.head, offset: 1, total: 3, bytes: [1, 2])).item
                .encoded(),
            PolicyOrOperatorKeyRequest(domain: fixture.bundle.id, key: keys.publicKey).signed(by: keys),
            SavedPolicyHead(domain: fixture.bundle.id, head: PolicyFixture.head).encoded(),
            Array("# names\nann: shop/web, tools/*\r\n7 web\n".utf8),
        ] + NodeMessageTests.clientMessages.map { $0.encoded() }
            + NodeMessageTests.nodeMessages.map { $0.encoded() } + NodeSessionProperties.seeds
            + ProgramOrderTests.seeds + ImageProperties.seeds
            + (try JoinProperties.seeds())
    }

    @Test(
        "no mutation of a valid message breaks a property of any parser",
        arguments: ParserProperties.all.map(\.name))
    func mutations(name: String) throws {
        try Mutations.check(name, of: ParserProperties.all, from: Self.seeds())
    }

    @Test("the seeds are what their parsers accept, so that mutations start from inside")
    func seedsAreValid() throws {
        let seeds = try Self.seeds()
        #expect(throws: Never.self) { try Certificate(canonical: seeds[0]) }
        #expect(throws: Never.self) { try TrustBundle(canonical: seeds[2]) }
        #expect(throws: Never.self) { try Announcement(canonical: seeds[3]) }
        #expect(throws: Never.self) { try Tombstone(canonical: seeds[4]) }
        #expect(throws: Never.self) { try IssuerRequest(canonical: seeds[5]) }
        #expect(throws: Never.self) { try IssuerResponse(canonical: seeds[6]) }
        #expect(throws: Never.self) { try PolicyOrOperatorKeyRequest(canonical: seeds[12]) }
        #expect(throws: Never.self) { try SavedPolicyHead(canonical: seeds[13]) }
    }
}
