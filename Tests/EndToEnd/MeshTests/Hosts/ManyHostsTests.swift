// More hosts than are all connected with each other.

import Foundation
import Testing

@testable import Harness

@Suite("A domain of many hosts", .scheduled(.medium))
struct ManyHostsTests {
    @Test("each host has few neighbours, and learns through them of all hosts and of its callees")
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
            for host in hosts { #expect(!host.nodeLog.contains("replacing neighbour"), "\(host.nodeLog)") }
        }
    }

    @Test(
        "all seven hosts learn of a loss that four of them watch for; an unchanged volume's home writes no record"
    )
    func watchers() async throws {
        try await LocalNetwork.with((0..<7).map { "h\($0)" }) { hosts in
            let data = DataTests()
            try await data.succeed(
                hosts[0], "image", "import",
                try await ImageMaker(mesh: hosts[0].mesh).make("box", ["busybox"]), "box")
            try await data.join(Array(hosts.dropFirst()), to: hosts[0])
            try hosts[0].mesh.write(
                """
                name: p
                services:
                  db: {image: box, command: [busybox, sleep, "9999"], stop_signal: SIGKILL, volumes: [data:/data],
                    x-mesh: {copies: 2, hosts: [h0, h1]}}
                volumes: {data: {}}

                """, to: "compose.yaml")
            try await data.succeed(hosts[0], "apply")
            let home = hosts[try await data.volumes(hosts[0]).first?["host"].text == "h1" ? 1 : 0]
            try await eventually("a copy that leaves the home's lineage as it is", within: .seconds(120)) {
                func lineages() async throws -> String {
                    try await home.mesh.host(
                        "find", home.mesh.state, "-path", "*lineage*", "-type", "f", "-printf", "%i %T@ "
                    ).output
                }
                let before = try await lineages()
                guard try await home.mesh("volume", "copy", "p/data").isSuccess else { return false }
                return try await lineages() == before && !before.isEmpty
            }

            await hosts[6].stopHard()
            for host in hosts.dropLast() {
                try await eventually("\(host.name) to miss h6 alone", within: .seconds(120)) {
                    let all = try JSON(parsing: try await host.mesh("hosts", "--json").output).list
                    return all.count == 7
                        && all.filter { $0["instances"].number == nil }.map { $0["host"].text } == ["h6"]
                }
            }
        }
    }
}
