// `public`, `lan` and networks in egress, on a host whose own network and whose "internet" are another host.

import Foundation
import Testing

@testable import Harness

@Suite("Egress to outside networks", .scheduled(.medium))
struct NetworksOutsideTests {
    /// Answers by TCP and UDP, on port 7000 of each address.
    private static let sendsHello = """
        import socket, sys, threading
        def udp(server):
            while True:
                server.sendto(b"welcome", server.recvfrom(100)[1])
        def tcp(server):
            while True:
                peer = server.accept()[0]
                held.append(peer)
                peer.sendall(b"welcome")
        held = []
        for address in sys.argv[1:]:
            server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            server.bind((address, 7000))
            threading.Thread(target=udp, args=(server,)).start()
            threading.Thread(target=tcp, args=(socket.create_server((address, 7000)),)).start()
        print("up")
        """

    /// Says by which protocols each address answers.
    private static let tries = """
        import socket, sys
        for address in sys.argv[1:]:
            found = []
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(socket.AF_INET, kind) as peer:
                    peer.settimeout(15)
                    try:
                        peer.connect((address, 7000))
                        if kind == socket.SOCK_DGRAM: peer.send(b"hello")
                        if peer.recv(100) == b"welcome": found.append(kind.name[5:].lower())
                    except OSError as error:
                        if isinstance(error, TimeoutError): found.append("timeout")
            print(address, *found)
        """

    /// A neighbour's address, one behind a router, a public one, and the host's own.
    private static let addresses = ["10.77.0.1", "10.88.0.1", "203.0.113.7", "10.77.0.2"]

    private func serve(_ a: Host, _ b: Host) async throws {
        for address in ["10.88.0.1/32", "203.0.113.7/32"] {
            try await a.ip("-n", a.network, "address", "add", address, "dev", "lo")
        }
        for (host, addresses) in [
            (a, Array(NetworksOutsideTests.addresses.dropLast())), (b, ["10.77.0.2"]),
        ] {
            let words = try host.mesh.python("greets", NetworksOutsideTests.sendsHello) + addresses
            try await host.start(words, as: "greets").says("up")
        }
    }

    @Test(
        "each egress rule allows only its own addresses, by TCP and UDP, and no network rule covers the host itself",
        arguments: Datapath.allCases)
    func reach(_ datapath: Datapath) async throws {
        try await Row.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await serve(a, b)
            // `ip netns exec` replaces /etc/hosts with the file in this directory.
            let names = "/etc/netns/\(b.network)"
            try b.mesh.write("127.0.0.1 localhost\n203.0.113.7 api.example.test\n", to: names + "/hosts")
            defer { try? FileManager.default.removeItem(atPath: names) }
            let addresses = NetworksOutsideTests.addresses
            for (line, open) in [
                ("public", ["203.0.113.7", "api.example.test"]), ("lan", ["10.77.0.1"]),
                ("10.0.0.0/8:7000-7001", ["10.77.0.1", "10.88.0.1"]), ("public:443", []),
                ("api.example.test", ["api.example.test"]), ("10.77.0.2", ["10.77.0.2"]),
            ] {
                let tried = addresses + ["api.example.test"]
                let client = try b.launch(
                    "client", ["--datapath", datapath.rawValue, "--egress", line],
                    try b.mesh.python("tries", NetworksOutsideTests.tries) + tried)
                let outcome = try await client.outcome()
                let expected = tried.map { $0 + (open.contains($0) ? " stream dgram\n" : "\n") }.joined()
                #expect(outcome.output == expected, "\(line): \(outcome)")
            }
            let rules = Set(b.mesh.records(of: "client").compactMap { $0["rule"].text })
            #expect(
                rules.isSuperset(of: [
                    "egress public", "egress lan", "egress 10.0.0.0/8:7000-7001",
                    "no rule in egress: public leaves private addresses out",
                    "no rule in egress: 10.0.0.0/8 leaves this host itself out",
                ]), "\(rules)")
            let why = try await b.mesh.host("mesh", "why", "client")
            #expect(why.output.contains("add --egress 10.88.0.1:7000"), "\(why)")
        }
    }

    private static let holds = """
        import socket
        peer = socket.create_connection(("203.0.113.7", 7000), 15)
        print(peer.recv(100).decode())
        try:
            peer.recv(100)
        except ConnectionResetError:
            print("reset")
        """

    @Test("a reload to a narrower line keeps the flow that it allows, and the next one cuts it")
    func reload() async throws {
        try await Row.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await serve(a, b)
            func write(_ egress: String) throws -> String {
                try b.mesh.write("mesh: 1\nworkload: client\negress: \(egress)\n", to: "client.yaml")
            }
            let client = try b.launch(
                "client", ["--config", try write("public")],
                try b.mesh.python("holds", NetworksOutsideTests.holds))
            try await client.says("welcome")
            let status = try await b.mesh.host("mesh", "status", "client")
            #expect(status.output.contains("public"), "\(status)")
            _ = try write("[\"203.0.113.7:7000\"]")
            try await b.succeed(["mesh", "reload", "client"])
            try await Task.sleep(for: .milliseconds(500))
            #expect(client.process.ended == nil && !client.output.contains("reset"))
            _ = try write("[]")
            try await b.succeed(["mesh", "reload", "client"])
            #expect(try await client.outcome().output == "welcome\nreset\n")
        }
    }
}
