// Published ports that lead to other workloads, in a launch without a program.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct GatewayTests {
    /// At 7000 it names its client and then echoes; at 7001 it answers datagrams with their sender.
    static let server = """
        import socket, sys, threading
        def datagrams(port):
            while True:
                data, client = port.recvfrom(65536)
                port.sendto(data + b" from " + client[0].encode(), client)
        port = socket.socket(type=socket.SOCK_DGRAM)
        port.bind((sys.argv[1], 7001))
        threading.Thread(target=datagrams, args=(port,), daemon=True).start()
        server = socket.create_server((sys.argv[1], 7000), backlog=64)
        print("listens", flush=True)
        def serve(client, address):
            client.sendall((address[0] + "\\n").encode())
            while data := client.recv(65536):
                client.sendall(data)
            client.close()
        while True:
            threading.Thread(target=serve, args=server.accept(), daemon=True).start()
        """

    /// Sends its second argument, and prints the whole answer.
    static let client = """
        import socket, sys
        port, text = int(sys.argv[1].split("/")[0]), sys.argv[2].replace("|", "\\r\\n").encode()
        if sys.argv[1].endswith("/udp"):
            client = socket.socket(type=socket.SOCK_DGRAM)
            client.settimeout(2)
            client.sendto(text, ("127.0.0.1", port))
            sys.exit(print(client.recv(65536).decode()))
        client = socket.create_connection(("127.0.0.1", port), timeout=15)
        client.sendall(text)
        client.shutdown(socket.SHUT_WR)
        print(client.makefile().read().strip())
        """

    static let proxied = "PROXY TCP4 203.0.113.7 203.0.113.1 4711 80|hello"

    static func say(_ text: String, at port: String, _ mesh: Mesh) async throws -> String {
        let outcome = try await mesh.start(try mesh.python("client", client, port, text), as: "client")
            .outcome()
        return outcome.output.trimmingCharacters(in: .newlines)
    }

    private func config(_ name: String, _ lines: [String], _ mesh: Mesh) throws -> String {
        let parts = name.split(separator: "/")
        return try mesh.write(
            "mesh: 1\nnamespace: \(parts[0])\nworkload: \(parts[1])\ncalls: [default/web]\npublish:\n"
                + lines.map { "  - \"127.0.0.1:\($0)\"\n" }.joined(), to: "\(parts[1]).yaml")
    }

    private func web(_ mesh: Mesh) async throws -> Running {
        let web = try mesh.launch(
            options: ["--name", "web", "--serve", "7000", "--serve", "7001/udp"]
                + ["--accept", "mesh/gateway", "--accept", "edge"],
            command: try mesh.python("server", Self.server, "0.0.0.0"))
        try await web.says("listens")
        return web
    }

    @Test(
        "a program sees the addresses of the gateway's TCP and UDP clients, and no other caller can claim one",
        arguments: Setting.pairs)
    func clients(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await web(mesh)
            let ports = try (0..<4).map { _ in try FreePort.next() }
            let lines = [
                "\(ports[0]):default/web:7000,accept-proxy",
                "\(ports[1]):default/web:7000,accept-proxy,proxy=v1",
                "\(ports[2]):default/web:7001/udp",
            ]
            let gateway = try mesh.start(
                ["mesh-launch", "--config", try config("mesh/gateway", lines, mesh)], as: "gateway")
            try await eventually("the datagram's answer") {
                try await Self.say("hi", at: "\(ports[2])/udp", mesh).hasPrefix("hi from 198.19.255.")
            }
            let seen = try await Self.say(Self.proxied, at: "\(ports[0])", mesh)
            #expect(seen.hasPrefix(mesh.datapath == .veth ? "203.0.113.7\n" : "198.19.255."), "\(seen)")
            let told = try await Self.say(Self.proxied, at: "\(ports[1])", mesh).split(separator: "\n")
            #expect(
                told.count == 3 && told[1].hasPrefix("PROXY TCP4 203.0.113.7 ") && told[2] == "hello",
                "\(told)")
            try await eventually("the callee's record of the client") {
                mesh.records(of: "web").contains {
                    $0["src"]["addr"].text == "203.0.113.7:4711"
                        && $0["src"]["identity"].text?.hasSuffix("/ns/mesh/w/gateway") == true
                }
            }
            let edge = try mesh.start(
                [
                    "mesh-launch", "--config",
                    try config("default/edge", ["\(ports[3]):web:7000,accept-proxy"], mesh),
                ],
                as: "edge")
            try await eventually("the other port") {
                try await edge.status()["published"].list.first?["open"].isTrue == true
            }
            let other = try await Self.say(Self.proxied, at: "\(ports[3])", mesh)
            #expect(
                other.hasSuffix("\nhello") && !other.contains("203.0") && !other.contains(".255."), "\(other)"
            )
            #expect(try await gateway.end().ending == .killed(SIGTERM))
            _ = web
        }
    }

    @Test(
        "a reload opens and closes ports beside a connection, a taken port opens once it is free, and a new sidecar has all",
        arguments: Setting.one)
    func ports(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await web(mesh)
            let kept = try FreePort.next()
            let closed = try FreePort.next()
            let taken = try FreePort.next()
            func publish(_ ports: UInt16...) throws -> String {
                try config("mesh/gateway", ports.map { "\($0):default/web:7000" }, mesh)
            }
            func answers(_ port: UInt16) async throws -> Bool {
                try await Self.say("hello", at: "\(port)", mesh).hasSuffix("\nhello")
            }
            let other = try mesh.start(
                ["python3", "-u", "-m", "http.server", "-b", "127.0.0.1", "\(taken)"], as: "other")
            try await other.says("Serving")
            let gateway = try mesh.start(
                ["mesh-launch", "--config", try publish(kept, closed)], as: "gateway")
            try await eventually("the first port") { try await answers(kept) }
            let held = try [kept, closed].map {
                try mesh.start(["nc", "-d", "127.0.0.1", "\($0)"], as: "nc")
            }
            for client in held { try await client.says("198.19.255.") }
            _ = try publish(kept, taken)
            let reloaded = try await mesh.host("mesh", "reload", "mesh/gateway")
            #expect(reloaded.isSuccess, "\(reloaded)")
            _ = try await held[1].outcome()
            try await eventually("the port that is taken") {
                try await gateway.status()["published"].list.last?["errno"].number == Int(EADDRINUSE)
            }
            #expect(try await gateway.status()["published"].list.first?["clients"].number == 1)
            #expect(try await !answers(closed))
            _ = try await other.end()
            try await eventually("the port that was taken") { try await answers(taken) }
            kill(pid_t(try #require(try await gateway.status()["sidecar_pid"].number)), SIGKILL)
            _ = try await held[0].outcome()
            for port in [kept, taken] { #expect(try await answers(port)) }
            _ = web
        }
    }
}
