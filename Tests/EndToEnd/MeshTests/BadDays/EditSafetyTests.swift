// Edits in a bind's unused directory never cost a service its writes, and work from any checkout.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Edits beside live data", .scheduled(.long, minutes: 30))
struct EditSafetyTests {
    private func refusal(_ site: DataHosts, _ host: Host, _ words: String...) async throws -> String {
        let outcome = try await site.outcome(host, words)
        try #require(outcome.ending == .exited(1), "\(words): \(outcome)")
        return outcome.error
    }

    /// Each history is a project whose service keeps its database open, and commits the statements that it reads from a pipe.
    @Test("SQLite loses no committed row through moves, statements on the host, up and restarts")
    func histories() async throws {
        try Skip.unlessInstalled("sqlite3")
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let image = try await ImageMaker(mesh: hosts[0].mesh).make(
                "sqlite", ["sh", "busybox", "sqlite3"])
            for host in hosts { try await host.provideImages(["sqlite": image]) }
            let site = try await DataHosts(hosts)
            var counts = (rows: 0, refusals: 0)
            for seed in 1...(Effort.isLong ? 50 : 2) {
                var history = SQLiteHistory(site: site, seed: seed)
                try await history.run()
                counts = (counts.rows + history.rows, counts.refusals + history.refusals)
            }
            print("SQLITE: \(counts.rows) committed rows, \(counts.refusals) refused edits")
        }
    }

    @Test("a file that the service has open is replaced only once the service has stopped, and is set aside")
    func openFile() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
            try await site.shell(a, "mkdir data; echo 1 >data/rows; echo 1 >data/read; cp /bin/busybox data/")
            let script = "exec 3>>/db/rows 4</db/read; exec /db/busybox sleep infinity"
            try await site.apply(
                "services:\n  db: {image: box, command: [sh, -c, '\(script)'], stop_signal: SIGKILL, volumes: ['./data:/db']}",
                on: a)
            try await site.type(a, "volume", "move", "./data", "b")
            try await site.shell(a, "echo 2 >data/read")
            #expect(try await site.type(a, "up", "-d").contains("delivering the edits"))
            try await site.shell(a, "echo 2 >data/rows; echo >>data/busybox")
            let refused = try await refusal(site, a, "up", "-d")
            #expect(
                refused.contains("data/busybox, ") && refused.contains("open for writing, mapped"),
                "\(refused)")
            _ = try await refusal(site, a, "volume", "edits", "./data", "--deliver")
            try await site.type(a, "stop", "db")
            try await site.type(a, "up", "-d")
            #expect(try await site.inside("db", "echo $(busybox cat /db/rows /db/read)", from: a) == "2 2")
            #expect(try await site.shell(b, "cat \(b.mesh.state)/volumes/p/*@edits/*/rows") == "1")
        }
    }

    @Test(
        "up names the files that a restore has reverted or the service has changed, and keeps a file's mount")
    func differences() async throws {
        try Skip.unlessInstalled("restic")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
            func text(_ path: String) async throws -> String {
                try await site.inside("db", "echo $(busybox cat \(path))", from: a)
            }
            let repository = try NetworkShare.directory() + "/all"
            try await site.shell(a, "mkdir config; echo bob >config/users; echo 1 >config/state")
            try await site.apply(
                """
                x-mesh: {backup: {to: \(repository), password: secret, trial: files}}
                services:
                  db: {\(DataHosts.idle), volumes: ['./config:/etc/app', './config/users:/users']}
                """, on: a)
            try await site.type(a, "volume", "move", "./config", "b")
            #expect(try await site.type(a, "up", "-d").contains("nothing changed"))
            let volume = try await site.shell(
                b, "mesh volume list | grep -o 'p/bind-config-[0-9a-f]*' | head -1")
            try await site.type(b, "volume", "backup", volume)
            try await site.shell(a, "echo alice >config/users")
            #expect(try await !site.type(a, "up", "-d").contains("nothing changed"))
            try await site.inside("db", "echo carol >>/users; echo 2 >/etc/app/state", from: a)
            #expect(try await text("/etc/app/users") == "alice carol")

            let noted = try await site.type(a, "up", "-d")
            #expect(noted.contains("config/users differs") && !noted.contains("nothing changed"), "\(noted)")
            try await site.type(a, "volume", "edits", "./config", "--deliver", "--file", "config/state")
            #expect(try await text("/etc/app/state /users") == "1 alice carol")
            try await site.type(a, "volume", "edits", "./config", "--discard")
            #expect(try await site.type(a, "up", "-d").contains("nothing changed"))
            try await site.type(a, "volume", "edits", "./config", "--deliver", "--file", "config/users")

            try await site.type(b, "volume", "restore", "--backup", "p")
            #expect(try await refusal(site, a, "up", "-d").contains("has an earlier version again"))
            #expect(try await text("/users") == "bob")
            try await site.type(a, "volume", "edits", "./config", "--deliver")
            #expect(try await site.type(a, "up", "-d").contains("nothing changed"))
            #expect(try await text("/users") == "alice")
        }
    }

    @Test("a full disk leaves a mounted file as it was")
    func fullDisk() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let disk = b.mesh.state + "/volumes"
            try await b.succeed(["mkdir", "-p", "-m", "700", b.mesh.state, disk])
            try await b.succeed(["mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let site = try await DataHosts(hosts)
            try await site.shell(a, "echo old >app.conf")
            try await site.apply(
                "services:\n  db: {\(DataHosts.idle), volumes: ['./app.conf:/app.conf']}", on: a)
            try await site.type(a, "volume", "move", "./app.conf", "b")
            try await site.shell(a, "head -c 20000000 /dev/urandom >app.conf")
            #expect(try await refusal(site, a, "up", "-d").contains("No space left"))
            #expect(try await site.inside("db", "busybox cat /app.conf", from: a) == "old")
            try await site.shell(a, "echo n >app.conf")
            try await site.type(a, "up", "-d")
            #expect(try await site.inside("db", "busybox cat /app.conf", from: a) == "n")
        }
    }

    @Test("conflicting edits of a bind must be resolved before the first apply on a new host, and after down")
    func withoutService() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, site) = (hosts[0], try await DataHosts(hosts))
            try a.mesh.write(
                "name: p\nservices:\n  db: {\(DataHosts.idle), volumes: ['./config:/etc/app']}\n",
                to: "compose.yaml")
            try await site.shell(
                a,
                """
                mkdir config; echo old >config/users; head -c 2000000 /dev/urandom >config/large; tar -cf saved.tar -C config .
                echo new >config/users; touch config/large; mesh volume restore ./config saved.tar
                """)
            let refused = try await refusal(site, a, "up", "-d")
            #expect(refused.contains("config/users differs") && !refused.contains("large"), "\(refused)")
            try await site.type(a, "volume", "edits", "./config", "--deliver")
            try await site.type(a, "up", "-d")
            #expect(try await site.inside("db", "busybox cat /etc/app/users", from: a) == "new")

            try await site.type(a, "volume", "move", "./config", "b")
            try await site.inside("db", "echo service >/etc/app/users", from: a)
            try await site.type(a, "down")
            try await site.shell(a, "echo user >config/users")
            _ = try await refusal(site, a, "up", "-d")
            try await site.type(a, "volume", "edits", "./config", "--discard")
            try await site.type(a, "up", "-d")
            #expect(try await site.inside("db", "busybox cat /etc/app/users", from: a) == "service")
        }
    }

    @Test("after the origin's loss another checkout adds and replaces files only on request")
    func otherCheckout() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b, site) = (hosts[0], hosts[1], try await DataHosts(hosts))
            let project =
                "x-mesh: {copies: 2}\nservices:\n  db: {\(DataHosts.idle), volumes: ['./config:/etc/app']}"
            func config() async throws -> String {
                try await site.inside(
                    "db", "cd /etc/app; echo $(busybox grep -r . . | busybox sort)", from: b)
            }
            try await site.shell(a, "mkdir config; echo old >config/users; echo x >config/other")
            try await site.apply(project, on: a)
            try await site.copy("db", from: a)
            await a.stopHard()
            try await site.follow("mesh hosts drain", on: try await site.screen(b, with: "--off"), at: b)

            try b.mesh.write("name: p\n\(project)\n", to: "compose.yaml")
            try await site.shell(b, "mkdir config; echo new >config/users; echo 1 >config/added")
            let refused = try await refusal(site, b, "up", "-d")
            #expect(
                refused.contains("config/added, ") && refused.contains("config/users differs"), "\(refused)")
            #expect(try await config() == "./other:x ./users:old")
            #expect(
                try await site.type(b, "volume", "edits", "./config").contains(#/config/users +conflict/#))
            try await site.type(b, "volume", "edits", "./config", "--deliver")
            #expect(try await config() == "./added:1 ./other:x ./users:new")

            try await site.shell(b, "echo newer >config/users; rm config/added")
            try await site.type(b, "restart", "db")
            #expect(try await config() == "./other:x ./users:newer")

            // Another directory with the project's name delivers nothing while the applied directory exists.
            try await site.type(b, "up", "-d")
            try await site.shell(
                b,
                "mkdir -p other/config; cp compose.yaml other; cd other; echo 1 >config/foreign; mesh restart db"
            )
            #expect(try await config() == "./other:x ./users:newer")
        }
    }
}

private struct SQLiteHistory {
    let site: DataHosts
    let seed: Int
    private(set) var (rows, refusals) = (0, 0)
    private var setting = 0

    init(site: DataHosts, seed: Int) { (self.site, self.seed) = (site, seed) }

    private var a: Host { site.hosts[0] }
    private var directory: String { "data\(seed)" }

    mutating func run() async throws {
        let mode = seed % 2 == 1 ? "wal" : "delete"
        try await site.shell(
            a,
            "mkdir \(directory); echo 0 >\(directory)/app.conf; "
                + "sqlite3 \(directory)/app.db 'pragma journal_mode=\(mode); create table rows (n primary key); create table users as select 0 as admin'"
        )
        let script = "[ -p /in ] || busybox mkfifo /in; exec sqlite3 -cmd \".timeout 9000\" /db/app.db <>/in"
        try await site.apply(
            "services:\n  db: {image: sqlite, command: [sh, -c, '\(script)'], stop_signal: SIGKILL, volumes: ['./\(directory):/db']}",
            on: a)
        var state = UInt64(seed)
        func pick(_ count: Int) -> Int {
            state = state &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
            return Int(state >> 33) % count
        }
        var home = "a"
        // Each history has a move before a statement on the host, which once lost all later rows.
        for step in [pick(5), 5, pick(5), 1, pick(5), pick(5)] {
            try await commit()
            switch step {
            case 0, 5:
                home = step == 5 || home == "a" ? "b" : "a"
                _ = try await site.outcome(a, ["volume", "move", "./" + directory, home])
            case 1, 2:
                try await site.shell(
                    a, "sqlite3 -cmd '.timeout 9000' \(directory)/app.db 'update users set admin = admin + 1'"
                )
                if step == 2 { try await site.type(a, "stop", "db") }
                try await deliver(isRefused: home == "b")
            case 3:
                setting += 1
                try await site.shell(a, "echo \(setting) >\(directory)/app.conf")
                try await deliver(isRefused: false)
            default: try await site.type(a, "restart", "db")
            }
        }
        try await commit()
        try await site.type(a, "restart", "db")
        let found = try await site.inside(
            "db",
            "echo $(sqlite3 /db/app.db 'select count(*) from rows; pragma integrity_check'; busybox cat /db/app.conf)",
            from: a)
        #expect(found == "\(rows) ok \(setting)", "seed \(seed)")
        try await site.type(a, "down")
    }

    private mutating func commit() async throws {
        let values = (rows..<rows + 5).map { "(\($0))" }.joined(separator: ", ")
        rows += 5
        try await site.inside(
            "db",
            """
            [ -p /in ]
            printf 'insert or ignore into rows values \(values);\\n.once /count\\nselect count(*) from rows;\\n' >/in
            for _ in $(busybox seq 100); do busybox grep -qsx \(rows) /count && exit; busybox sleep 0.02; done; exit 1
            """, from: a)
    }

    private mutating func deliver(isRefused: Bool) async throws {
        let outcome = try await site.outcome(a, ["up", "-d"])
        try #require(outcome.isSuccess != isRefused, "seed \(seed): \(outcome)")
        guard isRefused else { return }
        #expect(outcome.error.contains("mesh exec p/db sqlite3 /db/app.db"), "\(outcome)")
        refusals += 1
        try await site.type(a, "volume", "edits", "./" + directory, "--discard")
        try await site.type(a, "up", "-d")
    }
}
