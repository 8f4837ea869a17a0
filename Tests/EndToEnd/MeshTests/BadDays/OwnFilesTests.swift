// Data that a program writes where no volume is mounted.

import Foundation
import Testing

@testable import Harness

@Suite("Data in a container's own files", .scheduled(.long))
struct OwnFilesTests {
    @Test(
        "data in a container's own files is reported, survives a reboot, is set aside by a drain, and is removed by down"
    )
    func lifetime() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
            let write = "busybox mkdir -p /var/lib/app; echo 1 >/var/lib/app/app.db; echo 1 >/tmp/cache.db"
            func aside(on host: Host) -> [String] {
                ((try? FileManager.default.contentsOfDirectory(atPath: host.mesh.state + "/volumes/p")) ?? [])
                    .filter { $0.hasPrefix("app_files@") }
            }
            // On a busy machine the new runner may take so long that a running service would be replaced.
            let runner = try await b.runAsUnit()
            try await site.awaitAll()
            try await site.type(a, "hosts", "cordon", "a")
            try await site.apply("services:\n  app: {\(DataHosts.idle)}", on: a)
            try await site.type(a, "hosts", "uncordon", "a")
            try await site.inside("app", write, from: a)
            let line = try #require(try await site.forecast(losing: b, on: a)["p/app"])
            #expect(
                line["state"].text == "note" && line["fix"].text?.hasSuffix(":/var/lib/app") == true,
                "\(line)")

            #expect(try await runner.end().isSuccess)
            await b.stopHard()
            _ = try await site.screen(a, with: "p/app waits")
            try await b.boot()
            #expect(try await site.inside("app", "busybox cat /var/lib/app/app.db", from: a) == "1")

            #expect(try await site.type(a, "hosts", "drain", "b").contains("own files in /var/lib/app"))
            let name = try await awaited("the files to be set aside", within: DataHosts.slow) {
                aside(on: b).first
            }
            #expect(
                try await site.shell(b, "cat \(b.mesh.state)/volumes/p/\(name)/var/lib/app/app.db") == "1")

            try await site.inside("app", write, from: a)
            try await site.type(a, "down")
            try await eventually("the files to be removed", within: DataHosts.slow) {
                try await site.shell(a, "find \(a.mesh.state)/images/changes -name app.db 2>&1 || true")
                    .isEmpty
            }
            #expect(aside(on: a).isEmpty)
        }
    }
}
