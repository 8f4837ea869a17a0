// Every refusal leaves a trace, with the line that would allow it.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct RefusalTests {
    private func refusals(_ mesh: Mesh, of name: String) -> [JSON] {
        mesh.records(of: name).filter { $0["event"].text == "denied" && $0["tried"].text != nil }
    }

    @Test(
        "names, ports and callees that a program may not have are on record, once each",
        arguments: Effort.first(2, of: Setting.pairs + Setting.otherPairs))
    func recorded(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            _ = try await mesh.nginx("web", port: 8080, accepts: ["client"])
            let script = """
                for try in 1 2 3; do curl -sS http://collector.example.com/ http://other.mesh:80/; done
                curl -sS http://web.mesh:81/; curl -sS http://web.mesh:8080/
                """
            let client = try await mesh.run("client", calls: ["web"], command: ["sh", "-c", script])
            #expect(client.line.hasPrefix("the page of web"), "\(client)")
            let outsider = try await mesh.run(
                "stranger", calls: ["web", "absent"],
                command: ["sh", "-c", "curl -sS http://web.mesh:22/; curl -sS http://absent.mesh:5432/"])
            #expect(!outsider.isSuccess, "\(outsider)")

            let told = refusals(mesh, of: "client").map {
                "\($0["tried"].text ?? ""): \($0["rule"].text ?? "")"
            }
            #expect(
                Set(told) == [
                    "collector.example.com: no rule in egress", "other.mesh: no rule in calls",
                    "web.mesh:81: callee doesn't serve this port",
                ])
            #expect(told.count == 3, "\(told)")
            let others = refusals(mesh, of: "stranger").map {
                "\($0["tried"].text ?? ""): \($0["rule"].text ?? "")"
            }
            #expect(
                Set(others) == [
                    "web.mesh:22: callee doesn't serve this port", "absent.mesh:5432: callee isn't running",
                ], "\(others)")

            let why = try await mesh.host("mesh", "why", "client")
            for part in ["collector.example.com (", "--egress collector.example.com:443", "--call other"] {
                #expect(why.output.contains(part), "\(part) isn't in \(why)")
            }
            let verify = try await mesh.host("mesh", "records", "verify")
            #expect(verify.isSuccess, "\(verify)")
        }
    }

    @Test(
        "who forgot --call reads it at the terminal, once; without a terminal nothing is added",
        arguments: Setting.pairs)
    func told(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let command = ["sh", "-c", "getent hosts web.mesh; getent hosts web.mesh; echo done"]
            let quiet = try await mesh.run("quiet", command: command)
            #expect(quiet.error.isEmpty && quiet.output == "done\n", "\(quiet)")
            let terminal = try Terminal()
            terminal.give(to: mesh.person)
            let client = try mesh.launch("client", terminal: terminal.path, command: command)
            try await terminal.expect("refused web.mesh: no rule in calls; add --call web")
            _ = try await client.outcome()
        }
    }
}
