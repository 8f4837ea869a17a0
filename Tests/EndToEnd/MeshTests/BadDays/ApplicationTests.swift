// Real applications take uploads without rest while they lose their homes, are restored, drained and rebooted.
//
// With MESH_TEST_LONG each application has ten losses and three restores; Gitea has to be on the PATH. Otherwise WordPress has one
// of each.

import Foundation
import Testing

@testable import Harness

@Suite("Real applications", .scheduled(.long, minutes: 30))
struct ApplicationTests {
    @Test(
        "after a host's loss or a restore, every database record has its file and the forecast was right",
        arguments: Effort.first(of: RealApplication.allCases))
    func badDays(_ application: RealApplication) async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b", "c", as: .ordinary) { hosts in
            let image = try await application.image(hosts[0].mesh)
            for host in hosts { try await host.provideImages(["app": image]) }
            var run = Uploads(site: try await DataHosts(hosts), out: try NetworkShare.directory())
            for takesOver in Effort.cases(false, long: true) {
                try await run.apply(takesOver: takesOver)
                for _ in 0..<(Effort.isLong ? 5 : 1) { try await run.loseHome(takesOver: takesOver) }
                guard !takesOver else { continue }
                for _ in 0..<(Effort.isLong ? 3 : 1) { try await run.restore() }
                if Effort.isLong { try await run.drainAndReboot() }
            }
            try await run.restoreOnNewHost(image: image)
            print(
                "APPLICATION: \(application): \(run.known.count) records; ages of the copies: \(run.ages) s")
            for host in hosts { await host.stopHard() }
        }
    }
}

private struct Uploads {
    let site: DataHosts
    let out: String
    /// The uploads that must never be lost any more.
    private(set) var known: Set<String> = []
    private(set) var ages: [Int] = []
    /// A second after the last outage. Earlier uploads that aren't known may have been lost with a home.
    private var checkedAt = 0

    init(site: DataHosts, out: String) { (self.site, self.out) = (site, out) }

    private var now: Int { Int(Date().timeIntervalSince1970) }

    /// Each name with a second in which it was acknowledged.
    private var acknowledged: [(name: String, time: Int)] {
        let text = (try? String(contentsOfFile: out + "/acknowledged", encoding: .utf8)) ?? ""
        return text.split(separator: "\n").compactMap { line -> (name: String, time: Int)? in
            let words: [String] = line.components(separatedBy: " ")
            return words.count == 2 ? Int(words[1]).map { (words[0], $0) } : nil
        }
    }

    func apply(takesOver: Bool) async throws {
        let loop =
            "while busybox sleep 0.3; do n=$$(busybox cat /proc/sys/kernel/random/uuid); "
            + "sh /upload $$n && echo $$n $$(busybox date +%s) >>/out/acknowledged; done"
        let common = "image: app, user: www-data, stop_signal: SIGKILL"
        try await site.apply(
            """
            x-mesh: {copies: 2, takeover: \(takesOver), backup: {to: \(out)/backups, password: secret, trial: files}}
            volumes: {rows: {}, files: {}}
            services:
              db: {\(common), command: [sh, /database], volumes: ['rows:/data']}
              web: {\(common), command: [sh, /server], volumes: ['files:/data']}
              visitor:
                {\(common), command: [sh, -c, '\(loop)'], volumes: ['\(out):/out'], x-mesh: {scratch: [/out]}}
            """, on: site.hosts[0])
        try await awaitUploads()
        try await site.copy("db", from: site.hosts[0])
    }

    private func awaitUploads() async throws {
        let count = acknowledged.count
        do {
            try await eventually("more uploads", within: DataHosts.slow) { acknowledged.count > count + 5 }
        } catch {
            var logs = ""
            for host in site.hosts {
                for words in [["ps"], ["logs", "--tail", "8", "p/db", "p/web", "p/visitor"]] {
                    logs += "\n\(host.name): \(try await site.outcome(host, words))"
                }
            }
            throw HarnessError("\(error): \(logs)")
        }
    }

    /// Requires that every record has its file.
    ///
    /// - Returns: the names of the uploads.
    private func report(_ site: DataHosts, from host: Host) async throws -> Set<String> {
        let report = try await site.inside("web", "sh /report", from: host).split(separator: "\n").map(
            String.init)
        // WordPress inserts a record before it notes the file's name, so a power cut leaves the same state.
        let files = Set(report.dropFirst().filter { UUID(uuidString: $0) != nil })
        try #require(Int(report[0]) == files.count + report.count { $0 == "unfinished" }, "\(report)")
        return files
    }

    /// - Parameter time: all uploads that were acknowledged before this second have to be there.
    private mutating func check(upTo time: Int, from host: Host) async throws {
        let expected = known.union(
            acknowledged.filter { (checkedAt..<max(checkedAt, time)).contains($0.time) }.map(\.name))
        try await awaitUploads()
        checkedAt = acknowledged.suffix(5).first?.time ?? time
        let files = try await report(site, from: host)
        try #require(files.isSuperset(of: expected), "missing: \(expected.subtracting(files))")
        // The next copy may be older than this check, so later uploads don't count yet.
        known = expected
    }

    mutating func loseHome(takesOver: Bool) async throws {
        let home = try await site.home(of: "db", site.hosts[0])
        let other = try #require(site.hosts.first { $0.name != home.name })
        let (asked, lines) = try await awaited("a good forecast", within: DataHosts.slow) { [self] in
            let asked = now
            let lines = try await site.forecast(losing: home, on: other)
            return ["p/db", "p/web"].allSatisfy { lines[$0]?["state"].text == "ok" } ? (asked, lines) : nil
        }
        let (line, age) = (lines["p/db"]!, try #require(lines["p/db"]?["age_seconds"].number))
        #expect(
            line["outcome"].text == (takesOver ? "takes-over" : "waits")
                && lines["p/web"]?["age_seconds"].number == age)
        ages.append(age)
        try await home.cutOff()
        await home.stopHard()
        if !takesOver {
            try await site.follow(
                "mesh hosts drain", on: try await site.screen(other, with: "p/db waits"), at: other)
        }
        try await check(upTo: asked - age, from: other)
        #expect(try await site.home(of: "web", other).name == line["host"].text)
        try await home.reconnect()
        try await home.boot()
        if !takesOver { try await site.type(other, "hosts", "uncordon", home.name) }
        try await site.awaitAll()
    }

    mutating func restore() async throws {
        let home = try await site.home(of: "db", site.hosts[0])
        let time = now
        try await site.type(home, "volume", "backup", "p/rows")
        try await awaitUploads()
        try await site.type(home, "stop", "p/db")
        try await site.type(home, "volume", "restore", "--backup", "p/rows")
        try await site.type(home, "restart", "p/db")
        try await check(upTo: time, from: home)
    }

    /// Follows the runbook after the loss of all hosts, with the older of two backups.
    func restoreOnNewHost(image: String) async throws {
        let home = try await site.home(of: "db", site.hosts[0])
        let time = now
        try await site.type(home, "volume", "backup", "p/rows")
        let id = try #require(
            try JSON(parsing: try await site.type(home, "volume", "backups", "--json", "p")).list.last?["id"]
                .text)
        let after = now
        try await eventually("later uploads", within: DataHosts.slow) {
            acknowledged.count { $0.time > after + 1 } > 2
        }
        try await site.type(home, "volume", "backup", "p/rows")
        let file = try await site.shell(site.hosts[0], "grep -v 'visitor\\|/out' compose.yaml")
        for host in site.hosts { await host.stopHard() }

        try await LocalNetwork.with("d", as: .ordinary) { hosts in
            let (d, new) = (hosts[0], try await DataHosts(hosts))
            try await d.provideImages(["app": image])
            try d.mesh.write(file + "\n", to: "compose.yaml")
            let listed = try await new.shell(d, "RESTIC_PASSWORD=secret mesh volume backups p \(out)/backups")
            #expect(listed.contains(id.prefix(8) + "  "), "\(listed)")
            try await new.shell(
                d, "RESTIC_PASSWORD=secret mesh volume restore --backup p \(out)/backups --at \(id.prefix(8))"
            )
            try await new.type(d, "apply")
            let files = try await report(new, from: d)
            #expect(
                files.isSuperset(
                    of: known.union(
                        acknowledged.filter { (checkedAt..<max(checkedAt, time)).contains($0.time) }.map(
                            \.name))))
            #expect(
                files.isDisjoint(with: acknowledged.filter { $0.time > after + 1 }.dropFirst().map(\.name)))
            await d.stopHard()
        }
    }

    mutating func drainAndReboot() async throws {
        let first = try await site.home(of: "db", site.hosts[0])
        try await site.type(first, "hosts", "drain", first.name)
        try await check(upTo: now, from: first)
        try await site.type(first, "hosts", "uncordon", first.name)
        let second = try await site.home(of: "db", first)
        await second.stopHard()
        try await second.boot()
        try await check(upTo: now, from: first)
        try await site.awaitAll()
    }
}
