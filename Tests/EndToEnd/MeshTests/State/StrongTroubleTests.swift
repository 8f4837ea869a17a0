import Foundation
import Testing

@Suite("What a strong state bears, and what is said where it can't answer", .scheduled)
struct StrongTroubleTests {
    @Test(
        "large values are answered at each replica, and so is what stands behind them",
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
        "a replica with a copied directory says in each place which command mends it, and that one does",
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
