// Hosts of one local network find each other again when their addresses have changed.

import Foundation
import Testing

@testable import Harness

@Suite("Hosts that move", .scheduled(.medium))
struct MovingTests {
    private func isSomethingHeard(_ host: Host) async throws -> Bool {
        let sockets = try await host.mesh.start(
            ["ip", "netns", "exec", host.network, "ss", "-Hulan", "sport", "=", ":7400"], as: "ss"
        ).outcome()
        return !sockets.line.isEmpty
    }

    @Test(
        "two hosts that change addresses at the same time reconnect, and names resolve again",
        arguments: [["10.79.0.101/24", "10.79.0.102/24"], ["fd00:79::101/64", "fd00:79::102/64"]])
    func moved(to addresses: [String]) async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let joined = try await b.mesh("join", "--host", "b", try await a.invite("--may-run", "*"))
            #expect(joined.isSuccess, "\(joined)")
            for (host, address) in zip(hosts, addresses) { try await host.address(address) }
            for (host, other) in [(a, addresses[1]), (b, addresses[0])] {
                let place = String(other.split(separator: "/")[0])
                try await eventually("\(host.name) to meet the other at \(place): \(host.nodeLog)") {
                    let known = try JSON(parsing: await host.mesh("hosts", "--json").output).list
                    let neighbours = try await host.node()?["neighbours"].number ?? 0
                    return neighbours > 0
                        && known.contains { $0["addresses"].strings.contains { $0.contains(place) } }
                }
            }
            try a.mesh.write("from a\n", to: "www/index.html")
            let web = try a.launch(
                "web", ["--serve", "8080", "--accept", "client"],
                ["python3", "-m", "http.server", "8080", "-d", a.mesh.work + "/www"])
            try await web.listens(on: 8080)
            let page = try await b.launch(
                "client", ["--call", "web"], ["curl", "-sS", "-m", "15", "http://web.mesh:8080/"]
            ).outcome()
            #expect(page.line == "from a", "\(page)")
        }
    }

    @Test("a config file without lan announces nothing, and hears nobody")
    func off() async throws {
        try await LocalNetwork.with("a") { hosts in
            try Skip.unlessInstalled("ss")
            _ = try await hosts[0].invite()
            try await eventually("a socket for greetings") { try await isSomethingHeard(hosts[0]) }
            try hosts[0].meet("listen: \"0.0.0.0:7400\"\ndiscover: hosts\n")
            try await hosts[0].succeed(["mesh", "node", "reload"])
            try await eventually("no socket for greetings") { try await !isSomethingHeard(hosts[0]) }
        }
    }
}
