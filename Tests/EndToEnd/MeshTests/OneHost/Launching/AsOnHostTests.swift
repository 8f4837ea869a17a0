// Signals, limits, agents and libraries reach a program as they do without mesh.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("As on the host", .scheduled)
struct AsOnHostTests {
    @Test(
        "a signal to all launchers, by their name or their options, reaches the program once",
        arguments: Setting.onVeth)
    func launchers(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let recorder = """
                import signal
                signal.pthread_sigmask(signal.SIG_BLOCK, range(1, 32))
                print("up")
                while (number := signal.sigwait(range(1, 32))) != signal.SIGTERM: print("got", int(number))
                """
            let job = try mesh.launch("job", command: try mesh.python("recorder", recorder))
            try await job.says("up")
            let own = [Int(job.process.pid)] + Processes.descendants(of: Int(job.process.pid))
            func send(_ signal: Int32, where isFound: (Int) -> Bool) {
                for process in own.reversed() where isFound(process) { kill(pid_t(process), signal) }
            }
            for (signal, word) in [(SIGHUP, "mesh-launch"), (SIGINT, "--name\0job")] {
                send(signal) { ProcessFile.read("/proc/\($0)/cmdline").contains(word) }
                try await job.says("got \(signal)\n")
            }
            send(SIGUSR1) { Processes.name(of: $0) == "mesh-launch" }
            try await job.says("got \(SIGUSR1)\n")
            send(SIGTERM) { Processes.name(of: $0) == "mesh-launch" }
            let outcome = try await job.outcome()
            #expect(outcome.isSuccess && outcome.output == "up\ngot 1\ngot 2\ngot 10\n", "\(outcome)")
        }
    }

    @Test(
        "the program and its sidecar may use every processor that the caller may", arguments: Setting.onVeth)
    func processors(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            func allowed(_ process: Int) -> Substring? {
                ProcessFile.read("/proc/\(process)/status").split(separator: "\n")
                    .first { $0.hasPrefix("Cpus_allowed_list") }
            }
            let job = try mesh.launch("job", command: ["sleep", "600"])
            try await job.isReady()
            let own = try #require(allowed(Int(getpid())))
            let family = Processes.descendants(of: Int(job.process.pid)).compactMap(allowed)
            #expect(family.count >= 3 && family.allSatisfy { $0 == own }, "\(family)")
        }
    }

    @Test(
        "root's program locks memory beyond the soft limit, and a user's doesn't", arguments: Setting.onVeth)
    func lockedMemory(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let lock =
                "import ctypes; print(ctypes.CDLL(None).mlock(ctypes.create_string_buffer(1 << 20), 1 << 20))"
            let outcome = try await mesh.host(
                "sh", "-c", "ulimit -Sl 256; exec mesh-launch -- python3 -c \"$0\"", lock)
            #expect(outcome.line == (setting.starter == .root ? "0" : "-1"), "\(outcome)")
        }
    }

    @Test(
        "an unnamed command can use the session's ssh-agent, and a named workload that tries is told to add --socket",
        arguments: Setting.onVeth)
    func agent(_ setting: Setting) async throws {
        try Skip.unlessInstalled("ssh-agent")
        try await Mesh.with(setting) { mesh in
            let session = mesh.makeDirectory("session", mode: 0o700)
            let socket = mesh.makeDirectory("session/keyring") + "/ssh"
            let variables = ["XDG_RUNTIME_DIR": session, "SSH_AUTH_SOCK": socket]
            _ = try mesh.start(["ssh-agent", "-D", "-a", socket], as: "agent")
            let list = ["ssh-add", "-l"]
            try await eventually("the agent") {
                try await mesh.host("ssh-add", "-l", environment: variables).output.contains("no identities")
            }
            let command = try await mesh.run(environment: variables, command: list)
            #expect(command.output.contains("no identities") && command.error.isEmpty, "\(command)")
            let quiet = try await mesh.run("web", environment: variables, command: ["true"])
            #expect(quiet.isSuccess && quiet.error.isEmpty, "\(quiet)")
            let named = try await mesh.run("web", environment: variables, command: list)
            #expect(
                named.error.contains("add --socket \(socket)") && !named.output.contains("no identities"),
                "\(named)")
            let given = try await mesh.run(
                "web", options: ["--socket", socket], environment: variables, command: list)
            #expect(given.output.contains("no identities") && given.error.isEmpty, "\(given)")
        }
    }

    @Test("helper processes that exit shortly after their program cause no warning", arguments: Setting.one)
    func helpers(_ setting: Setting) async throws {
        try Skip.unlessInstalled("ssh-agent")
        try await Mesh.with(setting) { mesh in
            let share = """
                from multiprocessing import shared_memory
                memory = shared_memory.SharedMemory(create=True, size=10); memory.close(); memory.unlink()
                """
            let variables = ["TMPDIR": mesh.work]
            for command in [try mesh.python("share", share), ["ssh-agent", "true"]] {
                let outcome = try await mesh.run(environment: variables, command: command)
                #expect(outcome.isSuccess && outcome.error.isEmpty, "\(outcome)")
            }
        }
    }

    @Test("the program's own libraries are not the launcher's", arguments: Setting.one)
    func libraries(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            for name in ["libsodium.so.23", "libnl-3.so.200"] { try mesh.write("no library", to: name) }
            let variables = ["LD_LIBRARY_PATH": mesh.work]
            let outcome = try await mesh.run(
                environment: variables, command: ["printenv", "LD_LIBRARY_PATH"])
            #expect(outcome.line == mesh.work, "\(outcome)")
            let status = try await mesh.host("mesh", "status", environment: variables)
            #expect(status.isSuccess, "\(status)")
        }
    }

    @Test(
        "a long, non-ASCII home directory works, even after the session's runtime directory is removed",
        arguments: Setting.one)
    func home(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let home = mesh.makeDirectory("jürgen " + String(repeating: "x", count: 100))
            let session = mesh.makeDirectory("session", mode: 0o700)
            let login = [
                "env", "-u", "MESH_RUNTIME_DIR", "-u", "MESH_STATE_DIR", "-u", "MESH_CONFIG_DIR",
                "HOME=\(home)",
                "XDG_RUNTIME_DIR=\(session)", "sh", "-c",
            ]
            func type(_ line: String) async throws -> Outcome {
                try await mesh.start(login + [line], as: "type").outcome()
            }
            let server = "python3 -m http.server 8080"
            let web = try mesh.start(
                login + ["exec mesh-launch --name web --serve 8080 --accept client -- \(server)"], as: "web")
            let call = "mesh-launch --name client --call web:8080 -- curl -sS http://web.mesh:8080/"
            try await eventually("an answer") { try await type(call).output.contains("session") }
            try FileManager.default.removeItem(atPath: session + "/mesh")
            try mesh.write("mesh: 1\nworkload: kept\ncommand: [sleep, infinity]\n", to: "kept.yaml")
            for line in [
                call, "mesh exec web true", "mesh apply kept.yaml", "mesh rm kept", "mesh shutdown web",
            ] {
                let outcome = try await type(line)
                #expect(outcome.isSuccess, "\(line): \(outcome)")
            }
            _ = try await web.outcome()
            _ = try await type("mesh node stop")
        }
    }
}
