import Identity
import Primitives
import SidecarProtocol
import Testing

@testable import HostSupport
@testable import MeshCommand

@Suite("Policy files that name pools")
struct PoolPolicyTests {
    private static func compile(_ text: String) throws -> CompiledPolicyFile {
        try PolicyCompiler.compile(
            Array(text.utf8), file: "p.yaml", trustDomain: "example.org", ownPool: PoolName(parsing: "eu"),
            at: PolicyCompilerTests.now)
    }

    @Test("the local pool's name means the local name, and the printed policy compiles to the same entries")
    func roundTrip() throws {
        let file: CompiledPolicyFile = try Self.compile(
            """
            mesh-policy: 1
            rules:
              - allow: {from: eu/shop/web, to: [api.billing.hq.pool.mesh, "us/*/*"]}
              - allow: {from: [eu/shop/web, shop/cart], to: shop/db}
            revoke: [{identity: eu/shop/old}]
            locks: [{identity: "hq/billing/*", ttl: 1h}]
            """)
        #expect(
            file.rules.map { $0.from.patterns.map(\.description) } == [
                ["shop/web", "shop/cart"], ["shop/web"],
            ])
        #expect(
            file.rules.map { $0.to.patterns.map(\.description) } == [
                ["shop/db"], ["hq/billing/api", "us/*/*"],
            ])
        let domain: TrustDomainID = try #require(TrustDomainID([UInt8](repeating: 1, count: 32)))
        let text: String = PolicyText.fileText(
            file.document(of: domain, epoch: 1, at: PolicyCompilerTests.now))
        #expect(text.contains("{identity: shop/old}"), "\(text)")
        let again: CompiledPolicyFile = try Self.compile(text)
        #expect(again.rules == file.rules && again.locks == file.locks)
    }

    @Test(
        "an entry that can't name a pool is refused with its line",
        arguments: [
            ("rules:\n  - deny: {from: [shop/web, hq/shop/web]}", "mixes this pool with other pools"),
            ("rules:\n  - deny: {from: hq/shop/web, to: us/shop/db}", "both from and to are in other pools"),
            ("rules:\n  - allow: {to: hq/shop/web, channels: orders}", "channels don't cross pools"),
            ("rules:\n  - deny: {to: hq/shop/web, requests: ['POST /*']}", "only the callee's pool"),
            ("rules:\n  - deny: {from: 'eu/*/*'}", "names this whole pool"),
            ("rules:\n  - allow: {from: '*/shop/web'}", "name each pool"),
            ("revoke:\n  - {identity: hq/shop/web}", "mesh lock 'hq/shop/web'"),
        ])
    func refusals(text: String, cause: String) {
        let failure = #expect(throws: ConfigurationFailure.self) {
            try Self.compile("mesh-policy: 1\n" + text)
        }
        #expect(failure?.problems.map(\.line) == [3])
        #expect(failure?.description.contains(cause) == true, "\(String(describing: failure))")
    }

    @Test(
        "*/* allows no foreign peer, but denies and locks it",
        arguments: [
            ("rules: [{allow: {from: '*/*'}}]", 3), ("rules: [{allow: {from: shop/web}}]", 3),
            ("rules: [{allow: {from: hq/shop/*}}]", 0),
            ("unmatched: configs\nrules: [{deny: {from: '*/*'}}]", 3),
            ("unmatched: configs\nrules: [{deny: {from: shop/web}}]", 0),
            ("unmatched: configs\nlocks: [{identity: 'hq/*/*', ttl: 1h}]", 3),
            ("unmatched: configs\nlocks: [{identity: shop/web, ttl: 1h}]", 0),
        ] as [(String, Int32)])
    func verdicts(text: String, exitCode: Int32) throws {
        let mesh = FakeMesh()
        let path: String = try mesh.write("mesh-policy: 1\n" + text, to: "p.yaml")
        let answer: CommandOutput = try mesh.answer("policy", "test", path, "hq/shop/web", "shop/db:5432")
        #expect(
            answer.exitCode == exitCode && answer.text.contains("hq/shop/web -> shop/db"), "\(answer.text)")
    }

    @Test("policy diff lists the calls with other pools that allowing */* would stop")
    func diff() throws {
        let mesh = FakeMesh()
        mesh.start("shop/web", ["/config": .init(200, PoolCommandTests.configuration)])
        let path: String = try mesh.write("mesh-policy: 1\nrules: [{allow: {}}]", to: "p.yaml")
        let text: String = try mesh.answer("policy", "diff", path).text
        #expect(text.contains("denies shop/web -> hq/billing/api:8080"), "\(text)")
        #expect(text.contains("denies hq/shop/cart -> shop/web:80"), "\(text)")
    }

    @Test("policy show mentions the links in a comment")
    func show() throws {
        let mesh: FakeMesh = try FakeMesh.linkedPool()
        let text: String = try mesh.answer("policy", "show").text
        #expect(text.contains("# linked pools: hq."), "\(text)")
        #expect(try Self.compile(text).rules.isEmpty)
    }

    @Test("a foreign workload can't be revoked or split")
    func commands() {
        let mesh = FakeMesh()
        for name in ["hq/shop/web", "web.shop.hq.pool.mesh"] {
            #expect(mesh.failure("identity", "revoke", name).contains("mesh lock"))
            #expect(mesh.failure("policy", "split", name, "1=100").contains("is in the pool hq"))
        }
    }
}
