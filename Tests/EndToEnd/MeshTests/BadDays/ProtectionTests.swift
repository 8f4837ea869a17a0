import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Protection never ends silently", .scheduled(.long))
struct ProtectionTests {
    private static let copied = "x-mesh: {copies: 2}\nvolumes: {data: {}}\nservices:\n  "

    @Test("an automatic or manual rollback gives the restored version its volume's home again")
    func rollback() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let script =
                "image: box, stop_signal: SIGKILL, command: [sh, -c, '[ -d /db ] && exec busybox sleep infinity']"
            try await site.apply(Self.copied + "db: {\(script), volumes: ['data:/db']}", on: a)
            try await site.inside("db", "echo row >/db/rows", from: a)

            try a.mesh.write("name: p\n" + Self.copied + "db: {\(script)}", to: "compose.yaml")
            let failed = try await site.outcome(a, ["apply"])
            #expect(
                !failed.isSuccess && failed.error.contains("warning: p/data loses its copies"), "\(failed)")
            #expect(try await site.inside("db", "busybox cat /db/rows", from: a) == "row")
            try await site.copy("db", from: a)

            try await site.apply(Self.copied + "db: {\(DataHosts.idle)}", on: a)
            try await site.type(a, "rollback", "p/db")
            #expect(try await site.inside("db", "busybox cat /db/rows", from: a) == "row")
            try await site.copy("db", from: a)
            #expect(try await site.type(a, "rollback", "p/db").contains("p/data loses its copies"))
        }
    }

    @Test("replicas that end an image volume's copies are reported, by the apply and by the forecast")
    func replicas() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try await site.apply(Self.copied + "web: {\(DataHosts.declaring)}", on: a)
            let applied = try await site.apply(
                Self.copied + "web: {\(DataHosts.declaring), deploy: {replicas: 2}}", on: a)
            #expect(applied.contains("warning: p/web_data loses its copies"), "\(applied)")
            let lines = try JSON(parsing: try await site.outcome(a, ["check", "--json"]).output)["forecast"]
                .list
            #expect(
                !lines.isEmpty && lines.allSatisfy { $0["text"].text?.contains("/data") == true }, "\(lines)")
            try await site.type(a, "rollback", "p/web")
            try await site.copy("web", from: a)
        }
    }

    @Test("a host that can't give files their owners holds no copy")
    func owners() async throws {
        try await LocalNetwork.with("a", "d") { hosts in
            let (a, d) = (hosts[0], try await hosts[1].operated(by: try #require(Person(uid: 65_534))))
            let site = try await DataHosts([a, d])
            try await site.shell(a, "mkdir data; echo row >data/rows; chown 999 data/rows")
            try await site.apply(Self.copied + "db: {\(DataHosts.idle), volumes: ['./data:/db']}", on: a)
            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)
            let refused = try await site.outcome(a, ["volume", "copy", volume])
            #expect(!refused.isSuccess && refused.error.contains("up to 999:0"), "\(refused)")
            #expect(try await site.forecast(losing: a, on: a)["p/db"]?["state"].text == "bad")
            #expect(try await !site.outcome(a, ["volume", "move", volume, "d"]).isSuccess)

            try await site.inside("db", "busybox chown 0 /db/rows", from: a)
            try await site.copy("db", from: a)
        }
    }

    @Test("a copy that 0.3.0 has taken, and that its host can't unpack, doesn't count after the upgrade")
    func earlierCopy() async throws {
        try await LocalNetwork.with("a", "d") { hosts in
            let (a, d) = (hosts[0], try await hosts[1].operated(by: try #require(Person(uid: 65_534))))
            try await d.install(try await a.mesh.unpackThirdRelease())
            let site = try await DataHosts([a, d])
            try await site.shell(a, "mkdir data; echo row >data/rows; chown 999 data/rows")
            try await site.apply(Self.copied + "db: {\(DataHosts.idle), volumes: ['./data:/db']}", on: a)
            try await site.copy("db", from: a)
            try await d.upgrade()
            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)
            try await eventually("the forecast to name the copy's fault", within: DataHosts.slow) {
                _ = try await site.outcome(a, ["volume", "copy", volume])
                let line = try await site.forecast(losing: a, on: a)["p/db"]
                return line?["outcome"].text == "blocked" && line?["state"].text == "bad"
            }
        }
    }

    @Test(
        "a clean shutdown of the home copies the last writes, also those of the program's exit",
        arguments: [false, true])
    func shutdown(isCutOff: Bool) async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
            let script = "trap \"echo last >>/db/rows; exit\" TERM; busybox sleep infinity & wait"
            try await site.shell(a, "mkdir data; touch data/rows")
            try await site.apply(
                Self.copied + "db: {image: box, command: [sh, -c, '\(script)'], volumes: ['./data:/db']}",
                on: a)

            let runner = try await a.runAsUnit()
            try await site.awaitAll()
            try await site.copy("db", from: a)
            try await site.inside("db", "echo upload >>/db/rows", from: a)
            if isCutOff { try await b.cutOff() }
            let ended = try await runner.end()
            #expect(
                ended.isSuccess && ended.error.contains("some volume copies lack") == isCutOff, "\(ended)")
            guard !isCutOff else { return }
            await a.stopHard()

            _ = try await site.screen(b, with: "--off")
            try await site.type(b, "hosts", "drain", "a", "--off", "--yes")
            #expect(try await site.inside("db", "busybox cat /db/rows", from: b) == "upload\nlast")
        }
    }
}
