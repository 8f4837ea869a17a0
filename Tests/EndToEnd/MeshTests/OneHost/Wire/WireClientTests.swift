// A client that was written from docs/internals/wire.md, and shares no code with the mesh, against a real sidecar.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct WireClientTests {
    private static let client = URL(filePath: #filePath).deletingLastPathComponent()
        .appending(path: "../../../../Conformance/WireClient/client.py").standardized.path(
            percentEncoded: false)

    @Test(
        "a client written from the wire protocol docs fetches a page, and is refused under an unaccepted name"
    )
    func fetches() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            try Skip.unlessPython("cryptography")
            _ = try await mesh.nginx("web", port: 8080, accepts: ["client"])
            // The client's user may not be able to read the checkout.
            let client = try mesh.write(String(contentsOfFile: Self.client, encoding: .utf8), to: "client.py")
            func fetch(as name: String, ciphers: String = "1") async throws -> Outcome {
                try await mesh.host(
                    "/usr/bin/python3", client, mesh.runtime, "default/web", "8080", "/", "--as", name,
                    "--ciphers", ciphers)
            }
            // Records by AES-256-GCM, where this processor has it, and by ChaCha20-Poly1305.
            for ciphers in ["1", "0"] {
                let page = try await fetch(as: "client", ciphers: ciphers)
                #expect(page.line == "the page of web", "\(page)")
            }
            let refused = try await fetch(as: "stranger")
            #expect(refused.error.contains("ConnectionResetError: reason 1"), "\(refused)")
            // The callee knows the client by its certificate, as it does any sidecar.
            try await eventually("the flow's record") {
                mesh.records(of: "web").contains {
                    $0["event"].text == "close"
                        && $0["src"]["identity"].text?.hasSuffix("/ns/default/w/client") == true
                }
            }
        }
    }

    @Test(
        "sidecars with OpenSSL 3.5 agree on ML-KEM with each other and with that client, and serve others as before"
    )
    func hybrid() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            let library = try mesh.copyTool("conda/lib/libcrypto.so.3", into: mesh.work)
            let python = try mesh.copyTool("python", into: mesh.work)
            let newer = ["LD_PRELOAD": library, "MESH_ENVIRONMENT": "LD_PRELOAD"]
            try mesh.write("the page\n", to: "index.html")
            _ = try mesh.launch(
                "web", serves: ["8080"], accepts: ["client", "new"], environment: newer,
                command: ["/usr/bin/python3", "-m", "http.server", "8080"])
            _ = try mesh.launch("new", calls: ["web"], environment: newer, command: ["sleep", "600"])
            try await eventually("a session with ML-KEM") {
                try await mesh.host("mesh", "ping", "web", "--from", "new").output.contains(
                    "X25519+ML-KEM-768")
            }
            let client = try mesh.write(String(contentsOfFile: Self.client, encoding: .utf8), to: "client.py")
            let words = ["/usr/bin/python3", client, mesh.runtime, "default/web", "8080", "/"]
            for option in [["--mlkem"], []] {
                try await eventually("the page, with \(option)") {
                    try await mesh.start(words + option, as: "client", environment: ["PYTHONPATH": python])
                        .outcome().line == "the page"
                }
            }
        }
    }
}
