// A host that boots from an older image of its disk, in the place of itself and beside itself.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("A host that boots from an image", .scheduled(.long))
struct DiskImageTests {
    private static let slow = Duration.seconds(90)

    private func replicas(on host: Host) throws -> [ReplicaShell] {
        [try ReplicaShell(host, name: "cache"), try ReplicaShell(host, isStrong: true)]
    }

    /// Waits until the host runs a workload, and another one shows that.
    private func runs(_ name: String, on host: Host, seenFrom other: Host) async throws {
        try await eventually("\(name) to run on \(host.name)", within: Self.slow) {
            try await host.launchers()["default/\(name).1"] != nil ? other.places(name) == [host.name] : false
        }
    }

    @Test("a host that is set back rejoins with its states, and a clone beside it stands down")
    func setBack() async throws {
        try Skip.unlessInstalled("redis-cli", "rsync")
        try await LocalNetwork.with("a", "b", "c", "spare") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let token = try await a.invite("--managers", "--hosts", "2")
            for host in [b, c] { try await host.does(["join", "--host", host.name, token]) }
            try await a.does(["apply", try a.sleeper("first", "hosts: [b]")])
            let staying = try replicas(on: a)
            for replica in staying { try await replica.comes("set count 0", to: "OK") }
            let third = try ReplicaShell(c, isStrong: true)
            var own = try replicas(on: b)
            try await eventually("three votes") {
                try await third.fact("raft_voters", of: "raft").split(separator: ",").count == 3
            }
            try await count(to: 1, at: own, seenAt: staying)

            let image = try await b.saveDisk()
            try await b.boot()
            own = try replicas(on: b)
            try await count(to: 2, at: own, seenAt: staying)
            try await runs("first", on: b, seenFrom: a)
            try await a.does(["apply", try a.sleeper("second", "hosts: [b]")])
            try await b.setBack(to: image)
            try await eventually("b to be missed") { try await a.places("first").isEmpty }
            try await b.boot()
            own = try replicas(on: b)
            for name in ["first", "second"] { try await runs(name, on: b, seenFrom: a) }
            try await count(to: 3, at: own, seenAt: staying)

            let launchers = try await b.launchers()
            try await cloneStandsDown(of: b, from: image, on: hosts[3])
            try await a.does(["apply", try a.sleeper("third", "hosts: [b]")])
            try await runs("third", on: b, seenFrom: c)
            #expect(try await b.launchers().filter { launchers[$0.key] != nil } == launchers)
            for host in hosts { await host.stopHard() }
        }
    }

    private func count(to number: Int, at own: [ReplicaShell], seenAt others: [ReplicaShell]) async throws {
        for (replica, other) in zip(own, others) {
            try await replica.comes("get count", to: "\(number - 1)")
            #expect(try await replica.ask("incr count") == "\(number)")
            try await other.comes("get count", to: "\(number)")
        }
    }

    /// Boots the image on another machine, at the same paths.
    private func cloneStandsDown(of host: Host, from image: String, on spare: Host) async throws {
        let directory = spare.outside(host.mesh.directory)
        try await spare.succeed(["cp", "-aT", image, directory])
        try await spare.succeed(["cp", "-al", host.mesh.bin, directory])
        // An image keeps its inodes, and so its replica's name, which a copy of files doesn't.
        let file = directory + "/state/data/mesh/hosts/slot-0/replica"
        var status = stat()
        try #require(stat(file, &status) == 0)
        let handle = try FileHandle(forUpdating: URL(filePath: file))
        try handle.seek(toOffset: 16)
        try handle.write(contentsOf: withUnsafeBytes(of: UInt64(status.st_ino).bigEndian) { Data($0) })
        try handle.close()

        let environment = host.mesh.environment.filter { $0.key != "MESH_TEST_MARK" }
        func type(_ words: String...) async throws -> Outcome {
            try await spare.start(words, as: words[0], environment: environment).outcome()
        }
        try #require(try await type("mesh-runner", "--detach").isSuccess)
        try await eventually("the clone to stand down", within: Self.slow) {
            try await type("mesh", "ps").error.contains("disk is a clone of a running host")
        }
        try await spare.runsNothing()
    }
}
