import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("A strong state, by real replicas", .scheduled(.medium))
struct StrongStateTests {
    /// Three replicas that all vote.
    private func three(in mesh: Mesh) async throws -> [ReplicaShell] {
        let replicas = [try ReplicaShell(mesh, isStrong: true)]
        // The first begins the state; the others join it.
        try await replicas[0].comes("set first 1", to: "OK")
        let all = try replicas + (0..<2).map { _ in try ReplicaShell(mesh, isStrong: true) }
        for replica in all {
            try await eventually("three votes") {
                try await replica.fact("raft_voters", of: "raft").split(separator: ",").count == 3
            }
        }
        return all
    }

    @Test(
        "a write acknowledged by one replica is visible on all, and the others continue when the leader is killed",
        arguments: Effort.first(of: Setting.pairs))
    func agreement(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            var replicas = try await three(in: mesh)
            for (number, replica) in replicas.enumerated() {
                #expect(try await replica.ask("incr count") == String(number + 1))
                for other in replicas { #expect(try await other.ask("get count") == String(number + 1)) }
            }
            // An element that one waits for comes from another.
            let later = "(sleep 0.5; redis-cli -h state.mesh rpush line word > pushed) &"
            #expect(try await replicas[2].ask("ping; \(later) true") == "PONG")
            #expect(try await replicas[1].ask("blpop line 20") == "line\nword")

            let roles = try await [
                replicas[0].fact("raft_role", of: "raft"), replicas[1].fact("raft_role", of: "raft"),
                replicas[2].fact("raft_role", of: "raft"),
            ]
            let leader = try #require(roles.firstIndex(of: "leader"), "\(roles)")
            let killed = replicas.remove(at: leader)
            killed.running.process.signal(SIGKILL)
            #expect(try await replicas[0].ask("incr count") == "4")
            #expect(try await replicas[1].ask("get count") == "4")

            // The replica comes back in its own directory, with what it missed.
            let again = try ReplicaShell(mesh, isStrong: true)
            #expect(try await again.ask("get count") == "4")
            #expect(try await again.fact("raft_voters", of: "raft").split(separator: ",").count == 3)
            for replica in replicas + [again] { try await replica.end() }
        }
    }

    @Test(
        "a paused leader is replaced, and serves no stale reads when it resumes",
        arguments: Setting.one)
    func pause(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let replicas = try await three(in: mesh)
            var leader: ReplicaShell?
            for replica in replicas where try await replica.fact("raft_role", of: "raft") == "leader" {
                leader = replica
            }
            let paused = try #require(leader)
            let other = try #require(replicas.first { $0 !== paused })
            let sidecar = pid_t(try #require(try await paused.running.admin("/status")["sidecar_pid"].number))
            #expect(try await other.ask("set key old") == "OK")
            #expect(Glibc.kill(sidecar, SIGSTOP) == 0)
            #expect(try await other.ask("set key new") == "OK")
            #expect(Glibc.kill(sidecar, SIGCONT) == 0)
            #expect(try await paused.ask("get key") == "new")
            for replica in replicas { try await replica.end() }
        }
    }

    @Test(
        "a strong state stays available as its replicas shut down cleanly, down to the last one",
        arguments: Effort.first(of: Setting.otherPairs))
    func orderly(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let replicas = try await three(in: mesh)
            #expect(try await replicas[2].ask("set key value") == "OK")
            try await replicas[0].end()
            #expect(try await replicas[1].ask("set key other") == "OK")
            try await replicas[1].end()
            #expect(try await replicas[2].ask("get key") == "other")
            #expect(try await replicas[2].ask("set key last") == "OK")
            try await replicas[2].end()
            let again = try (0..<3).map { _ in try ReplicaShell(mesh, isStrong: true) }
            for replica in again { #expect(try await replica.ask("get key") == "last") }
            for replica in again { try await replica.end() }
        }
    }

    @Test("replicas on three hosts go on when the machine dies on which one of them leads")
    func hosts() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try Skip.unlessInstalled("redis-cli")
            for host in hosts.dropFirst() {
                let joined = try await host.mesh("join", try await hosts[0].invite("--may-run", "app"))
                #expect(joined.isSuccess, "\(joined)")
            }
            // The last two wait for the state, which begins on the host that invited them.
            let replicas = try hosts.reversed().map { try ReplicaShell($0, isStrong: true) }
            #expect(try await replicas[0].ask("incr count") == "1")
            var leader = 0
            for (number, replica) in replicas.enumerated() {
                try await eventually("three votes") {
                    try await replica.fact("raft_voters", of: "raft").split(separator: ",").count == 3
                }
                if try await replica.fact("raft_role", of: "raft") == "leader" { leader = number }
            }
            let dead = hosts[2 - leader]
            try await dead.cutOff()
            let other = replicas[(leader + 1) % 3]
            #expect(try await other.ask("incr count") == "2")
            try await dead.reconnect()
            #expect(try await replicas[leader].ask("get count") == "2")
        }
    }

    @Test("two hosts with a witness on a third go on when either machine dies, and the witness holds no data")
    func witness() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try Skip.unlessInstalled("redis-cli")
            for host in hosts.dropFirst() {
                let joined = try await host.mesh("join", try await hosts[0].invite("--may-run", "app"))
                #expect(joined.isSuccess, "\(joined)")
            }
            let replicas = try hosts.prefix(2).map { try ReplicaShell($0, isStrong: true) }
            #expect(try await replicas[1].ask("set key held-by-two") == "OK")
            _ = try hosts[2].launch("app", ["--consistency", "witness"], ["sleep", "infinity"])
            for (dead, other) in [(0, 1), (1, 0)] {
                try await eventually("two votes and a witness") {
                    let voters = try await replicas[other].fact("raft_voters", of: "raft").split(
                        separator: ",")
                    let witness = try await replicas[other].fact("raft_witness", of: "raft")
                    return voters.count == 2 && !witness.isEmpty
                }
                let link = ["-n", hosts[dead].network, "link", "set", "eth0"]
                try await hosts[dead].succeed(["ip"] + link + ["down"])
                #expect(try await replicas[other].ask("append key -\(dead)") == String(13 + 2 * dead))
                try await hosts[dead].succeed(["ip"] + link + ["up"])
                try await replicas[dead].comes("strlen key", to: String(13 + 2 * dead))
            }
            let found = try await hosts[2].mesh.host(
                "grep", "-rl", "held-by-two", hosts[2].mesh.state + "/data")
            #expect(found.ending == .exited(1), "\(found)")
        }
    }

    @Test(
        "a full disk has writes refused, keeps all that was answered, and takes more once there is space",
        arguments: [Setting(.veth, .root)])
    func fullDisk(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let client = """
                value=$(head -c 100000 /dev/zero | tr '\\0' x)
                ask() { redis-cli -h state.mesh "$@" 2>&1; }
                i=0; while [ "$(ask append $i $value)" = 100000 ]; do i=$((i + 1)); done
                ask append $i small; ask strlen $((i - 1)); echo $i
                touch refused; until [ "$(ask set more 1)" = OK ]; do sleep 0.1; done
                ask strlen $((i - 1)); ask strlen $i
                """
            // A disk of its own, in a mount namespace of the test's own.
            let script = """
                mkdir -p "$MESH_STATE_DIR/data" && chmod 700 "$MESH_STATE_DIR"
                mount -t tmpfs -o size=32m,mode=700 none "$MESH_STATE_DIR/data" || exit 9
                head -c 14m /dev/zero > "$MESH_STATE_DIR/data/filler"
                mesh-launch --name app --consistency strong -- sh "$0" &
                until [ -e refused ] || ! kill -0 $!; do sleep 0.1; done
                rm "$MESH_STATE_DIR/data/filler"
                wait $!
                """
            let outcome = try await mesh.host(
                "unshare", "-m", "sh", "-c", script, try mesh.write(client, to: "client.sh"),
                within: .seconds(120))
            let lines = outcome.output.split(separator: "\n")
            try #require(lines.count == 5, "\(outcome)")
            #expect(lines[0].contains("the disk is full") && (Int(lines[2]) ?? 0) > 20, "\(outcome)")
            #expect(lines[1] == "100000" && lines[3] == "100000" && lines[4] == "0", "\(outcome)")
        }
    }

    @Test(
        "an eventual state isn't taken for a strong one, and becomes one by export and import",
        arguments: Setting.one)
    func kinds(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let eventual = try await mesh.run(
                "app", options: ["--consistency", "eventual"],
                command: ["redis-cli", "-h", "state.mesh", "rpush", "list", "a", "b"])
            #expect(eventual.line == "2", "\(eventual)")
            let strong = ["--consistency", "strong"]
            let refused = try await mesh.run("app", options: strong, command: ["true"])
            #expect(refused.error.contains("mesh state import --consistency strong"), "\(refused)")
            let file = mesh.work + "/app.export"
            let exported = try await mesh.host("mesh", "state", "export", "app", file)
            #expect(exported.isSuccess, "\(exported)")
            try FileManager.default.moveItem(
                atPath: mesh.state + "/data/default/app", toPath: mesh.work + "/old")
            let imported = try await mesh.host(
                "mesh", "state", "import", "--consistency", "strong", "app", file)
            #expect(imported.isSuccess, "\(imported)")
            let taken = try await mesh.run(
                "app", options: strong,
                command: ["redis-cli", "-h", "state.mesh", "lrange", "list", "0", "-1"])
            #expect(taken.line == "a\nb", "\(taken)")
        }
    }
}
