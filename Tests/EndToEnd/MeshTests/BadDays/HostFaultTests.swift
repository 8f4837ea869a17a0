// Faults between hosts, which mustn't disturb the hosts that aren't involved.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Faults between hosts", .scheduled(.medium))
struct HostFaultTests {
    private func web(_ host: Host) async throws {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let web = try host.launch(
            "web", ["--serve", "8080", "--accept", "client"],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await web.listens(on: 8080)
    }

    @Test("two domains in one local network don't meet, and the same name leads each to its own")
    func domains() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            for (first, second) in [(hosts[0], hosts[1]), (hosts[2], hosts[3])] {
                let joined = try await second.mesh(
                    "join", "--host", second.name, try await first.invite("--may-run", "*"))
                #expect(joined.isSuccess, "\(joined)")
                try await web(first)
            }
            for (host, page) in [(hosts[1], "from a"), (hosts[3], "from c")] {
                let found = try await host.launch(
                    "client", ["--call", "web"], ["curl", "-sS", "-m", "15", "http://web.mesh:8080/"]
                ).outcome()
                #expect(found.line == page, "\(found)")
            }
            for (index, host) in hosts.enumerated() {
                #expect(try JSON(parsing: await host.mesh("hosts", "--json").output).list.count == 2)
                // LAN announcements of the other domain aren't logged.
                for outsider in index < 2 ? [3, 4] : [1, 2] {
                    #expect(!host.nodeLog.contains("10.79.0.\(outsider):"), "\(host.name): \(host.nodeLog)")
                }
            }
        }
    }

    /// Calls on and on, each time by a connection of its own, and counts.
    private static let caller = """
        import socket, sys
        calls = failed = 0
        while True:
            try:
                peer = socket.create_connection(("web.mesh", 8080), 15)
                peer.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
                page = b""
                while part := peer.recv(4096):
                    page += part
                assert b"from a" in page, page
            except Exception as problem:
                failed += 1
                print("failed:", problem)
            calls += 1
            if calls % 20 == 0:
                print(f"{calls} calls, {failed} failed")
        """

    @Test("while the nodes of both hosts are killed, and come back, no call between peers fails")
    func nodes() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let joined = try await b.mesh("join", "--host", "b", try await a.invite("--may-run", "*"))
            #expect(joined.isSuccess, "\(joined)")
            try await web(a)
            let client = try b.launch(
                "client", ["--call", "web"], b.mesh.python("caller", HostFaultTests.caller))
            try await client.says(" calls, 0 failed")
            for host in hosts {
                let node = try #require(try await host.node()?["pid"].number)
                kill(pid_t(node), SIGKILL)
                let lines = client.output.split(separator: "\n").count
                try await eventually("calls without the node of \(host.name)") {
                    client.output.split(separator: "\n").count > lines + 1
                }
                try await eventually("another node of \(host.name)") {
                    try await host.node()?["pid"].number.map { $0 != node } ?? false
                }
            }
            try await eventually("the two nodes to meet") {
                try await b.node()?["neighbours"].number ?? 0 > 0
            }
            #expect(!client.output.contains("failed:"), "\(client.output)")
        }
    }

    @Test("a relay passes no more bytes a second than its config says")
    func limit() async throws {
        try await Internet.with("keepsPorts", "firewall") { net in
            let relay = net.hosts[0]
            let callee = net.hosts[1]
            let caller = net.hosts[2]
            let file = relay.mesh.directory + "/config/node.yaml"
            let lines = try String(contentsOfFile: file, encoding: .utf8)
            try relay.mesh.write(lines + "relay: 256KB\n", to: file)
            try await relay.succeed(["mesh", "node", "reload"])
            try await web(callee)
            try callee.mesh.write(String(repeating: "x", count: 768 << 10), to: "www/bulk")
            let bulk = try await caller.launch(
                "client", ["--call", "web:8080"],
                [
                    "curl", "-sS", "-m", "40", "--retry", "5", "--retry-all-errors", "-o", "/dev/null", "-w",
                    "%{size_download} %{time_total}", "http://web.mesh:8080/bulk",
                ]
            ).outcome()
            let words = bulk.line.split(separator: " ")
            #expect(words.first == "786432", "\(bulk)")
            #expect(words.last.flatMap { Double($0) } ?? 0 > 2, "3 s, less what may go at once: \(bulk)")
        }
    }
}
