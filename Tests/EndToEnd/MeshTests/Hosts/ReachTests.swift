// Callees that can't be connected to are reached all the same, and the path is named.

import Foundation
import Testing

@testable import Harness

@Suite("Hosts behind routers and firewalls", .scheduled(.medium))
struct ReachTests {
    private func web(_ host: Host, _ name: String = "web") async throws {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let web = try host.launch(
            name, ["--serve", "8080", "--accept", "client"],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await web.listens(on: 8080)
    }

    /// A path that has died silently is noticed once nothing arrives on it.
    private static let curl = [
        "curl", "-sS", "-m", "6", "--retry", "12", "--retry-all-errors", "http://web.mesh:8080/",
    ]

    /// Calls the page once, and stays for its path to be asked.
    private func path(from host: Host, to page: String) async throws -> String {
        let client = try host.launch(
            "client", ["--call", "web:8080"],
            ["sh", "-c", Self.curl.joined(separator: " ") + "; exec sleep 600"])
        try await eventually("'\(page)', and not \(client.output)\(client.error)", within: .seconds(80)) {
            client.output.contains(page)
        }
        let ping = try await host.mesh("ping", "web", "--from", "client", "--count", "1")
        try await client.end()
        return ping.output
    }

    @Test(
        "a caller that others reach is called back; where neither reaches the other, a third passes the call on"
    )
    func paths() async throws {
        try await Internet.with("changesPorts", "keepsPorts", "firewall", "isPublic") { net in
            let callee = net.hosts[1]
            let behind = net.hosts[2]
            let closed = net.hosts[3]
            let open = net.hosts[4]
            try await web(callee)
            let back = try await path(from: open, to: "from changesPorts")
            #expect(back.contains("called back from 203.0.113."), "\(back)")
            for host in [behind, closed] {
                let relayed = try await path(from: host, to: "from changesPorts")
                #expect(
                    relayed.contains("relayed by ") && relayed.contains(", 203.0.113.1:7400, since"),
                    "\(relayed)")
                #expect(relayed.contains("this host cannot accept inbound connections"), "\(relayed)")
            }
            let check = try await callee.mesh("check")
            #expect(check.output.contains("which is behind a router at 203.0.113."), "\(check)")
            #expect(check.output.contains("programs here call back, or are called through"), "\(check)")
        }
    }

    @Test(
        "a relay that is killed resets all that went through it, and the next call finds another; one that is off passes nothing"
    )
    func relays() async throws {
        try await Internet.with("keepsPorts", "firewall", "isPublic") { net in
            let callee = net.hosts[1]
            let caller = net.hosts[2]
            let other = net.hosts[3]
            try await web(callee)
            try await eventually("two relays") { try await callee.node()?["relays"].strings.count == 2 }
            let first = try await path(from: caller, to: "from keepsPorts")
            #expect(first.contains("relayed by"), "\(first)")
            let holds = try caller.launch(
                "client", ["--call", "web:8080"],
                caller.mesh.python(
                    "holds",
                    """
                    import socket, urllib.request
                    peers = [socket.create_connection(("web.mesh", 8080), 15) for _ in range(100)]
                    print("open")
                    resets = 0
                    for peer in peers:
                        try:
                            peer.recv(1)
                        except ConnectionResetError:
                            resets += 1
                    print("resets:", resets)
                    print(urllib.request.urlopen("http://web.mesh:8080/", timeout=15).read().decode())
                    """))
            try await holds.says("open")
            let ping = try await caller.mesh("ping", "web", "--count", "1")
            let relay = ping.output.contains("203.0.113.1:7400") ? net.hosts[0] : other
            // The whole host, since its sidecars would start the node again.
            await relay.stopHard()
            #expect(try await holds.outcome().output == "open\nresets: 100\nfrom keepsPorts\n\n")

            let left = relay.name == "root" ? other : net.hosts[0]
            let file = left.mesh.directory + "/config/node.yaml"
            let lines = try String(contentsOfFile: file, encoding: .utf8)
            try left.mesh.write(lines + "relay: off\n", to: file)
            try await left.succeed(["mesh", "node", "reload"])
            try await eventually("nobody to pass calls on") {
                try await callee.node()?["relays"].strings.isEmpty == true
            }
        }
    }

    @Test("a router that was replaced, and knows of no connection, keeps nobody from calling again")
    func router() async throws {
        try await Internet.with("changesPorts", "isPublic") { net in
            let callee = net.hosts[1]
            let caller = net.hosts[2]
            try await web(callee)
            #expect(try await path(from: caller, to: "from changesPorts").contains("called back"))
            try await net.replaceRouter(of: callee)
            // By whichever way is found first.
            #expect(try await path(from: caller, to: "from changesPorts").contains("web"))
        }
    }
}
