// The state's own process: its resources, and what happens when it or its sidecar is killed.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("The state's process", .scheduled(.busy))
struct StateProcessTests {
    private func process(_ name: String, of running: Running) async throws -> Int {
        try await awaited("\(name) of \(running.name)") { try await running.status()[name].number }
    }

    private func names(in directory: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: directory).sorted()
    }

    @Test(
        "the state process has no private key and no capability, and sees only its own directory",
        .enabled(if: geteuid() == 0, "reading another process's memory needs root"), arguments: Setting.pairs)
    func confined(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let replica = try ReplicaShell(mesh, isStrong: true)
            let value = "a value that only the state has seen"
            try await replica.comes("set key '\(value)'", to: "OK")
            let state = try await process("state_pid", of: replica.running)
            let sidecar = ProcessMemory(try await process("sidecar_pid", of: replica.running))
            let secrets = sidecar.secrets()
            try #require(secrets.count >= 2)
            for secret in secrets { #expect(ProcessMemory(state).places(of: secret).isEmpty) }
            #expect(!ProcessMemory(state).places(of: Array(value.utf8)).isEmpty)
            #expect(sidecar.places(of: Array(value.utf8)).isEmpty, "requests don't pass the sidecar")

            let threads = HardeningTests.threads(of: state)
            #expect(threads.count >= 3 && threads.allSatisfy { HardeningTests.isClosedIn($0, keeping: 0) })
            #expect(
                try names(in: "/proc/\(state)/root") == names(in: mesh.state + "/data/default/app/slot-0"))
            #expect(ProcessFile.read("/proc/\(state)/mountinfo").split(separator: "\n").count == 1)
            // From a directory that was opened outside, `..` would lead to the keys.
            let above: [String] = try names(in: "/proc/\(state)/fd").map { "/proc/\(state)/fd/\($0)/.." }
            let directories = above.filter { access($0, F_OK) == 0 }
            #expect(try directories.map { try names(in: $0).contains("replica") } == [true])
            try await replica.end()

            let plain = try mesh.launch("plain", command: ["sleep", "600"])
            try await plain.isReady()
            let commands = Processes.children(of: Int(plain.process.pid)).map {
                ProcessFile.read("/proc/\($0)/cmdline")
            }
            #expect(!commands.contains { $0.hasSuffix("\0state\0") }, "\(commands)")
        }
    }

    @Test(
        "a killed state process restarts with all acknowledged writes, and its sidecar reports the restart",
        arguments: zip(Setting.otherPairs, ["strong", "eventual\nfsync: always"]))
    func killed(_ setting: Setting, _ consistency: String) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let config = try mesh.write(
                "mesh: 1\nworkload: app\nconsistency: \(consistency)\n", to: "app.yaml")
            let script = """
                until [ -e enough ]; do redis-cli -h state.mesh -r 20 incr count; done
                redis-cli -h state.mesh eval "return redis.call('incr', 'count')" 0
                """
            let app = try mesh.launch(options: ["--config", config], command: ["sh", "-c", script])
            func answers() -> [Int] { app.output.split(separator: "\n").compactMap { Int($0) } }
            let sidecar = try await process("sidecar_pid", of: app)
            for victim in ["state_pid", "state_pid", "sidecar_pid", ""] {
                let before = answers().count
                try await eventually("more answers: \(app.error)") { answers().count > before + 50 }
                guard !victim.isEmpty else { break }
                let state = try await process("state_pid", of: app)
                if victim == "sidecar_pid" {
                    #expect(try await process(victim, of: app) == sidecar)
                    #expect(try await app.status()["state_trouble"]["text"].text == nil)
                    let metrics = AdminSocket.text("/metrics", of: try await app.instanceDirectory()) ?? ""
                    #expect(metrics.contains("mesh_state_restarts_total 2\n"))
                    #expect(metrics.contains(/mesh_state_resident_memory_bytes [1-9]/))
                    #expect(metrics.contains("\nmesh_state_cpu_seconds_total "))
                    #expect(mesh.sidecarLogs.contains("the state process crashed or was killed"))
                }
                #expect(kill(pid_t(victim == "state_pid" ? state : sidecar), SIGKILL) == 0)
                try await eventually("the next process") { try await process("state_pid", of: app) != state }
                try await eventually("the last one's end") { !Processes.isAlive(state) }
            }
            try mesh.write("", to: "enough")
            let outcome = try await app.outcome()
            #expect(
                outcome.isSuccess && Int(outcome.line.split(separator: "\n").last ?? "") != nil, "\(outcome)")
            #expect(zip(answers(), answers().dropFirst()).allSatisfy { $0 < $1 }, "\(outcome)")
            #expect(try names(in: mesh.state + "/data/default/app").filter { $0 != "group" } == ["slot-0"])
        }
    }

    @Test(
        "a strong state sends a caching client an invalidation for each key that it has read",
        arguments: Setting.one)
    func cachedReads(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let program = try mesh.python("cache", StateProcessTests.cache)
            let outcome = try await mesh.launch(
                "app", options: ["--consistency", "strong"], command: program
            )
            .outcome()
            #expect(
                outcome.line == "alone pipeline transaction script opted-in beside-opted-out", "\(outcome)")
        }
    }

    /// Reads a key in each way, has another client change it, and prints the keys that were invalidated behind their value.
    private static let cache = """
        import socket
        def ask(connection, *lines):
            said = b""
            for line, end in (("\\r\\n".join(lines), b""), ("ECHO end", b"end\\r\\n")):
                connection.sendall(line.encode() + b"\\r\\n")
                while not said.endswith(end): said += connection.recv(65536)
            return said.decode()
        def connect(): return socket.create_connection(("state.mesh", 6379), 60)
        writer, heard = connect(), []
        for key, option, lines in (
            ("alone", "", ["GET %s"]), ("pipeline", "", ["SET other 1", "GET %s"]),
            ("transaction", "", ["MULTI", "SET other 1", "GET %s", "EXEC"]),
            ("script", "", ["EVAL 'return redis.call([[get]], KEYS[1])' 1 %s"]),
            ("opted-in", "OPTIN", ["CLIENT CACHING yes", "GET %s"]),
            ("opted-out", "OPTOUT", ["CLIENT CACHING no", "GET %s"]),
            ("beside-opted-out", "OPTOUT", ["CLIENT CACHING no", "GET other", "GET %s"]),
        ):
            reader = connect()
            ask(writer, f"SET {key} cached")
            ask(reader, "HELLO 3", "CLIENT TRACKING on " + option)
            said = ask(reader, *[line.replace("%s", key) for line in lines])
            ask(writer, f"SET {key} changed")
            behind = (said + ask(reader, "PING")).split("cached", 1)[1]
            if "invalidate" in behind and key in behind: heard.append(key)
        print(*heard)
        """

    @Test("a stop keeps the writes that were answered during a large change", arguments: Setting.one)
    func stopsAfterLargeChange(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let script = """
                r="redis-cli -h state.mesh"
                seq 200000 | xargs -n 1000 echo sadd large | $r >/dev/null
                $r copy large copy >/dev/null &
                until [ "$($r exists copy)" = 1 ]; do :; done
                $r set last answered
                """
            let options = ["--consistency", "eventual"]
            let first = try await mesh.launch("app", options: options, command: ["sh", "-c", script])
                .outcome()
            #expect(first.line == "OK", "\(first)")
            let read = "redis-cli -h state.mesh get last; redis-cli -h state.mesh scard copy"
            let second = try await mesh.launch("app", options: options, command: ["sh", "-c", read]).outcome()
            #expect(second.output == "answered\n200000\n", "\(second)")
        }
    }

    @Test(
        "the state process exits in mid-script and frees its directory once its sidecar and launcher are gone",
        arguments: Setting.one)
    func orphan(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let script = """
                redis-cli -h state.mesh set key kept
                redis-cli -h state.mesh eval "while true do redis.call('get', 'key') end" 0
                """
            let options = ["--consistency", "strong"]
            let app = try mesh.launch("app", options: options, command: ["sh", "-c", script])
            try await eventually("a script") {
                Processes.children(of: Int(app.process.pid)).contains {
                    ProcessFile.read("/proc/\($0)/cmdline").hasSuffix("\0scripts\0")
                }
            }
            let state = try await process("state_pid", of: app)
            let sidecar = try await process("sidecar_pid", of: app)
            // The launcher gets no chance to end the state's process.
            app.process.signal(SIGSTOP)
            kill(pid_t(sidecar), SIGKILL)
            try await eventually("the state's end") { !Processes.isAlive(state) }
            try await app.end(SIGKILL)
            let again = try await mesh.run(
                "app", options: options, command: ["redis-cli", "-h", "state.mesh", "get", "key"])
            #expect(again.line == "kept", "\(again)")
        }
    }

    @Test(
        "mesh status reports a state process that can't reopen its files, until it can",
        arguments: Setting.one)
    func failing(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let replica = try ReplicaShell(mesh, isStrong: true)
            try await replica.comes("set key kept", to: "OK")
            let directory = mesh.state + "/data/default/app/slot-0"
            let files = try names(in: directory).map { directory + "/" + $0 }
            for file in files { chmod(file, 0) }
            kill(pid_t(try await process("state_pid", of: replica.running)), SIGKILL)
            try await eventually("the reason") {
                let status = try await mesh.host("mesh", "status")
                return !status.isSuccess && status.output.contains("Permission denied; nothing was changed")
            }
            #expect(!mesh.sidecarLogs.contains("repair"), "files that are whole must not be given up")
            for file in files { chmod(file, 0o600) }
            try await replica.comes("get key", to: "kept")
            #expect(try await mesh.host("mesh", "status").isSuccess)
            try await replica.end()
        }
    }

    @Test("eventual replicas find each other again when one's process is killed", arguments: Setting.one)
    func replicas(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let one = try ReplicaShell(mesh)
            let other = try ReplicaShell(mesh)
            #expect(try await one.ask("incr count") == "1")
            try await other.comes("get count", to: "1")
            kill(pid_t(try await process("state_pid", of: other.running)), SIGKILL)
            #expect(try await one.ask("incr count") == "2")
            try await other.comes("get count", to: "2")
            #expect(try await other.ask("incr count") == "3")
            try await one.comes("get count", to: "3")
            for replica in [one, other] { try await replica.end() }
        }
    }
}
