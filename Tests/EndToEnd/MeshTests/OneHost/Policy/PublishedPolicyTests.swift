// A policy that shuts published ports, whoever opens them.

import Foundation
import Testing

@testable import Harness

@Suite("Published ports under a policy", .scheduled)
struct PublishedPolicyTests {
    /// The records of every namespace.
    private func records(of mesh: Mesh) -> [JSON] {
        let directory = mesh.state + "/records"
        let files = FileManager.default.enumerator(atPath: directory)?.compactMap { $0 as? String } ?? []
        return files.filter { $0.hasSuffix(".jsonl") }.flatMap { file in
            ((try? String(contentsOfFile: directory + "/" + file, encoding: .utf8)) ?? "")
                .split(separator: "\n").compactMap { try? JSON(parsing: String($0)) }
        }
    }

    @Test(
        "a policy that denies outside clients blocks a published port, with one instance or several",
        arguments: [1, 2])
    func shut(instances: Int) async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            let port = try FreePort.next()
            try mesh.write("the page\n", to: "www/index.html")
            let file = try mesh.write(
                """
                mesh: 1
                workload: vault
                namespace: shop
                datapath: \(mesh.datapath.rawValue)
                command: [python3, -m, http.server, "8080", -d, \(mesh.work)/www]
                instances: \(instances)
                publish: ["127.0.0.1:\(port):8080"]

                """, to: "vault.yaml")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess, "\(applied)")
            func page() async throws -> Outcome {
                try await mesh.host("curl", "-sS", "-m", "5", "http://127.0.0.1:\(port)/")
            }
            try await eventually("the page") { try await page().line == "the page" }
            try await mesh.makePolicyKey()
            try await mesh.apply(
                "unmatched: configs\nrules: [{name: shut, deny: {from: outside/*, to: \"*/vault\"}}]\n")
            let refused = try await page()
            #expect(!refused.isSuccess, "\(refused)")
            try await eventually("a record that names the callee") {
                records(of: mesh).contains {
                    $0["event"].text == "denied" && $0["port"].number == 8080
                        && $0["dst"]["identity"].text?.hasSuffix("/ns/shop/w/vault") == true
                        && $0["rule"].text?.contains("\"shut\"") == true
                }
            }
            let why = try await mesh.host("mesh", "explain", "outside/clients", "shop/vault:8080")
            #expect(why.ending == .exited(3) && why.output.contains("\"shut\""), "\(why)")
            let open = try mesh.write(
                "mesh-policy: 1\nunmatched: deny\nrules: [{allow: {from: outside/*, to: shop/vault}}]\n",
                to: "open.yaml")
            let test = try await mesh.host("mesh", "policy", "test", open)
            #expect(test.output.contains("allows outside/clients -> shop/vault:8080/tcp"), "\(test)")
            try await mesh.apply("unmatched: deny\nrules: [{allow: {from: outside/*, to: shop/vault}}]\n")
            try await eventually("the page again") { try await page().line == "the page" }
            #expect(try await mesh.host("mesh", "rm", "shop/vault").isSuccess)
        }
    }
}
