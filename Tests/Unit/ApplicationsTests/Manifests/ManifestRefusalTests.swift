import SeededInput
import Testing
import Workloads

@testable import Applications

@Suite("A manifest that can't be run as it is") struct ManifestRefusalTests {
    private static func pod(_ container: String, _ spec: String = "") -> String {
        """
        apiVersion: v1
        kind: Pod
        metadata: {name: web}
        spec:
          \(spec.isEmpty ? "restartPolicy: Always" : spec)
          containers:
          - name: web
            image: nginx
            \(container)
        """
    }

    @Test(
        "an unusable manifest is refused with its line, the reason and a fix",
        arguments: [
            (pod("comand: [a]"), 9, "unknown field comand", "did you mean command?"),
            (
                "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a}\nspec:\n  containers: [{image: a}]\n  template: {spec: {containers: [{name: a, image: a}]}}",
                5, "unknown field containers", "it belongs in spec.template.spec"
            ),
            (
                pod("envFrom: [{configMapRef: {name: settings}}]"), 9,
                "ConfigMap/settings isn't defined in these files", "apply its file too"
            ),
            (
                pod("volumeMounts: [{name: data, mountPath: /data}]"), 9, "the Pod has no volume data",
                "add it to volumes:"
            ),
            (pod("ports: [{containerPort: http}]"), 9, "http", ""),
            (
                pod("livenessProbe: {tcpSocket: {port: web}}"), 9, "the container has no port web",
                "{name: web, containerPort: …}"
            ),
            (
                pod("securityContext: {privileged: true}"), 9, "privileged mode isn't supported",
                "capabilities"
            ),
            (pod("resources: {limits: {nvidia.com/gpu: 1}}"), 9, "nvidia.com/gpu", "devices:"),
            (pod("resources: {requests: {memory: 1 GB}}"), 9, "\"1 GB\" is not a valid quantity", "512Mi"),
            (
                pod("args: []", "hostNetwork: true"), 5, "can't share the host's network or processes",
                "hostPort"
            ),
            (
                pod("args: []", "volumes: [{name: d, nfs: {server: a, path: /}}]"), 5,
                "only the host can attach this type of volume", "hostPath"
            ),
            (
                pod("args: []", "volumes: [{name: d, hostPath: {path: /var/run/docker.sock}}]"), 5,
                "there is no container engine", "mesh ps"
            ),
            (
                "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: a}\nspec:\n  selector: {matchLabels: {app: a}}\n  template: {metadata: {labels: {app: b}}, spec: {containers: [{name: a, image: a}]}}",
                5, "don't match the selector: app=a", "template.metadata.labels"
            ),
            (pod("imagePullPolicy: \"{{ .Values.policy }}\""), 9, "this is a template", "helm template"),
            (
                "apiVersion: v1\nkind: Deployment\nmetadata: {name: a}", 2, "Deployment has no version v1",
                "write apiVersion: apps/v1"
            ),
            (
                "apiVersion: apps/v1\nkind: Deploymnt\nmetadata: {name: a}", 2, "unknown kind Deploymnt",
                "did you mean Deployment?"
            ),
            (
                "apiVersion: cert-manager.io/v1\nkind: Certificate\nmetadata: {name: a}", 2,
                "a custom resource of cert-manager.io", "the objects that its operator would create"
            ),
            (
                "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: a}\nspec:\n  schedule: \"0 24 * * *\"",
                5, "\"24\" is not a valid hour", "0 to 23"
            ),
            (
                "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: a}\nspec: {jobTemplate: {}}", 2,
                "has no schedule", "schedule:"
            ),
            ("apiVersion: v1\nkind: Pod\nspec: {}", 1, "the object has no name", "add metadata: {name: …}"),
            ("services: {}", 1, "the document has no kind", "add its kind"),
            (
                pod("") + "\n---\n" + pod(""), 12, "Pod/web is also in /srv/app.yaml, line 2",
                "remove or rename one of them"
            ),
            (
                "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\ndata: {key: \"not base64!\"}", 4,
                "key isn't Base64", "stringData"
            ),
            (
                "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: a}\nspec: {ingress: [{from: [{}]}]}",
                4, "a peer is empty", "podSelector"
            ),
        ] as [(String, Int, String, String)])
    func refused(text: String, line: Int, what: String, fix: String) throws {
        let plan = try ManifestFixture.plan(text)
        let refusals = plan.findings.filter(\.isRefusal)
        let found = refusals.contains { finding in
            guard case .refused(let why, let instead) = finding.fate else { return false }
            return finding.line == line && why.contains(what) && instead.contains(fix)
        }
        #expect(found, "\(refusals)")
    }

    @Test("a Service that finds nothing says so, and stops nobody")
    func lost() throws {
        let plan = try ManifestFixture.plan(
            ManifestRefusalTests.pod("") + """

                ---
                apiVersion: v1
                kind: Service
                metadata: {name: web}
                spec:
                  selector: {app: web}
                  ports: [{port: 80}]
                """)
        let found = try #require(
            plan.findings.first { $0.key == "Service/web.selector" && $0.fate != .asWritten })
        #expect(found.line == 15 && plan.workloads.count == 1)
        guard case .otherwise(let how) = found.fate else { return #expect(Bool(false), "\(found)") }
        #expect(how.contains("no workload in these files has app=web"))
    }

    @Test("helm's templates are known before YAML is, and those of other tools are left alone")
    func templates() {
        #expect(
            ManifestStringParsing.firstHelmTemplateLine(in: "a: 1\n# {{ .Values.a }}\nb: {{ .Values.b }}\n")
                == 3)
        #expect(
            ManifestStringParsing.firstHelmTemplateLine(
                in: "data: {page: \"{{ .Title }} {{ range .Items }}\"}") == nil)
    }

    @Test("quantities are read as Kubernetes writes them")
    func quantities() {
        let wanted: [(String, Double?)] = [
            ("500m", 0.5), ("1", 1), ("0.5", 0.5), ("1Gi", 0x1p30), ("64M", 64e6), ("129e6", 129e6),
            ("1E", 1e18), ("", nil),
            ("1 Gi", nil), ("1gb", nil), ("-1", nil), ("1e99", nil), (".", nil),
        ]
        for (text, number) in wanted {
            #expect(ManifestStringParsing.parseQuantity(text) == number, "\(text)")
        }
    }

    @Test("no damage to a manifest ends the process")
    func mutations() throws {
        let seeds = [ManifestPlanTests.shop, PolicyCase(seed: 3).manifest].map { Array($0.utf8) }
        let property: Mutations.Property = (
            "manifests",
            { bytes in
                let text = String(decoding: bytes, as: UTF8.self)
                guard let plan = try? ManifestFixture.plan(text) else { return }
                precondition(plan.findings.allSatisfy { $0.line > 0 })
                precondition(plan.workloads.allSatisfy { $0.configuration.contradictions().isEmpty })
            }
        )
        try Mutations.check("manifests", of: [property], from: seeds, rounds: 3_000)
    }
}
