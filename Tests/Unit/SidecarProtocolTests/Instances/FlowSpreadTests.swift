import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

@Suite struct FlowSpreadTests {
    /// How far the first version's count is from its share, in thousandths of all flows.
    private static func error(_ weights: [UInt64], callers: Int, flows: (Int) -> Int) -> Double {
        var counts = weights.map { _ in 0 }
        for caller in 0..<callers {
            var spread = TrafficSplitPointGenerator(caller: UInt64(caller))
            for _ in 0..<flows(caller) {
                counts[
                    TrafficSplitPointGenerator.weightedIndex(
                        of: spread.nextPointOnCircle(), weights: weights)!] += 1
            }
        }
        let all = Double(counts.reduce(0, +))
        let whole = Double(weights.reduce(0, +))
        return zip(counts, weights).map { abs(Double($0) / all - Double($1) / whole) * 1000 }.max() ?? 0
    }

    @Test("shares are exact to a percent over 10,000 flows, however callers have them")
    func exact() {
        for weights: [UInt64] in [[95, 5], [50, 50], [1, 1, 1], [99, 1], [60, 30, 10]] {
            #expect(Self.error(weights, callers: 1) { _ in 10_000 } < 2, "\(weights), one caller")
            #expect(Self.error(weights, callers: 10_000) { _ in 1 } < 2, "\(weights), a flow each")
            #expect(Self.error(weights, callers: 1_000) { _ in 10 } < 2, "\(weights), ten each")
            // Callers that take turns with busier ones.
            #expect(Self.error(weights, callers: 6_667) { $0 % 2 == 0 ? 1 : 2 } < 5, "\(weights), one or two")
        }
    }

    @Test("a version without a share gets nothing, and without any nobody is chosen")
    func none() {
        var spread = TrafficSplitPointGenerator(at: 7)
        #expect(
            (0..<1_000).allSatisfy { _ in
                TrafficSplitPointGenerator.weightedIndex(of: spread.nextPointOnCircle(), weights: [0, 3, 0])
                    == 1
            })
        #expect(TrafficSplitPointGenerator.weightedIndex(of: 5, weights: [0, 0]) == nil)
        #expect(TrafficSplitPointGenerator.weightedIndex(of: .max, weights: [1, 1]) == 1)
    }
}

@Suite struct VersionPrefixTests {
    @Test("a version is meant by its beginning, by whole parts, however it is written")
    func covers() throws {
        func covers(_ prefix: String, _ version: String) -> Bool {
            VersionPrefix(prefix)!.isPrefix(of: VersionPrefix(version)!)
        }
        #expect(covers("2", "2.0") && covers("2", "2.1.3") && covers("2", "2") && covers("v2", "2.0"))
        #expect(covers("1.4", "V1.4.2") && covers("1-4", "1.4") && covers("2.0", "2.0-rc1"))
        #expect(!covers("2", "20") && !covers("2.0", "2") && !covers("1.4", "1.40"))
        #expect(VersionPrefix("") == nil && VersionPrefix("..") == nil)
        #expect(VersionPrefix(String(repeating: "1", count: 60)) != nil)
        #expect(VersionPrefix(String(repeating: "1", count: 61)) == nil)
        // A certificate's version may be longer than a label, or no label at all.
        let long = "2." + String(repeating: "1", count: Limits.versionBytesMaximum - 2)
        #expect(VersionPrefix("2")!.isPrefix(of: VersionPrefix(stated: long)))
        #expect(VersionPrefix(stated: "β") == VersionPrefix(stated: "β"))
        #expect(!VersionPrefix(stated: "").isPrefix(of: VersionPrefix(stated: "2")))
    }

    @Test("names of versions are read, spelled, and have addresses of their own that are kept")
    func names() throws {
        let web = try WorkloadName(namespace: "own", name: "web")
        let shop = try WorkloadName(namespace: "shop", name: "web")
        let version = try #require(VersionPrefix("1.4"))
        #expect(MeshDNSNames.parse("web.v--1-4.mesh", namespace: "own") == .version(web, version))
        #expect(MeshDNSNames.parse("web.v--1-4.shop.mesh", namespace: "own") == .version(shop, version))
        #expect(MeshDNSNames.parse("web.shop.mesh", namespace: "own") == .workload(shop))
        #expect(MeshDNSNames.dnsName(web, version: version, namespace: "own") == "web.v--1-4.mesh")
        #expect(MeshDNSNames.dnsName(shop, version: version, namespace: "own") == "web.v--1-4.shop.mesh")
        var table = VirtualAddressTable(domain: TrustDomainID([UInt8](repeating: 7, count: 32))!, own: web)
        let whole = try #require(table.address(of: web))
        let assigned = table.assignAddress(to: web, version: version)
        let (address, isNew) = try #require(assigned)
        #expect(isNew && address != whole && table.workload(at: address) == web)
        let kept = try VirtualAddressTable(canonical: table.encoded())
        #expect(kept.version(at: address) == version && kept.version(at: whole) == nil)
        #expect(kept.encoded() == table.encoded())
    }
}
