// Two hosts that don't reach each other, and a third that reaches both.

import Foundation
import Testing

@testable import Harness

@Suite("Hosts that don't reach each other", .scheduled(.medium))
struct DetourTests {
    /// Drops all packets from these addresses, including those that end a connection.
    private func part(_ host: Host, from addresses: [String]) async throws {
        let rules = addresses.map { "\($0.contains(":") ? "ip6" : "ip") saddr \($0) drop" }
        let file = try host.mesh.write(
            """
            table inet cut {
            chain in {
            type filter hook input priority 0
            \(rules.joined(separator: "\n"))
            }
            }

            """, to: "cut")
        try await host.succeed(["ip", "netns", "exec", host.network, "nft", "-f", file])
    }

    private func web(_ host: Host) async throws {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let web = try host.launch(
            "web", ["--serve", "8080", "--accept", "client"],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await web.listens(on: 8080)
    }

    @Test(
        "programs that run, and new ones, reach each other through a third host once the direct way is cut, and the way is named"
    )
    func cut() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try Skip.unlessInstalled("nft")
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let code = try await a.invite("--may-run", "*", "--hosts", "2")
            for host in [b, c] {
                let joined = try await host.mesh("join", "--host", host.name, code)
                #expect(joined.isSuccess, "\(joined)")
            }
            try await web(c)
            let caller = try b.launch(
                "client", ["--call", "web"],
                [
                    "sh", "-c",
                    "while :; do curl -sS -m 3 http://web.mesh:8080/ || echo failed; sleep 0.2; done",
                ])
            try await caller.says("from c")
            try await part(b, from: ["10.79.0.3", "fd00:79::3"])
            try await part(c, from: ["10.79.0.2", "fd00:79::2"])
            try await eventually("a call that fails, or a new way", within: .seconds(80)) {
                let ping = try await b.mesh("ping", "web", "--from", "client", "--count", "1")
                return ping.output.contains("relayed by ")
            }
            let count = caller.output.split(separator: "\n").count { $0 == "from c" }
            try await eventually("pages by the new way") {
                caller.output.split(separator: "\n").count { $0 == "from c" } > count + 3
            }
            let page = try await b.launch(
                "client", ["--join", "--call", "web:8080"],
                ["curl", "-sS", "-m", "20", "http://web.mesh:8080/"]
            ).outcome()
            #expect(page.line == "from c", "\(page)")
        }
    }

    @Test(
        "in a chain of four hosts that reach only their neighbours, the first calls the third and the fourth"
    )
    func row() async throws {
        try await Row.with("a", "b", "c", "d") { hosts in
            for host in hosts {
                try await host.succeed(
                    ["ip", "netns", "exec", host.network, "sysctl", "-q", "-w", "net.ipv4.ip_forward=0"])
            }
            for (number, host) in hosts.enumerated() {
                try host.meet(
                    "listen: \"0.0.0.0:7400\"\n"
                        + (number == 0 ? "" : "seeds: [\"10.77.\(number - 1).1:7400\"]\n"))
            }
            for number in [2, 3] {
                let name = "web\(number)"
                try hosts[number].mesh.write("from \(hosts[number].name)\n", to: "www/index.html")
                let web = try hosts[number].launch(
                    name, ["--serve", "8080", "--accept", "client"],
                    ["python3", "-m", "http.server", "8080", "-d", hosts[number].mesh.work + "/www"])
                try await web.listens(on: 8080)
                _ = try hosts[1].launch("between\(number)", [], ["sleep", "600"])
                let client = try hosts[0].launch(
                    "client", ["--call", "\(name):8080"],
                    [
                        "sh", "-c",
                        "curl -sS -m 6 --retry 12 --retry-all-errors http://\(name).mesh:8080/; exec sleep 600",
                    ])
                try await eventually("a page, and not \(client.output)\(client.error)", within: .seconds(80))
                {
                    client.output.contains("from \(hosts[number].name)")
                }
                let ping = try await hosts[0].mesh("ping", name, "--from", "client", "--count", "1")
                #expect(ping.output.contains("relayed by"), "\(ping)")
                try await client.end()
            }
        }
    }

    @Test("a host relays calls to a program that has started before the host agreed to relay")
    func lateRelay() async throws {
        try await Row.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try await b.succeed([
                "ip", "netns", "exec", b.network, "sysctl", "-q", "-w", "net.ipv4.ip_forward=0",
            ])
            let listen = "listen: \"0.0.0.0:7400\"\n"
            try a.meet(listen + "seeds: [\"10.77.0.2:7400\"]\n")
            try b.meet(listen + "relay: off\n")
            try c.meet(listen + "seeds: [\"10.77.1.1:7400\"]\n")
            for host in [b, c] { try await host.launch("idle-\(host.name)", [], ["sleep", "600"]).isReady() }
            try await eventually("c to meet b") { try await c.node()?["neighbours"].number ?? 0 > 0 }
            try await web(c)
            try b.meet(listen)
            try await b.succeed(["mesh", "node", "reload"])
            let curl = [
                "curl", "-sS", "-m", "6", "--retry", "4", "--retry-all-errors", "http://web.mesh:8080/",
            ]
            let page = try await a.launch("client", ["--call", "web:8080"], curl).outcome()
            #expect(page.line == "from c", "\(page)")
        }
    }

    @Test("hosts without an address family in common see each other's work, and nothing runs twice")
    func families() async throws {
        try await LocalNetwork.with("six", "both", "four") { hosts in
            let six = hosts[0]
            let both = hosts[1]
            let four = hosts[2]
            try await six.address("fd00:79::1/64")
            try await four.address("10.79.0.3/24")
            let code = try await both.invite(
                "--may-run", "*", "--hosts", "2", "--address", "10.79.0.2", "--address", "fd00:79::2")
            for host in [six, four] {
                let joined = try await host.mesh("join", "--host", host.name, code)
                #expect(joined.isSuccess, "\(joined)")
            }
            var files: [String] = []
            for number in 1...6 {
                files.append(
                    try both.write(
                        "mesh: 1\nworkload: w\(number)\ncommand: [sleep, infinity]\n", to: "w\(number).yaml"))
            }
            let applied = try await both.start(["mesh", "apply"] + files, as: "apply").outcome()
            #expect(applied.isSuccess, "\(applied)")
            for host in [six, four] {
                var seen = ""
                try await eventually("each workload once, and three hosts, by \(host.name): \(seen)") {
                    let answer = try await host.mesh("ps", "--wide", "--json")
                    seen = answer.output
                    let list = try JSON(parsing: answer.output)
                    let names = list["placed"].list.filter { $0["state"].text == "running" }
                        .compactMap { $0["workload"].text }.filter { $0.hasPrefix("default/w") }
                    return list["hosts"].list.count { $0["answers"].isTrue } == 3
                        && names.sorted() == (1...6).map { "default/w\($0)" }
                }
            }
            let check = try await six.mesh("check")
            #expect(check.output.contains("this host and four cannot reach each other"), "\(check)")
        }
    }
}
