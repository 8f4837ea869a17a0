// The screen and the disk after a runner's restart, a new secret, and the loss of all hosts.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("After a change or a loss", .scheduled(.medium))
struct AfterwardsTests {
    private func project(secret: String) -> String {
        "services:\n  web: {\(DataHosts.idle), secrets: [token], deploy: {replicas: 2}}\nsecrets: {token: {\(secret)}}"
    }

    private func holders(of secret: String, _ site: DataHosts) async throws -> [String] {
        var found: [String] = []
        for host in site.hosts
        where try await site.shell(host, "grep -rls \(secret) \(host.mesh.state)/volumes || true") != "" {
            found.append(host.name)
        }
        return found
    }

    @Test(
        "a replaced secret is erased from all disks and returns on rollback; a runner restart resets no uptime"
    )
    func secrets() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            try await site.shell(a, "echo first-secret >one; echo second-secret >two")
            try await site.apply(project(secret: "file: one"), on: a)
            #expect(try await holders(of: "first-secret", site) == ["a", "b"])
            try await site.apply(project(secret: "file: two"), on: a)
            try await eventually("the first secret to go") {
                try await holders(of: "first-secret", site) == []
            }
            try await site.type(b, "rollback", "p/web")
            #expect(try await site.inside("web", "busybox cat /run/secrets/token", from: b) == "first-secret")

            func age() async throws -> Int {
                let rows = try JSON(parsing: try await site.outcome(b, ["ps", "--local", "--json"]).output)
                return rows["workloads"].list.first { $0["workload"].text == "p/web" }?["span_ms"].number ?? 0
            }
            try await eventually("the program to age") { try await age() >= 4_000 }
            let runners = try b.mesh.processes(of: "mesh-runner")
            for runner in runners { kill(pid_t(runner), SIGKILL) }
            try await eventually("the runner's end") { !runners.contains(where: Processes.isAlive) }
            try await b.boot()
            #expect(try await age() >= 4_000)

            try await site.type(a, "rm", "p/web")
            try await eventually("all secrets to go") { try await holders(of: "secret", site) == [] }
        }
    }

    @Test("in a new domain, a restore with the printed key makes later backups use that key")
    func newKey() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "new") { hosts in
            let place = try NetworkShare.directory() + "/repository"
            let file =
                "x-mesh: {backup: {to: \(place), trial: files}}\nservices:\n  db: {\(DataHosts.idle), volumes: ['./data:/db']}"
            let (first, second) = (try await DataHosts([hosts[0]]), try await DataHosts([hosts[1]]))
            let applied = try await first.apply(file, on: hosts[0])
            let key = try #require(applied.firstMatch(of: /RESTIC_PASSWORD=\S+/), "\(applied)").0
            try await first.inside("db", "echo 1 >/db/rows", from: hosts[0])
            try await first.type(
                hosts[0], "volume", "backup", try await first.volume(of: "db", hosts[0])["volume"].text ?? "")
            await hosts[0].stopHard()

            let new = hosts[1]
            try await second.apply(file, on: new)
            let volume = try #require(try await second.volume(of: "db", new)["volume"].text)
            try await second.type(new, "stop", "p/db")
            let restored = try await second.shell(
                new, "\(key) mesh volume restore --backup \(volume) 2>&1 | paste -s")
            #expect(restored.contains("will use this key"), "\(restored)")
            try await second.apply(file, on: new)
            #expect(try await second.inside("db", "busybox cat /db/rows", from: new) == "1")
            try await second.type(new, "volume", "backup", volume)
            await new.stopHard()
        }
    }
}
