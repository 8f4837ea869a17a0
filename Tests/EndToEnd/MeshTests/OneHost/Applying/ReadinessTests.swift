// `ready:`: callers find a program once it is ready, and for as long.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct ReadinessTests {
    @Test("an unready program isn't found, and its other instance takes the flows", arguments: Setting.one)
    func finds(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // Each instance says its number, and is ready while its file is there.
            let server = """
                import http.server, os
                class Page(http.server.BaseHTTPRequestHandler):
                    def do_GET(self):
                        self.send_response(200); self.end_headers()
                        self.wfile.write(os.environ["MESH_TEST_NUMBER"].encode())
                    def log_message(self, *_): pass
                http.server.ThreadingHTTPServer(("", 8080), Page).serve_forever()
                """
            try mesh.write(server, to: "server.py")
            func apply(_ name: String) async throws {
                let file = try mesh.write(
                    """
                    mesh: 1
                    workload: \(name)
                    datapath: \(mesh.datapath.rawValue)
                    command: [python3, server.py]
                    environment: {MESH_TEST_NUMBER: \(name)}
                    accepts: [client]
                    ready: {test: [test, -e, ok-\(name)], interval: 100ms, retries: 1}

                    """, to: "\(name).yaml")
                let applied = try await mesh.host("mesh", "apply", file)
                #expect(applied.isSuccess, "\(applied)")
            }
            func ask() async throws -> String {
                let command = ["curl", "-sS", "-m", "5", "http://page:8080/"]
                return try await mesh.start(["mesh", "exec", "client", "--"] + command, as: "ask").outcome()
                    .output
            }
            try await apply("a")
            try await apply("b")
            let client = try mesh.write(
                """
                mesh: 1
                workload: client
                datapath: \(mesh.datapath.rawValue)
                command: [sleep, "1000"]
                calls: [a, b]
                names: [page=a, page=b]

                """, to: "client.yaml")
            #expect(try await mesh.host("mesh", "apply", client).isSuccess)
            #expect(try await mesh.host("mesh", "ps").output.contains("(not ready)"))
            #expect(try await ask() == "")
            try mesh.write("", to: "ok-b")
            for _ in 0..<3 { try await eventually("b alone") { try await ask() == "b" } }
            try mesh.write("", to: "ok-a")
            try await eventually("a, too") { try await ask() == "a" }
            unlink(mesh.work + "/ok-b")
            unlink(mesh.work + "/ok-a")
            try await eventually("nobody") { try await ask() == "" }
            #expect(try await mesh.host("mesh", "rm", "a", "b", "client").isSuccess)
        }
    }
}
