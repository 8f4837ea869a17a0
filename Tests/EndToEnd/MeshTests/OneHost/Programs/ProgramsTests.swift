// `programs:`: several programs behind one sidecar.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct ProgramsTests {
    private func config(_ mesh: Mesh, _ lines: String...) throws -> String {
        try mesh.write(
            "mesh: 1\nworkload: shop\ndatapath: \(mesh.datapath.rawValue)\n"
                + lines.map { $0 + "\n" }.joined(),
            to: "shop.yaml")
    }

    @Test(
        "programs share a network and a sidecar, are told apart, and each comes back by itself",
        arguments: Setting.pairs)
    func together(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            _ = mesh.makeDirectory("jobs")
            let file = try config(
                mesh, "accepts: [client]", "programs:", "  web: [python3, -m, http.server, \"8080\"]",
                "  worker:",
                "    command: [sh, -c, \"curl -sS --retry 9 --retry-connrefused http://127.0.0.1:8080/ >/dev/null 2>&1; "
                    + "echo $QUEUE in $PWD; exec sleep 1000\"]",
                "    environment: {QUEUE: mail}", "    folder: jobs",
                "  once: {command: [sh, -c, \"echo done; exit 4\"], restart: no}")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess && applied.output == "default/shop: running\n", "\(applied)")
            let client = try await mesh.run(
                "client", calls: ["shop"],
                command: [
                    "curl", "-sS", "--retry", "5", "--retry-connrefused", "http://shop.mesh:8080/shop.yaml",
                ])
            #expect(client.output.contains("workload: shop"), "\(client)")

            try await eventually("the worker's word") {
                try await mesh.host("mesh", "logs", "shop", "--program", "worker").output
                    == "mail in \(mesh.work)/jobs\n"
            }
            let all = try await mesh.host("mesh", "logs", "shop")
            #expect(all.output.contains("worker | mail in") && all.output.contains("once | done\n"), "\(all)")
            #expect(all.error.contains("mesh: once ended with exit code 4"), "\(all)")

            // A program ends, and no other notices.
            let before = try await mesh.host("mesh", "exec", "shop", "pgrep", "-f", "http.server")
            #expect(try await mesh.host("mesh", "exec", "shop", "pkill", "sleep").isSuccess)
            try await eventually("the worker's second run") {
                let listed = try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)
                let programs = listed["workloads"].list.first?["programs"].list ?? []
                return programs.first { $0["name"].text == "worker" }?["restarts"].number == 1
            }
            let after = try await mesh.host("mesh", "exec", "shop", "pgrep", "-f", "http.server")
            #expect(before.isSuccess && after.output == before.output, "\(before)\(after)")
            let listed = try await mesh.host("mesh", "ps")
            #expect(
                listed.output.contains("\n  worker ") && listed.output.contains("exit code 4"), "\(listed)")
            #expect(try await mesh.host("mesh", "rm", "shop").isSuccess)
        }
    }

    @Test(
        "a multi-program workload exits with the program named in ends:, and a signal reaches every program",
        arguments: Setting.one)
    func ends(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let file = try config(
                mesh, "ends: job", "programs:",
                "  server: [sh, -c, \"trap 'echo told; exit' TERM; echo up; while :; do sleep 0.1; done\"]",
                "  job: {command: [sh, -c, \"while [ ! -e go ]; do sleep 0.1; done; exit 5\"], restart: no}")
            let first = try mesh.start(["mesh-launch", "--config", file], as: "shop")
            try await first.says("up")
            try mesh.write("", to: "go")
            let ended = try await first.outcome()
            #expect(ended.ending == .exited(5) && ended.output == "up\ntold\n", "\(ended)")
            unlink(mesh.work + "/go")

            let second = try mesh.start(["mesh-launch", "--config", file], as: "shop")
            try await second.says("up")
            let told = try await second.end()
            #expect(told.ending == .killed(SIGTERM) && told.output == "up\ntold\n", "\(told)")

            // The words after -- stand in place of them.
            let other = try await mesh.host("mesh-launch", "--config", file, "--", "echo", "alone")
            #expect(other.isSuccess && other.output == "alone\n", "\(other)")
            let both = try config(mesh, "command: [true]", "ends: x", "programs: {a: [true], all: [true]}")
            let refused = try await mesh.host("mesh", "config", "check", both)
            #expect(refused.ending == .exited(2) && refused.error.contains("all"), "\(refused)")
        }
    }

    @Test("programs with images of their own share a network, memory and one sidecar", arguments: Setting.one)
    func images(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add(
                "one", ImageMaker.usual + ["curl"], config: ["config.cmd=sleep", "config.cmd=1000"])
            let python =
                "cp -aL /usr/lib/python3.11 usr/lib/ 2>/dev/null; rm -rf usr/lib/python3.11/test; echo two >two"
            try await maker.add("two", ImageMaker.usual + ["python3"], more: python)
            let file = try config(
                mesh, "accepts: [client]", "hostname: pod", "programs:", "  idle: {image: one}",
                "  web:", "    image: two", "    volumes: [\"memory/site:/site:ro\"]",
                "    needs: [\"fill:completed\"]", "    folder: /site",
                "    command: [python3, -m, http.server, \"8080\"]",
                "  fill:", "    image: one", "    volumes: [\"memory/site:/site\"]",
                "    restart: on-failure",
                "    command: [sh, -c, \"echo from $(hostname) >/site/page\"]")
            let applied = try await mesh.host("mesh", "apply", file)
            #expect(applied.isSuccess, "\(applied)")
            let page = try await mesh.run(
                "client", calls: ["shop"],
                command: ["curl", "-sS", "--retry", "9", "--retry-connrefused", "http://shop.mesh:8080/page"])
            #expect(page.output == "from pod\n", "\(page)")
            // The programs share a network, and have separate file trees.
            let beside = try await mesh.host(
                "mesh", "exec", "shop", "curl", "-sS", "http://127.0.0.1:8080/page")
            #expect(beside.output == "from pod\n", "\(beside)")
            let inside = try await mesh.host("mesh", "exec", "-c", "web", "shop", "cat", "/two")
            #expect(inside.output == "two\n", "\(inside)")
            let outside = try await mesh.host("mesh", "exec", "shop", "cat", "/two")
            #expect(!outside.isSuccess, "\(outside)")
            let unknown = try await mesh.host("mesh", "exec", "-c", "three", "shop", "true")
            #expect(unknown.error.contains("use one of: fill, idle, web"), "\(unknown)")
            #expect(try await mesh.host("mesh", "rm", "shop").isSuccess)
        }
    }
}
