// `mesh check` says what a host's loss would cost, and exactly that happens. A run that is over isn't repeated, and a refused
// apply leaves nothing behind.

import Foundation
import Testing

@testable import Harness

@Suite("Before and after a loss", .scheduled(.long))
struct ForecastTests {
    private static let idle = DataHosts.idle

    @Test("after a host's loss each service behaves as forecast, and mesh check fails until all run again")
    func loss() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            try await site.shell(a, "mkdir /srv/films; touch /srv/films/one")
            let applied = try await site.apply(
                """
                services:
                  auto: {\(Self.idle), volumes: ['./auto:/db'], x-mesh: {takeover: yes, independent: true}}
                  copied: {\(Self.idle), volumes: ['./copied:/db'], x-mesh: {copies: 2}}
                  bare: {\(Self.idle), volumes: ['./bare:/db']}
                  tv: {\(Self.idle), volumes: ['/srv/films:/films:ro']}
                  app: {\(Self.idle), depends_on: [bare]}
                  web: {\(Self.idle), deploy: {replicas: 3}}
                """, on: a)
            #expect(applied.contains("note: if a is lost, p/"), "\(applied)")
            for service in ["auto", "copied"] { try await site.copy(service, from: b) }
            try await eventually("mesh check to pass", within: DataHosts.slow) {
                try await site.outcome(b, ["check"]).isSuccess
            }
            let forecast = try await site.forecast(losing: a, on: b)
            let outcomes = forecast.mapValues { "\($0["state"].text ?? "") \($0["outcome"].text ?? "")" }
            #expect(
                outcomes == [
                    "p/auto": "ok takes-over", "p/copied": "ok waits", "p/bare": "note data-lost",
                    "p/tv": "note no-host", "p/app": "note needs", "p/web": "ok restarts",
                ])
            #expect(forecast["p/tv"]?["text"].text?.contains("/srv/films does not exist") == true)

            await a.stopHard()
            try await site.inside("auto", "true", from: b)
            #expect(try await site.home(of: "auto", b).name == forecast["p/auto"]?["host"].text)
            let successor = try #require(hosts.first { $0.name == forecast["p/web"]?["host"].text })
            #expect(try await successor.launchers().keys.count { $0.hasPrefix("p/web.") } == 2)
            let checked = try await site.outcome(b, ["check"])
            #expect(checked.ending == .exited(1), "\(checked)")
            for text in [
                "a is not responding", "p/copied waits", "p/bare waits", "p/tv waits", "too few voters",
            ] {
                #expect(checked.output.contains(text), "\(text): \(checked.output)")
            }
            #expect(try await site.outcome(b, ["metrics"]).output.contains(#"mesh_host_up{host="a"} 0"#))
            _ = try await site.outcome(b, ["hosts", "drain", "a", "--off"])
            try await site.inside("copied", "true", from: b)
            #expect(try await site.home(of: "copied", b).name == forecast["p/copied"]?["host"].text)
            try await eventually("an alert for the waiting service", within: DataHosts.slow) {
                try await Task.sleep(for: .seconds(2))
                return try await site.outcome(b, ["alerts"]).output.contains("p/bare waits")
            }
            #expect(
                try await site.outcome(b, ["metrics"]).output.contains(
                    #"mesh_trouble{kind="waiting",name="p/bare"} 1"#))
        }
    }

    @Test("a job runs once, whether it fails or its host is drained, and a refused apply writes nothing")
    func once() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let out = try NetworkShare.directory()
            func job(_ name: String, _ code: Int) -> String {
                "  \(name): {image: box, command: [sh, -c, 'busybox hostname >>/out/\(name); exit \(code)'], "
                    + "volumes: ['\(out):/out'], deploy: {replicas: 2}, restart: 'no'}\n"
            }
            func runs() throws -> [Int] {
                try ["seed", "migrate"].map {
                    try String(contentsOfFile: "\(out)/\($0)", encoding: .utf8).count(where: \.isNewline)
                }
            }
            try a.mesh.write(
                "name: p\nx-mesh: {shared: [\(out)]}\nservices:\n" + job("seed", 0) + job("migrate", 1),
                to: "compose.yaml")
            let applied = try await site.outcome(a, ["apply"])
            #expect(applied.ending == .exited(1) && applied.error.contains("p/migrate"), "\(applied)")
            try await eventually("both instances of both") { (try? runs())?.allSatisfy { $0 >= 2 } == true }
            for host in hosts {
                try await site.type(a, "hosts", "drain", host.name)
                try await site.type(a, "hosts", "uncordon", host.name)
            }
            #expect(try runs() == [2, 2])

            func project(_ secret: String, _ more: String) -> String {
                "name: q\nconfigs: {key: {content: \(secret)}}\nservices:\n  one: {\(Self.idle), configs: [key]}\n"
                    + more
            }
            try a.mesh.write(project("first-text", ""), to: "compose.yaml")
            try await site.type(a, "apply")
            let refusal = "  two: {\(Self.idle), volumes: ['./made:/db'], x-mesh: {scratch: [/nothing]}}\n"
            try a.mesh.write(project("second-text", refusal), to: "compose.yaml")
            let refused = try await site.outcome(a, ["apply"])
            #expect(!refused.isSuccess && refused.error.contains("/nothing"), "\(refused)")
            try await site.shell(a, "! grep -rs second-text \(a.mesh.state) && [ ! -e made ]")
        }
    }
}
