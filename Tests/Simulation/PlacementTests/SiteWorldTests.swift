import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import Simulator

/// The first project's sites, while projects whose names sort before it apply anything, on hosts that are cut off and lose power.
@Suite struct SiteWorldTests {
    private static func site(_ text: String, _ fields: (key: String, text: String)...) -> WebsiteConfiguration
    {
        try! WebsiteConfiguration(fields: [("name", text), ("port", "80")] + fields)
    }

    private static let choices: [WebsiteConfiguration] = [
        site("shop.test"), site("shop.test/ADMIN"), site("shop.test/x", ("https", "8443")),
        site("other.test"),
        site("other.test/admin", ("password", "bad:x")), site("other.test/admin", ("from", "10.0.0.1")),
        site("new.test", ("https", "8443")), site("plain.test", ("http", "443"), ("https", "80")),
        site("shop.test/y", ("password", "bad:x")),
    ]

    @Test(
        "the older owner of a site wins on every host, a bad site fails alone, and a guarded site fails closed",
        arguments: 1...UInt64(20))
    func seeds(_ seed: UInt64) throws {
        var world = SiteWorld()
        var random = SeededRandom(seed: seed)
        func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }
        let first = try WorkloadName(namespace: "z", name: "web")
        let own = [Self.site("shop.test"), Self.site("shop.test/admin", ("password", "ann:x"))]
        world.apply(first, sites: own, published: [], on: 0)
        world.exchangeOrders()
        var fronts = world.sides.map { _ in DomainFront() }
        func tend() {
            for host in world.sides.indices {
                world.tend(&fronts[host], on: host)
                let front = fronts[host]
                #expect(front.served.routes.filter { $0.workload == first }.map(\.site) == own)
                #expect(own[0].ports.allSatisfy(front.ports.contains) && !front.cut.contains(first))
                #expect(front.gateway?.publish.contains { front.ports.contains($0.port) } != true)
                #expect(!front.served.routes.contains { $0.site.path == "/ADMIN" })
                let guarded = world.specs(on: host).flatMap(\.placement.sites)
                    .filter(\.hasAccessControl)
                for site in guarded {
                    #expect(
                        (front.served.routes + front.served.closures).contains {
                            $0.site.hasAccessControl && $0.site.path == site.path
                        })
                }
            }
        }
        for _ in 0..<30 {
            let host = number(below: 3)
            let name = try WorkloadName(namespace: "p\(number(below: 3))", name: "web")
            let ports = ["443:80", "8443:80", "7000:80"].filter { _ in number(below: 4) == 0 }
            switch number(below: 8) {
            case 0: world.sides[host] = 1 - world.sides[host]
            case 1: fronts[host] = DomainFront()
            case 2: world.order(nil, of: name, on: host)
            default:
                let sites = Self.choices.filter { _ in number(below: 4) == 0 }
                world.apply(
                    name, sites: sites, published: try ports.map { try PortPublication(parsing: $0) },
                    on: host)
            }
            world.exchangeOrders()
            tend()
        }
        world.sides = [0, 0, 0]
        world.exchangeOrders()
        tend()
        #expect(Set(fronts.map { $0.served.routes.map(\.id) }).count == 1)
        #expect(Set(fronts.map(\.ports)).count == 1 && Set(fronts.map(\.gateway?.publish)).count == 1)
    }

    @Test("only a change that may shut a client out cuts the program's connections")
    func withdrawals() throws {
        let name = try WorkloadName(namespace: "p", name: "web")
        let (wide, ann) = (Self.site("a.test"), Self.site("a.test", ("password", "ann:x")))
        let both = Self.site("a.test", ("password", "ann:x"), ("password", "bob:x"))
        let below = Self.site("a.test/admin", ("from", "10.0.0.1"))
        for (before, after, isCut) in [
            ([wide], [ann], true), ([ann], [wide], false), ([ann], [both], false), ([both], [ann], true),
            ([wide], [], true),
            ([wide], [wide, below], true), ([wide, below], [wide, below, Self.site("b.test")], false),
        ] {
            var controller = SiteController()
            let plans = [before, after].map {
                SiteServingPlan($0.map { .init(workload: name, scope: .host, site: $0) })
            }
            #expect(
                controller.recordPlanAndFindRevokedBackends(plans[0]).isEmpty
                    && controller.recordPlanAndFindRevokedBackends(plans[1]).isEmpty != isCut,
                "\(before) \(after)")
        }
    }
}
