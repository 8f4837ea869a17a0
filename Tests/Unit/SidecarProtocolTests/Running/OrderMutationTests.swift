import Identity
import Orders
import Primitives
import SeededInput
import Testing
import Workloads

@Suite struct OrderMutationTests {
    /// Only the order that was signed is ever accepted.
    @Test("no damage to an order for other hosts ends its reader, or is believed")
    func mutations() throws {
        let trust = try TrustFixture()
        let key = TrustFixture.signing(7)
        var contents = CertificateContents(
            kind: .placement, trustDomain: trust.bundle.trustDomain, subject: nil, signingKey: key.publicKey,
            notBefore: TrustFixture.now, notAfter: TrustFixture.now + .seconds(60), serial: 9)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        let web = try WorkloadName(namespace: "shop", name: "web")
        let spec = WorkloadSpec(workload: web, configuration: [1], source: "/web.yaml", directory: "/")
        var order = PlacementOrder(
            domain: trust.bundle.id, issuedAt: TrustFixture.now,
            subject: .run(spec, isStopped: false, turn: 3))
        for host in ["a", "b"] { order.origin = PlacementOrder.IssueHistory(host: host, after: order) }
        let bytes = order.signed(by: key, certificate: try contents.signed(by: trust.rootKeys))
        let property: Mutations.Property = (
            "placement-order",
            { [order] bytes in
                guard let read = try? PlacementOrder(canonical: bytes, verifiedBy: trust.bundle) else {
                    return
                }
                precondition(read == order)
            }
        )
        try Mutations.check("placement-order", of: [property], from: [bytes])
    }

    @Test("no damage to an order on a host's disk ends its reader")
    func mutationsOfStored() throws {
        var spec = WorkloadSpec(
            workload: .domainStore, configuration: [1], source: "/web.yaml", directory: "/")
        spec.statedLaunchVersion = 7
        let order = PlacementOrder(
            domain: nil, issuedAt: TrustFixture.now, subject: .run(spec, isStopped: true, turn: 3))
        #expect(PlacementOrder(accepted: order.encodedUnsigned()) == order)
        let property: Mutations.Property = (
            "stored-order",
            { bytes in
                guard let read = PlacementOrder(accepted: bytes), read.domain == nil else { return }
                precondition(PlacementOrder(accepted: read.encodedUnsigned())?.version == read.version)
            }
        )
        try Mutations.check("stored-order", of: [property], from: [order.encodedUnsigned()])
    }
}
