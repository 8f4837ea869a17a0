import Applications
import Identity
import Primitives
import Testing
import Workloads

@testable import HostSupport

@Suite("Builds, shared networks and names of instances")
struct ComposeSharingTests {
    @Test("a build's paths are whole ones, and its context has a default")
    func buildPaths() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              a: {build: {target: dev, cache_from: [type=gha]}}
              b: {build: {context: web, dockerfile: ../D, additional_contexts: {s: ./shared, a: "service:a"}}}
            """)
        #expect(plan.refusals == [])
        let a = try #require(plan.workloads[0].build)
        let b = try #require(plan.workloads[1].build)
        #expect(a.context == "/srv/shop" && a.target == "dev" && a.options == [])
        #expect(b.dockerfile == "/srv/shop/D" && b.directories == ["s": "/srv/shop/shared"])
        #expect(b.images == ["a": "shop-a:latest"])
    }

    @Test("a Dockerfile's base images are found behind variables, stages and Windows line ends")
    func dockerfile() {
        let lines = [
            "\u{FEFF}ARG V=1", "ARG W", "from --platform=x go:${V}-${W:-slim} AS Build", "# FROM not",
            "FROM build AS last",
            "COPY --link \\", "  --from=tool /a /b", "COPY --from=build /a /b", "FROM scratch",
            "HEALTHCHECK NONE", "RUN <<E",
        ]
        let file = Dockerfile(Array(lines.joined(separator: "\r\n").utf8), arguments: ["V": "2"])
        #expect(file.images.map(\.name) == ["go:2-slim", "tool"])
        #expect(
            file.imageProvidingHealthCheck(forStage: "last") == "go:2-slim"
                && file.imageProvidingHealthCheck(forStage: "") == nil)
        #expect(file.hereDocumentLine == 11 && !file.text.contains("--link"))
    }

    @Test("services in one network are one workload, which others wait for")
    func members() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              late: {image: l, network_mode: "service:side", depends_on: [side, db]}
              web: {image: w, ports: ["80:80"], restart: always, environment: [A=1]}
              side: {image: s, network_mode: "service:web", user: "33"}
              db: {image: d}
              front: {image: f, depends_on: [side, web]}
            """)
        #expect(plan.refusals == [] && plan.workloads.map(\.service) == ["web", "db", "front"])
        let web = try #require(plan.configuration("web"))
        #expect(
            web.programs.map(\.image.name) == ["w:latest", "l:latest", "s:latest"] && web.publish.count == 1)
        #expect(
            web.programs.map(\.environment) == [["A=1"], [], []]
                && web.programs.map(\.restart) == [.always, .never, .never])
        #expect(web.programs[1].needs.map(\.name).last == "side" && web.needs.map(\.workload.name) == ["db"])
        #expect(plan.configuration("front")?.needs.map(\.workload.name) == ["web"])
    }

    @Test(
        "a shared network that can't be had is refused with its reason",
        arguments: [
            ("", ", ports: [80]", "move it to a"), ("", ", scale: 2", "once in each"),
            (", cap_add: [NET_ADMIN]", "", "tunnel"), (", network_mode: 'service:b'", "", "forms a cycle"),
        ])
    func refusals(_ owner: String, _ guest: String, _ words: String) throws {
        let plan = try ComposeFiles.plan(
            "services: {a: {image: a\(owner)}, b: {image: b, network_mode: 'service:a'\(guest)}}")
        #expect(plan.refusals.contains { $0.contains(words) }, "\(plan.refusals)")
    }

    @Test("networks have docker's names, and are no part of a spec's version")
    func memberships() throws {
        let plan = try ComposeFiles.plan(
            """
            services: {a: {image: a, container_name: c, networks: {default: , p: {aliases: [x]}, q: }}}
            networks: {p: {external: true}, q: {name: other}}
            """)
        let workload = try #require(plan.workloads.first)
        #expect(workload.networks.map(\.network) == ["shop_default", "p", "other"])
        #expect(
            workload.networks.map(\.isNamed) == [false, true, true]
                && workload.networks[1].aliases == ["a", "c", "x"])
        let plain = WorkloadSpec(
            workload: workload.configuration.workload, configuration: [], source: "", directory: "/")
        var spec = plain
        spec.networks = workload.networks
        #expect(
            try WorkloadSpec(canonical: spec.encoded()) == spec
                && spec.versionHash(restartCount: 0) == plain.versionHash(restartCount: 0))
    }

    @Test("only a number from 1 on behind a dot names an instance")
    func instanceNames() {
        #expect(InstanceName("s/w.2").workload == "s/w" && InstanceName("s/w.2").number == 1)
        for text in ["w", "w.0", "w.02", "w.+2", ".2", "w.", "a.yaml", "w.99999999999"] {
            #expect(InstanceName(text).workload == text && InstanceName(text).number == nil)
        }
    }
}
