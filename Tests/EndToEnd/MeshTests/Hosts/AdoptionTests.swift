// A compose project that the last release runs is adopted by this build, and nothing of it is started again.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Workloads of the previous release", .scheduled(.long))
struct AdoptionTests {
    private static let archive = FormerRelease.version1.archive

    private static func project(_ word: String) -> String {
        """
        name: shop
        services:
          web:
            image: small
            command: sleep infinity
            environment: {WORD: \(word)}
            depends_on: [db]
            deploy: {replicas: 2}
          db: {image: small, command: sleep infinity, volumes: ["data:/data"]}
          idle: {image: small, command: sleep infinity}
        volumes: {data: }

        """
    }

    @Test(
        "the previous release's workloads are adopted, on one host and in a domain with a host of that release",
        .needs(.version1),
        arguments: [1, 2])
    func adopts(count: Int) async throws {
        try await LocalNetwork.with(Array(["a", "b"].prefix(count))) { hosts in
            let a = hosts[0]
            let old = hosts[0].mesh.directory + "/released"
            try await a.mesh.unpack(Self.archive, into: old)
            let layout = try await ImageMaker(mesh: a.mesh).make("small", ["sleep"])
            for host in hosts {
                try await host.type("image", "import", host.receive(layout), "small", in: host.receive(old))
            }
            for host in hosts.dropFirst() {
                let code = try await a.type("invite", "--may-run", "*/*", in: old).split(separator: "\n").last
                try await host.type("join", "--host", host.name, String(code ?? ""), in: old)
            }
            if count > 1 {
                try await a.type("apply", try a.config("first", "command: [sleep, infinity]"), in: old)
                try await eventually("both hosts") {
                    try JSON(parsing: await a.type("ps", "--wide", "--json", in: old))["hosts"].list.count
                        == 2
                }
            }
            let file = try a.mesh.write(Self.project("one"), to: "compose.yaml")
            try await a.type("apply", file, in: old)
            try await a.type("stop", "shop/idle", in: old)
            let before = try await a.launchers(in: old)
            #expect(!before.isEmpty)

            // The first command of this build replaces the runner.
            #expect(try await a.launchers() == before)
            try await eventually("the stopped service to be listed") {
                try await a.rows().contains {
                    $0["workload"].text == "shop/idle" && $0["state"].text == "stopped"
                }
            }
            let again = try await a.type("apply", file)
            #expect(again.components(separatedBy: "nothing changed").count == 3, "\(again)")
            #expect(try await a.launchers().filter { before[$0.key] != nil } == before)

            let others = count > 1 ? try await hosts[1].launchers(in: old) : [:]
            try a.mesh.write(Self.project("two"), to: "compose.yaml")
            try await a.type("apply", file)
            var after = try await a.launchers()
            if count > 1 { after.merge(try await hosts[1].launchers(in: old)) { $1 } }
            let changed = before.merging(others) { $1 }.filter { after[$0.key] != $0.value }.keys.sorted()
            #expect(changed == ["shop/web.1", "shop/web.2"])
            for host in hosts { await host.stopHard() }
        }
    }
}
