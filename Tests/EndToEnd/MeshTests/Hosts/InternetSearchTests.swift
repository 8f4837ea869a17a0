// Hosts find each other again through the DHT, whose nodes are another program's.

import Foundation
import Testing

@testable import Harness

@Suite("Hosts that look for each other on the internet", .scheduled(.medium))
struct InternetSearchTests {
    private static let hasLibtorrent: Bool = {
        let process = Process()
        process.executableURL = URL(filePath: "/usr/bin/python3")
        process.arguments = ["-c", "import libtorrent"]
        process.standardError = FileHandle.nullDevice
        guard (try? process.run()) != nil else { return false }
        process.waitUntilExit()
        return process.terminationStatus == 0
    }()

    @Test(
        "hosts that all restart at new addresses find each other again, and names resolve",
        .enabled(if: hasLibtorrent, "needs python3-libtorrent"))
    func moved() async throws {
        try await Internet.with("b", "c") { internet in
            let hosts = internet.hosts
            for host in hosts {
                try await eventually("\(host.name) to know all three: \(host.nodeLog)") {
                    try JSON(parsing: await host.mesh("hosts", "--json").output).list.count == 3
                }
            }
            // The domain's policy turns on the search for the others, and the first host's own config does so for it.
            let policy = try hosts[0].mesh.write(
                "mesh-policy: 1\nunmatched: configs\ndiscover: internet\n", to: "policy.yaml")
            for words in [["trust", "policy-key"], ["policy", "apply", policy]] {
                let said = try await hosts[0].mesh(words[0], words[1], words.count > 2 ? words[2] : "--json")
                try #require(said.isSuccess, "\(said)")
            }
            for host in hosts {
                try await eventually("\(host.name) to have the policy: \(host.nodeLog)") {
                    try await host.mesh("policy", "show").output.contains("discover: internet")
                }
            }
            let outsiders = try await internet.outsiders(12)
            for host in hosts { await host.stopHard() }
            for (number, host) in hosts.enumerated() {
                try await host.address("203.0.113.\(50 + number)/24")
                try host.meet(
                    """
                    listen: "0.0.0.0:7400"
                    discover: \(number == 0 ? "[hosts, internet]" : "hosts")
                    bootstrap: "203.0.113.100:6881"

                    """)
            }
            try hosts[0].mesh.write("from a host that moved\n", to: "www/index.html")
            let web = try hosts[0].launch(
                "web", ["--serve", "8080", "--accept", "client"],
                ["python3", "-m", "http.server", "8080", "-d", hosts[0].mesh.work + "/www"])
            for host in hosts.dropFirst() { _ = try host.launch("idle", [], ["sleep", "600"]) }
            for host in hosts {
                try await eventually("\(host.name) to meet both: \(host.nodeLog)", within: .seconds(60)) {
                    // The host's launch may not have started the node yet.
                    let listed = try await host.mesh("hosts", "--json")
                    guard listed.isSuccess else { return false }
                    let known = try JSON(parsing: listed.output).list
                    let places = known.flatMap { $0["addresses"].strings }
                    return (50..<53).allSatisfy { number in places.contains("203.0.113.\(number):7400") }
                }
            }
            try await web.listens(on: 8080)
            let page = try await hosts[2].launch(
                "client", ["--call", "web:8080"], ["curl", "-sS", "-m", "15", "http://web.mesh:8080/"]
            ).outcome()
            #expect(page.line == "from a host that moved", "\(page)")
            // A host that the others have found first has had no need of the DHT.
            try await eventually("one to tell of the hash table's answer", within: .seconds(60)) {
                for host in hosts {
                    let status = try await host.mesh("node", "status").output
                    if status.contains("nodes of BitTorrent's DHT responded") { return true }
                }
                return false
            }
            // The next search starts from these nodes, whether or not the usual ones answer.
            try await eventually("nodes of the table on a disk") {
                hosts.contains { host in
                    FileManager.default.fileExists(atPath: "\(host.mesh.state)/node/hash-table")
                }
            }
            #expect(outsiders.process.ended == nil)
        }
    }
}
