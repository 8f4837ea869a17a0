// Clients outside the mesh, at a port of the host that leads to a workload.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct PublishTests {
    /// Says who calls, and then whatever it is told.
    private static let echo = """
        import socket, sys, threading
        server = socket.create_server((sys.argv[1], int(sys.argv[2])), family=socket.AF_INET, backlog=64)
        print("listens", flush=True)
        def serve(client, address):
            client.sendall((address[0] + "\\n").encode())
            while data := client.recv(65536):
                client.sendall(data)
            client.close()
        while True:
            threading.Thread(target=serve, args=server.accept(), daemon=True).start()
        """

    private func page(_ port: UInt16, _ options: String...) -> [String] {
        ["curl", "-sS", "-m", "10"] + options + ["http://127.0.0.1:\(port)/"]
    }

    @Test(
        "--publish alone exposes a server, records its clients, and reports a port that is taken",
        arguments: Setting.all)
    func whole(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            try mesh.write("the page\n", to: "www/index.html")
            // The client arrives before the server listens, and waits for 5 s at most. On a busy machine Python takes longer.
            let server = "sleep 0.3; exec busybox httpd -f -p \(port) -h \(mesh.work)/www"
            let web = try mesh.launch(options: ["--publish", "\(port)"], command: ["sh", "-c", server])
            try await web.isReady()
            let page = try await mesh.start(page(port), as: "curl").outcome()
            #expect(page.line == "the page", "\(page)")
            try await eventually("a record of it") {
                mesh.allRecords.contains {
                    $0["event"].text == "close" && $0["rule"].text == "publish[0] \(port)"
                        && ($0["bytes_sent"].number ?? 0) > 9
                }
            }
            let taken = try await mesh.run(options: ["--publish", "\(port)"], command: ["true"])
            #expect(taken.ending == .exited(125) && taken.error.contains("ss -lnp"), "\(taken)")
        }
    }

    @Test(
        "a published port's client waits through a sidecar replacement, and is cut by a reload or a lock",
        arguments: Setting.one)
    func cuts(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            func config(_ from: String) throws -> String {
                try mesh.write(
                    "mesh: 1\nworkload: pub\npublish: [{port: \(port), to: 7000, from: [\(from)]}]\n"
                        + "datapath: \(mesh.datapath.rawValue)\n", to: "pub.yaml")
            }
            let server = try mesh.launch(
                options: ["--config", try config("127.0.0.0/8")],
                command: try mesh.python("echo", PublishTests.echo, "0.0.0.0", "7000"))
            try await server.says("listens")
            func hold() async throws -> Running {
                let client = try mesh.start(["nc", "-d", "127.0.0.1", "\(port)"], as: "nc")
                try await client.says("198.19.255.")
                return client
            }
            let first = try await hold()
            #expect(try await server.status()["published"].list.first?["clients"].number == 1)
            _ = try config("192.0.2.0/24")
            #expect(try await mesh.host("mesh", "reload", "pub").isSuccess)
            _ = try await first.outcome()
            let refused = try await mesh.start(page(port), as: "curl").outcome()
            #expect(!refused.isSuccess, "\(refused)")

            _ = try config("127.0.0.0/8")
            #expect(try await mesh.host("mesh", "reload", "pub").isSuccess)
            let second = try await hold()
            let sidecar = try #require(try await server.status()["sidecar_pid"].number)
            kill(pid_t(sidecar), SIGKILL)
            _ = try await second.outcome()
            let third = try await hold()
            #expect(try await mesh.host("mesh", "trust", "policy-key").isSuccess)
            let lock = try await mesh.host("mesh", "lock", "pub", "--ttl", "10m")
            #expect(lock.isSuccess, "\(lock)")
            _ = try await third.outcome()
            try await eventually("a record of the lock") {
                mesh.records(of: "pub").contains {
                    $0["event"].text == "close" && $0["reason"].text == "lock"
                }
            }
        }
    }

    @Test("published ports send and accept PROXY protocol headers, and carry UDP", arguments: Setting.pairs)
    func headers(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let told = try FreePort.next()
            let telling = try FreePort.next()
            let datagrams = try FreePort.next()
            let server = try mesh.launch(
                options: [
                    "--publish", "\(told):7000,proxy=v1", "--publish", "\(telling):7000,accept-proxy",
                    "--publish", "\(datagrams):7001/udp",
                ],
                command: [
                    "sh", "-c", "socat UDP4-LISTEN:7001,fork EXEC:cat & exec \"$@\"", "sh",
                ] + (try mesh.python("echo", PublishTests.echo, "127.0.0.1", "7000")))
            try await server.says("listens")
            func say(_ text: String, _ port: UInt16) async throws -> Outcome {
                let script = "printf '\(text)' | nc -N -w 20 127.0.0.1 \(port)"
                return try await mesh.start(["sh", "-c", script], as: "nc").outcome()
            }
            let hearing = try await say("hello", told)
            #expect(hearing.output.contains("PROXY TCP4 127.0.0.1 127.0.0.1 "), "\(hearing)")
            #expect(hearing.output.hasSuffix("\r\nhello"), "\(hearing)")
            let speaking = try await say("PROXY TCP4 192.0.2.7 192.0.2.1 5000 80\\r\\nhello", telling)
            #expect(speaking.output.hasSuffix("hello") && !speaking.output.contains("PROXY"), "\(speaking)")
            let mute = try await say("hello", telling)
            #expect(mute.output.isEmpty, "\(mute)")
            try await eventually("a record of the client that spoke no PROXY protocol") {
                mesh.allRecords.contains { $0["rule"].text?.contains("without the PROXY protocol") == true }
            }
            // The first may come before socat is there, as a datagram may.
            try await eventually("an answer to a datagram") {
                try await mesh.start(
                    ["sh", "-c", "printf hi | socat -t 1 - UDP4:127.0.0.1:\(datagrams)"], as: "socat"
                ).outcome().output == "hi"
            }
        }
    }

    @Test("a client waits while a new sidecar has no certificate yet", arguments: Setting.pairs)
    func beforeCertificate(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            let server = try mesh.launch(
                options: ["--publish", "127.0.0.1:\(port):7000"],
                command: try mesh.python("echo", PublishTests.echo, "0.0.0.0", "7000"))
            try await server.says("listens")
            let sidecar = try #require(try await server.status()["sidecar_pid"].number)
            let node = try #require(mesh.nodeProcess())
            let issuer = pid_t(try #require(Processes.children(of: node).first))
            kill(issuer, SIGSTOP)
            defer { kill(issuer, SIGCONT) }
            kill(pid_t(sidecar), SIGKILL)
            try await eventually("the sidecar's end") { Processes.name(of: sidecar) == nil }
            let client = try mesh.start(["nc", "-d", "127.0.0.1", "\(port)"], as: "nc")
            let unanswered = try await mesh.start(page(port, "-m", "2"), as: "curl").outcome()
            #expect(unanswered.ending == .exited(28), "\(unanswered)")
            kill(issuer, SIGCONT)
            try await client.says("198.19.255.")
        }
    }
}
