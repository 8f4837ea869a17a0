import Applications
import ArgumentParser
import ConfigFiles
import Identity
import SidecarProtocol
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

@Suite("Commands in a pool that calls another pool")
struct PoolCommandTests {
    /// The answer of the sidecar of `shop/web` to `GET /config`.
    static let configuration: String = """
        {"workload":"web","namespace":"shop","named":true,"serves":[{"port":80,"protocol":"tcp"}],
         "accepts":[{"from":"hq/shop/cart","ports":[]}],"calls":["hq/billing/api:8080","us/billing/api:8080"]}
        """

    @Test("explain checks the local end, and names the command for the other end")
    func explain() throws {
        let mesh: FakeMesh = try FakeMesh.linkedPool()
        mesh.start("shop/web", ["/config": .init(200, Self.configuration)])
        let cases: [(from: String, to: String, exitCode: Int32, part: String)] = [
            (
                "web", "api.billing.hq.pool.mesh:8080", 1,
                "mesh --pool hq explain eu/shop/web billing/api:8080"
            ),
            ("eu/shop/web", "hq/billing/api:81", 3, "no rule in calls"),
            ("web", "billing/api:8080", 3, "no rule in calls"),
            ("web", "us/billing/api:8080", 3, "the pool us isn't linked"),
            ("hq/shop/cart", "shop/web:80", 1, "allows it by accepts[0] hq/shop/cart"),
            ("shop/cart", "eu/shop/web:80", 3, "no rule in accepts"),
        ]
        for (from, to, exitCode, part) in cases {
            let answer: CommandOutput = try mesh.answer("explain", from, to)
            #expect(answer.exitCode == exitCode && answer.text.contains(part), "\(answer.text)")
        }
        #expect(
            mesh.failure("explain", "web", "channel:a@hq/shop/cart").contains("channels don't cross pools"))
        #expect(mesh.failure("explain", "hq/shop/cart", "us/shop/web:80").contains("neither"))
    }

    @Test("ping asks the sidecar for the three-part name")
    func ping() throws {
        let mesh = FakeMesh()
        let sidecar: FakeSidecar = mesh.start("shop/web", ["/ping": .init(200, #"{"state":"searching"}"#)])
        let text: String = try mesh.answer("ping", "api.billing.hq.pool.mesh").text
        #expect(sidecar.body(of: "POST /ping") == Array("hq/billing/api".utf8))
        #expect(text.contains("the pool hq offers no instance"), "\(text)")
    }

    @Test("a forwarded port keeps a foreign name whole, and the local pool's name means the local workload")
    func forwardedPort() throws {
        let own: PoolName? = PoolName(parsing: "eu")
        let foreign = try ForwardedPort(parsing: "15432:hq/shop/db:5432", namespace: "shop", ownPool: own)
        #expect(foreign.targetText(relativeTo: "shop") == "hq/shop/db:5432")
        let local = try ForwardedPort(parsing: "db.shop.eu.pool.mesh:5432", namespace: "shop", ownPool: own)
        #expect(local.targetText(relativeTo: "shop") == "db:5432")
    }

    @Test("the root can't be rotated while the pool is linked")
    func rotation() throws {
        let mesh: FakeMesh = try FakeMesh.linkedPool()
        #expect(mesh.failure("trust", "rotate", "add").contains("while this pool is linked to hq"))
    }

    @Test("a support bundle doesn't contain the files of links, which hold their keys")
    func supportBundle() throws {
        let mesh = FakeMesh()
        let path: String = mesh.paths.poolsDirectory + "/0101"
        _ = try mesh.write("link-marker", to: String(path.dropFirst(mesh.directory.count + 1)))
        var content = SupportBundleContent(try DirectoryOptions.parse(mesh.directories))
        try content.collectFiles()
        #expect(!content.files.isEmpty && !content.files.contains { $0.text.contains("link-marker") })
    }

    @Test(
        "plan and apply warn about a pool without a link, and about calls into a pool that can't be dialled")
    func warnings() throws {
        let text: String = """
            mesh: 1
            workload: web
            namespace: shop
            calls: [eu/shop/db, hq/billing/api, us/billing/api]
            accepts: [nat/shop/*]
            """
        let configuration: WorkloadConfiguration = try ConfigurationCompiler.compile(
            Array(text.utf8), file: "web.yaml", trustDomain: nil
        ).configuration
        let pools: Set<PoolName> = Set(["hq", "nat"].compactMap(PoolName.init(parsing:)))
        let lines: [String] = PoolCallWarnings(
            ownPool: PoolName(parsing: "eu"), linked: pools, undialable: pools
        )
        .warnings(for: [configuration])
        try #require(lines.count == 2, "\(lines)")
        #expect(lines[0].hasPrefix("warning: no host of the pool hq") && lines[0].contains("shop/web"))
        #expect(lines[1].hasPrefix("warning: the pool us isn't linked"))
    }

    private static func plan(web keys: String) throws -> ComposePlan {
        try ComposeFiles.plan(
            "name: shop\nservices:\n  web: {image: a, \(keys)}\n  db: {image: b, container_name: pg}\n")
    }

    private static func notes(of plan: ComposePlan) -> [String] {
        plan.findings.compactMap { finding in
            if case .otherwise(let text) = finding.fate, text.contains("other pools") { text } else { nil }
        }
    }

    @Test(
        "a list in x-mesh that names only other pools gets a note about the entries that it replaces",
        arguments: [
            ("calls: ['hq/billing/api:8080']", "db"), ("accepts: ['hq/shop/*']", "db"),
            ("names: {api: hq/billing/api}, calls: [db, hq/billing/api]", "pg"),
        ])
    func replacedLists(keys: String, lost: String) throws {
        let plan: ComposePlan = try Self.plan(web: "x-mesh: {\(keys)}")
        #expect(plan.refusals == [])
        #expect(Self.notes(of: plan).map { $0.contains("which had \(lost);") } == [true])
    }

    @Test("a list that also names a local service gets no note")
    func completeList() throws {
        let plan: ComposePlan = try Self.plan(web: "x-mesh: {calls: [db, 'hq/billing/api:8080']}")
        #expect(plan.configuration("web")?.calls.map(\.target.description) == ["shop/db", "hq/billing/api"])
        #expect(Self.notes(of: plan) == [])
    }

    @Test(
        "settings that end at the pool are refused with that reason",
        arguments: [
            "depends_on: [hq/shop/db]", "x-mesh: {needs: [hq/shop/db]}",
            "x-mesh: {publishes: ['a@hq/shop/db']}",
            "x-mesh: {calls: [hq/shop/db], publish: ['80:hq/shop/db:80']}",
            "x-mesh: {site: {name: a.example.org, port: 80, login: hq/shop/auth}}",
        ])
    func refusedSettings(keys: String) throws {
        let refusals: [String] = try Self.plan(web: keys).refusals
        #expect(
            refusals.contains { $0.contains("another pool") || $0.contains("cross pools") }, "\(refusals)")
    }
}
