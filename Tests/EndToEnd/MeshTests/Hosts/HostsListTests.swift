// Hosts that have joined: they know each other, are renewed, removed, and need one port each.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Hosts of one domain", .scheduled(.medium))
struct HostsListTests {
    private func join(_ hosts: [Host], environment: [String: String] = [:]) async throws {
        for host in hosts.dropFirst() {
            let invited = try await hosts[0].mesh("invite", "--may-run", "*", environment: environment)
            let code = try #require(invited.line.split(separator: "\n").last.map(String.init), "\(invited)")
            let joined = try await host.mesh("join", "--host", host.name, code)
            #expect(joined.isSuccess && !joined.output.contains("7400"), "\(joined)")
        }
    }

    private func web(_ host: Host, accepts: String = "client") async throws {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let web = try host.launch(
            "web", ["--serve", "8080", "--accept", accepts],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await web.listens(on: 8080)
    }

    private let curl = ["curl", "-sS", "-m", "15", "http://web.mesh:8080/"]

    private func list(_ host: Host) async throws -> [JSON] {
        let answer = try await host.mesh("hosts", "--json")
        try #require(answer.isSuccess, "\(answer)")
        return try JSON(parsing: answer.output).list
    }

    @Test("hosts that joined through the same inviter know each other, even after the inviter is gone")
    func seedless() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try await join(hosts)
            for host in hosts {
                try await eventually("\(host.name) to know and meet all") {
                    let known = try await list(host)
                    let neighbours = try await host.node()?["neighbours"].number ?? 0
                    return known.count == 3 && neighbours >= 2
                        && known.allSatisfy { $0["here"].isTrue && $0["version"].text != nil }
                }
            }
            await hosts[0].stopHard()
            try await web(hosts[1])
            let page = try await hosts[2].launch("client", ["--call", "web"], curl).outcome()
            #expect(page.line == "from b", "\(page)")
            try await eventually("a host that has gone") {
                try await list(hosts[1]).contains { $0["host"].text != "b" && !$0["here"].isTrue }
            }
        }
    }

    @Test("calls between hosts come to the node's one port, and go on without the node")
    func onePort() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await join(hosts)
            try await web(a)
            let client = try b.launch("client", ["--call", "web"], ["sleep", "600"])
            try await client.isReady()
            try await eventually("a session by the node's port") {
                let ping = try await b.mesh("ping", "web", "--from", "client")
                return ping.output.contains("10.79.0.1:7400, dialled by this side")
            }
            try await a.succeed(["mesh", "node", "stop"])
            let ping = try await b.mesh("ping", "web", "--from", "client")
            #expect(ping.isSuccess && ping.output.contains("10.79.0.1:7400"), "\(ping)")
        }
    }

    @Test("a removed host is cut off everywhere, and comes back by joining again")
    func removed() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try await join(hosts)
            try await web(c)
            let idle = try b.launch("client", ["--call", "web"], ["nc", "-d", "web.mesh", "8080"])
            try await eventually("an idle connection") { try await idle.status()["flows_open"].number == 1 }
            let removed = try await a.mesh("hosts", "remove", "b")
            #expect(removed.isSuccess && removed.output.contains("removed host b"), "\(removed)")
            _ = try await idle.outcome()
            try await eventually("no host b on c") {
                try await list(c).allSatisfy { $0["host"].text != "b" }
            }
            let refused = try await b.launch("client", ["--call", "web"], curl).outcome()
            #expect(!refused.isSuccess, "\(refused)")
            let code = try await a.invite("--may-run", "*")
            let back = try await b.mesh("join", "--leave", "--host", "b", code)
            #expect(back.isSuccess, "\(back)")
            try await eventually("b to reach web again") {
                try await b.launch("client", ["--call", "web"], curl).outcome().line == "from c"
            }
        }
    }

    @Test("the host with the root automatically renews a joined host's issuer certificate")
    func renewed() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await join(hosts, environment: ["MESH_ISSUER_SECONDS": "30"])
            func end() async throws -> String {
                let shown = try await hosts[1].mesh("trust", "show", "--json")
                return try JSON(parsing: shown.output)["issuer"]["not_after"].text ?? ""
            }
            let first = try await end()
            try await eventually("another issuer's certificate: \(hosts[1].nodeLog)") {
                try await end() > first
            }
            #expect(hosts[1].nodeLog.contains("renewed the issuer certificate"))
        }
    }
}
