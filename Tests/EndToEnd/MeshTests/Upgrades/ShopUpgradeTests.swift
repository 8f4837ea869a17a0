// From a release to this build by the one command of docs/guides/upgrade.md, while a shop takes orders.

import Foundation
import Testing

@testable import Harness

@Suite("The upgrade of a shop", .scheduled(.long))
struct ShopUpgradeTests {
    /// Each order is repeated until the database has acknowledged it, and its number is then noted.
    private static let compose = """
        name: p
        services:
          db:
            image: shop
            user: www-data
            command: [sh, /database]
            stop_signal: SIGINT
            volumes: [rows:/data]
            healthcheck: {test: [CMD, \(DataTests.postgres)/bin/pg_isready, -h, 127.0.0.1], interval: 5s, start_period: 2m}
            x-mesh: {copies: 2, hosts: [disk=ssd]}
          buyer:
            image: shop
            stop_signal: SIGKILL
            depends_on: {db: {condition: service_healthy}}
            command:
              - sh
              - -c
              - |
                n=1; until [ -e /tmp/stop ]; do
                  \(psql) -c "create table if not exists rows (n int primary key); insert into rows values ($$n) on conflict do nothing" \\
                    2>/dev/null && { echo $$n >>/tmp/acknowledged; n=$$((n + 1)); }
                  busybox sleep 0.5
                done; echo >/tmp/stopped; exec busybox sleep infinity
            x-mesh: {hosts: [a]}
          web:
            image: shop
            command: [busybox, httpd, -f, -p, "8080", -h, /run/secrets]
            stop_signal: SIGKILL
            expose: [8080]
            secrets: [word]
            x-mesh: {site: shop.test, hosts: [a]}
        secrets: {word: {file: word.txt}}
        volumes: {rows: {}}

        """
    private static let psql = "\(DataTests.postgres)/bin/psql -qAt -h db -U shop postgres"

    /// The processes of the project's programs on all hosts.
    private func programs(_ hosts: [Host]) async throws -> [String: Int] {
        var found: [String: Int] = [:]
        for host in hosts {
            for instance in try JSON(parsing: try await host.mesh("status", "--json").output)["instances"]
                .list
            {
                guard let name = instance["workload"].text, name.hasPrefix("p/") else { continue }
                found["\(name) on \(host.name)"] = instance["workload_pid"].number
            }
        }
        return found
    }

    private func awaitSite(at hosts: [Host]) async throws {
        for host in hosts {
            try await eventually("the secret's page at \(host.name)", within: DataHosts.slow) {
                try await host.curl(["-k", "--connect-to", "::127.0.0.1:", "https://shop.test/word"]).line
                    == "open sesame"
            }
        }
    }

    /// - Returns: the last acknowledged order, once it is above `known`.
    private func awaitOrders(above known: Int, _ site: DataHosts) async throws -> Int {
        try await awaited("an order after \(known)", within: DataHosts.slow) {
            let last = try await site.inside(
                "buyer", "busybox tail -n 1 /tmp/acknowledged", from: site.hosts[0])
            return Int(last).flatMap { $0 > known ? $0 : nil }
        }
    }

    @Test(
        "three hosts with a volume, a site and a secret restart no program and lose no row",
        arguments: Effort.cases(FormerRelease.previous, long: .version2))
    func shop(of release: FormerRelease) async throws {
        try Skip.unlessInstalled("caddy")
        try await LocalNetwork.with("a", "b", "c") { hosts in
            for host in hosts { try await host.install(try await host.mesh.unpack(release)) }
            let a = hosts[0]
            try await a.type("apply", try a.sleeper("idle"))
            let site = try await DataHosts(hosts)
            try await site.type(a, "image", "import", try await DataTests().shopImage(a.mesh), "shop")
            for name in ["b", "c"] { try await site.type(a, "label", name, "disk=ssd") }
            try a.mesh.write("open sesame\n", to: "word.txt")
            try a.mesh.write(Self.compose, to: "compose.yaml")
            try await site.type(a, "apply")
            try await awaitSite(at: hosts)
            var count = try await awaitOrders(above: 5, site)
            try await site.copy("db", from: a)
            let before = try await programs(hosts)
            try #require(before.count == 3, "\(before)")
            #expect(try await site.type(a, "version") == "mesh \(release.version)\n")

            let words = [
                "mesh", "upgrade", try await a.receive(Executables.directory.get()), "--ready-within", "60",
            ]
            let done = try await a.start(words, as: "upgrade").outcome(within: .seconds(400))
            try #require(done.isSuccess, "\(done)")
            try await site.awaitAll()
            for host in hosts { #expect(try await site.type(host, "version") != "mesh \(release.version)\n") }
            count = try await awaitOrders(above: try await awaitOrders(above: count, site), site)
            try await awaitSite(at: hosts)
            #expect(try await programs(hosts) == before)
            try await site.type(a, "apply")
            #expect(try await programs(hosts) == before)

            // The copy that the release has begun is renewed, and then stands in for the home.
            try await site.inside("buyer", "echo >/tmp/stop; [ -e /tmp/stopped ]", from: a)
            count = try await awaitOrders(above: count - 1, site)
            try await site.copy("db", from: a)
            let home = try await site.home(of: "db", a)
            await home.stopHard()
            try await eventually("the home to count as lost", within: DataHosts.slow) {
                try await site.outcome(a, ["hosts", "remove", home.name]).isSuccess
            }
            let rows = try await site.inside(
                "buyer", "\(Self.psql) -c 'select count(*), max(n) from rows'", from: a)
            #expect(rows == "\(count)|\(count)")
            try await awaitSite(at: hosts.filter { $0.name != home.name })
            for host in hosts where host.name != home.name { await host.stopHard() }
        }
    }
}
