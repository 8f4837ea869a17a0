import Testing

@testable import Harness

@Suite("Hosts that may not run a service", .scheduled(.long))
struct LimitedHostTests {
    @Test("hosts that may not run a service neither stop it by going down nor block a new service")
    func leaving() async throws {
        try await LocalNetwork.with("s1", "s2", "ci1", "ci2", "ci3") { hosts in
            let (s1, others) = (hosts[0], hosts[2...])
            let site = try await DataHosts(Array(hosts[..<2]))
            let token = try await s1.invite("--may-run", "ci/*", "--hosts", "3")
            for other in others { try await site.type(other, "join", "--host", other.name, token) }
            func answering() async throws -> Int {
                try JSON(parsing: try await site.outcome(s1, ["ps", "--wide", "--json"]).output)["hosts"].list
                    .count { $0["answers"].isTrue }
            }
            try await eventually("all hosts to answer", within: DataHosts.slow) { try await answering() == 5 }
            let file =
                "volumes: {data: {}, more: {}}\nservices:\n  db: {\(DataHosts.idle), volumes: ['data:/db'], x-mesh: {takeover: yes}}"
            try await site.apply(file, on: s1)
            try await site.copy("db", from: s1)
            try await eventually("a takeover to be possible", within: DataHosts.slow) {
                try await site.outcome(s1, ["check"]).isSuccess
            }
            let started = "busybox cut -d' ' -f22 /proc/1/stat"
            let before = try await site.inside("db", started, from: s1)

            for other in others { await other.stopHard() }
            try await eventually("the others to be missed", within: DataHosts.slow) {
                try await answering() == 2
            }
            try s1.mesh.write(
                "name: p\n\(file)\n  new: {\(DataHosts.idle), volumes: ['more:/db']}", to: "compose.yaml")
            let applied = try await site.outcome(s1, ["up", "-d", "new"])
            #expect(applied.isSuccess, "\(applied)")
            // A lease that isn't renewed ends within this time, and no event shows that it hasn't.
            try await Task.sleep(for: .seconds(5))
            #expect(try await site.outcome(s1, ["exec", "p/db", "sh", "-c", started]).line == before)
        }
    }
}
