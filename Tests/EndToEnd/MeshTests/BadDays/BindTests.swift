// Binds and the volumes of images are data like named volumes, and a user's directory is never deleted or overwritten.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Data in binds and in the volumes of images", .scheduled(.long))
struct BindTests {
    private static let project = """
        x-mesh: {copies: 2}
        services:
          db: {\(DataHosts.idle), volumes: ['./data:/db', './app.conf:/app.conf', '/srv/media:/media']}
          web: {\(DataHosts.idle), volumes: ['./data/sub:/sub:ro']}
          cache: {\(DataHosts.declaring), user: www-data}
          proxy: {\(DataHosts.idle)}
        """
    private static let write =
        "for file in /db/rows /db/sub/rows /app.conf /media/rows; do echo $0 >>$file; done"
    private static let read = "echo $(busybox cat /db/rows /app.conf /media/rows)"

    @Test(
        "one top-level x-mesh line makes all data of a compose file copied, movable and safe from a host's loss",
        arguments: Effort.cases(Starter.ordinary, long: .root))
    func wholeFile(_ starter: Starter) async throws {
        try await LocalNetwork.with("a", "b", "c", as: starter) { hosts in
            let (a, b, c) = (hosts[0], hosts[1], hosts[2])
            let site = try await DataHosts(hosts)
            func write(_ row: String) async throws {
                try await site.inside("db", Self.write.replacingOccurrences(of: "$0", with: row), from: c)
            }
            try await site.shell(a, "mkdir -p data/sub; : >app.conf; touch -d @-5.5 data/old")
            try a.mesh.write("name: p\n\(Self.project)\n", to: "compose.yaml")
            let plan = try await site.type(a, "plan")
            #expect(plan.contains("with 2 copies; add :ro to send it to other hosts"), "\(plan)")
            #expect(plan.contains("as the volume cache_data, with 2 copies; add scratch:"), "\(plan)")

            let applied = try await site.apply(Self.project, on: a)
            #expect(
                applied.contains("p/db: running on a") && applied.contains("p/web: running on a"),
                "\(applied)")
            #expect(
                applied.contains("/srv/media doesn't exist on any host") && !applied.contains("warning"),
                "\(applied)"
            )
            try await write("1")
            try await site.inside("cache", "echo cached >/data/rows; busybox chmod 700 /data", from: a)
            try await site.shell(b, "mkdir /srv/media; echo other >/srv/media/rows")

            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)
            try await site.type(c, "volume", "move", volume, "b")
            try await write("2")
            #expect(try await site.inside("db", Self.read, from: a) == "1 2 1 2 1 2")
            #expect(try await site.inside("web", "echo $(busybox cat /sub/rows)", from: a) == "1 2")
            #expect(try await site.shell(a, "echo $(cat data/rows app.conf /srv/media/rows)") == "1 1 1")
            #expect(try await site.type(b, "run", "p/db", "sh", "-c", Self.read).hasPrefix("1 2 1 2 1 2"))
            let stale = try await site.outcome(a, ["run", "p/db", "sh", "-c", Self.read])
            #expect(!stale.isSuccess || stale.line == "1 2 1 2 1 2", "\(stale)")
            #expect(try await site.shell(b, "cat /srv/media/rows") == "other")
            try await eventually("the unused directory to be told") {
                try await site.type(a, "volume", "list").contains("/srv/media on a is no longer used")
            }
            // Another checkout of the project means the same data.
            try await site.shell(c, ": >app.conf")
            try c.mesh.write("name: p\n\(Self.project)\n", to: "compose.yaml")
            try await site.type(c, "volume", "edits", "./app.conf", "--discard")
            try await site.apply(Self.project, on: c)
            #expect(try await site.inside("db", Self.read, from: a) == "1 2 1 2 1 2")

            let back = try await site.type(b, "volume", "move", volume, "a")
            #expect(back.contains("the data is at /srv/media again"), "\(back)")
            try await write("3")
            #expect(try await site.shell(a, "echo $(cat data/rows app.conf)") == "1 2 3 1 2 3")
            #expect(try await site.shell(a, "echo $(cat data.mesh-*/rows app.conf.mesh-*)") == "1 1")

            #expect(try await site.shell(a, "stat -c %.1Y data/old") == "-5.5")

            let cache = try await site.home(of: "cache", a)
            if cache.name != "a" { try await site.type(b, "volume", "move", "p/cache_data", "a") }
            try await site.copy("db", from: b)
            try await site.copy("cache", from: b)
            await a.stopHard()
            let screen = try await site.screen(b, with: "p/db waits")
            try await site.follow("mesh hosts drain a --off", on: screen, at: b)
            #expect(try await site.inside("db", Self.read, from: b) == "1 2 3 1 2 3 1 2 3")
            #expect(try await site.inside("cache", "busybox cat /data/rows", from: b) == "cached")
        }
    }

    @Test(
        "on a single host, a service waits if its bind has lost its files, but starts fresh after mesh rm")
    func oneHost() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let project = "services:\n  db: {\(DataHosts.idle), volumes: ['./data:/db']}"
            try await site.apply(project, on: a)
            try await site.inside("db", "echo 1 >/db/rows", from: a)
            try await site.type(
                a, "volume", "backup", try #require(try await site.volume(of: "db", a)["volume"].text),
                "db.tar")

            await a.stopHard()
            try await site.shell(a, "mv data disk; mkdir data")
            try await a.boot()
            _ = try await site.screen(a, with: "is not the directory that held the volume's data")
            #expect(try await a.mesh("check").ending == .exited(1))
            try await site.shell(a, "rmdir data; mv disk data")
            #expect(
                try await site.inside("db", "echo 2 >>/db/rows; echo $(busybox cat /db/rows)", from: a)
                    == "1 2")

            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)
            try await site.type(a, "stop", "p/db")
            try await site.type(a, "volume", "restore", volume, "db.tar")
            try await site.apply(project, on: a)
            #expect(try await site.inside("db", "busybox cat /db/rows", from: a) == "1")
            #expect(try await site.shell(a, "echo $(cat data/rows data.mesh-*/rows)") == "1 1 2")

            let renamed = try await site.apply(
                project.replacingOccurrences(of: "  db:", with: "  store:"), on: a)
            #expect(renamed.contains("p/db is stopped, since it is no longer in the file"), "\(renamed)")
            try await site.type(a, "rm", "p/db", "p/store")
            try await site.shell(a, "rm -r data")
            let fresh = try await site.apply(project, on: a)
            #expect(
                fresh.contains("it has no copy, and p/db starts with the data that is there now"), "\(fresh)")
            #expect(try await site.inside("db", "busybox ls -A /db", from: a) == "")
            await a.stopHard()
        }
    }

    @Test(
        "an upgrade ties services of 0.2.0 to their data without a restart, and the next apply lets the data move"
    )
    func released() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            for host in hosts { try await host.installSecondRelease() }
            let (a, b) = (hosts[0], hosts[1])
            try await a.type("apply", try a.sleeper("idle"))
            let site = try await DataHosts(hosts)
            let project =
                "services:\n  db: {\(DataHosts.idle), volumes: ['/srv/db:/data']}\n  cache: {\(DataHosts.declaring)}"
            for host in hosts { try await site.shell(host, "mkdir /srv/db; echo \(host.name) >/srv/db/rows") }
            try await site.type(a, "hosts", "cordon", "a")
            try await site.apply(project, on: a)
            try await site.type(a, "hosts", "uncordon", "a")
            for service in ["db", "cache"] { try await site.inside(service, "echo 1 >>/data/rows", from: a) }
            let launches = try await b.launchers().filter { $0.key.hasPrefix("p/") }
            #expect(launches.count == 2)

            try await a.install(try Executables.directory.get())
            #expect(
                try await site.type(a, "upgrade", "--local", "--plan").contains(
                    "p/db stays on b with /srv/db"))
            try await a.upgrade()
            try await eventually("the orders to name b", within: DataHosts.slow) {
                try await !site.type(a, "upgrade", "--local", "--plan").contains("stays on b")
            }
            #expect(try await site.outcome(a, ["hosts", "drain", "b"]).ending == .exited(1))
            try await site.type(a, "hosts", "uncordon", "b")
            try await b.upgrade()
            try await site.awaitAll()
            try await site.apply(project, on: a)
            #expect(try await b.launchers().filter { $0.key.hasPrefix("p/") } == launches)

            try await site.type(a, "hosts", "drain", "b")
            #expect(try await site.inside("db", "echo $(busybox cat /data/rows)", from: a) == "b 1")
            #expect(try await site.inside("cache", "busybox cat /data/rows", from: a) == "1")
            #expect(try await site.shell(a, "cat /srv/db/rows") == "a")
        }
    }

    @Test("an oversized bind, a missing external volume and a renamed volume are reported")
    func warnings() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let disk = a.mesh.state + "/volumes"
            try await a.succeed(["mkdir", "-p", "-m", "700", a.mesh.state, disk])
            try await a.succeed(["mount", "-t", "tmpfs", "-o", "size=4m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let site = try await DataHosts(hosts)
            try await site.shell(a, "mkdir /srv/films; head -c 5000000 /dev/urandom >/srv/films/one")
            let project = """
                x-mesh: {copies: 2}
                volumes: {old: {external: true}, new: {}}
                services:
                  db: {\(DataHosts.idle), volumes: ['old:/db', '/srv/films:/films']}
                """
            let first = try await site.apply(project, on: a)
            #expect(first.contains("list /srv/films in local: or shared:"), "\(first)")
            #expect(first.contains("the external volume p/old was not found on any host"), "\(first)")
            let findings = try JSON(parsing: try await a.mesh("check", "--json").output)["findings"].list
            for text in ["external volume p/old", "p/db: none yet"] {
                #expect(
                    findings.first { $0["text"].text?.contains(text) == true }?["state"].text == "bad",
                    "\(findings)")
            }
            let second = try await site.apply(project.replacingOccurrences(of: "'old:", with: "'new:"), on: a)
            #expect(
                second.contains("p/new starts empty; the data that p/db had at /db stays in p/old"),
                "\(second)")
            let third = try await site.apply(
                project.replacingOccurrences(of: "'/srv/films:", with: "'films:").replacingOccurrences(
                    of: "new: {}", with: "films: {}"), on: a)
            #expect(
                third.contains("p/films starts empty; the data that p/db had at /films stays in /srv/films"),
                "\(third)")
            await a.stopHard()
        }
    }
}
