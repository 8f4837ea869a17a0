// `mesh apply`: programs that need no terminal, and come back.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct ApplyTests {
    private func config(_ mesh: Mesh, _ name: String, _ lines: String...) throws -> String {
        try mesh.write(
            "mesh: 1\nworkload: \(name)\ndatapath: \(mesh.datapath.rawValue)\n"
                + lines.map { $0 + "\n" }.joined(), to: name + ".yaml")
    }

    /// A workload's row in `mesh ps`; nil if it isn't managed.
    private func kept(_ name: String, _ mesh: Mesh) async throws -> JSON? {
        let answer = try await mesh.host("mesh", "ps", "--json")
        return try JSON(parsing: answer.output)["workloads"].list.first {
            $0["workload"].text == "default/" + name
        }
    }

    private func process(_ name: String, _ mesh: Mesh) async throws -> Int {
        try await awaited("\(name) to run") {
            let workload = try await kept(name, mesh)
            return workload?["state"].text == "running" ? workload?["launcher_pid"].number : nil
        }
    }

    private func runners(_ mesh: Mesh) throws -> [Int] { try mesh.processes(of: "mesh-runner") }

    private func runner(_ mesh: Mesh) throws -> Int { try #require(try runners(mesh).first) }

    @Test(
        "an applied workload outlives its runner, restarts after it exits, and follows changes to its file",
        arguments: Effort.first(of: Setting.pairs))
    func keeps(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let command = "command: [python3, -m, http.server, \"8080\"]"
            let file = try config(mesh, "web", command, "accepts: [client]")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess && applied.output == "default/web: running\n", "\(applied)")
            let page = [
                "curl", "-sS", "--retry", "5", "--retry-connrefused", "http://web.mesh:8080/web.yaml",
            ]
            let client = try await mesh.run("client", calls: ["web"], command: page)
            // The program started in its file's directory.
            #expect(client.output.contains("workload: web"), "\(client)")

            let first = try await process("web", mesh)
            kill(pid_t(try runner(mesh)), SIGKILL)
            #expect(try await process("web", mesh) == first)
            #expect(try await kept("web", mesh)?["restarts"].number == 0)

            let again = try await mesh.host("mesh", "apply", file)
            #expect(again.output == "default/web: running, nothing changed\n", "\(again)")
            _ = try config(mesh, "web", command, "accepts: [client, other]")
            let plan = try await mesh.host("mesh", "apply", "--diff", file)
            #expect(plan.output == "default/web: would update accepts without a restart\n", "\(plan)")
            let live = try await mesh.host("mesh", "apply", file)
            #expect(live.output == "default/web: updated accepts without a restart\n", "\(live)")
            #expect(try await process("web", mesh) == first)

            kill(pid_t(first), SIGKILL)
            try await eventually("another run of web") { try await process("web", mesh) != first }
            let second = try await process("web", mesh)
            _ = try config(mesh, "web", "command: [sleep, \"1000\"]")
            let reapplied = try await mesh.host("mesh", "apply", file)
            #expect(reapplied.output == "default/web: restarted, running\n", "\(reapplied)")
            #expect(try await process("web", mesh) != second)

            #expect(try await mesh.host("mesh", "stop", "web").isSuccess)
            #expect(try await kept("web", mesh)?["state"].text == "stopped")
            #expect(try await mesh.host("mesh", "restart", "web").output == "default/web: running\n")
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
            #expect(try await kept("web", mesh) == nil)
        }
    }

    @Test(
        "a killed runner is restarted automatically, and keeps supervising its workloads",
        arguments: Effort.first(of: Setting.pairs))
    func runnerIsKilled(_ setting: Setting) async throws {
        // With systemd, the service manager does this.
        guard access("/run/systemd/system", F_OK) != 0 else { return }
        try await Mesh.with(setting) { mesh in
            let file = try config(mesh, "web", "command: [sh, -c, \"echo run >>runs; exec sleep 1000\"]")
            #expect(try await mesh.host("mesh", "apply", file).isSuccess)
            let first = try await process("web", mesh)
            let killed = try runner(mesh)
            kill(pid_t(killed), SIGKILL)
            try await eventually("another runner") { try runners(mesh).contains { $0 != killed } }
            kill(pid_t(first), SIGKILL)
            try await eventually("another run of web, with no command typed") {
                (try? String(contentsOfFile: mesh.work + "/runs", encoding: .utf8)) == "run\nrun\n"
            }
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
        }
    }

    @Test(
        "a workload that can't run is reported with its reason, and restarted with backoff",
        arguments: Setting.one)
    func wrong(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // Without a check the program would count as running where its end takes over 200 ms.
            let bad = try config(
                mesh, "bad", "command: [sh, -c, \"echo no luck >&2; exit 3\"]", "ready: tcp://localhost:1")
            let applied = try await mesh.host("mesh", "apply", bad)
            #expect(
                applied.ending == .exited(1) && applied.error.contains("exit code 3: no luck"), "\(applied)")
            // Restarts without a pause would be many by then.
            try await Task.sleep(for: .seconds(2))
            let workload = try await awaited("a restart") {
                try await kept("bad", mesh).flatMap { $0["restarts"].number == 0 ? nil : $0 }
            }
            #expect((1...8).contains(workload["restarts"].number ?? 0), "\(workload)")
            #expect(workload["last_end"].text == "exit code 3: no luck")
            #expect(try await mesh.host("mesh", "logs", "bad").output.hasPrefix("no luck\n"))

            let silent = try config(mesh, "silent")
            let missing = try config(mesh, "missing", "command: [no-such-program]")
            let twin = try mesh.write("mesh: 1\nworkload: bad\ncommand: [sleep, \"1\"]\n", to: "twin.yaml")
            for (files, reason) in [
                ([silent], "has no command"), ([missing], "no-such-program was not found in PATH"),
                ([bad, twin], "both define the workload default/bad"), ([mesh.work + "/none"], "cannot read"),
            ] {
                let refused = try await mesh.start(["mesh", "apply"] + files, as: "apply").outcome()
                #expect(refused.ending == .exited(2) && refused.error.contains(reason), "\(refused)")
            }
            #expect(try await mesh.host("mesh", "rm", "bad").isSuccess)
        }
    }

    /// Answers on loopback alone, by 503 while there is a file `ill`.
    private static let page = """
        import http.server, os
        class Page(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(503 if os.path.exists("ill") else 200)
                self.end_headers()
        http.server.HTTPServer(("127.0.0.1", 8080), Page).serve_forever()
        """

    private func health(_ name: String, _ wanted: String, _ mesh: Mesh) async throws {
        try await eventually("\(name) to be \(wanted)") {
            try await kept(name, mesh)?["health"]["state"].text == wanted
        }
    }

    @Test(
        "health checks probe running workloads, and an unhealthy workload is restarted",
        arguments: Effort.first(of: Setting.pairs))
    func health(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let program = try mesh.python("page", Self.page)
            let command = "command: [\(program.joined(separator: ", "))]"
            let files = [
                try config(
                    mesh, "page", command,
                    "health: {test: \"http://localhost:8080/health\", interval: 500ms, retries: 2, start-period: 1m}"
                ),
                try config(
                    mesh, "port", command,
                    "health: {test: \"tcp://localhost:8080\", interval: 500ms, start-period: 1m}"),
                try config(
                    mesh, "word", "command: [sleep, \"1000\"]",
                    "health: {test: \"echo no luck; test ! -e unlucky\", interval: 100ms, start-period: 1m, restart: no}"
                ),
            ]
            let applied = try await mesh.start(["mesh", "apply"] + files, as: "apply").outcome()
            #expect(applied.isSuccess, "\(applied)")
            for name in ["page", "port", "word"] { try await health(name, "healthy", mesh) }
            // Only now, since an apply that sees it unhealthy fails.
            try mesh.write("", to: "unlucky")
            try await health("word", "unhealthy", mesh)
            let listed = try await mesh.host("mesh", "ps")
            #expect(
                listed.ending == .exited(1) && listed.output.contains("word is unhealthy: no luck"),
                "\(listed)")
            #expect(try await kept("word", mesh)?["restarts"].number == 0)

            let first = try await process("page", mesh)
            try mesh.write("", to: "ill")
            try await eventually("another run of page") {
                let page = try await kept("page", mesh)
                return page?["launcher_pid"].number != first
                    && page?["last_end"].text?.contains("503") == true
            }
            unlink(mesh.work + "/ill")
            try await health("page", "healthy", mesh)
            #expect(try await mesh.host("mesh", "rm", "page", "port", "word").isSuccess)
        }
    }

    @Test(
        "a workload starts after its dependencies, and reports which ones it waits for",
        arguments: Setting.one)
    func needs(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let page = try mesh.python("page", Self.page)
            let files = [
                try config(
                    mesh, "web", "command: [sh, -c, \"cat order >&2; exec sleep 1000\"]",
                    "needs: [\"db:healthy\", \"migrate:completed\"]"),
                try config(
                    mesh, "migrate", "command: [sh, -c, \"echo migrated >>order\"]", "restart: on-failure",
                    "needs: [\"db:healthy\"]"),
                try config(
                    mesh, "db",
                    "command: [sh, -c, \"sleep 0.5; echo db >>order; exec \(page.joined(separator: " "))\"]",
                    "health: http://localhost:8080/"),
            ]
            let applied = try await mesh.start(["mesh", "apply"] + files, as: "apply").outcome()
            #expect(applied.isSuccess, "\(applied)")
            #expect(applied.output.contains("migrate: completed with exit code 0"), "\(applied)")
            try await eventually("the order in the log") {
                try await mesh.host("mesh", "logs", "web").output == "db\nmigrated\n"
            }
            // The next runner doesn't run it again.
            kill(pid_t(try runner(mesh)), SIGKILL)
            #expect(try await kept("migrate", mesh)?["state"].text == "ended")
            #expect(try String(contentsOfFile: mesh.work + "/order", encoding: .utf8) == "db\nmigrated\n")

            let circle = [
                try config(mesh, "one", "command: [sleep, \"9\"]", "needs: [two]"),
                try config(mesh, "two", "command: [sleep, \"9\"]", "needs: [one]"),
            ]
            let refused = try await mesh.start(["mesh", "apply"] + circle, as: "circle").outcome()
            #expect(refused.ending == .exited(2), "\(refused)")
            #expect(refused.error.contains("default/one needs default/two needs default/one"), "\(refused)")
            let never = try config(mesh, "never", "command: [sleep, \"9\"]", "needs: [nobody]")
            let waits = try await mesh.host("mesh", "apply", never)
            #expect(waits.ending == .exited(1), "\(waits)")
            let listed = try await mesh.host("mesh", "ps")
            #expect(
                listed.output.contains(
                    "default/never waits for default/nobody to be started, which isn't managed here"),
                "\(listed)")
            #expect(try await mesh.host("mesh", "rm", "never", "web", "migrate", "db").isSuccess)
        }
    }

    @Test("a service that a package brings runs by its unit", arguments: [Setting(.veth, .root)])
    func service(_ setting: Setting) async throws {
        let unit = "/lib/systemd/system/nginx.service"
        guard access(unit, R_OK) == 0 else {
            try Skip.now("nginx isn't installed (Scripts/dependencies test)")
        }
        try await Mesh.with(setting) { mesh in
            let applied = try await mesh.host("mesh", "apply", unit)
            #expect(applied.isSuccess && applied.error.contains("ExecStop has no effect"), "\(applied)")
            let page = ["curl", "-sSi", "--retry", "5", "--retry-connrefused", "http://nginx.mesh/"]
            let client = try await mesh.run("client", calls: ["nginx"], command: page)
            #expect(client.output.contains("nginx"), "\(client)")
            #expect(try await mesh.host("mesh", "rm", "nginx").isSuccess)
        }
    }
}
