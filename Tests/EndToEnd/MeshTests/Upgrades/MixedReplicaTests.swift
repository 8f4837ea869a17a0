// Eventual replicas of the last release and of this build share one state.

import Foundation
import Testing

@testable import Harness

@Suite("Eventual replicas of two versions", .scheduled(.medium))
struct MixedReplicaTests {
    /// Waits until both have sealed and retired all departed runs, and then compares their data.
    private func expectEqual(_ one: ReplicaShell, _ other: ReplicaShell) async throws {
        var states: [(version: String, runs: String)] = []
        try await eventually("equal versions, and one live peer each: \(states)", within: .seconds(60)) {
            states = []
            for replica in [one, other] {
                states.append(
                    (try await replica.fact("crdt_version"), try await replica.ask("crdt.replicas")))
            }
            return states[0].version == states[1].version
                && states.allSatisfy { state in
                    let standings = state.runs.split(separator: "\n").filter {
                        ["live", "left", "sealed"].contains($0)
                    }
                    return standings == ["live"]
                }
        }
        #expect(try await one.ask("mesh.digest") == other.ask("mesh.digest"))
    }

    private func write(_ word: String, to replica: ReplicaShell) async throws {
        for command in ["incr sum", "sadd set \(word)", "rpush list \(word)", "hset hash \(word) 1"] {
            #expect(Int(try await replica.ask(command)) != nil, "\(command)")
        }
    }

    @Test(
        "replicas of two releases converge by state transfer and by deltas, also after each restarts",
        .needs(.previous), arguments: [true, false])
    func converge(isReleaseFirst: Bool) async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let released: String = try await mesh.unpack(.previous) + "/mesh-launch"
            let launchers: [String] = isReleaseFirst ? [released, "mesh-launch"] : ["mesh-launch", released]
            var replicas: [ReplicaShell] = [try ReplicaShell(mesh, launcher: launchers[0])]
            try await write("alone", to: replicas[0])
            // A replica without peers drops a log of more than 1 MiB, so the second one needs a state transfer.
            #expect(try await replicas[0].ask("setrange large 2000000 x") == "2000001")
            replicas.append(try ReplicaShell(mesh, launcher: launchers[1]))
            try await write("joined", to: replicas[1])
            try await expectEqual(replicas[0], replicas[1])
            #expect(try await replicas[1].fact("crdt_reconciliations") != "0")
            #expect(try await replicas[0].ask("del large") == "1")
            for index in 0..<2 {
                try await replicas[index].end()
                try await write("without\(index)", to: replicas[1 - index])
                replicas[index] = try ReplicaShell(mesh, launcher: launchers[index])
                try await write("returned\(index)", to: replicas[index])
                try await expectEqual(replicas[0], replicas[1])
            }
            for replica in replicas {
                for command in ["get sum", "scard set", "llen list", "hlen hash"] {
                    #expect(try await replica.ask(command) == "6", "\(command)")
                }
                #expect(try await replica.ask("exists large") == "0")
            }
        }
    }
}
