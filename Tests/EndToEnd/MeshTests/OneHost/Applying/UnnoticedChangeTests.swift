// Changes of a workload while clients connect all the time.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct UnnoticedChangeTests {
    /// Answers with its argument. At SIGTERM it closes its port, finishes the connections that it has accepted, and lingers.
    static let server = """
        import atexit, signal, socket, sys, threading, time
        atexit.register(time.sleep, 0.3)
        server = socket.create_server(("", 8080), backlog=512)
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(server.close()))
        def serve(client):
            client.recv(100)
            client.sendall(sys.argv[1].encode())
            client.close()
        while True:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
            client = server.accept()[0]
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            threading.Thread(target=serve, args=(client,)).start()
        """

    /// Connects again and again, and prints each answer that differs from the last, and each failure.
    static let load = """
        import socket, sys, time
        last = None
        while True:
            try:
                with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=40) as client:
                    client.sendall(b"?")
                    answer = client.recv(100).decode() or "lost: no answer"
            except OSError as error:
                answer = f"lost: {error}"
            if answer != last: print(answer, flush=True)
            last = answer
            time.sleep(0.005)
        """

    private func apply(_ version: String, _ lines: String, _ mesh: Mesh) async throws {
        try mesh.write(Self.server, to: "server.py")
        let file = try mesh.write(
            "mesh: 1\nworkload: web\ndatapath: \(mesh.datapath.rawValue)\n"
                + "command: [python3, server.py, \(version)]\n" + lines, to: "web.yaml")
        let applied = try await mesh.host("mesh", "apply", file)
        #expect(applied.isSuccess, "\(applied)")
    }

    @Test(
        "no client of a published port is lost over a change, of one instance and of two", arguments: [1, 2])
    func published(instances: Int) async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            let port = try FreePort.next()
            let lines =
                "instances: \(instances)\npublish: [\"127.0.0.1:\(port):8080\"]\nhealth: {test: \"tcp://localhost:8080\", interval: 100ms, start-period: 60s, retries: 100}\n"
            try await apply("v1", lines, mesh)
            let client = try mesh.start(
                try mesh.python("load", Self.load, "127.0.0.1", "\(port)"), as: "load")
            try await client.says("v1")
            try await apply("v2", lines, mesh)
            try await client.says("v2")
            _ = try await client.end()
            #expect(!client.output.contains("lost"), "\(client.output)")
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
        }
    }

    @Test(
        "with available: 1 a single instance keeps running while its successor starts or fails"
    )
    func beside() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            // Each version is healthy once the test says so.
            let lines =
                "available: 1\nhealth: {test: [sh, -c, \"test -e $VERSION\"], interval: 100ms, start-period: 300s}\n"
            func file(_ version: String, _ command: String) throws -> String {
                try mesh.write(
                    "mesh: 1\nworkload: web\ncommand: \(command)\nenvironment: [VERSION=\(version)]\n"
                        + lines, to: "web.yaml")
            }
            func launchers() async throws -> [Int] {
                try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)["workloads"].list
                    .filter { $0["state"].text == "running" }.compactMap { $0["launcher_pid"].number }
            }
            try mesh.write("", to: "v1")
            #expect(try await mesh.host("mesh", "apply", try file("v1", "[sleep, infinity]")).isSuccess)
            let first = try await launchers()
            let failed = try await mesh.host("mesh", "apply", try file("v2", "[\"false\"]"))
            #expect(failed.ending == .exited(1) && failed.error.contains("rolled back"), "\(failed)")
            #expect(try await launchers() == first)

            let change = try mesh.start(["mesh", "apply", try file("v3", "[sleep, infinity]")], as: "apply")
            try await eventually("both") {
                let all = try await launchers()
                return all.count == 2 && all.contains(where: first.contains)
            }
            try mesh.write("", to: "v3")
            #expect(try await change.outcome().isSuccess)
            let last = try await launchers()
            #expect(last.count == 1 && last != first)
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
        }
    }

    @Test(
        "a caller's connections wait while a single instance is replaced, and are refused once it is stopped")
    func single() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            // With a state the old instance ends before the new one starts.
            let lines = "accepts: [client]\nconsistency: eventual\n"
            try await apply("v1", lines, mesh)
            let client = try mesh.launch(
                options: ["--name", "client", "--call", "web"],
                command: try mesh.python("load", Self.load, "web.mesh", "8080"))
            try await client.says("v1")
            let before = client.output.count
            for version in ["v2", "v3"] {
                try await apply(version, lines, mesh)
                try await client.says(version)
            }
            #expect(!client.output.dropFirst(before).contains("lost"), "\(client.output)")
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
            try await eventually("a refusal") { client.output.dropFirst(before).contains("refused") }
        }
    }
}
