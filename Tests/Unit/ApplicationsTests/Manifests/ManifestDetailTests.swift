import Identity
import Primitives
import Testing
import Workloads

@testable import Applications

@Suite("Defaults and habits of a cluster") struct ManifestDetailTests {
    private func pod(_ container: String, _ more: String = "") throws -> ManifestPlan {
        try ManifestFixture.plan(
            """
            apiVersion: v1
            kind: Pod
            metadata: {name: web, labels: {app: web}}
            spec: {containers: [\(container)]}
            \(more)
            """)
    }

    private func service(_ name: String, _ spec: String) -> String {
        "---\n{apiVersion: v1, kind: Service, metadata: {name: \(name)}, spec: {selector: {app: web}, \(spec)}}\n"
    }

    @Test("variables are replaced in probes, of one container and of several")
    func probes() throws {
        let container =
            #"{name: a, image: a, env: [{name: P, value: "7"}], livenessProbe: {exec: {command: [x, $(P), $(NO)]}}}"#
        let test = HealthCheck.CheckMethod.command(["x", "7", "$(NO)"])
        #expect(try pod(container).workloads.first?.configuration.health?.test == test)
        let several = try pod(container + ", {name: b, image: b}").workloads.first?.configuration
        #expect(several?.programs.first?.health?.test == test)
    }

    @Test("images are followed by their tag, unless a policy is written")
    func pulling() throws {
        let containers = [
            "image: a", "image: 'b:latest'", "image: 'host:5000/c'", "image: 'd:1'",
            "image: e, imagePullPolicy: Never",
            "image: 'f:1', imagePullPolicy: Always",
        ]
        let plan = try pod(containers.map { "{\($0)}" }.joined(separator: ", "))
        #expect(plan.workloads.first?.followedImages == ["a", "b:latest", "host:5000/c", "f:1"])
    }

    @Test(
        "resources that don't count are named",
        arguments: [
            ("limits: {ephemeral-storage: 1Gi}", "has no effect"),
            ("limits: {disk: 1Gi}", "write memory or cpu"),
            ("requests: {memmory: 1Gi}", "did you mean memory?"),
            ("requests: {memory: 1500m}", "write 1500Mi"),
        ])
    func resources(text: String, words: String) throws {
        let findings = try pod("{image: a, resources: {\(text)}}").findings
        #expect(findings.contains { "\($0.fate)".contains(words) }, "\(findings.map(\.fate))")
    }

    @Test("a second Service of the same port gets a relay, to which policies apply", arguments: [80, 8080])
    func relay(first: Int) throws {
        let policy = """
            ---
            apiVersion: networking.k8s.io/v1
            kind: NetworkPolicy
            metadata: {name: web}
            spec:
              podSelector: {matchLabels: {app: web}}
              ingress: [{from: [{podSelector: {matchLabels: {app: boss}}}], ports: [{port: 9090}]}]
              egress: []
            ---
            {apiVersion: v1, kind: Pod, metadata: {name: boss, labels: {app: boss}}, spec: {containers: [{image: a}]}}
            """
        let plan = try pod(
            "{image: a}",
            service("web", "ports: [{port: 80, targetPort: \(first)}]")
                + service("admin", "ports: [{port: 80, targetPort: 9090}]") + policy)
        let configurations = plan.workloads.map(\.configuration)
        try #require(configurations.map(\.workload.name) == ["web", "boss", "admin"], "\(plan.findings)")
        let web = configurations[0]
        let admin = configurations[2]
        #expect(
            admin.command.last == "web.default.mesh:9090" && admin.targets == [ServicePort(80, .tcp): 9090])
        #expect(
            admin.accepts.map(\.from.description) == ["default/boss"] && admin.calls.map(\.port) == [9090])
        #expect(
            web.accepts.map { "\($0.from) \($0.ports)" } == ["default/boss [9090]", "default/admin [9090]"])
        // An empty `egress` without `policyTypes` closes nothing.
        #expect(!web.egress.isEmpty)
    }

    @Test("a free nodePort is none that another Service names")
    func nodePorts() throws {
        let plan = try pod(
            "{image: a}",
            service("a", "type: NodePort, ports: [{port: 80}]")
                + service("b", "type: NodePort, ports: [{port: 81, nodePort: 30000}]"))
        #expect(plan.workloads.first?.configuration.publish.map(\.spelling) == ["30001:80", "30000:81"])
    }
}
