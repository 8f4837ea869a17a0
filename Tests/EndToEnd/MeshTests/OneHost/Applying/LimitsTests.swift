// Programs that want more than they may have.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct LimitsTests {
    /// Groups of the test's own in the older trees, so that what mesh makes lies below them.
    private struct Nest {
        private static let trees = ["memory", "cpu", "pids"].map { "/sys/fs/cgroup/\($0)" }
            .filter { access($0 + "/cgroup.procs", W_OK) == 0 }
        let groups = Nest.trees.map { "\($0)/mesh-tests-\(getpid())-\(UInt32.random(in: 0 ... .max))" }

        /// The prefix that runs a command in these groups.
        var words: [String] {
            let enter = groups.map { "mkdir -p \($0) && echo $$ >\($0)/cgroup.procs" } + ["exec \"$@\""]
            return ["sh", "-c", enter.joined(separator: " && "), "sh"]
        }

        func remove() async {
            for group in groups {
                for _ in 0..<500 where rmdir(group) < 0 && errno == EBUSY {
                    try? await Task.sleep(for: .milliseconds(10))
                }
            }
        }

        var isEmpty: Bool { groups.allSatisfy { access($0, F_OK) != 0 } }
    }

    private func with(_ setting: Setting, _ body: (Mesh, Nest) async throws -> Void) async throws {
        let nest = Nest()
        var skipped: String?
        try await Mesh.with(setting) { mesh in
            let said = try await mesh.start(nest.words + ["mesh-launch", "--limits"], as: "limits").outcome()
                .output
            skipped = said.split(separator: "\n").first { $0.contains("\t") }.map(String.init)
            guard skipped == nil else { return }
            try await body(mesh, nest)
        }
        await nest.remove()
        #expect(nest.isEmpty)
        if let skipped { try Skip.now(skipped.replacingOccurrences(of: "\t", with: ": ")) }
    }

    private func kept(_ mesh: Mesh) async throws -> JSON? {
        try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)["workloads"].list.first
    }

    @Test("a service that leaks memory is ended alone, starts again, and mesh ps and mesh logs say why")
    func leak() async throws {
        try await with(Setting(.veth, .root)) { mesh, nest in
            try await ImageMaker(mesh: mesh).add("app", ImageMaker.usual)
            try mesh.write(
                """
                services:
                  leak:
                    image: app
                    command: [sh, -c, "x=0123456789; while :; do x=$$x$$x; done"]
                    mem_limit: 64m
                    restart: always

                """, to: "shop/compose.yaml")
            let file = mesh.work + "/shop/compose.yaml"
            let applied = try await mesh.start(nest.words + ["mesh", "apply", file], as: "apply").outcome()
            #expect(!applied.error.contains("limited"), "\(applied)")
            let end = try await awaited("an end and a new start") { () async throws -> String? in
                let kept = try await kept(mesh)
                return (kept?["restarts"].number ?? 0) > 0 ? kept?["last_end"].text : nil
            }
            #expect(end == "exceeded its limit of 64 MiB of memory")
            let log = try await mesh.host("mesh", "logs", "shop/leak").error
            #expect(log.contains("it exceeded its limit of 64 MiB of memory"), "\(log)")
            #expect(try await mesh.host("mesh", "rm", file).isSuccess)
        }
    }

    @Test("processes and processors are limited, and the group goes with its launch")
    func others() async throws {
        try await with(Setting(.veth, .root)) { mesh, nest in
            // Forks until it can't, and says how often it could.
            let forks = """
                import os, time
                count = 0
                while True:
                    try: child = os.fork()
                    except OSError: break
                    if child == 0: time.sleep(1000)
                    count += 1
                began, used = time.time(), time.process_time()
                while time.time() < began + 2: pass
                print(count, (time.process_time() - used) / 2 < 0.5, flush=True)
                os.kill(-1, 9)
                """
            let words = ["mesh-launch", "--limit", "processes=20", "--limit", "processors=0.2", "--"]
            let program = try mesh.python("forks", forks)
            let outcome = try await mesh.start(nest.words + words + program, as: "forks").outcome()
            #expect(outcome.output == "19 True\n", "\(outcome)")
            for group in nest.groups {
                let left = try FileManager.default.contentsOfDirectory(atPath: group).filter {
                    $0.hasPrefix("mesh-")
                }
                #expect(left == [], "\(group)")
            }
        }
    }
}
