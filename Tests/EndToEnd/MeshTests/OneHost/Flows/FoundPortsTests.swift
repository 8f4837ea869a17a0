// A config without `serves`: the program's own sockets say which ports it has.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct FoundPortsTests {
    @Test(
        "with only accepts set, listening ports are detected as they open, except on loopback",
        arguments: Setting.all)
    func found(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // The program opens one port at once, one after a second, and one for itself only.
            let script = """
                import http.server, threading, time
                def serve(address, port):
                    http.server.HTTPServer((address, port), http.server.SimpleHTTPRequestHandler).serve_forever()
                threading.Thread(target=serve, args=("0.0.0.0", 8080)).start()
                threading.Thread(target=serve, args=("127.0.0.1", 8082)).start()
                time.sleep(1)
                serve("0.0.0.0", 8081)
                """
            let web = try mesh.launch("web", accepts: ["client"], command: try mesh.python("web", script))
            func get(_ port: Int, _ name: String = "client") async throws -> Outcome {
                try await mesh.run(
                    name, calls: ["web"],
                    command: ["curl", "-sS", "-m", "10", "-o", "/dev/null", "http://web.mesh:\(port)/"])
            }
            try await web.isReady()
            let first = try await get(8080)
            #expect(first.isSuccess, "\(first)")
            try await eventually("the port that opens late") { try await get(8081).isSuccess }
            #expect(try await web.status()["serves"].list.compactMap(\.text) == ["8080/tcp", "8081/tcp"])
            let loopback = try await get(8082)
            #expect(loopback.ending == .exited(7), "\(loopback)")
            let outsider = try await get(8080, "stranger")
            #expect(outsider.ending == .exited(7), "\(outsider)")
        }
    }

    @Test(
        "callers dial a port of serves where the program listens on another one",
        arguments: Effort.first(2, of: Setting.pairs + Setting.otherPairs))
    func led(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // The program begins a second late, so that its port is asked about, too.
            let script = """
                import http.server, time
                time.sleep(1)
                http.server.HTTPServer(("0.0.0.0", 8080), http.server.SimpleHTTPRequestHandler).serve_forever()
                """
            _ = try mesh.launch(
                "web", serves: ["80:8080"], accepts: ["client"], command: try mesh.python("web", script))
            func get(_ port: Int, retries: Int) async throws -> Outcome {
                try await mesh.run(
                    "client", calls: ["web"],
                    command: [
                        "curl", "-sS", "-m", "10", "--retry", "\(retries)", "--retry-connrefused", "-o",
                        "/dev/null", "http://web.mesh:\(port)/",
                    ])
            }
            let dialled = try await get(80, retries: 5)
            #expect(dialled.isSuccess, "\(dialled)")
            let own = try await get(8080, retries: 0)
            #expect(own.ending == .exited(7), "\(own)")
        }
    }

    /// A library for a launcher, which then makes no network until the file `go` is there.
    private static let slowNetwork = """
        #define _GNU_SOURCE
        #include <sched.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        int unshare(int kinds) {
            while ((kinds & CLONE_NEWNET) && access("go", F_OK) != 0) usleep(10000);
            return syscall(SYS_unshare, kinds);
        }
        """

    @Test(
        "callers are refused or wait, and aren't reset, while their callee's network is being made",
        arguments: Setting.pairs)
    func beforeNetwork(_ setting: Setting) async throws {
        try Skip.unlessInstalled("gcc")
        try await Mesh.with(setting) { mesh in
            let source = try mesh.write(FoundPortsTests.slowNetwork, to: "slow.c")
            let built = try await mesh.host("gcc", "-shared", "-fPIC", "-o", "slow.so", source)
            try #require(built.isSuccess, "\(built)")
            try mesh.write("the page\n", to: "index.html")
            let curl = ["curl", "-sSv", "-m", "40", "http://web.mesh:8080/"]
            _ = try mesh.launch(
                "web", serves: ["8080"], accepts: ["client", "patient"],
                environment: ["LD_PRELOAD": mesh.work + "/slow.so"],
                command: ["python3", "-m", "http.server", "8080"])
            let patient = try mesh.launch("patient", calls: ["web:8080"], command: curl)
            try await patient.says("> GET /")
            let refused = try await mesh.run("client", calls: ["web"], command: curl)
            #expect(refused.ending == .exited(7), "\(refused)")
            try mesh.write("", to: "go")
            let page = try await patient.outcome()
            #expect(page.line == "the page", "\(page)")
        }
    }
}
