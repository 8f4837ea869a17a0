// Hosts that were removed while they were off, and boot again.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("A removed host that comes back", .scheduled(.long))
struct RemovedHostTests {
    private static let slow = LedgerHosts.slow

    private func page(at address: String, from host: Host) async throws -> Outcome {
        try await host.curl(["-f", "--connect-to", "::\(address):", "http://web.example.com/"])
    }

    private func holders(_ ledger: LedgerHosts, on host: Host) async throws -> [String] {
        try await ledger.volume(on: host)["copies"].list.compactMap { $0["host"].text }
    }

    private func standsDown(_ host: Host) async throws {
        var listed: Outcome?
        try await eventually("\(host.name) to hear of its removal: \(host.nodeLog)", within: Self.slow) {
            listed = try await host.mesh("ps")
            return listed?.error.contains("this host was removed") == true
        }
        #expect(listed?.ending == .exited(1) && listed?.error.contains("mesh join --leave TOKEN") == true)
        try await host.runsNothing()
        for command in ["check", "alerts"] {
            let told = try await host.mesh(command)
            #expect(
                told.ending == .exited(1) && (told.output + told.error).contains("this host was removed"),
                "\(told)")
        }
        let refused = try await host.mesh("apply", try host.sleeper("late"))
        #expect(!refused.isSuccess && refused.error.contains("mesh join --leave"), "\(refused)")
    }

    @Test("removed hosts stop their work and sites at first contact, keep their data, and join again")
    func removed() async throws {
        try Skip.unlessInstalled("caddy", "pebble", "openssl")
        try await LocalNetwork.with("a", "b", "c", "fresh") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            _ = try await Pebble(on: b, at: "10.79.0.2", leadingTo: "10.79.0.2")
            let ledger = try await LedgerHosts(hosts, settings: "copies: 2")
            try await b.does(["join", "--host", "b", try await a.invite("--managers")])
            try await eventually("a copy on b", within: Self.slow) {
                try await holders(ledger, on: b) == ["b"]
            }
            // No registry has the image, so the copy would be useless without it.
            #expect(try await b.does(["image", "list"]).contains("ledger"))
            try await c.does(["join", "--host", "c", try await b.invite("--may-run", "*")])
            try await c.does(["apply", try c.sleeper("own")])
            let web = try a.config(
                "web", "command: [python3, -m, http.server, '8080']", "serves: [8080]",
                "site: http://web.example.com")
            let lone = try a.sleeper("lone", "image: ledger", "volumes: [\"lone:/data\"]", "hosts: [c]")
            try await ledger.type(a, "apply", web, lone)
            try await eventually("the site on a", within: Self.slow) {
                try await page(at: "10.79.0.1", from: b).isSuccess
            }
            for host in [a, c] { await host.stopHard() }
            try await eventually("the loss to be told") {
                try await b.mesh("ps").output.contains("bank/ledger waits")
            }
            // The first host fails the handshake from now on, and the other one passes it.
            let waiting = try await ledger.outcome(b, "hosts", "remove", "c")
            #expect(
                waiting.ending == .exited(1) && waiting.output.contains("default/lone waits"), "\(waiting)")
            let removal = try await ledger.outcome(b, "hosts", "remove", "a")
            try #require(
                removal.isSuccess && removal.output.contains("bank/ledger starts with"), "\(removal)")
            try await ledger.grows()

            for host in [a, c] { try await host.boot() }
            for host in [a, c] { try await standsDown(host) }
            #expect(try await !page(at: "10.79.0.1", from: b).isSuccess)
            #expect(FileManager.default.fileExists(atPath: ledger.directory(on: a) + "/data/db"))
            #expect(try await b.hosts().count == 1)

            let runs = ledger.runs
            try await ledger.type(a, "join", "--leave", try await b.invite("--managers"))
            try await eventually("the site on a again", within: Self.slow) {
                try await page(at: "10.79.0.1", from: b).isSuccess
            }
            try await eventually("a copy on a", within: Self.slow) {
                try await holders(ledger, on: b) == ["a"]
            }
            #expect(ledger.runs == runs, "the service has run on its former data")

            // A fresh machine takes a removed host's name.
            try await hosts[3].does(["join", "--host", "c", try await b.invite("--may-run", "*")])
            #expect(
                try await b.does(["apply", try b.sleeper("new", "hosts: [c]")]).hasSuffix("running on c\n"))
            // The name doesn't bring the data of a service without copies.
            try await eventually("the missing data to be told") {
                try await b.mesh("ps").output.contains("default/lone on c is missing")
            }
            #expect(!FileManager.default.fileExists(atPath: hosts[3].mesh.state + "/volumes/default/lone"))
            for host in hosts { await host.stopHard() }
        }
    }
}
