// A project's data shares one home and one snapshot, and so returns to one point in time.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("The data of a whole project", .scheduled(.long))
struct ProjectDataTests {
    private static func project(_ settings: String, web: String = "") -> String {
        """
        x-mesh: {\(settings)}
        volumes: {rows: {}, files: {}}
        services:
          db: {\(DataHosts.idle), volumes: ['rows:/data']}
          web: {\(DataHosts.idle), volumes: ['files:/data'], x-mesh: {\(web)}}
        """
    }

    private func write(_ row: String, _ site: DataHosts, from host: Host) async throws {
        for service in ["db", "web"] {
            try await site.inside(service, "echo \(row) >>/data/rows", from: host)
        }
    }

    private func rows(_ site: DataHosts, from host: Host) async throws -> [String] {
        let read = "echo $(busybox cat /data/rows)"
        return [
            try await site.inside("db", read, from: host), try await site.inside("web", read, from: host),
        ]
    }

    private func awaitOneSnapshot(_ site: DataHosts, on host: Host) async throws {
        try await eventually("one snapshot of both volumes", within: DataHosts.slow) {
            try await site.outcome(host, ["volume", "copy", "p/rows"]).output.hasPrefix(
                "p/files, p/rows: copied")
        }
    }

    /// The project's name and a time restore all of it, while it runs.
    private func restoreToTime(_ site: DataHosts, on home: Host) async throws {
        let a = site.hosts[0]
        let older = try JSON(parsing: try await site.type(home, "volume", "backups", "--json", "p")).list
        let time = try #require(older.last?["time"].text)
        try await Task.sleep(for: .seconds(1))
        try await write("3", site, from: a)
        try await site.type(home, "volume", "backup", "p/rows")
        #expect(
            try await site.outcome(
                home, ["volume", "restore", "--backup", "p", "--at", "2001-01-01 04:00"]
            ).error.contains("has no backup from"))
        for doubtful in ["2", "0400", "2026-02-30", "2999-01-01"] {
            let outcome = try await site.outcome(
                home, ["volume", "restore", "--backup", "p", "--at", doubtful])
            #expect(outcome.ending == .exited(64), "\(outcome)")
        }
        try await site.type(home, "volume", "restore", "--backup", "p", "--at", time)
        #expect(try await rows(site, from: a) == ["1", "1"])
        try await site.type(home, "volume", "backup", "p/files", "files.tar")
        try await site.type(a, "stop", "p/web")
        try await site.shell(home, "head -c 700 files.tar >cut.tar; mkfifo pipe")
        for (words, error) in [
            (["restore", "cut.tar"], "is truncated"), (["backup", "pipe"], "not a regular file"),
        ] {
            #expect(
                try await site.outcome(home, ["volume", words[0], "p/files", words[1]]).error.contains(error))
        }
        #expect(
            try await site.type(home, "volume", "restore", "p/files", "files.tar").contains(
                "different times: p/rows"))
        try await site.type(a, "restart", "p/web")
    }

    @Test("a restored backup wins over the copy after the home's loss")
    func restoredBesideCopy() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let place = try NetworkShare.directory() + "/all"
            let project =
                "x-mesh: {copies: 2, backup: {to: \(place), password: secret, trial: files}}\nvolumes: {rows: {}}\n"
                + "services:\n  db: {\(DataHosts.idle), volumes: ['rows:/data']}"
            try await site.apply(project, on: a)
            // The move gives the data a later epoch than a restored volume starts with.
            let home = try await site.copy("db", from: a)
            try await site.type(a, "volume", "move", "p/rows", home.name)
            try await site.inside("db", "echo good >/data/rows", from: a)
            try await site.type(home, "volume", "backup", "p/rows")
            try await site.inside("db", "echo damaged >/data/rows", from: a)
            let holder = try await site.copy("db", from: a)
            await home.stopHard()
            _ = try await site.screen(holder, with: "--off")
            try await site.shell(holder, "RESTIC_PASSWORD=secret mesh volume restore --backup p \(place)")
            try await site.type(holder, "hosts", "drain", home.name, "--off", "--yes")
            #expect(try await site.inside("db", "busybox cat /data/rows", from: holder) == "good")
        }
    }

    @Test("a backup from before a new volume is restored once the project's file is that of its time")
    func beforeVolume() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let first =
                "x-mesh: {backup: {to: \(try NetworkShare.directory())/all, trial: files}}\nvolumes: {rows: {}, files: {}}\n"
                + "services:\n  db: {\(DataHosts.idle), volumes: ['rows:/data']}"
            try await site.apply(first, on: a)
            let home = try await site.home(of: "db", a)
            let other = try #require(hosts.first { $0.name != home.name })
            try await site.inside("db", "echo 1 >/data/rows", from: a)
            try await site.type(home, "volume", "backup", "p/rows")
            let listed = try JSON(parsing: try await site.type(home, "volume", "backups", "--json", "p")).list
            let restore = [
                "volume", "restore", "--backup", "p", "--at", try #require(listed.last?["id"].text),
            ]
            try await site.apply(first.replacing("']", with: "', 'files:/files']"), on: a)
            try await site.inside("db", "echo 2 >/data/rows", from: a)
            let refused = try await site.outcome(other, restore)
            #expect(
                refused.ending == .exited(1) && refused.error.contains("p/files has no backup"), "\(refused)")
            #expect(try await site.inside("db", "busybox cat /data/rows", from: a) == "2")
            try await site.apply(first, on: a)
            try await site.type(a, "hosts", "drain", other.name)
            #expect(
                try await site.outcome(other, restore).error.contains(
                    "drained, or may not run it; nothing was changed"))
            try await site.type(a, "hosts", "uncordon", other.name)
            #expect(try await site.outcome(other, restore).isSuccess)
            #expect(try await site.inside("db", "busybox cat /data/rows", from: a) == "1")
        }
    }

    @Test("services are placed, backed up, restored and moved together, until one is made independent")
    func together() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            let settings = "copies: 2, backup: {to: \(try NetworkShare.directory())/all, trial: files}"
            try await site.apply(Self.project(settings), on: a)
            let home = try await site.home(of: "db", a)
            #expect(try await site.home(of: "web", a).name == home.name)
            try await write("1", site, from: a)
            let holder = try await site.copy("db", from: a)
            let line = try #require(try await site.forecast(losing: home, on: a)["p/web"])
            #expect(
                line["state"].text == "ok" && line["text"].text?.contains("independent: true") == true,
                "\(line)")

            // A script of 0.3.0 stops only the service whose volume it names.
            try await site.type(home, "volume", "backup", "p/rows")
            try await write("2", site, from: a)
            try await site.type(a, "stop", "p/db")
            try await site.type(home, "volume", "restore", "--backup", "p/rows")
            try await site.type(a, "restart", "p/db")
            #expect(try await rows(site, from: a) == ["1", "1"])

            try await restoreToTime(site, on: home)

            let launches = try await home.launchers().filter { $0.key.hasPrefix("p/") }
            try await site.apply(Self.project(settings, web: "independent: true"), on: a)
            #expect(try await home.launchers().filter { $0.key.hasPrefix("p/") } == launches)
            try await site.type(a, "volume", "move", "p/files", holder.name)
            #expect(try await site.home(of: "db", a).name == home.name)

            try await site.apply(Self.project(settings), on: a)
            try await site.copy("db", from: a)
            let apart = try #require(try await site.forecast(losing: home, on: a)["p/db"])
            #expect(
                apart["state"].text == "note"
                    && apart["text"].text?.contains("different points in time") == true,
                "\(apart)")
            try await site.type(a, "volume", "move", "p/files", home.name)
            try await awaitOneSnapshot(site, on: a)
            #expect(try await rows(site, from: a) == ["1", "1"])
        }
    }

    @Test("PostgreSQL doesn't get ahead of the project's files, and one command recovers its later writes")
    func laterWrites() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            // The hosts' images differ, so the host with the copy can start the database only if the copy has brought its image.
            for host in hosts {
                try await host.provideImages(["shop": try await DataTests().shopImage(a.mesh)])
            }
            let bin = DataTests.postgres + "/bin"
            let start =
                "[ -d /data/pg ] || \(bin)/initdb -N -U u --wal-segsize 1 /data/pg; exec \(bin)/postgres -D /data/pg -k /tmp"
            try await site.apply(
                """
                x-mesh: {copies: 2}
                volumes: {rows: {}, files: {}}
                services:
                  db: {image: shop, user: www-data, stop_signal: SIGINT, command: [sh, -c, '\(start)'], volumes: ['rows:/data']}
                  web: {\(DataHosts.idle), volumes: ['files:/data']}
                """, on: a)
            func sql(_ text: String, from host: Host) async throws -> String {
                try await site.inside(
                    "db", "echo $(\(bin)/psql -qAt -h /tmp -U u postgres -c '\(text)' || kill $$)", from: host
                )
            }
            _ = try await sql("create table rows as select 1", from: a)
            let (home, holder) = (try await site.home(of: "db", a), try await site.copy("db", from: a))
            let lock = try await home.lockStore("own-")
            _ = try await sql(
                "insert into rows values (2); create table marker as select $$later-write$$", from: a)
            try await eventually("the log to arrive", within: DataHosts.slow) {
                let words = [
                    "sh", "-c", "grep -rqa later-write \(holder.mesh.state)/volumes/.snapshots/log-*/files",
                ]
                return try await holder.start(words, as: "grep").outcome().isSuccess
            }
            await home.stopHard()
            close(lock)
            let told = try await site.follow(
                "mesh hosts drain", on: try await site.screen(holder, with: "--off"), at: holder)
            #expect(try await sql("table rows", from: holder) == "1")
            #expect(
                try await site.follow("mesh volume restore", on: told, at: holder).contains(
                    "loses all writes to p/rows"))
            #expect(try await sql("table rows", from: holder) == "1 2")
        }
    }

    @Test("the services of 0.3.0 that share a home get one snapshot without a restart")
    func joinedAfterUpgrade() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let site = try await start(.version3, on: hosts, "copies: 2")
            let launches = try await hosts[0].launchers().filter { $0.key.hasPrefix("p/") }
            for host in hosts { try await host.upgrade() }
            try await awaitOneSnapshot(site, on: hosts[0])
            #expect(try await hosts[0].launchers().filter { $0.key.hasPrefix("p/") } == launches)
            #expect(try await rows(site, from: hosts[1]) == ["1", "1"])
        }
    }

    @Test(
        "the separate copies and backups of a release open whole",
        arguments: [.previous] + Effort.cases(FormerRelease.version3, long: .version2))
    func released(_ release: FormerRelease) async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let backup = "backup: {to: \(try NetworkShare.directory())/all, password: secret, trial: files}"
            let site = try await start(release, on: hosts, "copies: 2, \(backup)")
            for volume in ["p/rows", "p/files"] { try await site.type(a, "volume", "backup", volume) }
            try await write("2", site, from: a)
            for service in ["db", "web"] { try await site.copy(service, from: a) }
            await a.stopHard()
            _ = try await site.screen(b, with: "--off")
            try await b.upgrade()
            try await site.follow("mesh hosts drain", on: try await site.screen(b, with: "--off"), at: b)
            #expect(try await rows(site, from: b) == ["1 2", "1 2"])
            try await site.type(b, "stop", "p/db", "p/web")
            for volume in ["p/rows", "p/files"] {
                try await site.type(b, "volume", "restore", "--backup", volume)
            }
            try await site.type(b, "restart", "p/db", "p/web")
            #expect(try await rows(site, from: b) == ["1", "1"])
        }
    }

    /// Starts both services on the first host, with a row each.
    private func start(_ release: FormerRelease, on hosts: [Host], _ settings: String) async throws
        -> DataHosts
    {
        for host in hosts { try await host.install(try await host.mesh.unpack(release)) }
        let a = hosts[0]
        try await a.type("apply", try a.sleeper("idle"))
        let site = try await DataHosts(hosts)
        try await site.type(a, "hosts", "cordon", "b")
        // 0.2.0 has no settings at the top of a file, and damages a repository that two services create at once.
        let services = [("db", "rows"), ("web", "files")].map { name, volume in
            let own = release == .version2 ? settings.replacing("/all", with: "/" + name) : settings
            return "  \(name): {\(DataHosts.idle), volumes: ['\(volume):/data'], x-mesh: {\(own)}}\n"
        }
        try await site.apply("volumes: {rows: {}, files: {}}\nservices:\n" + services.joined(), on: a)
        try await site.type(a, "hosts", "uncordon", "b")
        try await write("1", site, from: a)
        return site
    }
}
