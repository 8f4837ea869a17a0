// The parts of `mesh compose` that the generated sequences of Tests/Conformance/ComposeVerbs don't reach.

import Foundation
import Testing

@testable import Harness

@Suite("mesh compose", .scheduled(.medium))
struct ComposeDialectTests {
    @Test(
        "cp needs no tar, writes as root, stays inside the root, and works with a created service",
        arguments: Setting.pairs)
    func copies(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                "services: {w: {\(ProjectShell.idle), volumes: ['data:/data']}}\nvolumes: {data: {}}")
            let outside = shell.mesh.makeDirectory("outside")
            let script = """
                mkdir -p tree/locked; echo 1 >tree/locked/a; ln tree/locked/a tree/b; chmod 500 tree/locked
                echo secret >\(outside)/file; ln -s \(outside) tree/out; ln -s /proc/1/root\(outside) tree/magic; ln -s b tree/link
                mesh compose create; mesh compose cp tree w:/; mesh compose cp tree/b w:/data/; mesh compose start
                mesh compose exec w busybox rm /bin/tar; mesh compose exec w busybox cat /data/b
                mesh compose exec w busybox stat -c '%a %h' /tree/locked /tree/b | cut -c 1-3 | head -n 1
                for state in running stopped; do
                    for link in out magic; do
                        if mesh cp w:/tree/$link/file stolen || mesh cp tree/b w:/tree/$link/; then exit 1; fi
                    done
                    mesh cp -L w:/tree/link $state; cat $state; mesh cp w:/tree - | tar -t | grep -c .
                    if head -c 600 /dev/urandom | mesh cp - w:/data; then exit 1; fi
                    mesh compose stop
                done
                ls \(outside); chmod 700 tree/locked
                """
            #expect(try await shell.type(script) == "1\n500\n1\n7\n1\n7\nfile")
        }
    }

    @Test(
        "timeouts, detached programs, exit codes, ports and the logs of the current container",
        arguments: Setting.one)
    func options(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write(
                """
                services:
                  stubborn: {image: box, command: [sh, -c, 'trap : TERM; echo run $RUN; while :; do busybox sleep infinity; done'], stop_grace_period: 1h, ports: ['127.0.0.1::80']}
                  failing: {image: box, command: [sh, -c, 'exit 4'], restart: always, profiles: [other]}
                  job: {image: box, command: [sh, -c, 'until [ -e /go ]; do busybox sleep 0.1; done; busybox rm /go; exit 5'], profiles: [other]}
                  ill: {\(ProjectShell.idle), healthcheck: {test: exit 1, start_period: 1h}, profiles: [other]}
                """)
            // `wait` refuses a job that has already exited, so the job runs again if `wait` has started too late.
            let script = """
                export RUN=1; mesh compose up -d; mesh compose down -t 1; RUN=2 mesh compose up -d
                until mesh compose logs | grep -q 'run 2'; do sleep 0.2; done; mesh compose logs
                mesh compose port stubborn 80 | cut -d: -f1; mesh compose top | grep -v trap | grep -c 'sleep infinity'
                mesh -p shop stop -t 1 stubborn >&2; mesh compose ps -a --format '{{.State}} {{.ExitCode}}'
                mesh compose up -d failing; mesh compose up -d job
                while :; do
                    mesh compose exec -d job sh -c 'busybox sleep 3; : >/go'
                    code=0; said=$(mesh compose wait job 2>&1) || code=$?; echo "$said" >&2
                    case $said in *'no container of job is running'*) mesh compose start job >&2 ;; *) break ;; esac
                done
                echo "wait $code"
                mesh compose up --wait --wait-timeout 1 ill || echo "timeout $?"
                until mesh compose ps --services --status running ill | grep -qx ill; do sleep 0.2; done
                mesh compose --dry-run --profile other down 2>&1 | grep -c 'dry run: remove shop/'
                (cd /; mesh compose -p shop ps --services --status running | grep -x ill; mesh compose -p shop down -t 0)
                mesh compose ls -q
                """
            #expect(
                try await shell.type(script)
                    == "stubborn-1  | run 2\n127.0.0.1\n1\nexited 137\nwait 5\ntimeout 1\n4\nill")
        }
    }

    @Test(
        "the runner removes the directory of a launcher that was killed during its startup",
        arguments: Setting.one)
    func killedLauncher(_ setting: Setting) async throws {
        try await ProjectShell.with(setting) { shell in
            try shell.write("services: {w: {\(ProjectShell.idle)}}")
            // Neither a sidecar nor the node knows this directory. The pause lets the launcher finish its own cleanup.
            let directory = "\(shell.mesh.runtime)/instances/0123456789abcdef"
            _ = try await shell.type(
                "mesh compose up -d; sleep 2; mkdir \(directory); : >\(directory)/launch; mesh compose down -t 0"
            )
            try await eventually("no instance directory") { shell.mesh.instanceDirectories.isEmpty }
        }
    }

    @Test("down -v removes every kind of data on every host, and a run finds its volume on another host")
    func removesData() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (domain, a, b) = (try await DataHosts(hosts), hosts[0], hosts[1])
            try a.mesh.write(
                """
                name: p
                services:
                  db:
                    {\(DataHosts.declaring), volumes: ['named:/named', 'db_kept:/kept', '/anonymous'], x-mesh: {hosts: [b]}}
                  replicas: {\(DataHosts.declaring), scale: 2}
                  cache: {x-mesh: {state: eventual}}
                  migrate: {image: box, volumes: ['named:/named'], profiles: [tools]}
                volumes: {named: {}, db_kept: {external: true}}

                """, to: "compose.yaml")
            func redis(_ command: String) -> String {
                "mesh compose exec db sh -c '(echo \(command); busybox sleep 1) | busybox nc cache 6379' | tr -d '\\r'"
            }
            func shell(_ script: String) async throws -> String {
                let outcome = try await a.start(["sh", "-ec", script], as: "sh").outcome(
                    within: .seconds(300))
                try #require(outcome.isSuccess, "\(script): \(outcome)")
                return outcome.line
            }
            let write =
                "mesh compose exec db sh -c 'for place in data named kept anonymous; do : >/$place/$place; done'"
            let list = "mesh compose exec db busybox find /data /named /kept /anonymous -type f"
            _ = try await shell(
                "mesh compose up --wait; \(write); mesh compose exec replicas sh -c ': >/data/own'")
            try await eventually("a key", within: DataHosts.slow) {
                try await shell(redis("SET key 1")) == "+OK"
            }
            #expect(try await shell("mesh compose run migrate busybox ls /named") == "named")

            try await b.cutOff()
            _ = try await domain.screen(a, with: "doesn't answer")
            let refused = try await domain.outcome(a, ["compose", "down", "-v"])
            #expect(
                refused.ending == .exited(1) && refused.error.contains("nothing was changed"), "\(refused)")
            try await b.reconnect()
            try await domain.awaitAll()

            // The image itself has /data/file.
            #expect(
                try await shell("mesh compose down -v; mesh compose up --wait; \(list)")
                    == "/data/file\n/kept/kept")
            try await eventually("no key", within: DataHosts.slow) {
                try await shell(redis("EXISTS key")) == ":0"
            }
            #expect(
                try await !domain.volumes(a).contains {
                    $0["volume"].text?.contains("db_") == true && $0["volume"].text?.contains("@") == true
                })
            let plain = try await domain.type(b, "compose", "-p", "p", "down")
            #expect(plain.contains("p/db: removed"), "\(plain)")
        }
    }

    /// Each new version starts on the other host, so one of the two rounds leaves the old container on the caller's host.
    @Test("exec enters the new container while the replaced one is still running on another host")
    func entersNewest() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let domain = try await DataHosts(hosts)
            try await domain.apply("services:\n  app: {\(DataHosts.idle)}", on: hosts[0])
            for round in 1...2 {
                try await domain.apply(
                    "services:\n  app: {\(DataHosts.idle), environment: [ROUND=\(round)]}", on: hosts[0])
                #expect(try await domain.inside("app", "echo $ROUND", from: hosts[0]) == "\(round)")
            }
        }
    }
}
