import Identity
import Primitives
import Testing
import Workloads

@Suite struct GatewayPlanTests {
    private func makeSpec(_ name: String, _ lines: String...) throws -> WorkloadSpec {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: name), configuration: [], source: "",
            directory: "/")
        spec.published = try lines.map { try PortPublication(parsing: $0) }
        return spec
    }

    private func lines(_ specs: [WorkloadSpec], after current: WorkloadConfiguration? = nil) -> [String] {
        GatewayConfigBuilder.gatewayConfiguration(for: specs, current: current)?.publish.map(\.spelling) ?? []
    }

    @Test("one config has the ports of all specs, whatever their order, and there is none without ports")
    func all() throws {
        let web = try makeSpec("web", "443:8443,proxy=v2", "80:8443")
        let dns = try makeSpec("dns", "53/udp")
        let gateway = try #require(GatewayConfigBuilder.gatewayConfiguration(for: [web, dns], current: nil))
        #expect(lines([web, dns]) == ["53:shop/dns:53/udp", "80:shop/web:8443", "443:shop/web:8443"])
        #expect(gateway.isGateway && gateway.contradictions().isEmpty && gateway.publish[2].header == .v2)
        #expect(GatewayConfigBuilder.gatewayConfiguration(for: [dns, web], current: gateway) == gateway)
        #expect(
            GatewayConfigBuilder.gatewayConfiguration(for: [try makeSpec("quiet")], current: gateway) == nil)
    }

    @Test("a port stays with the workload that has it, and passes on when that gives it up")
    func collision() throws {
        let old = try makeSpec("old", "80")
        let new = try makeSpec("new", "127.0.0.1:80:80", "81")
        let current = GatewayConfigBuilder.gatewayConfiguration(for: [old], current: nil)
        #expect(lines([new, old], after: current) == ["80:shop/old:80", "81:shop/new:81"])
        #expect(lines([new], after: current) == ["127.0.0.1:80:shop/new:80", "81:shop/new:81"])
    }

    @Test("a gateway has as many ports as a list may have", arguments: [0, 1])
    func limit(more: Int) throws {
        let specs = try (1...Limits.configurationListMaximum + more).map { try makeSpec("w\($0)", "\($0)") }
        let gateway = try #require(GatewayConfigBuilder.gatewayConfiguration(for: specs, current: nil))
        #expect(gateway.publish.count == Limits.configurationListMaximum && gateway.contradictions().isEmpty)
    }

    @Test("the ports travel with a spec, and are no part of its version")
    func version() throws {
        let spec = try makeSpec("web", "443:8443,from=192.0.2.0/24")
        #expect(try WorkloadSpec(canonical: spec.encoded()) == spec)
        #expect(try spec.versionHash(restartCount: 0) == makeSpec("web").versionHash(restartCount: 0))
    }

    @Test("a published port opens nothing to the workload's other callers")
    func accepts() throws {
        var web = WorkloadConfiguration(workload: try WorkloadName(namespace: "shop", name: "web"))
        web.serves = [ServicePort(8080, .tcp)]
        web.accepts = [.init(from: try WorkloadName(namespace: "shop", name: "client").pattern, ports: [])]
        let published = [try PortPublication(parsing: "127.0.0.1:9000:9000")]
        web.allowCallsToPublishedPorts(from: .gateway, publications: published)
        #expect(web.accepts.map(\.ports) == [[8080], [9000]] && web.contradictions().isEmpty)
        let once = web
        web.allowCallsToPublishedPorts(from: .gateway, publications: published)
        #expect(web == once)
    }
}
