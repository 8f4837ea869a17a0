import Testing
import Workloads

@testable import Applications

@Suite struct IngressTests {
    private func plan(annotations: String, path: String = "/") throws -> ManifestPlan {
        let backend = "backend: {service: {name: page, port: {name: http}}}"
        return try ManifestFixture.plan(
            """
            {apiVersion: v1, kind: Service, metadata: {name: page}, spec: {selector: {app: page}, ports: [{name: http, port: 80, targetPort: 8080}]}}
            ---
            {apiVersion: v1, kind: Pod, metadata: {name: page, labels: {app: page}}, spec: {containers: [{name: web, image: page}]}}
            ---
            {apiVersion: v1, kind: Secret, metadata: {name: own}, stringData: {tls.crt: C, tls.key: K}}
            ---
            apiVersion: networking.k8s.io/v1
            kind: Ingress
            metadata: {name: page, annotations: {\(annotations)}}
            spec:
              tls: [{hosts: [a.org], secretName: own}, {hosts: [b.org], secretName: missing}]
              rules:
              - {host: a.org, http: {paths: [{path: "\(path)", pathType: Prefix, \(backend)}]}}
              - {host: b.org, http: {paths: [{path: /api, pathType: Exact, \(backend)}]}}
              - {http: {paths: [{path: /, pathType: Prefix, \(backend)}]}}
            """)
    }

    @Test("rules become sites, with the Secret's certificate, one from an authority, or none")
    func sites() throws {
        let plan = try plan(
            annotations: "nginx.ingress.kubernetes.io/whitelist-source-range: '10.0.0.0/8, 10.79.0.0/16'")
        let sites = try #require(plan.workloads.first).configuration.placement.sites
        #expect(sites.map { $0.names[0] + $0.path } == ["a.org", "b.org/api", "*"])
        #expect(
            sites.map { $0.tlsCertificateSource(forHostName: $0.names[0]) } == [
                .files, .acme(WebsiteConfiguration.letsEncrypt), .none,
            ])
        #expect(
            sites.allSatisfy { $0.port == 8_080 && $0.from.count == 2 }
                && sites.map(\.isExact) == [false, true, false])
        #expect(sites.first?.contents == ["certificate": "C", "key": "K"])
    }

    @Test("an Ingress that another controller would guard opens nothing, and its workloads run")
    func guarded() throws {
        let plan = try plan(annotations: "nginx.ingress.kubernetes.io/auth-type: basic")
        let sites = plan.workloads.flatMap(\.configuration.placement.sites)
        #expect(sites.map { $0.names[0] + $0.path } == ["a.org", "b.org/api", "*"])
        #expect(sites.allSatisfy { $0.deniesAllClients } && plan.caddyfile.contains("respond 403"))
        #expect(!plan.caddyfile.contains("\treverse_proxy"))
        #expect(plan.findings.contains { "\($0.fate)".contains("auth-type may restrict access") })
    }

    @Test(
        "a guarded rule that can't be followed closes all that it may match",
        arguments: [
            ("mesh/site-pasword: 'a:b'", "/admin", "/admin"),
            ("mesh/from: 10.0.0.1", "/admin", "/admin"),
            ("haproxy.org/allow-list: 10.0.0.1", "/admin", "/admin"),
            ("mesh/site-password: 'a:b'", "/admin(/|$)(.*)", "/admin"),
            ("konghq.com/plugins: key", "/a/v[12]/b", "/a"),
            ("a.io/whitelist-source-range: nonsense", "/adm.*", ""),
        ])
    func closed(_ annotation: String, _ path: String, _ stem: String) throws {
        let site = try plan(annotations: annotation, path: path).workloads.first?.configuration.placement
            .sites
            .first
        #expect(site?.deniesAllClients == true && site?.path == stem && site?.isExact == false)
    }
}
