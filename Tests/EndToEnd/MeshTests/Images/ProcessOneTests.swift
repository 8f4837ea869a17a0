// An image's program is process 1, as under docker, and still ends when it is asked to.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Process 1", .scheduled(.medium))
struct ProcessOneTests {
    private func addImage(_ mesh: Mesh) async throws {
        try Skip.unlessInstalled("busybox", "tini")
        let initial =
            "mkdir sbin; ln -s /bin/busybox sbin/init; echo '::respawn:/bin/busybox sleep 1000' >etc/inittab"
        try await ImageMaker(mesh: mesh).add("box", ["sh", "busybox", "tini"], more: initial)
    }

    private func start(_ mesh: Mesh, _ name: String, _ words: String...) async throws -> Running {
        let running = try mesh.start(
            ["mesh-launch", "--datapath", mesh.datapath.rawValue, "--name", name, "--image", "box"] + words,
            as: name)
        try await running.says("up")
        return running
    }

    @Test(
        "a program that is process 1 receives signals sent to pid 1, and exits as it would elsewhere",
        arguments: Setting.pairs)
    func launches(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await addImage(mesh)
            let loop = "echo up; while :; do busybox sleep 0.1; done"
            let shell = try await start(
                mesh, "shell", "--", "sh", "-c", "trap 'echo hup' HUP; echo $$; " + loop)
            let script = """
                kill -HUP 1
                busybox grep -c '^NSpid:.[0-9]*$' /proc/self/status
                busybox umount /proc || busybox umount /proc/sys || echo 1 >/proc/sys/vm/drop_caches || echo locked
                """
            let inside = try await mesh.host("mesh", "exec", "shell", "sh", "-c", script)
            #expect(inside.output == "1\nlocked\n", "\(inside)")
            try await shell.says("hup")
            let ended = try await shell.end()
            #expect(ended.ending == .killed(SIGTERM) && ended.output == "1\nup\nhup\n", "\(ended)")

            // tini waits for signals without a handler.
            let saving = "trap 'busybox sleep 0.2; echo saved; exit 0' TERM; " + loop
            let saved = try await start(mesh, "tini", "--", "tini", "--", "sh", "-c", saving).end()
            #expect(saved.ending == .exited(0) && saved.output == "up\nsaved\n", "\(saved)")

            let below = try await start(
                mesh, "below", "--init", "--", "sh", "-c", "[ $$ = 1 ] || echo other; " + loop)
            #expect(try await below.end().output == "other\nup\n")
        }
    }

    @Test("each program of a service is process 1, unless the file asks for init", arguments: Setting.one)
    func services(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await addImage(mesh)
            func apply(_ more: String) async throws -> String {
                let text = """
                    name: p
                    services:
                      system: {image: box, command: /sbin/init}
                      web: {image: box, command: busybox sleep 1001}
                      side: {image: box, command: busybox sleep 1002, network_mode: "service:web"}
                      plain: {image: box, command: busybox sleep 1003\(more)}
                    """
                let applied = try await mesh.host("mesh", "apply", try mesh.write(text, to: "compose.yaml"))
                try #require(applied.isSuccess, "\(applied)")
                return applied.output
            }
            func first(_ service: String) async throws -> String {
                let script = "busybox tr '\\0' ' ' </proc/1/cmdline"
                return try await mesh.host("mesh", "exec", "p/\(service)", "sh", "-c", script).output
            }
            _ = try await apply("")
            #expect(try await first("system").contains("init"))
            for (index, service) in ["web", "side", "plain"].enumerated() {
                #expect(try await first(service) == "busybox sleep \(1001 + index) ")
            }
            #expect(
                try await mesh.host("mesh", "exec", "p/plain", "sh", "-c", "echo beside >/proc/1/fd/1")
                    .isSuccess)
            try await eventually("the line in the log") {
                try await mesh.host("mesh", "logs", "p/plain").output.contains("beside")
            }
            #expect(try await apply(", init: false").contains("restarted") == false)
            #expect(try await apply(", init: true").contains("restarted"))
            #expect(try await first("plain").hasPrefix("init"))
            _ = try await apply("")
            #expect(try await first("plain") == "busybox sleep 1003 ")
            #expect(try await mesh.host("mesh", "rm", "p/*").isSuccess)
        }
    }

    @Test("a service of 0.2.0 keeps init, unless it fails or says init: false")
    func earlierOrders() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await a.installSecondRelease()
            let site = try await DataHosts(hosts)
            let project = """
                name: p
                services:
                  well: {\(DataHosts.idle)}
                  asking: {\(DataHosts.idle), init: false}
                  needy: {image: box, restart: always, command: [sh, -c, '[ $$$$ = 1 ] && exec busybox sleep 1000']}
                """
            try a.mesh.write(project, to: "compose.yaml")
            // This command's result says nothing: on a busy machine a program that fails at once may count as running.
            _ = try await site.outcome(a, ["apply"])
            try await eventually("two programs that run, and one that has failed") {
                let all = try JSON(parsing: try await a.mesh("ps", "--json").output)["workloads"].list
                return all.count { $0["state"].text == "running" && $0["restarts"].number == 0 } == 2
                    && all.contains {
                        $0["workload"].text == "p/needy" && $0["last_end"].text == "exit code 1"
                    }
            }
            try await a.upgrade()
            try await site.type(a, "apply")
            try await site.type(a, "restart", "p/well")
            for (service, name) in [("well", "init"), ("asking", "busybox"), ("needy", "busybox")] {
                #expect(
                    try await site.inside(service, "busybox cat /proc/1/comm", from: a).hasPrefix(name),
                    "\(service)")
            }
            await a.stopHard()
        }
    }
}
