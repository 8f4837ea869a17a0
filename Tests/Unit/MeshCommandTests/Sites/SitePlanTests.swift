import AgentLogic
import Applications
import Identity
import Orders
import Primitives
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport
@testable import Sites

@Suite struct SitePlanTests {
    private func compiled(_ value: String) throws -> WorkloadConfiguration {
        try ConfigurationCompiler.compile(
            Array("mesh: 1\nworkload: web\nsite: \(value)\n".utf8), file: "web.yaml"
        ).configuration
    }

    private func route(_ workload: String, _ value: String) throws -> SiteServingPlan.Route {
        SiteServingPlan.Route(
            workload: try WorkloadName(argument: workload), scope: .domain,
            site: try #require(try compiled(value).placement.sites.first))
    }

    @Test("a site is read as people write it, and printed as a file that says the same")
    func reading() throws {
        let plain = try compiled("app.example.com/api")
        for text in [
            "HTTPS://App.Example.com./api/", "[app.example.com/api]", "{name: app.example.com, path: /api/}",
        ] {
            #expect(try compiled(text) == plain, "\(text)")
        }
        let whole = try compiled(
            "[{names: ['*.a.org', a.org], dns: ovh, OVH_ENDPOINT: eu, from: [10.0.0.0/8, 10.79.0.1], password: 'a:b c'}, 'http://*']"
        )
        #expect(
            try ConfigurationCompiler.compile(Array(ConfigYAMLWriter.configFileText(whole).utf8), file: "")
                .configuration
                == whole)
        #expect(try WorkloadConfiguration(canonical: whole.encoded()) == whole)
    }

    @Test(
        "a site that would be open by mistake, or reach files of the hosts, is refused",
        arguments: [
            ("a.org:8080", "port: 8080"), ("{name: a.org, from: []}", "from"),
            ("{name: a.org, pasword: 'a:b'}", "no key pasword"),
            ("{name: a.org, allow: a@b.org}", "requires login"), ("'*.a.org'", "requires a DNS challenge"),
            ("'a.org/{env.X}'", "not a valid site path"),
            ("{name: a.org, dns: exec}", "other than exec"),
            ("{name: a.org, dns: ovh, LD_PRELOAD: /x}", "files on the hosts"),
            ("{name: a.org, dns: ovh, OVH_KEY_FILE: /x}", "files on the hosts"), ("bücher.de", "Punycode"),
            ("false", "none for no site"),
        ])
    func refused(_ text: String, _ reason: String) throws {
        let failure = #expect(throws: ConfigurationFailure.self) { try compiled(text) }
        #expect(failure.map { "\($0)".contains(reason) } == true, "\(String(describing: failure))")
    }

    @Test("compose has the same key, and offers it for Traefik's labels and VIRTUAL_HOST, which open nothing")
    func compose() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              web: {image: a, expose: [3000], x-mesh: {site: {name: [a.org, b.org], from: 10.0.0.0/8}}}
              old: {image: a, environment: ["VIRTUAL_HOST=c.org,d.org", VIRTUAL_PORT=81]}
              api: {image: a, labels: {traefik.http.routers.a.rule: "Host(`e.org`) && PathPrefix(`/api`)"}}
            """)
        #expect(
            plan.configuration("web")?.placement.sites
                == (try compiled("{name: [a.org, b.org], port: 3000, from: 10.0.0.0/8}").placement.sites))
        #expect(
            plan.configuration("old")?.placement.sites == []
                && plan.configuration("api")?.placement.sites == [])
        #expect(
            plan.offers.map(\.error.fix) == [
                "add x-mesh: {site: {name: [c.org, d.org], port: 81}}",
                "add x-mesh: {site: {name: e.org, port: 80, path: /api}}",
            ])
    }

    @Test(
        "the first workload keeps a name, longer paths come first, and a wildcard's certificate serves the names below it"
    )
    func plan() throws {
        let plan = SiteServingPlan([
            try route("a", "{name: '*.a.org', dns: ovh}"), try route("b", "x.a.org"),
            try route("c", "x.a.org/api"),
            try route("d", "{name: [x.a.org, y.org]}"), try route("e", "{name: y.org/e, authority: own}"),
            try route("f", "{name: z.org, http: 443, https: 80}"), try route("g", "nas"),
        ])
        #expect(plan.conflicts.map(\.workload.name) == ["d", "e", "f"])
        #expect(
            CaddyConfiguration.sortedByPrecedence(plan.routes).map(\.0.workload.name) == [
                "c", "b", "d", "g", "a",
            ])
        #expect(plan.acmeNames == ["*.a.org", "y.org"] && plan.ownAuthorityNames == ["nas"])
    }

    @Test("a guarded site that is left out is closed, and never takes another workload's address down")
    func closures() throws {
        var closed = try route("d", "a.org")
        closed.site = closed.site.denyingAllClients
        let plan = SiteServingPlan([
            closed, try route("a", "a.org"),
            try route("a", "{name: a.org/admin, https: 8443, from: 10.0.0.1}"),
            try route("b", "{name: a.org/b, https: 8443}"), try route("c", "{name: a.org/c, from: 10.0.0.1}"),
        ])
        #expect(
            plan.routes.map(\.workload.name) == ["a", "c"] && plan.closures.map(\.site.path) == ["/admin"])
        #expect(
            CaddyConfiguration.sortedByPrecedence(plan.closures + plan.routes).map(\.0.site.path) == [
                "/admin", "/c", "",
            ])
    }

    @Test("the site suggested for a Traefik router with a login stays closed until a password is set")
    func guardedRouter() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              proxy: {image: a, labels: [traefik.http.middlewares.up.redirectscheme.scheme=https]}
              admin:
                image: a
                labels:
                  traefik.http.routers.plain.rule: Host(`a.org`)
                  traefik.http.routers.a.rule: Host(`a.org`)
                  traefik.http.routers.a.middlewares: up, auth
                  traefik.http.middlewares.auth.basicauth.users: ann:hash
              open: {image: a, labels: {traefik.http.routers.b.rule: Host(`b.org`), traefik.http.routers.b.middlewares: up@docker}}
            """)
        let line = "{name: a.org, port: 80, password: USER-AND-PASSWORD}"
        #expect(plan.offers.map(\.error.fix).map { $0.contains(line) } == [true, false])
        #expect(throws: ConfigurationFailure.self) { try compiled(line) }
        #expect(
            plan.caddyfile.contains("a.org {\n\trespond 403")
                && !plan.caddyfile.contains("\treverse_proxy admin"))
        #expect(plan.caddyfile.contains("b.org {\n\treverse_proxy open:80\n}"))
    }

    @Test("sites lead to 256 ports, and not to one more")
    func limit() throws {
        var routes = [SiteServingPlan.Route](
            repeating: try route("a", "a.org"), count: Limits.configurationListMaximum + 1)
        for index in routes.indices {
            routes[index].site.port = UInt16(index + 1)
            routes[index].site.path = "/\(index)"
        }
        #expect(
            SiteServingPlan(routes.dropLast()).conflicts.isEmpty
                && SiteServingPlan(routes).conflicts.count == 1)
    }

    @Test("a certificate's validity and names are read")
    func certificate() throws {
        let facts = try #require(X509Summary(pem: SiteMutationTests.certificate))
        #expect(
            [facts.begin, facts.end].map(WallTime.rfc3339(seconds:)) == [
                "2026-12-26T03:14:52Z", "2054-05-13T03:14:52Z",
            ])
        #expect(
            ["a.example.com", "x.example.org", "x.y.example.org"].map(facts.covers) == [true, true, false])
    }

    @Test(
        "an authority's refusal is told by its type",
        arguments: [
            ("rateLimited", "rate limit"), ("unauthorized", "points to another server"),
            ("dns", "no DNS address"),
        ])
    func refusal(_ type: String, _ words: String) throws {
        let order = try #require(
            ACMECertificateOrder("a.org", in: SiteServingPlan([try route("a", "a.org")])))
        let what = order.translateACMEError(
            "[INFO] …\n[a.org] acme: error: 429 :: urn:ietf:params:acme:error:\(type) :: the detail\n"
        ).what
        #expect(what.contains(words) && what.hasSuffix("(the detail)"))
    }

    @Test(
        "lego's version, a provider that its build lacks, and the authority's time for the next try are read")
    func lego() throws {
        let versions = ["dev", "4.35.1", "v5.3.1", "5.0.0+dev"].map { "lego version \($0) linux/amd64\n" }
        #expect(versions.map(ACMECertificateOrder.isLegoVersion5OrLater) == [false, false, true, true])
        let order = try #require(
            ACMECertificateOrder(
                "a.org", in: SiteServingPlan([try route("a", "{name: a.org, dns: cloudflare}")])))
        #expect(
            order.translateACMEError("2026/12/29 10:00:00 unrecognized DNS provider: cloudflare\n").fix
                .contains(
                    "MESH_LEGO"))
        let now = try #require(WallTime.seconds(rfc3339: "2026-12-29T10:00:00Z"))
        let said = "too many failed authorizations, retry after 2026-12-29 11:30:00 UTC: see the limits"
        #expect(ACMECertificateOrder.parseRetryAfterTime(inErrorMessage: said, now: now) == now + 5_400)
        #expect(
            ACMECertificateOrder.parseRetryAfterTime(inErrorMessage: "retry after a while", now: now) == nil)
    }

    @Test("plain names in hosts are alternatives, and all other entries hold together")
    func hosts() throws {
        func hosts(_ list: String) throws -> [String] {
            let conditions = try compiled("none\nhosts: \(list)").placement.conditions
            return ["a", "b", "c"].filter { host in conditions.allSatisfy { $0.isMet(byLabelValue: host) } }
        }
        #expect(
            try ["[a, b]", "[a, '!b', b]", "[host=a, b]", "c"].map(hosts) == [["a", "b"], ["a"], [], ["c"]])
    }
}
