// How a drain, a move or a removal treats data that it can't take along.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Data that can't follow its service", .scheduled(.long))
struct DrainTests {
    private static let slow = Duration.seconds(120)

    /// Applies the services on the first host, and lets the others join.
    private func start(_ services: String, on hosts: [Host], declaring volume: String? = nil) async throws {
        let a = hosts[0]
        let image = try await ImageMaker(mesh: a.mesh).make(
            "box", ["sh", "busybox"], config: volume.map { ["config.volume=\($0)"] } ?? [])
        try await a.type("image", "import", image, "box")
        try await apply(services, on: a)
        try await DataTests().join(Array(hosts[1...]), to: a)
        for host in hosts {
            try await eventually("all agents", within: Self.slow) {
                try await host.mesh("status").output.contains("mesh/agent-\(host.name)")
            }
        }
    }

    @discardableResult
    private func apply(_ services: String, on host: Host) async throws -> String {
        try host.mesh.write(
            "name: p\nvolumes: {data: {}, more: {}}\nservices:\n\(services)\n", to: "compose.yaml")
        return try await host.type("apply")
    }

    private static let idle = "image: box, command: [busybox, sleep, infinity], stop_signal: SIGKILL"

    private func shell(_ script: String, in service: String, _ host: Host) async throws -> String {
        try await awaited("\(service) to answer", within: Self.slow) {
            let outcome = try await host.mesh("exec", "p/\(service)", "sh", "-c", script)
            return outcome.isSuccess ? outcome.line : nil
        }
    }

    private func drain(_ name: String, on host: Host) async throws -> Outcome {
        try await host.start(["mesh", "hosts", "drain", name], as: "drain").outcome(within: Self.slow)
    }

    /// The rows of the volumes that a host has set aside, once the viewer lists so many.
    private func rowsAside(on host: Host, count: Int, seenBy viewer: Host) async throws -> [String] {
        let names = try await awaited("\(count) volumes aside on \(host.name)", within: Self.slow) {
            let names = try await DataTests().volumes(viewer).compactMap { $0["volume"].text }
                .filter { $0.hasPrefix("p/db_data@\(host.name)-") }
            return names.count == count ? names : nil
        }
        return try names.map {
            try String(contentsOfFile: "\(host.mesh.state)/volumes/\($0)/rows", encoding: .utf8)
        }
    }

    @Test(
        "an image's volume that is scratch is set aside and listed after a drain, a lost host's return and a removal",
        arguments: Effort.cases(Starter.ordinary, long: .root))
    func imageVolume(_ starter: Starter) async throws {
        try await LocalNetwork.with("a", "b", as: starter) { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await start(
                "  db: {\(Self.idle), user: www-data, x-mesh: {scratch: [/data]}}", on: hosts,
                declaring: "/data")
            _ = try await shell("echo first >/data/rows; busybox chmod 700 /data", in: "db", a)
            // Only a has the image when the drain begins.
            let drained = try await drain("a", on: starter == .root ? a : b)
            #expect(drained.isSuccess, "\(drained)")

            #expect(try await rowsAside(on: a, count: 1, seenBy: b) == ["first\n"])
            #expect(try await a.mesh("check").output.contains("is set aside, and no service uses that data"))

            try await a.type("hosts", "uncordon", "a")
            _ = try await shell("echo second >/data/rows", in: "db", b)
            await b.stopHard()
            try await eventually("db on a", within: Self.slow) { try await a.launchers()["p/db.1"] != nil }
            _ = try await shell("echo third >/data/rows", in: "db", a)
            try await b.boot()
            #expect(try await rowsAside(on: b, count: 1, seenBy: a) == ["second\n"])

            try await a.type("rm", "p/db")
            #expect(try await rowsAside(on: a, count: 2, seenBy: a) == ["first\n", "third\n"])
            let name = try #require(try await DataTests().volumes(a).first?["volume"].text)
            try await a.type("volume", "backup", name, "first.tar")
            try await a.type("volume", "restore", "p/data", "first.tar")
            try await apply("  db: {\(Self.idle), volumes: [data:/data]}", on: a)
            #expect(try await shell("busybox cat /data/rows", in: "db", a) == "first")
        }
    }

    @Test(
        "a drain whose last pass doesn't fit exits with 1, and the service goes on; so does one of a stopped service"
    )
    func failedDrain() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let disk = b.mesh.state + "/volumes"
            try await b.succeed(["mkdir", "-p", "-m", "700", b.mesh.state, disk])
            try await b.succeed(["mount", "-t", "tmpfs", "-o", "size=4m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let last = "busybox head -c 8000000 /dev/urandom >/data/last; exit"
            let program = "echo start >>/data/rows; trap '\(last)' TERM; busybox sleep infinity & wait"
            try await start(
                "  db: {image: box, command: [sh, -c, \"\(program)\"], volumes: [data:/data]}", on: hosts)
            let failed = try await drain("a", on: b)
            #expect(failed.ending == .exited(1) && failed.output.hasPrefix("a: isn't empty"), "\(failed)")
            #expect(failed.error.contains("the data of p/db is still on a: p/data"), "\(failed)")
            try await eventually("the second start", within: Self.slow) {
                try await shell("busybox cat /data/rows", in: "db", a) == "start\nstart"
            }
            await a.stopHard()
            try await a.boot()
            #expect(try await shell("busybox cat /data/rows", in: "db", a).hasPrefix("start\nstart"))

            try await a.type("stop", "p/db")
            await b.stopHard()
            try await eventually("b to be missed") {
                try await a.mesh("ps", "--wide").output.contains("doesn't answer")
            }
            let stopped = try await drain("a", on: a)
            #expect(
                stopped.ending == .exited(1) && stopped.error.contains("no other reachable host"),
                "\(stopped)")
        }
    }

    @Test(
        "a service that gains a volume goes to its data, and data of two hosts is refused with the move that joins it"
    )
    func gainedVolume() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let db = "  db: {\(Self.idle), volumes: [data:/data]}\n"
            try await start(db, on: hosts)
            _ = try await shell("echo first >/data/rows", in: "db", a)
            let onB = "x-mesh: {hosts: [b]}"
            try await apply(
                db + "  web: {\(Self.idle), \(onB)}\n  job: {\(Self.idle), volumes: [more:/srv], \(onB)}",
                on: a)
            let web = db + "  web: {\(Self.idle), volumes: ['data:/data:ro']}\n"
            let job = "  job: {\(Self.idle), volumes: [more:/srv]}"
            #expect(try await apply(web + job, on: a).contains("p/web: updated, running on a"))
            #expect(try await shell("busybox cat /data/rows", in: "web", a) == "first")

            let both = web + "  job: {\(Self.idle), volumes: [more:/srv, 'data:/data:ro']}"
            try a.mesh.write(
                "name: p\nvolumes: {data: {}, more: {}}\nservices:\n\(both)\n", to: "compose.yaml")
            let refused = try await a.mesh("apply")
            #expect(!refused.isSuccess && refused.error.contains("mesh volume move p/more a"), "\(refused)")
            try await DataTests().succeed(a, "volume", "move", "p/more", "a")
            try await a.type("apply")
            #expect(try await shell("busybox cat /data/rows", in: "job", a) == "first")
        }
    }

    @Test(
        "a reader that 0.2.0 left on stale files never counts as the home, and sees the volume once it moves there"
    )
    func frozenReader() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            for host in hosts { try await host.installSecondRelease() }
            let services =
                "  db: {\(Self.idle), volumes: [data:/data]}\n  web: {\(Self.idle), volumes: ['data:/data:ro']}"
            try await start(services, on: hosts)
            _ = try await shell("echo old >/data/rows", in: "db", a)
            try #require(try await apply(services, on: a).contains("p/web: was changed, and runs on b"))
            _ = try await shell("echo new >>/data/rows", in: "db", a)
            for host in hosts { try await host.upgrade() }
            try await eventually("a bad check") {
                try await a.mesh("check").output.contains("p/web isn't tied")
            }
            try await eventually("the directory to be marked") {
                FileManager.default.fileExists(atPath: b.mesh.state + "/volumes/.records/frozen.p.data")
            }
            #expect(try await shell("busybox cat /data/rows", in: "web", b) == "old")

            try await eventually("the move", within: Self.slow) {
                try await a.mesh("volume", "move", "p/data", "b").isSuccess
            }
            try await eventually("the real rows", within: Self.slow) {
                try await shell("busybox cat /data/rows", in: "web", b) == "old\nnew"
            }
            try await eventually("a good check") { try await !a.mesh("check").output.contains("isn't tied") }
        }
    }
}
