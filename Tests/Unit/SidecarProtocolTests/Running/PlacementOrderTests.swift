// Orders for other hosts are followed by their signature alone, within the names of their key.

import Identity
import Orders
import Primitives
import Testing
import Workloads

@Suite("Placement orders")
struct PlacementOrderTests {
    private let domain: TrustFixture
    private let key = TrustFixture.signing(7)

    init() throws { domain = try TrustFixture() }

    private func certificate(
        _ names: [String], by root: SigningKeyPair? = nil, kind: CertificateContents.Kind = .placement
    ) throws -> Certificate {
        var contents = CertificateContents(
            kind: kind, trustDomain: domain.bundle.trustDomain, subject: nil, signingKey: key.publicKey,
            notBefore: TrustFixture.now, notAfter: TrustFixture.now + .seconds(60), serial: 9)
        contents.names = try names.map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil)
        }
        return try contents.signed(by: root ?? domain.rootKeys)
    }

    private func order(
        _ subject: PlacementOrder.DeploymentAction? = nil, at time: WallTime = TrustFixture.now
    ) throws -> PlacementOrder {
        let web = try WorkloadName(namespace: "shop", name: "web")
        let spec = WorkloadSpec(workload: web, configuration: [1], source: "/web.yaml", directory: "/")
        return PlacementOrder(
            domain: domain.bundle.id, issuedAt: time,
            subject: subject ?? .run(spec, isStopped: false, turn: 3))
    }

    @Test("an order signed with an operator key round-trips and verifies")
    func signed() throws {
        let web = try WorkloadName(namespace: "shop", name: "web")
        let certificate = try certificate(["*/*"])
        let subjects: [PlacementOrder.DeploymentAction?] = [
            nil, .remove(web), .host("a", duty: "drained", labels: ["disk": "ssd"]),
        ]
        for subject in subjects {
            let order = try order(subject)
            let bytes = order.signed(by: key, certificate: certificate)
            #expect(try PlacementOrder(canonical: bytes, verifiedBy: domain.bundle) == order)
        }
    }

    @Test("an order that isn't properly signed, permitted or timed is refused with the reason")
    func refused() throws {
        func refusal(
            _ order: PlacementOrder, _ certificate: Certificate, by signer: SigningKeyPair? = nil
        ) -> PlacementOrderError? {
            let bytes = order.signed(by: signer ?? key, certificate: certificate)
            do throws(PlacementOrderError) {
                _ = try PlacementOrder(canonical: bytes, verifiedBy: domain.bundle)
                return nil
            } catch { return error }
        }
        let all = try certificate(["*/*"])
        #expect(refusal(try order(), try certificate(["shop/*"])) == nil)
        #expect(refusal(try order(), try certificate(["other/*"])) == .notPermitted)
        #expect(
            refusal(try order(.host("a", duty: "open", labels: [:])), try certificate(["shop/*"]))
                == .notPermitted)
        #expect(refusal(try order(), all, by: TrustFixture.signing(8)) == .notSigned)
        #expect(refusal(try order(), try certificate(["*/*"], by: TrustFixture.signing(9))) == .notSigned)
        // A policy's key places nothing.
        #expect(refusal(try order(), try certificate([], kind: .policy)) == .notSigned)
        #expect(refusal(try order(at: TrustFixture.now + .seconds(60)), all) == .outOfTime)
        var foreign = try order()
        foreign.domain = TrustDomainID([UInt8](repeating: 1, count: 32))!
        #expect(refusal(foreign, all) == .otherDomain)
    }

    @Test(
        "an order signed by a revoked key or by a removed host is refused, whenever it was signed"
    )
    func revoked() throws {
        let host = TrustFixture.signing(0x33).publicKey.keyID
        var contents = try certificate(["*/*"]).contents
        contents.hostKeyID = host
        let bytes = try order().signed(by: key, certificate: try contents.signed(by: domain.rootKeys))
        #expect(PlacementOrder.certificate(of: bytes)?.contents.hostKeyID == host)
        for keyID in [key.publicKey.keyID, host] {
            #expect(throws: PlacementOrderError.revoked) {
                try PlacementOrder(canonical: bytes, verifiedBy: domain.bundle, but: [keyID])
            }
        }
        let other = TrustFixture.signing(0x34).publicKey.keyID
        #expect(try PlacementOrder(canonical: bytes, verifiedBy: domain.bundle, but: [other]) == order())
    }

    @Test("an order's version changes only if its programs have to restart")
    func versions() throws {
        let order = try order()
        guard case .run(var spec, _, let turn) = order.subject else { return }
        func version(_ spec: WorkloadSpec, _ turn: UInt64) throws -> UInt64 {
            try self.order(.run(spec, isStopped: true, turn: turn)).version
        }
        spec.placement.count = .number(5)
        spec.inheritedEnvironment = ["PATH=/bin"]
        #expect(try version(spec, turn) == order.version)
        #expect(try version(spec, turn + 1) != order.version)
        spec.configuration = [2]
        #expect(try version(spec, turn) != order.version)
    }
}
