import Foundation
import Testing

@testable import Harness

// Tests/Conformance/ComposeVerbs compares the ordinary effects of these commands with docker compose's.
@Suite("Commands that are refused, interrupted or raced", .scheduled(.medium))
struct PlannedCommandTests {
    private static let idle = ProjectShell.idle

    @Test(
        "up --wait fails for a service that never gets healthy, and --diff lists that wait",
        arguments: Setting.one)
    func neverHealthy(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                "services: {web: {\(Self.idle), healthcheck: {test: [CMD, busybox, 'false'], interval: 1s, retries: 2}}}"
            )
            let plan = try JSON(parsing: try await shell.type("mesh apply --diff --json"))
            #expect(plan["workloads"].list.map { $0["outcome"].text } == ["would be started"])
            #expect(
                plan["operations"].list.compactMap { $0["operation"].text }.starts(with: [
                    "write-files", "keep-sources", "run", "await-start",
                ]))
            let waited = try await shell.run("mesh up --wait")
            #expect(waited.ending == .exited(1) && waited.error.contains("unhealthy"), "\(waited)")
        }
    }

    @Test("a service that is killed after its stop timeout is updated", arguments: Setting.one)
    func killedPredecessor(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            for version in 1...3 {
                try shell.write(
                    "services: {web: {image: box, command: [sh, -c, 'trap : TERM; while :; do busybox sleep 1; done'], "
                        + "stop_grace_period: 100ms, environment: {V: '\(version)'}}}")
                let running: String = try await shell.type("mesh apply >&2; mesh exec web sh -c 'echo $V'")
                #expect(running == "\(version)")
            }
        }
    }

    @Test(
        "down ends a dependent first, survives a kill, and never deletes after another command's change",
        arguments: Setting.one)
    func down(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                """
                services:
                  db: {\(Self.idle), volumes: ['data:/data']}
                  web:
                    image: box
                    command: [sh, -c, 'trap "echo >/out/ending; until [ -e /out/go ]; do busybox sleep 0.05; done; exit" TERM;
                      echo >/out/up; busybox sleep 1000 & wait']
                    stop_grace_period: 100s
                    depends_on: [db]
                    volumes: ['./out:/out']
                volumes: {data: {}}
                """)
            let start = "mesh up -d >&2; until [ -e out/up ]; do sleep 0.05; done; rm -f out/*; "
            let ending = " & until [ -e out/ending ]; do sleep 0.05; done; "
            let raced = try await shell.run(
                start + "mesh down -v" + ending + "mesh restart db >&2; touch out/go; wait $!")
            #expect(raced.ending == .exited(1) && raced.error.contains("another command"), "\(raced)")
            #expect(try await shell.type("mesh volume list").contains("shop/data"))

            let killed =
                start + "mesh down -v" + ending + "kill -KILL $!; mesh exec db busybox true; touch out/go; "
            try await shell.type(killed + "mesh down -v")
            #expect(try await !shell.type("mesh volume list; mesh ps --json").contains("shop/d"))
        }
    }

    @Test(
        "down -v removes nothing while a service of another profile uses the volume", arguments: Setting.one)
    func volumeInUse(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                """
                services:
                  db: {\(Self.idle), volumes: ['data:/data']}
                  tool: {\(Self.idle), volumes: ['data:/data'], profiles: [tools]}
                volumes: {data: {}}
                """)
            let refused = try await shell.run("mesh up -d --profile tools; mesh down -v")
            #expect(
                refused.ending == .exited(1) && refused.error.contains("in use by shop/tool"), "\(refused)")
            try await shell.type("mesh exec db busybox true")
            #expect(try await shell.type("mesh stop") == "shop/db: stopped\nshop/tool: stopped")
        }
    }

    @Test("a program that has had no processor yet doesn't count as running", arguments: Setting.one)
    func starved(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // The program needs about 10 ms, and competes with a busy process for one processor at the lowest priority.
            let file = try mesh.write(
                """
                mesh: 1
                workload: late
                restart: no
                command: [sh, -c, 'exec taskset -c 0 chrt -i 0 sh -c "$0"', 'i=0; while [ $i -lt 5000 ]; do i=$((i+1)); done; exit 3']

                """, to: "late.yaml")
            let script = "taskset -c 0 timeout 3 sh -c 'while :; do :; done' & mesh apply \(file)"
            let applied = try await mesh.start(
                ["sh", "-c", script + "; code=$?; wait; exit $code"], as: "apply"
            )
            .outcome(within: .seconds(120))
            #expect(applied.ending == .exited(1) && applied.error.contains("exit code 3"), "\(applied)")
            _ = try await mesh.host("mesh", "rm", "late")
        }
    }
}
