// Callers of a name that has several instances, and programs that know addresses already.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct InstanceTests {
    private static let serve = """
        import socket
        server = socket.create_server(("", 7000))
        while True:
            caller, _ = server.accept()
            # A call that its sidecar hung over has gone elsewhere meanwhile, and is reset.
            try: caller.sendall(b"hello")
            except OSError: pass
            caller.close()
        """

    /// Calls until a file says stop, and reports how many calls failed.
    private static let call = """
        import os, socket, sys, time
        count = failed = 0
        while not os.path.exists(sys.argv[1] + "stop"):
            if os.path.exists(sys.argv[1] + "pause"):
                print("paused")
                while os.path.exists(sys.argv[1] + "pause"): time.sleep(0.01)
            try:
                with socket.create_connection(("web.mesh", 7000), 40) as peer:
                    failed += peer.recv(9) != b"hello"
            except OSError as error:
                failed += 1
                print(repr(error))
            count += 1
            print("call", count, "done")
            time.sleep(0.02)
        print("failed", failed)
        """

    /// The simulations check how long a caller waits, since a busy machine can delay any call here.
    @Test(
        "while a tool joins and an instance hangs or ends, every call is answered", arguments: Setting.pairs)
    func everyCall(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let command = try mesh.python("serve", Self.serve)
            let servers = try (0..<2).map { _ in
                try mesh.launch("web", serves: ["7000"], accepts: ["client"], command: command)
            }
            for server in servers { try await server.listens(on: 7000) }
            let client = try mesh.launch(
                "client", calls: ["web"], command: try mesh.python("call", Self.call, mesh.work + "/"))
            try await client.says("call 10 done")
            let tool = try mesh.launch(
                "web", serves: ["7000"], accepts: ["client"], options: ["--join"], command: ["sleep", "600"])
            try await tool.isReady()
            try await client.says("call 50 done")

            // A call that a program has accepted hangs or fails with that program, as it does without mesh.
            func betweenCalls(_ fault: () async throws -> Void) async throws {
                let pauses = client.pauses
                let pause = try mesh.write("", to: "pause")
                try await eventually("a pause") { client.pauses > pauses }
                let next = client.calls + 60
                try await fault()
                unlink(pause)
                try await client.says("call \(next) done")
            }
            for server in servers {
                let sidecar = pid_t(try #require(try await server.status()["sidecar_pid"].number))
                defer { kill(sidecar, SIGCONT) }
                try await betweenCalls { kill(sidecar, SIGSTOP) }
            }
            try await betweenCalls { try await servers[0].end() }
            try mesh.write("", to: "stop")
            let outcome = try await client.outcome()
            let others = outcome.output.split(separator: "\n").filter {
                !$0.hasSuffix(" done") && $0 != "paused"
            }
            #expect(others == ["failed 0"], "\(outcome.error)")
        }
    }

    @Test(
        "three concurrent launches reach a callee by its address without resolving its name",
        arguments: Setting.pairs)
    func addressBeforeName(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let server = try mesh.launch(
                "web", serves: ["7000"], accepts: ["client"], command: try mesh.python("serve", Self.serve))
            try await server.listens(on: 7000)
            let asked = try await mesh.run(
                "client", calls: ["web"], command: ["getent", "ahostsv4", "web.mesh"])
            let address = try #require(asked.output.split(separator: " ").first)
            // Their commands differ, and so do their configurations.
            let runs = try (1...3).map { number in
                try mesh.launch(
                    "client", calls: ["web"],
                    command: ["bash", "-c", "exec 3<>/dev/tcp/\(address)/7000; cat <&3; echo \(number)"])
            }
            for (index, run) in runs.enumerated() {
                let outcome = try await run.outcome()
                #expect(outcome.line == "hello\(index + 1)", "\(outcome)")
            }
        }
    }
}

extension Running {
    /// The number of calls that the client has made.
    fileprivate var calls: Int { output.split(separator: "\n").count { $0.hasSuffix(" done") } }
    fileprivate var pauses: Int { output.split(separator: "\n").count { $0 == "paused" } }
}
