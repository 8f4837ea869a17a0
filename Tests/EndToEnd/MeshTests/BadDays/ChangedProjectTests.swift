// Copies and orders stay right while a project's volumes change, and while commands meet absent hosts or are interrupted.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Copies of projects that change", .scheduled(.long))
struct ChangedProjectTests {
    private static func project(_ services: String...) -> String {
        "x-mesh: {copies: 2}\nvolumes: {rows: {}, files: {}}\nservices:\n"
            + services.map { "  \($0)\n" }.joined()
    }

    private static let db = "db: {\(DataHosts.idle), volumes: ['rows:/data']}"
    private static let web = "web: {\(DataHosts.idle), volumes: ['files:/data']}"

    @Test(
        "the earlier copy is offered if the home is lost before a new volume is copied; a lost host's labels accumulate"
    )
    func gainedVolume() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let site = try await DataHosts(hosts)
            try await site.apply(Self.project(Self.db), on: hosts[0])
            let home = try await site.home(of: "db", hosts[0])
            try await site.inside("db", "echo 1 >/data/rows", from: home)
            let holder = try await site.copy("db", from: home)
            // The holder can't open the store of a copy with both volumes.
            let stores = holder.mesh.state + "/volumes/.snapshots"
            try await site.shell(holder, "mv \(stores) \(stores).aside; touch \(stores)")
            try await site.apply(Self.project(Self.db.replacing("']", with: "', 'files:/files']")), on: home)
            try await eventually("a forecast of the earlier copy", within: DataHosts.slow) {
                try await site.forecast(losing: home, on: holder)["p/db"]?["text"].text?.contains(
                    "without p/files") == true
            }
            await home.stopHard()
            try await site.shell(holder, "rm \(stores); mv \(stores).aside \(stores)")
            let screen = try await site.screen(holder, with: "has a copy without p/files")

            for label in ["disk=ssd", "rack=7"] {
                try await site.type(holder, "hosts", "label", home.name, label)
            }
            #expect(try await site.type(holder, "hosts", "label", home.name, "disk=").hasSuffix(": rack=7\n"))

            #expect(try await site.outcome(holder, ["hosts", "remove", home.name]).ending == .exited(1))
            try await site.follow("mesh hosts drain", on: screen, at: holder)
            #expect(try await !site.outcome(holder, ["hosts", "label", home.name, "rack=8"]).isSuccess)
            #expect(
                try await site.inside("db", "busybox cat /data/rows; busybox ls /files", from: holder) == "1")
        }
    }

    @Test(
        "a repeated restore resumes the services that an interrupted one has stopped; a removed service keeps its copy",
        arguments: [true, false])
    func interruptedAndRemoved(isCopiedAgain: Bool) async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let site = try await DataHosts(hosts)
            let slow = Self.web.replacing("SIGKILL", with: "SIGCONT, stop_grace_period: 2s")
            try await site.apply(Self.project(Self.db, slow), on: hosts[0])
            let first = try await site.home(of: "db", hosts[0])
            try await site.inside("web", "echo upload >/data/rows", from: first)
            try await site.copy("db", from: first)
            try await site.type(first, "stop", "p/db")
            try await site.shell(
                first,
                """
                mesh volume restore p/rows &
                until mesh history p/web | grep -q paused; do sleep 0.05; done
                kill -KILL $!
                """)
            #expect(try await site.outcome(first, ["check"]).output.contains("p/web was stopped"))
            try await site.type(first, "volume", "restore", "p/rows")
            #expect(try await site.inside("web", "busybox cat /data/rows", from: first) == "upload")

            try await site.type(first, "restart", "p/db")
            let (home, holder) = (
                try await site.home(of: "db", first), try await site.copy("db", from: first)
            )
            try hosts[0].mesh.write("name: p\n" + Self.project(Self.db), to: "compose.yaml")
            try await site.type(hosts[0], "up", "-d", "--remove-orphans")
            try await site.inside("db", "echo 2 >/data/rows", from: home)
            if isCopiedAgain { try await site.copy("db", from: home) }
            await home.stopHard()
            try await site.follow(
                "mesh hosts drain", on: try await site.screen(holder, with: "--off"), at: holder)
            try holder.mesh.write("name: p\n" + Self.project(Self.db, Self.web), to: "compose.yaml")
            let held = try await site.outcome(holder, ["apply"])
            #expect(!held.isSuccess && held.error.contains("mesh hosts drain \(home.name) --off"), "\(held)")
            try await site.type(holder, "hosts", "drain", home.name, "--off")
            #expect(try await site.inside("web", "busybox cat /data/rows", from: holder) == "upload")
            guard isCopiedAgain else { return }
            #expect(try await site.inside("db", "busybox cat /data/rows", from: holder) == "2")
        }
    }

    @Test("restored data that the service hasn't continued with is set aside, and no failover starts with it")
    func abandonedRestore() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try await site.apply(Self.project(Self.db.replacing("']", with: "', 'files:/files']")), on: a)
            let home = try await site.home(of: "db", a)
            try await site.inside("db", "echo live >/data/rows", from: a)
            let holder = try await site.copy("db", from: a)
            let other = try #require(hosts.first { ![home.name, holder.name].contains($0.name) })
            try await site.type(a, "stop", "p/db")
            try await site.shell(
                other, "echo old >rows; tar -cf rows.tar rows; mesh volume restore p/rows rows.tar")
            try await site.type(a, "restart", "p/db")
            try await eventually("the restored volume set aside", within: DataHosts.slow) {
                try await site.type(holder, "volume", "list").contains("p/rows@")
            }
            await home.stopHard()
            try await site.follow(
                "mesh hosts drain", on: try await site.screen(holder, with: "--off"), at: holder)
            #expect(try await site.inside("db", "busybox cat /data/rows", from: holder) == "live")
        }
    }

    @Test("the last copy at a shutdown goes to the next host if the holder fails")
    func lastCopy() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let script = "trap \"echo last >>/db/rows; exit\" TERM; busybox sleep infinity & wait"
            try await site.shell(a, "mkdir data; touch data/rows")
            try await site.apply(
                Self.project("db: {image: box, command: [sh, -c, '\(script)'], volumes: ['./data:/db']}"),
                on: a)
            let runner = try await a.runAsUnit()
            try await site.awaitAll()
            let holder = try await site.copy("db", from: a)
            let other = try #require(hosts.dropFirst().first { $0.name != holder.name })
            let stores = holder.mesh.state + "/volumes/.snapshots"
            try await site.shell(holder, "mv \(stores) \(stores).aside; touch \(stores)")
            let ended = try await runner.end()
            #expect(ended.isSuccess && !ended.error.contains("some volume copies lack"), "\(ended)")
            await a.stopHard()
            try await site.follow(
                "mesh hosts drain", on: try await site.screen(other, with: "--off"), at: other)
            #expect(try await site.inside("db", "busybox cat /db/rows", from: other) == "last")
            try await site.type(other, "hosts", "label", "a", "rack=7")
            try await site.type(other, "hosts", "drain", "a", "--off")
        }
    }
}
