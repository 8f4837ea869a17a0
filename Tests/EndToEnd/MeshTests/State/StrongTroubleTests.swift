import Foundation
import Testing

@testable import Harness

@Suite("A strong state under heavy requests and faults", .scheduled)
struct StrongTroubleTests {
    @Test(
        "each replica handles large values and the requests that follow them",
        arguments: Setting.one)
    func largeAndLong(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let first = try ReplicaShell(mesh, isStrong: true)
            try await first.comes("set first 1", to: "OK")
            let replicas = [
                first, try ReplicaShell(mesh, isStrong: true), try ReplicaShell(mesh, isStrong: true),
            ]
            for replica in replicas {
                try await eventually("three votes") {
                    try await replica.fact("raft_voters", of: "raft").split(separator: ",").count == 3
                }
            }
            for (number, replica) in replicas.enumerated() {
                let value = "head -c 6000000 /dev/zero | tr '\\0' \(number)"
                #expect(
                    try await replica.ask(
                        "ping > pong; \(value) | redis-cli -h state.mesh -x set big\(number)")
                        == "OK")
                let script =
                    "\"for i = 1, 2000 do redis.call('GET', 'x') end return redis.call('INCR', 'runs')\""
                #expect(try await replica.ask("eval \(script) 0") == String(number + 1))
            }
            for replica in replicas {
                for number in 0..<3 { #expect(try await replica.ask("strlen big\(number)") == "6000000") }
            }
            for replica in replicas { try await replica.end() }
        }
    }

    @Test(
        "while a long script runs, clients of every replica are answered BUSY",
        arguments: Effort.first(of: Setting.pairs))
    func longScript(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let first = try ReplicaShell(mesh, isStrong: true)
            try await first.comes("set n 0", to: "OK")
            let replicas = [
                first, try ReplicaShell(mesh, isStrong: true), try ReplicaShell(mesh, isStrong: true),
            ]
            for replica in replicas { try await replica.comes("get n", to: "0") }
            // Each script lasts until it is ended. A request in flight at its start waits, so the next one is tried.
            let script =
                "eval \"while true do redis.call('GET', 'x') end\" 0 >/dev/null & sleep 0.5; redis-cli -h state.mesh"
            var acknowledged = 0
            for replica in replicas.prefix(2) {
                try await eventually("BUSY", within: .seconds(120)) {
                    let answer = try await replica.ask("\(script) incr n; wait")
                    if Int(answer) != nil { acknowledged += 1 }
                    return answer.hasPrefix("BUSY ")
                }
            }
            try await replicas[2].comes("get n", to: "\(acknowledged)")
            for replica in replicas { try await replica.end() }
        }
    }

    @Test(
        "for a copied replica directory, errors, status, check and why all name the recovery command, which works",
        arguments: Setting.one)
    func copiedDirectory(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let first = try ReplicaShell(mesh, isStrong: true)
            try await first.comes("set key value", to: "OK")
            try await first.end()
            let directory = mesh.state + "/data/default/app"
            try FileManager.default.moveItem(atPath: directory, toPath: mesh.work + "/saved")
            let copied = try await mesh.host("cp", "-a", mesh.work + "/saved", directory)
            #expect(copied.isSuccess, "\(copied)")

            let copy = try ReplicaShell(mesh, isStrong: true)
            let remedy = "`mesh state recover default/app`"
            let answer = try await copy.ask("get key")
            #expect(answer.hasPrefix("NOREPLICAS ") && answer.contains(remedy), "\(answer)")
            for subcommand in ["status", "check", "why"] {
                let said = try await mesh.host("mesh", subcommand)
                #expect(said.output.contains(remedy), "\(said)")
                #expect(said.isSuccess == (subcommand == "why"), "\(said)")
            }
            try await copy.end()
            let recovered = try await mesh.host("mesh", "state", "recover", "default/app")
            #expect(recovered.isSuccess, "\(recovered)")
            let again = try ReplicaShell(mesh, isStrong: true)
            #expect(try await again.ask("get key") == "value")
            try await again.end()
        }
    }
}
