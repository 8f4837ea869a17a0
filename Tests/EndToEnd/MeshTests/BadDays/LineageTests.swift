// A home that comes back with older data, or none, starts nothing and overwrites nothing.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Homes that come back with other data", .scheduled(.long))
struct LineageTests {
    private static let read = "echo $(busybox cat /db/rows)"

    private func project(_ settings: String, _ source: String) -> String {
        "x-mesh: {\(settings)}\nvolumes: {data: {}}\nservices:\n  db: {\(DataHosts.idle), volumes: ['\(source):/db']}"
    }

    @Test(
        "a service waits if its home's disk is reverted or emptied, and both suggested commands work on another manager"
    )
    func olderDisk() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            try await site.apply(project("copies: 2", "./data"), on: a)
            try await site.inside("db", "echo 1 >/db/rows", from: a)
            try await site.copy("db", from: a)
            let image = try await a.saveDisk()
            try await a.boot()
            try await site.inside("db", "echo 2 >>/db/rows", from: a)
            let holder = try await site.copy("db", from: a)
            let third = try #require(hosts.first { $0.name != "a" && $0.name != holder.name })

            try await a.setBack(to: image)
            try await a.boot()
            let screen = try await site.screen(third, with: "lacks writes that \(holder.name) has")
            #expect(try await third.mesh("check").ending == .exited(1))
            try await site.follow("mesh volume restore", on: screen, at: third)
            #expect(try await site.inside("db", Self.read, from: third) == "1 2")
            #expect(try await site.shell(a, "cat data/rows") == "1")

            try await site.awaitAll()
            let next = try await site.copy("db", from: third)
            await holder.stopHard()
            try await site.shell(
                holder,
                "cd \(holder.mesh.state)/volumes/p; for name in bind-*; do rm -r $name; mkdir $name; done")
            try await holder.boot()
            let empty = try await site.screen(third, with: "is not the directory")
            try await site.follow("mesh volume accept", on: empty, at: third)
            #expect(try await site.inside("db", "busybox ls -A /db", from: third) == "")
            try await eventually("the copy to be set aside", within: DataHosts.slow) {
                _ = try await site.outcome(
                    third, ["volume", "copy", try await site.volume(of: "db", third)["volume"].text ?? ""])
                return site.rowsAside(on: next).contains("1\n2\n")
            }
        }
    }

    @Test("a bind that lacks a disk inside waits until that is mounted")
    func innerDisk() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let point = a.mesh.work + "/data/photos"
            try await site.shell(a, "mkdir -p data/photos disk; echo 1 >disk/rows")
            try await a.succeed(["mount", "--bind", a.mesh.work + "/disk", point])
            defer { umount2(point, Int32(MNT_DETACH)) }
            try await site.apply(project("copies: 1", "./data"), on: a)

            await a.stopHard()
            try await a.succeed(["umount", point])
            try await a.boot()
            _ = try await site.screen(a, with: "lacks the disk that was mounted at ./photos")
            await a.stopHard()
            try await a.succeed(["mount", "--bind", a.mesh.work + "/disk", point])
            try await a.boot()
            #expect(try await site.inside("db", "busybox cat /db/photos/rows", from: a) == "1")
            await a.stopHard()
        }
    }

    @Test(
        "with the home and the copy's host both down, the status names that copy before offering an empty start"
    )
    func silentCopy() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let site = try await DataHosts(hosts)
            try await site.apply(project("copies: 2", "./data"), on: hosts[0])
            let holder = try await site.copy("db", from: hosts[0])
            for host in [hosts[0], holder] { await host.stopHard() }
            let third = try #require(hosts.last { $0.name != holder.name })
            _ = try await site.screen(
                third, with: "\(holder.name), which is not responding, has a copy that is")
        }
    }
}
