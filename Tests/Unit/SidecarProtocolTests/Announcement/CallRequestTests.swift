import Testing

@testable import Identity
@testable import NodeLogic
@testable import Primitives
@testable import SidecarLogic
@testable import SidecarProtocol
@testable import Workloads

/// A caller on one host asks a callee on another one to connect to it.
@Suite struct CallRequestTests {
    private let fixture: TrustFixture
    /// The caller's host has an issuer of its own.
    private let otherHost: Certificate
    private static let otherKeys = TrustFixture.signing(0x77)
    private let endpoint = Endpoint(IPAddress(v4: 0xCB00_7105), 7400)
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)

    init() throws {
        fixture = try TrustFixture()
        var contents = try TrustFixture.issuerContents(
            fixture.bundle.trustDomain, Self.otherKeys, names: ["*/*"])
        contents.serial = 9
        otherHost = try contents.signed(by: fixture.rootKeys)
    }

    private func credential(_ name: String, seed: UInt8, isElsewhere: Bool = false) throws -> Credential {
        let contents = try fixture.leafContents(name, seed: seed)
        let issuer = isElsewhere ? otherHost : fixture.issuer
        return Credential(
            certificate: try contents.signed(by: isElsewhere ? Self.otherKeys : fixture.issuerKeys),
            chain: [issuer], bundle: fixture.bundle, staticKey: TrustFixture.exchange(seed),
            signingKey: TrustFixture.signing(seed), policyHead: .initial(of: fixture.bundle.id),
            discoveryKey: fixture.discoveryKey)
    }

    private func request(
        at endpoints: [Endpoint]? = nil, number: UInt8 = 1, callee: UInt8 = 1, after milliseconds: Int64 = 0
    ) -> CallbackRequest {
        CallbackRequest(
            number: CallbackID([UInt8](repeating: number, count: 16))!, callee: TrustFixture.instance(callee),
            endpoints: endpoints ?? [endpoint],
            time: WallTime(milliseconds: now.wall.milliseconds + milliseconds))
    }

    private func sealed(_ request: CallbackRequest, by name: String = "client") throws -> [UInt8] {
        try request.signAndEncrypt(
            to: TrustFixture.exchange(1).publicKey, by: try credential(name, seed: 2, isElsewhere: true),
            ephemeral: TrustFixture.exchange(9))
    }

    /// `web`, which serves 8080 and accepts `client`.
    private func callee() throws -> SidecarCore {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "default", name: "web"))
        configuration.serves = [ServicePort(8080, .tcp)]
        configuration.accepts = [
            .init(
                from: try IdentityPattern(parsing: "client", namespace: "default", trustDomain: nil),
                ports: [])
        ]
        var core = SidecarCore(
            configuration: configuration, instance: TrustFixture.instance(1), incarnation: 1, addresses: nil,
            now: now)
        _ = feed(&core, .credential(try credential("web", seed: 1)))
        _ = feed(&core, .listening([Endpoint(IPAddress(v4: 0xC0A8_0102), 7400)]))
        return core
    }

    private func feed(_ core: inout SidecarCore, _ input: SidecarCore.Input) -> [SidecarCore.Effect] {
        var effects: [SidecarCore.Effect] = []
        core.handle(input, at: now, effects: &effects)
        return effects
    }

    private func ask(_ core: inout SidecarCore, _ sealed: [UInt8], at endpoints: [Endpoint]? = nil)
        -> [Endpoint]
    {
        let effects = feed(
            &core,
            .callRequested(
                sealed, issuerKeyID: Self.otherKeys.publicKey.keyID, endpoints: endpoints ?? [endpoint]))
        return effects.flatMap { effect -> [Endpoint] in
            if case .callBack(_, let endpoints) = effect { endpoints } else { [] }
        }
    }

    @Test("a callee connects to a caller that it accepts, once for each request")
    func follows() throws {
        var core = try callee()
        let bytes = try sealed(request())
        #expect(ask(&core, bytes) == [endpoint] && core.refusedCalls == 0)
        #expect(ask(&core, bytes).isEmpty && core.refusedCalls == 1)
        #expect(ask(&core, try sealed(request(number: 2))) == [endpoint])
    }

    @Test(
        "a callback to a loopback, link-local, metadata or foreign address is refused and counted",
        arguments: [
            0x7F00_0001, 0xA9FE_0101, 0xA9FE_A9FE, 0xA83F_8110, 0xE000_0001, 0xC612_0001, 0, 0xC0A8_0102,
            0xCB00_7106,
        ] as [UInt32])
    func places(number: UInt32) throws {
        var core = try callee()
        let forbidden = Endpoint(IPAddress(v4: number), 7400)
        // Also where the caller's host says that it is there, but for the last.
        let places = number == 0xCB00_7106 ? [endpoint] : [endpoint, forbidden]
        for endpoints in [[forbidden], [endpoint, forbidden]] {
            #expect(
                ask(&core, try sealed(request(at: endpoints, number: UInt8(endpoints.count))), at: places)
                    .isEmpty)
        }
        #expect(core.refusedCalls == 2)
    }

    @Test("a call request from an unaccepted caller, for another callee, or with a stale time is refused")
    func refuses() throws {
        var core = try callee()
        #expect(ask(&core, try sealed(request(), by: "stranger")).isEmpty)
        #expect(ask(&core, try sealed(request(number: 2, callee: 3))).isEmpty)
        #expect(ask(&core, try sealed(request(number: 3, after: 30_001))).isEmpty)
        #expect(ask(&core, try sealed(request(number: 4, after: -30_001))).isEmpty)
        #expect(core.refusedCalls == 4)
        #expect(ask(&core, try sealed(request(number: 5, after: 30_000))) == [endpoint])
        // The node must mean the same host.
        let other = feed(
            &core,
            .callRequested(
                try sealed(request(number: 6)), issuerKeyID: [UInt8](repeating: 0, count: 16),
                endpoints: [endpoint]
            ))
        #expect(!other.contains { if case .callBack = $0 { true } else { false } })
        for _ in 0..<Limits.callRequestsBurst { _ = ask(&core, [1]) }
        #expect(ask(&core, try sealed(request(number: 7))).isEmpty, "more come than are looked at")
    }

    @Test("a changed bit, a missing end and another's key open nothing")
    func changed() throws {
        let bytes = try sealed(request())
        func opened(_ bytes: [UInt8], _ key: UInt8 = 1) -> Bool {
            (try? CallbackRequest.decryptAndVerify(
                bytes, by: [TrustFixture.exchange(key)], trusting: fixture.bundle, at: now.wall)) != nil
        }
        #expect(opened(bytes) && !opened(bytes, 2) && !opened(Array(bytes.dropLast())))
        #expect(bytes.count <= Limits.callRequestBytesMaximum)
        for index in stride(from: 0, to: bytes.count, by: 41) {
            var other = bytes
            other[index] ^= 1
            #expect(!opened(other))
        }
        let outsider = try TrustFixture(seed: 0x30)
        #expect(throws: CallbackRefusal.self) {
            try CallbackRequest.decryptAndVerify(
                bytes, by: [TrustFixture.exchange(1)], trusting: outsider.bundle, at: now.wall)
        }
    }

    // MARK: The way of a request

    private func feed(_ table: inout TopicTable, _ input: TopicTable.Input) -> [TopicTable.Effect] {
        var effects: [TopicTable.Effect] = []
        table.handle(input, at: now, effects: &effects)
        return effects
    }

    @Test("a request goes towards its callee, is passed on once, and not indefinitely")
    func way() throws {
        let here = TopicTable.NeighbourConnectionID(number: 1)
        let there = TopicTable.NeighbourConnectionID(number: 2)
        let client = TopicTable.ClientConnectionID(number: 1)
        var table = TopicTable(ownUserID: 1000)
        _ = feed(&table, .trust(fixture.bundle, fixture.discoveryKey))
        for neighbour in [here, there] { _ = feed(&table, .neighbourCame(neighbour)) }
        _ = feed(&table, .connected(client, userID: 1000))
        var route = NodeMessageTests.route
        let asked = feed(&table, .message(client, .call(route)))
        route.hops -= 1
        #expect(
            asked == [
                .awaits(client, route.number), .tell(here, .reach(.request(route))),
                .tell(there, .reach(.request(route))),
            ])
        #expect(feed(&table, .neighbourSaid(here, .reach(.request(route)))) == [])
        var last = route
        last.number = CallbackID([UInt8](repeating: 9, count: 16))!
        last.hops = 0
        #expect(feed(&table, .neighbourSaid(here, .reach(.request(last)))) == [])
        // Once somebody has told of the callee, only that one is asked.
        let leaf = try fixture.leaf(seed: 5)
        let announcement = Announcement(
            topic: TopicID(name: "svc/default/web", key: fixture.discoveryKey), certificate: leaf,
            incarnation: 1, sequence: 1, timeToLive: .seconds(90), endpoints: [endpoint], versions: 1...1)
        _ = feed(
            &table, .neighbourSaid(there, .certificate(leaf: leaf.encoded, issuer: fixture.issuer.encoded)))
        _ = feed(
            &table, .neighbourSaid(there, .announcement(try announcement.signed(by: TrustFixture.signing(5))))
        )
        var next = NodeMessageTests.route
        next.number = CallbackID([UInt8](repeating: 10, count: 16))!
        #expect(feed(&table, .message(client, .call(next))).count == 2)
    }

    @Test("an announcement lists relays among its endpoints, and marks them as relays")
    func relays() throws {
        let relay = Endpoint(IPAddress(v4: 0xCB00_7101), 7400)
        var announcement = Announcement(
            topic: NodeMessageTests.topic, certificate: try fixture.leaf(), incarnation: 1, sequence: 1,
            timeToLive: .seconds(90), endpoints: [endpoint, relay], versions: 1...1)
        #expect(announcement.ownEndpoints == [endpoint, relay] && announcement.relays.isEmpty)
        announcement.markRelayEndpoints([relay])
        let read = try Announcement(canonical: try announcement.signed(by: TrustFixture.signing(1)))
        #expect(
            read.ownEndpoints == [endpoint] && read.relays == [relay] && read.endpoints == [endpoint, relay])
    }
}
