import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import Workloads

@Suite("Names in other pools")
struct ForeignNameTests {
    private typealias Accept = WorkloadConfiguration.InboundAccessRule
    private typealias Call = WorkloadConfiguration.OutboundAccessRule

    private static let own: WorkloadName = try! WorkloadName(namespace: "shop", name: "web")

    private static func table() -> VirtualAddressTable {
        VirtualAddressTable(domain: TrustDomainID([UInt8](repeating: 1, count: 32))!, own: own)
    }

    private static func configuration(calls: [String]) throws -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: own)
        configuration.calls = try calls.map { try Call(parsing: $0, namespace: "shop", trustDomain: "d") }
        return configuration
    }

    @Test(
        "a first part is a pool, unless it is the local trust domain",
        arguments: [
            ("eu/shop/web", "eu/shop/web"), ("eu/*/*", "eu/*/*"), ("web.shop.eu.pool.mesh:80", "eu/shop/web"),
            ("d/shop/web", "shop/web"), ("eu/*", "eu/*"), ("web.eu.mesh", "eu/web"),
        ])
    func grammar(text: String, meaning: String) throws {
        let pattern: PeerPattern = try Accept(parsing: text, namespace: "own", trustDomain: "d").from
        #expect(pattern.description == meaning && PeerPattern(written: meaning) == pattern)
    }

    @Test(
        "a pool is never a wildcard or a trust domain, and mesh's own namespaces don't cross",
        arguments: [
            "*/shop/web", "*/*/*", "/shop/web", "local-1/shop/web", "a.b/shop/web", "EU/shop/web", "eu/shop/",
            "a/b/c/d",
            "eu/mesh/gateway", "eu/outside/*", "spiffe://eu/ns/shop/w/web",
            String(repeating: "a", count: 64) + "/shop/web",
        ])
    func refused(text: String) {
        #expect(throws: ConfigurationError.self) {
            try Accept(parsing: text, namespace: "own", trustDomain: "d")
        }
    }

    @Test("the patterns of certificates, invitations and channels take no pool")
    func identityPatterns() {
        #expect(throws: IdentityError.foreignDomain("eu")) {
            try IdentityPattern(parsing: "eu/shop/web", namespace: "own", trustDomain: "d")
        }
        #expect(throws: ConfigurationError.self) {
            try ConfigurationGrammar.parseWorkloadPattern(
                "web.shop.eu.pool.mesh", namespace: "own", trustDomain: "d")
        }
    }

    @Test("no foreign workload shares a DNS name with a local workload, version or instance")
    func dnsNames() {
        let labels: [String] = ["eu", "pool", "mesh", "i--2", "v--2", "tasks"]
        let names: [WorkloadName] = labels.flatMap { space in
            labels.compactMap { try? WorkloadName(namespace: space, name: $0) }
        }
        let version: VersionPrefix? = VersionPrefix(stated: "2")
        var taken: Set<String> = []
        for name in names {
            for space in ["eu", "other"] {
                for text in [
                    MeshDNSNames.dnsName(name, namespace: space),
                    MeshDNSNames.dnsName(name, version: version, namespace: space),
                    MeshDNSNames.dnsName(name, instance: "2", namespace: space),
                ] {
                    taken.formUnion([text, MeshDNSNames.listPrefix + text])
                    if case .foreign = MeshDNSNames.parse(text, namespace: space) { Issue.record("\(text)") }
                }
            }
        }
        for name in names.flatMap({ name in labels.map { PeerName(name, in: PoolName(parsing: $0)) } })
        where name.nameInPool.name != "tasks" {
            let text: String = MeshDNSNames.dnsName(
                name, version: version, instance: "2", namespace: name.nameInPool.namespace)
            #expect(
                taken.insert(text).inserted && MeshDNSNames.parse(text, namespace: "eu") == .foreign(name),
                "\(text)")
        }
    }

    @Test(
        "191 foreign names get addresses below those of local workloads, and leave the local table unchanged")
    func addresses() throws {
        var table: VirtualAddressTable = Self.table()
        let locals: [WorkloadName] = try (0...Limits.foreignNamesMaximum).map {
            try WorkloadName(namespace: "shop", name: "w\($0)")
        }
        let assigned: [UInt32] = locals.compactMap { table.assignAddress(to: $0)?.address }
        #expect(assigned.count { $0 >= table.range.first + 256 } == locals.count)
        let before: [UInt8] = table.encoded()
        for (index, local) in locals.enumerated() {
            let name = PeerName(local, in: PoolName(parsing: "eu"))
            let address: UInt32? = table.assignAddress(toPeer: name)?.address
            #expect(
                address == (index < Limits.foreignNamesMaximum ? table.range.first + 64 + UInt32(index) : nil)
            )
            for twin in address.map({ [$0, VirtualAddressTable.sourceAddressForLoopbackDelivery(from: $0)] })
                ?? []
            {
                #expect(table.peer(at: twin) == name && table.workload(at: twin) == nil)
            }
        }
        #expect([0, 53, 63, 255].allSatisfy { table.peer(at: table.range.first + $0) == nil })
        #expect(table.encoded() == before)
        #expect(
            try ForeignAddressTable(canonical: table.foreign.encoded()).encoded() == table.foreign.encoded())
    }

    @Test("a config spells out up to 191 foreign names")
    func limit() throws {
        for count in [Limits.foreignNamesMaximum, Limits.foreignNamesMaximum + 1] {
            let configuration = try Self.configuration(
                calls: (0..<count).map { "eu/shop/w\($0)" } + ["shop/db", "eu/shop/w0:80"])
            #expect(configuration.poolErrors().count == count - Limits.foreignNamesMaximum)
        }
    }

    @Test("a published port doesn't lead outside clients into another pool")
    func publish() throws {
        for (callee, isRefused) in [("shop/db", false), ("eu/shop/db", true)] {
            var configuration: WorkloadConfiguration = try Self.configuration(calls: [callee])
            configuration.publish = [
                PortPublication(port: ServicePort(80, .tcp), target: 80, callee: PeerName(written: callee))
            ]
            #expect(configuration.contradictions().contains { $0.key == "publish" } == isRefused)
            #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
        }
    }

    private static let properties: [Mutations.Property] = [
        (
            "pattern",
            { bytes in
                let text = String(decoding: bytes, as: UTF8.self)
                precondition(PeerPattern(written: text).map { $0.description == text } != false)
                guard
                    let parsed = try? ConfigurationGrammar.parsePeerPattern(
                        text, namespace: "own", trustDomain: "d")
                else { return }
                precondition(PeerPattern(written: parsed.description) == parsed)
            }
        ),
        (
            "addresses",
            { bytes in
                guard let foreign = try? ForeignAddressTable(canonical: bytes) else { return }
                precondition(
                    (try? ForeignAddressTable(canonical: foreign.encoded()))?.encoded() == foreign.encoded())
                precondition(
                    (0..<300).allSatisfy { offset in
                        foreign.name(atOffset: offset).map {
                            $0.isForeign && foreign.offset(of: $0) == offset
                        } != false
                    })
            }
        ),
    ]

    @Test("no mutation of a pattern or of the saved addresses breaks a property of its parser")
    func mutations() throws {
        let texts: [String] = ["eu/shop/web", "eu/*/*", "shop/*", "web.shop.eu.pool.mesh"]
        try Mutations.check("pattern", of: Self.properties, from: texts.map { Array($0.utf8) })
        var table: VirtualAddressTable = Self.table()
        for text in ["eu/shop/a", "eu/shop/b"] { _ = table.assignAddress(toPeer: PeerName(written: text)!) }
        try Mutations.check("addresses", of: Self.properties, from: [table.foreign.encoded()])
    }
}
