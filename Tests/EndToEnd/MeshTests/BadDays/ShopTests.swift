// An ordinary compose file with Redis, PostgreSQL, readers of their volumes and two backups, on three hosts that share nothing.

import Foundation
import Testing

@testable import Harness

@Suite("A shop loses no write", .scheduled(.long, minutes: 20))
struct ShopTests {
    @Test(
        "no write is lost through applies, joins, restarts, a drain and a full reboot, and restic reads both backups",
        arguments: Effort.cases(Starter.ordinary, long: .root), Effort.cases(false, long: true))
    func walk(_ starter: Starter, isFromRelease: Bool) async throws {
        try Skip.unlessInstalled("restic", "redis-server", "redis-cli")
        try await LocalNetwork.with("a", "b", "c", as: starter) { hosts in
            let a = hosts[0]
            for host in hosts where isFromRelease { try await host.installSecondRelease() }
            // A single reader of both volumes ties all services together. Two leave two groups, with a backup each.
            // CI has the second form, and a long run has both forms for each user and each starting version.
            var shop = try await Shop(hosts, hasOneReader: (starter == .root) != isFromRelease)
            if isFromRelease {
                // Under 0.2.0 a reader that starts first leaves the volume root's, and PostgreSQL never starts.
                try shop.writeFile(hasReaders: false)
                try await shop.type(a, "apply")
            }
            try shop.writeFile(hasReaders: true)
            try await shop.type(a, "apply")
            try await shop.write(2)
            let token = try await a.invite("--managers", "--hosts", "2")
            for host in hosts[1...] { try await shop.type(host, "join", token) }
            try await shop.awaitHosts()
            try await shop.write(20)
            try await shop.type(a, "apply")
            try await shop.write(20)
            if isFromRelease { try await shop.upgrade() }
            try await shop.write(20)

            for name in shop.readers + ["cache", "db"] {
                try await shop.type(hosts[1], "restart", "shop/\(name)")
                try await shop.write(5)
            }
            try await shop.verify()
            try await shop.awaitCleanCheck()
            #expect(try await shop.type(hosts[2], "hosts", "drain", "a") == "a: drained\n")
            try await shop.write(20)
            try await shop.verify()

            for host in hosts { await host.stopHard() }
            for host in hosts { try await host.boot() }
            try await shop.verify()
            try await shop.write(5)
            try await shop.verifyBackups()
            try await shop.awaitCleanCheck()
        }
    }
}

private struct Shop {
    private static let slow = Duration.seconds(180)
    private static let password = "one place"

    private let hosts: [Host]
    let readers: [String]
    /// The rows 1 to this one were acknowledged by both databases.
    private var count = 0

    init(_ hosts: [Host], hasOneReader: Bool) async throws {
        self.hosts = hosts
        readers = hasOneReader ? ["report"] : ["report", "audit"]
        let a = hosts[0]
        let image = try await DataTests().shopImage(a.mesh, with: ["redis-server", "redis-cli"])
        try await type(a, "image", "import", image, "shop")
    }

    func writeFile(hasReaders: Bool) throws {
        let reader = "image: shop, command: [busybox, sleep, infinity], stop_signal: SIGKILL"
        let backup = "x-mesh: {backup: {to: \"host:c\", password: \(Shop.password)}}"
        let mounts =
            readers.count == 1
            ? ["'keys:/keys:ro', 'rows:/rows:ro'"] : ["'keys:/keys:ro'", "'rows:/rows:ro'"]
        let lines = hasReaders ? zip(readers, mounts).map { "  \($0): {\(reader), volumes: [\($1)]}" } : []
        try hosts[0].mesh.write(
            """
            name: shop
            services:
              db:
                image: shop
                user: www-data
                command: [sh, /database]
                stop_signal: SIGINT
                restart: always
                volumes: [rows:/data]
                healthcheck: {test: [CMD, \(DataTests.postgres)/bin/pg_isready, -h, 127.0.0.1], interval: 2s, start_period: 2m}
                \(backup)
              cache:
                image: shop
                command: redis-server --dir /data --appendonly yes --appendfsync always
                restart: always
                volumes: [keys:/data]
                \(backup)
            \(lines.joined(separator: "\n"))
            volumes: {rows: {}, keys: {}}

            """, to: "compose.yaml")
    }

    @discardableResult
    func type(_ host: Host, _ words: String...) async throws -> String {
        let outcome = try await host.start(["mesh"] + words, as: words[0]).outcome(within: Shop.slow)
        try #require(outcome.isSuccess, "\(host.name): \(words): \(outcome)")
        return outcome.output
    }

    /// Runs a script in a service, as soon as that answers. The script must be safe to repeat.
    private func run(_ script: String, in service: String) async throws -> String {
        var last: Outcome?
        return try await awaited("\(service) to answer: \(String(describing: last))", within: Shop.slow) {
            last = try await hosts[0].mesh("exec", "shop/\(service)", "sh", "-c", script)
            return last?.isSuccess == true ? last?.line : nil
        }
    }

    private func sql(_ text: String) async throws -> String {
        let psql = "\(DataTests.postgres)/bin/psql -qAt -h 127.0.0.1 -U shop postgres"
        return try await run("\(psql) -c '\(text)'", in: "db")
    }

    mutating func write(_ more: Int) async throws {
        let numbers = count + 1...count + more
        let pairs = numbers.map { "row-\($0) \($0)" }.joined(separator: " ")
        #expect(try await run("redis-cli -e mset \(pairs)", in: "cache") == "OK")
        _ = try await sql(
            "create table if not exists rows (n int primary key); insert into rows"
                + " select generate_series(\(numbers.lowerBound), \(numbers.upperBound)) on conflict do nothing"
        )
        count += more
    }

    func verify() async throws {
        #expect(try await run("redis-cli -e dbsize", in: "cache") == "\(count)")
        #expect(try await sql("select count(*), max(n) from rows") == "\(count)|\(count)")
        #expect(try await run("cat /keys/appendonlydir/*.aof", in: "report").contains("row-\(count)\r"))
    }

    func awaitHosts() async throws {
        for host in hosts {
            try await eventually("three hosts on \(host.name)", within: Shop.slow) {
                let wide = try await host.mesh("ps", "--wide", "--json").output
                return (try? JSON(parsing: wide))?["hosts"].list.count { $0["answers"].isTrue } == 3
            }
        }
    }

    private func launchers() async throws -> [[String: Int]] {
        var found: [[String: Int]] = []
        for host in hosts { found.append(try await host.launchers()) }
        return found
    }

    /// The home comes last, so that its runner of the release gets the disarmed orders.
    func upgrade() async throws {
        // The release's apply has returned while the reader's former instance was still ending.
        let before = try await awaited("one instance of the reader", within: Shop.slow) {
            let found = try await launchers()
            return found.count { $0["shop/report.1"] != nil } == 1 ? found : nil
        }
        for host in hosts.reversed() { try await host.upgrade() }
        try await awaitHosts()
        let isAway = before[0]["shop/report.1"] == nil
        try await eventually("the check to say where the reader is", within: Shop.slow) {
            try await hosts[0].mesh("check").output.contains("shop/report isn't tied to the host of")
                == isAway
        }
        #expect(try await launchers() == before)
    }

    func awaitCleanCheck() async throws {
        for host in hosts {
            var lines: [String] = []
            try await eventually("a clean check on \(host.name): \(lines)", within: Shop.slow) {
                try await Task.sleep(for: .seconds(1))
                let findings = try JSON(parsing: try await host.mesh("check", "--json").output)["findings"]
                    .list
                    .filter { ["backups", "volumes", "settings"].contains($0["subject"].text) }
                lines = findings.map { "\($0)" }
                return findings.contains { $0["subject"].text == "backups" }
                    && !findings.contains {
                        $0["state"].text == "bad" || $0["text"].text?.contains("backed up never") == true
                    }
            }
        }
    }

    /// Plain restic restores both volumes, and the databases start from them.
    func verifyBackups() async throws {
        let c = hosts[2]
        for volume in try await DataTests().volumes(c) where volume["used_by"].list.count > 0 {
            let home = try #require(hosts.first { $0.name == volume["host"].text }, "\(volume)")
            try await type(home, "volume", "backup", try #require(volume["volume"].text))
        }
        let script = """
            set -e
            export RESTIC_PASSWORD='\(Shop.password)' RESTIC_REPOSITORY=$(echo \(c.mesh.state)/volumes/.backups/shop/*)
            restic() { command restic --no-cache --no-lock --quiet "$@" >&2; }
            restic check --read-data
            ls $RESTIC_REPOSITORY/keys | wc -l
            for volume in keys rows; do restic restore latest --tag shop/$volume --include /$volume --target restored; done
            cat restored/keys/appendonlydir/*.aof | grep -a '^row-' | sort -u | wc -l
            chown -R nobody restored
            rm restored/rows/pg/postmaster.pid
            echo 'select count(*) from rows' | setpriv --reuid nobody --regid nogroup --clear-groups \\
                \(DataTests.postgres)/bin/postgres --single -D "$PWD/restored/rows/pg" postgres | grep -o 'count = "[0-9]*"'
            """
        let read = try await c.mesh.host("bash", "-c", script, within: Shop.slow)
        #expect(read.line == "1\n\(count)\ncount = \"\(count)\"", "\(read)")
    }
}
