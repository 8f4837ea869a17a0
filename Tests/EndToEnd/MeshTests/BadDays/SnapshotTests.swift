// Copies and moves of many files, from a full disk, and beside 0.2.0.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Snapshots that follow change", .scheduled(.medium))
struct SnapshotTests {
    private static let slow = Duration.seconds(180)

    /// Starts `p/db` with the volume `p/data` on the first host, and lets the second one join.
    private func start(_ program: String, copies: Int, as user: String = "root", on hosts: [Host])
        async throws
    {
        let a = hosts[0]
        try await a.type(
            "image", "import", try await ImageMaker(mesh: a.mesh).make("box", ["sh", "busybox"]), "box")
        try a.mesh.write(
            """
            name: p
            volumes: {data: {}}
            services:
              db:
                image: box
                user: \(user)
                command: [sh, -c, "\(program)"]
                volumes: [data:/data]
                x-mesh: {copies: \(copies)}

            """, to: "compose.yaml")
        try await a.type("apply")
        _ = try await shell("[ -e /data/rows ]", a)
        try await DataTests().join([hosts[1]], to: a)
        for host in hosts {
            try await eventually("all agents", within: Self.slow) {
                try await host.mesh("status").output.contains("mesh/agent-\(host.name)")
            }
        }
    }

    private func shell(_ script: String, _ host: Host) async throws -> String {
        try await awaited("the service to answer", within: Self.slow) {
            let outcome = try await host.mesh("exec", "p/db", "sh", "-c", script)
            return outcome.isSuccess ? outcome.line : nil
        }
    }

    /// - Returns: the command's notices.
    @discardableResult
    private func volume(_ words: String..., on host: Host) async throws -> String {
        let outcome = try await host.start(["mesh", "volume"] + words, as: "volume").outcome(
            within: Self.slow)
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.error
    }

    private func awaitCopy(on holder: Host, seenBy home: Host) async throws {
        try await eventually("a copy on \(holder.name)", within: Self.slow) {
            try await DataTests().holders(of: "p/data", home) == [holder.name]
        }
    }

    private func text(_ name: String, on host: Host) -> String? {
        try? String(contentsOfFile: "\(host.mesh.state)/volumes/p/data/\(name)", encoding: .utf8)
    }

    /// The processes of a host whose arguments have these words in a row.
    private func processes(_ words: String..., on host: Host) async -> [pid_t] {
        await host.processes().filter { process in
            let line = FileManager.default.contents(atPath: "/proc/\(process)/cmdline") ?? Data()
            return String(decoding: line, as: UTF8.self).contains(words.joined(separator: "\0"))
        }.sorted()
    }

    private static let idle = "trap 'exit 0' TERM; busybox sleep infinity & wait"

    @Test(
        "an ordinary user's snapshot worker watches many files, visits only changed ones, and exits with the agent"
    )
    func manyFiles() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let a = hosts[0]
            let b = hosts[1]
            // No event names the file behind descriptor 3.
            let program =
                "cd /data; busybox mkdir -p many old; for n in `busybox seq 20000`; do : >many/$$n; done; "
                + "exec 3>>gone; busybox ln gone old/open; busybox rm gone; trap 'echo silent >&3; : >done' USR1; "
                + "echo $$$$ >rows; busybox sleep infinity & while :; do wait; done"
            try await start(program, copies: 2, as: "www-data", on: hosts)
            try await awaitCopy(on: b, seenBy: a)
            try await volume("copy", "p/data", on: a)
            let worker = await processes("volume-files", "stay", on: a)
            try #require(!worker.isEmpty)

            _ = try await shell(
                "cd /data; echo changed >many/7; busybox rm many/8; busybox mv old new; kill -USR1 `busybox cat rows`",
                a)
            _ = try await shell("[ -e /data/done ]", a)
            // Only a pass over everything would find this write before the hour is over.
            let state = a.mesh.state
            try await a.succeed([
                "sh", "-c", "ln $0 $1; echo outside >$1", state + "/volumes/p/data/many/9", state + "/link",
            ])
            try await volume("copy", "p/data", on: a)
            #expect(await processes("volume-files", "stay", on: a) == worker)
            try await a.cutOff()
            try await eventually("the loss to be told") {
                try await b.mesh("ps").output.contains("p/db waits")
            }
            try await volume("restore", "p/data", on: b)
            #expect(text("many/7", on: b) == "changed\n" && text("many/8", on: b) == nil)
            #expect(text("many/20000", on: b) == "" && text("new/open", on: b) == "silent\n")
            #expect(text("many/9", on: b) == "")

            for agent in await processes("host-agent", on: a) { Glibc.kill(agent, SIGKILL) }
            try await eventually("the worker to end") {
                Set(await processes("volume-files", "stay", on: a)).isDisjoint(with: worker)
            }
        }
    }

    @Test("a running service moves from a full disk with its last writes, and shows its progress")
    func fullDisk() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let disk = a.mesh.state + "/volumes"
            try await a.succeed(["mkdir", "-p", "-m", "700", a.mesh.state, disk])
            try await a.succeed(["mount", "-t", "tmpfs", "-o", "size=96m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let program =
                "cd /data; [ -e large ] || busybox head -c 64000000 /dev/urandom >large; echo start >>rows; "
                + "trap 'echo last >>rows; exit 0' TERM; busybox sleep infinity & wait"
            try await start(program, copies: 1, on: hosts)
            let large = try #require(FileManager.default.contents(atPath: disk + "/p/data/large"))
            try await eventually("the volume's record") {
                try FileManager.default.contentsOfDirectory(atPath: disk).contains(".records")
            }
            try await a.succeed(["sh", "-c", "! cat /dev/zero >\(disk)/.filler"])
            // Socket buffers and the stream's window can take 40 MiB. At this rate the rest needs long enough for a line of progress.
            try await a.succeed([
                "tc", "-n", a.network, "qdisc", "replace", "dev", "eth0", "root", "tbf", "burst", "256k",
                "latency", "50ms", "rate", "50mbit",
            ])

            let notices = try await volume("move", "p/data", "b", on: a)
            #expect(notices.contains(" of 64 MB") && notices.contains(" sent to b\n"), "\(notices)")
            try await eventually("the start on b") { text("rows", on: b) == "start\nlast\nstart\n" }
            #expect(FileManager.default.contents(atPath: b.mesh.state + "/volumes/p/data/large") == large)
            try await eventually("the volume to leave a") { text("rows", on: a) == nil }
        }
    }

    @Test(
        "a copy goes to 0.2.0 and comes from it, also from an agent of 0.2.0 that starts this release's worker"
    )
    func released() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.installSecondRelease()
            try await start("echo start >>/data/rows; \(Self.idle)", copies: 2, on: hosts)
            try await awaitCopy(on: b, seenBy: a)
            try await volume("move", "p/data", "b", on: a)
            try await eventually("the start on b") { text("rows", on: b) == "start\nstart\n" }
            try await awaitCopy(on: a, seenBy: b)

            try await b.install(try Executables.directory.get())
            _ = try await shell("echo installed >>/data/rows", b)
            try await volume("copy", "p/data", on: a)
            try await b.upgrade()
            _ = try await shell("echo upgraded >>/data/rows", b)
            try await eventually("the move back", within: Self.slow) {
                try await a.mesh("volume", "move", "p/data", "a").isSuccess
            }
            try await eventually("the start on a") {
                text("rows", on: a) == "start\nstart\ninstalled\nupgraded\nstart\n"
            }
        }
    }

    @Test(
        "pause: allows a snapshot pause over a second, during which health checks and other snapshots wait"
    )
    func longPause() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let project = """
                x-mesh: {pause: 5m}
                services:
                  db:
                    image: box
                    command: [sh, -c, "cd /db; while busybox sleep 0.1; do echo 1 >>large; echo 1 >>/more/rows; done"]
                    stop_signal: SIGKILL
                    healthcheck: {test: [CMD, busybox, sh, -c, "! busybox grep -qs 'tracing stop' /proc/*/status || echo >>/tmp/disturbed"], interval: 300ms}
                    volumes: [./data:/db, ./more:/more]
                """
            try await site.shell(a, "mkdir data; yes | head -c 500M >data/large")
            try await site.apply(project, on: a)
            let volume = try #require(try await site.volume(of: "db", a)["volume"].text)
            let second = try #require(try await site.volumes(a).last?["volume"].text)
            let backup = try a.start(["mesh", "volume", "backup", "--json", volume, "db.tar"], as: "volume")
            var other: Running?
            // The reader is held up in each pause, as by a slow disk.
            try await eventually("the backup", within: Self.slow) {
                if try FileManager.default.contentsOfDirectory(atPath: a.mesh.runtime).contains(where: {
                    $0.hasPrefix("paused.")
                }) {
                    let workers = await processes("volume-files", "once", on: a)
                    for worker in workers { Glibc.kill(worker, SIGSTOP) }
                    other =
                        try other
                        ?? a.start(["mesh", "volume", "backup", "--json", second, "more.tar"], as: "volume")
                    try await Task.sleep(for: .seconds(2))
                    for worker in workers { Glibc.kill(worker, SIGCONT) }
                }
                return backup.process.ended != nil
            }
            let made = try JSON(parsing: try await backup.outcome().output)
            print("PAUSE: \(made["pause_ms"]) ms")
            #expect(made["consistent"].isTrue, "\(made)")
            if let done = try await other?.outcome() {
                #expect(try JSON(parsing: done.output)["consistent"].isTrue, "\(done)")
            }
            // A check may have begun just before each pause.
            #expect(
                ["0", "1", "2"].contains(
                    try await site.inside("db", "busybox cat /tmp/disturbed | busybox wc -l", from: a)))
            await a.stopHard()
        }
    }
}
