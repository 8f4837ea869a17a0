// More hosts than are all connected with each other.

import Foundation
import Testing

@Suite("A domain of many hosts", .scheduled(.medium))
struct ManyHostsTests {
    @Test("each has a few neighbours, and hears through them of all hosts and of what it calls")
    func updates() async throws {
        let names = (0..<23).map { "h\($0)" }
        try await LocalNetwork.with(names) { hosts in
            let code = try await hosts[0].invite("--may-run", "*", "--hosts", "64")
            for host in hosts.dropFirst() {
                let joined = try await host.mesh("join", "--host", host.name, code)
                #expect(joined.isSuccess, "\(joined)")
            }
            let last = hosts[22]
            try await eventually("few neighbours: \(last.nodeLog)") {
                let known = try JSON(parsing: await last.mesh("hosts", "--json").output).list
                let neighbours = try await last.node()?["neighbours"].number ?? 0
                return known.count == 23 && known.allSatisfy { $0["here"].isTrue } && 1..<15 ~= neighbours
            }
            let server = hosts[11]
            try server.mesh.write("from the eleventh\n", to: "www/index.html")
            let web = try server.launch(
                "web", ["--serve", "8080", "--accept", "client"],
                ["python3", "-m", "http.server", "8080", "-d", server.mesh.work + "/www"])
            try await web.listens(on: 8080)
            let page = try await last.launch(
                "client", ["--call", "web"], ["curl", "-sS", "-m", "15", "http://web.mesh:8080/"]
            ).outcome()
            #expect(page.line == "from the eleventh", "\(page)")
            for host in hosts { #expect(!host.nodeLog.contains("is replaced"), "\(host.nodeLog)") }
        }
    }
}
