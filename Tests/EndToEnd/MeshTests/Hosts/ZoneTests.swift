// Callers prefer instances of their own zone, which hosts have by their node's file or by a label.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Zones", .scheduled(.medium))
struct ZoneTests {
    private func serve(_ host: Host, delay seconds: Double = 0) async throws -> Running {
        let web = try host.launch(
            "web", ["--serve", "7000", "--accept", "client"],
            host.mesh.python("serve", Peer.saysItsName, host.name, "\(seconds)"))
        try await web.listens(on: 7000)
        return web
    }

    /// Once the caller has sessions with all instances, or has had the time for it.
    private func calls(_ host: Host, _ count: Int) async throws -> String {
        let waits = ["sh", "-c", #"getent hosts web.mesh >/dev/null; sleep 2; exec "$@""#, "sh"]
        return try await host.launch(
            "client", ["--call", "web"],
            waits + host.mesh.python("count", Peer.countsNames, "web.mesh", "\(count)")
        ).outcome().output.trimmingCharacters(in: .whitespacesAndNewlines)
    }

    @Test("calls go to the instance of the own zone, and to another one once that has ended")
    func files() async throws {
        try await Row.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try a.meet("listen: [\"10.77.0.1:7400\"]\nzone: west\n")
            try b.meet("listen: [\"10.77.1.1:7400\"]\nseeds: [\"10.77.0.1:7400\"]\nzone: East\n")
            try c.meet("seeds: [\"10.77.1.1:7400\"]\nzone: east\n")
            // The near instance is the slower one, so only its zone can bring it the calls.
            _ = try await serve(a, delay: 0.08)
            let near = try await serve(c, delay: 0.1)
            let idle = try b.launch("client", ["--call", "web"], ["sleep", "600"])
            func instances() async throws -> [String: JSON] {
                let pinged = try await b.mesh("ping", "web", "--json")
                guard pinged.isSuccess else { return [:] }
                let all = try JSON(parsing: pinged.output)["pings"].list.first?["instances"].list ?? []
                return Dictionary(all.map { ($0["host"].text ?? "?", $0) }) { first, _ in first }
            }
            try await eventually("both instances") {
                let all = try await instances()
                return all["a"]?["zone"].text == "west" && all["a"]?["near"].text == "elsewhere"
                    && all["c"]?["zone"].text == "east" && all["c"]?["near"].text == "zone"
            }
            let shown = try await b.mesh("ping", "web")
            #expect(shown.output.contains("east") && shown.output.contains("west"), "\(shown)")
            // A single call measures the other instance. A caller rightly leaves the near one if a busy machine stalls that.
            try await eventually("a caller that stays in its zone") { try await calls(b, 20) == "a=1 c=19" }
            try await near.end()
            #expect(try await calls(b, 20) == "a=20")
            try await idle.end()
        }
    }

    @Test("a label names the zone of a host, while its workloads run")
    func labels() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let code = try await hosts[0].invite("--may-run", "*")
            let joined = try await hosts[1].mesh("join", code)
            #expect(joined.isSuccess, "\(joined)")
            let file = try hosts[0].write(
                "mesh: 1\nworkload: page\ncommand: [sleep, infinity]\n", to: "page.yaml")
            let applied = try await hosts[0].mesh("apply", file)
            #expect(applied.isSuccess, "\(applied)")
            _ = try await serve(hosts[1])
            _ = try hosts[0].launch("client", ["--call", "web"], ["sleep", "600"])
            func locality() async throws -> String? {
                let pinged = try await hosts[0].mesh("ping", "web", "--json")
                guard pinged.isSuccess else { return nil }
                return try JSON(parsing: pinged.output)["pings"].list.first?["instances"].list.first?["near"]
                    .text
            }
            try await eventually("an instance elsewhere") { try await locality() == "elsewhere" }
            let names = try JSON(parsing: try await hosts[0].mesh("ps", "--wide", "--json").output)["hosts"]
                .list.compactMap { $0["host"].text }
            #expect(names.count == 2)
            for name in names {
                let labelled = try await hosts[0].mesh("label", name, "topology.kubernetes.io/zone=eu-1")
                #expect(labelled.isSuccess, "\(labelled)")
            }
            try await eventually("one zone") { try await locality() == "zone" }
            let wrong = try await hosts[0].mesh("label", names[0], "zone=not a zone")
            #expect(
                wrong.ending == .exited(1) && wrong.error.contains("is not a valid zone name"), "\(wrong)")
        }
    }
}
