import Identity
import Testing
import Workloads

@testable import Applications

@Suite("NetworkPolicies") struct NetworkPolicyTests {
    @Test("NetworkPolicies allow exactly the connections that a cluster would, in 100 generated cases")
    func truthTables() throws {
        var (open, closed) = (0, 0)
        for seed in 1...100 as ClosedRange<UInt64> {
            let made = PolicyCase(seed: seed)
            let found = try made.disagreements()
            #expect(found.wrong.isEmpty, "seed \(seed): \(found.wrong.prefix(5))\n\(made.manifest)")
            open = open + found.open
            closed = closed + found.closed
        }
        #expect(open > 5_000 && closed > 5_000, "\(open) open, \(closed) closed")
    }

    private static let pod = """
        apiVersion: v1
        kind: Pod
        metadata: {name: web, labels: {app: web}}
        spec: {containers: [{name: web, image: nginx, ports: [{containerPort: 8080}]}]}
        ---

        """

    @Test("an egress ipBlock becomes egress rules, without its except ranges")
    func blocks() throws {
        let plan = try ManifestFixture.plan(
            NetworkPolicyTests.pod + """
                apiVersion: networking.k8s.io/v1
                kind: NetworkPolicy
                metadata: {name: out}
                spec:
                  podSelector: {}
                  policyTypes: [Egress]
                  egress:
                  - to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.128.0.0/9, 10.0.0.0/10]}}]
                    ports: [{port: 443}, {port: 8000, endPort: 8100}]
                """)
        let configuration = try #require(plan.workloads.first).configuration
        #expect(configuration.egress.map(\.spelling) == ["10.64.0.0/10:443", "10.64.0.0/10:8000-8100"])
        #expect(configuration.calls.isEmpty)
        #expect(configuration.accepts.map(\.from.description) == ["*/*"])
    }

    @Test("an IPv6 egress block is reported as having no effect, and the IPv4 block beside it is kept")
    func ipv6Egress() throws {
        let plan = try ManifestFixture.plan(
            NetworkPolicyTests.pod + """
                apiVersion: networking.k8s.io/v1
                kind: NetworkPolicy
                metadata: {name: out}
                spec:
                  podSelector: {}
                  egress:
                  - to: [{ipBlock: {cidr: "2001:db8::/32"}}, {ipBlock: {cidr: 10.0.0.0/8}}]
                """)
        #expect(try #require(plan.workloads.first).configuration.egress.map(\.spelling) == ["10.0.0.0/8"])
        let texts: [String] = plan.findings.compactMap {
            if case .otherwise(let text) = $0.fate { text } else { nil }
        }
        #expect(texts.count { $0.hasPrefix("egress to 2001:db8::/32 has no effect") } == 1, "\(texts)")
    }

    @Test("a workload under a deny-all policy accepts no caller, but remains a server")
    func closed() throws {
        let plan = try ManifestFixture.plan(
            NetworkPolicyTests.pod + """
                apiVersion: networking.k8s.io/v1
                kind: NetworkPolicy
                metadata: {name: none}
                spec: {podSelector: {}}
                """)
        let configuration = try #require(plan.workloads.first).configuration
        #expect(configuration.accepts.isEmpty && configuration.isServer)
    }

    @Test(
        "ingress rules decide which outside clients may use a published port",
        arguments: [
            ("", ["80:8080"], [[]]), ("ingress: [{}]", ["80:8080"], [[]]),
            ("ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24}}]}]", ["80:8080"], [["192.0.2.0/24"]]),
            ("ingress: [{from: [{podSelector: {}}]}]", [], []), ("ingress: [{ports: [{port: 9}]}]", [], []),
        ] as [(String, [String], [[String]])])
    func publications(rules: String, ports: [String], clients: [[String]]) throws {
        let policy = """
            apiVersion: networking.k8s.io/v1
            kind: NetworkPolicy
            metadata: {name: in}
            spec:
              podSelector: {matchLabels: {app: web}}
              \(rules)
            """
        let plan = try ManifestFixture.plan(
            NetworkPolicyTests.pod + """
                apiVersion: v1
                kind: Service
                metadata: {name: web}
                spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
                ---

                """ + (rules.isEmpty ? "" : policy))
        let published = try #require(plan.workloads.first).configuration.publish
        #expect(published.map(\.spelling) == ports)
        #expect(published.map { $0.from.map(\.description) } == clients)
    }
}
