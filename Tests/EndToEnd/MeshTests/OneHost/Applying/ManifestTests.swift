// Kubernetes manifests with an image of this host's own programs.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ManifestTests {
    /// Says its version; at /all also that of whichever `reviews` answers.
    private static let server = """
        import http.server, os, urllib.request
        class Page(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                text = os.environ["VERSION"]
                if self.path == "/all":
                    text += " " + urllib.request.urlopen("http://reviews.shop:9080/", timeout=5).read().decode()
                self.send_response(200)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())
            def log_message(self, *_): pass
        http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Page).serve_forever()
        """

    private static func deployment(_ name: String, _ app: String, port: Int) -> String {
        """
        ---
        apiVersion: apps/v1
        kind: Deployment
        metadata: {name: \(name), namespace: shop}
        spec:
          selector: {matchLabels: {app: \(app), version: \(name)}}
          template:
            metadata: {labels: {app: \(app), version: \(name)}}
            spec:
              volumes: [{name: code, configMap: {name: code}}]
              containers:
              - name: server
                image: app
                command: [python3, /code/server.py]
                env: [{name: VERSION, value: \(name)}, {name: PORT, value: "\(port)"}]
                ports: [{name: http, containerPort: \(port)}]
                volumeMounts: [{name: code, mountPath: /code}]

        """
    }

    @Test("a Service leads to two versions on ports of their own, and a NetworkPolicy keeps others away")
    func services() async throws {
        try Skip.unlessInstalled("python3", "curl")
        try await Mesh.with(Setting.all[0]) { mesh in
            let maker = ImageMaker(mesh: mesh)
            let python = "cp -aL /usr/lib/python3.11 usr/lib/ 2>/dev/null; rm -rf usr/lib/python3.11/test"
            try await maker.add("app", ImageMaker.usual + ["python3", "curl"], more: python)
            let port = try FreePort.next()
            let code = ManifestTests.server.split(separator: "\n").map { "    \($0)\n" }.joined()
            let text =
                """
                apiVersion: v1
                kind: ConfigMap
                metadata: {name: code, namespace: shop}
                data:
                  server.py: |
                \(code)
                ---
                apiVersion: v1
                kind: Service
                metadata: {name: reviews, namespace: shop}
                spec: {selector: {app: reviews}, ports: [{port: 9080, targetPort: http}]}
                ---
                apiVersion: v1
                kind: Service
                metadata: {name: page, namespace: shop}
                spec: {type: NodePort, selector: {app: page}, ports: [{port: 80, targetPort: http, nodePort: \(port)}]}
                ---
                apiVersion: networking.k8s.io/v1
                kind: NetworkPolicy
                metadata: {name: reviews, namespace: shop}
                spec:
                  podSelector: {matchLabels: {app: reviews}}
                  ingress: [{from: [{podSelector: {matchLabels: {app: page}}}], ports: [{port: http}]}]

                """ + ManifestTests.deployment("v1", "reviews", port: 8001)
                + ManifestTests.deployment("v2", "reviews", port: 8002)
                + ManifestTests.deployment("front", "page", port: 8000)
                + ManifestTests.deployment("stranger", "other", port: 8000)
            let file = try mesh.write(text, to: "shop.yaml")
            let applied = try await mesh.host("mesh", "apply", file, within: .seconds(120))
            #expect(applied.isSuccess, "\(applied)")
            var seen: Set<String> = []
            try await eventually("both versions") {
                let answer = try await mesh.host("curl", "-sS", "http://127.0.0.1:\(port)/all")
                if answer.isSuccess { seen.insert(answer.output) }
                return seen == ["front v1", "front v2"]
            }
            let fetch = ["curl", "-sS", "-m", "10", "http://reviews:9080/"]
            let refused = try await mesh.start(
                ["mesh", "exec", "shop/stranger", "--"] + fetch, as: "stranger"
            ).outcome()
            #expect(refused.ending == .exited(7), "\(refused)")
            let allowed = try await mesh.start(["mesh", "exec", "shop/front", "--"] + fetch, as: "front")
                .outcome()
            #expect(["v1", "v2"].contains(allowed.output), "\(allowed)")
            #expect(try await mesh.host("mesh", "rm", "shop/v1", "shop/v2", "front", "stranger").isSuccess)
        }
    }
}
