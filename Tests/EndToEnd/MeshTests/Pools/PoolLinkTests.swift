// Linked pools in one network: what a link allows, and how each side ends it.

import Foundation
import Testing

@testable import Harness

@Suite("Links between pools", .scheduled(.medium))
struct PoolLinkTests {
    private static let api = "hq/default/api"

    @Test("a link allows only the calls that name a pool, and locks, removals and an unlink cut them")
    func calls() async throws {
        try await LocalNetwork.with("h1", "h2", "e1", "e2", "u1") { hosts in
            try Skip.unlessInstalled("nft")
            let (h1, h2, e1, e2, u1) = (hosts[0], hosts[1], hosts[2], hosts[3], hosts[4])
            #expect(try await h1.mesh("pool", "invite", "eu").error.contains("mesh pool create"))
            try await h1.createPool("hq", with: h2)
            try await e1.createPool("eu", with: e2)
            try await u1.createPool("us")
            try await refuseMisusedTokens(h1, e1, u1)
            let linked = try await h1.link("eu", at: e1)
            #expect(
                linked.contains("linked to hq (") && linked.contains("no calls are allowed yet"), "\(linked)")
            try await e1.link("us", at: u1)

            try await h2.serve("api", accepting: "eu/default/web", "us/default/web")
            try await h2.serve("open", accepting: "*/*")
            try await e2.serve("api", accepting: "*/*")
            try await e2.awaitAnswer("api@h2", from: Self.api)
            #expect(try await e2.call("api") == "api@e2")
            #expect(try await e2.call("eu/default/api") == "api@e2")
            #expect(try await e2.isUnanswered("hq/default/open"))
            #expect(try await e2.isUnanswered(Self.api, as: "other"))
            #expect(try await h2.mesh("why", "api").output.contains("add eu/default/other to the accepts"))
            #expect(try await h1.isUnanswered("api"), "the local namesake of an accepted caller")
            #expect(try await u1.isUnanswered(Self.api), "links aren't transitive")
            #expect(try await u1.mesh("why", "web").output.contains("the pool isn't linked"))
            #expect(try await e2.poolLink(to: "hq")?["reachable"].number == 2)

            try await cutFlowsByLocks(h1, e1, caller: e2)

            // The removed host never learns of its removal, so only hq can cut its flow.
            let stolen = try e2.stream(Self.api)
            try await stolen.says("api@h2")
            try await e1.filter("chain in { type filter hook input priority 0; ip saddr 10.79.0.4 drop; }")
            let removal = try await e1.mesh("hosts", "remove", "e2")
            #expect(removal.isSuccess && !removal.error.contains("confirmed"), "\(removal)")
            _ = try await stolen.outcome()
            #expect(try await e2.isUnanswered(Self.api))

            let last = try e1.stream(Self.api)
            try await last.says("api@h2")
            try await h1.does(["pool", "unlink", "eu"])
            _ = try await last.outcome()
            try await eventually("eu to notice") {
                try await e1.mesh("check").output.contains("hq has ended the link")
            }
            #expect(try await h2.mesh("check").output.contains("eu isn't linked (used by default/api)"))
            #expect(try await h1.link("eu", at: e1).contains("linked to hq"))
            try await e1.awaitAnswer("api@h2", from: Self.api)
            #expect(try await e2.isUnanswered(Self.api))

            try await e1.does(["pool", "unlink", "hq"])
            await e2.stopHard()
            try await e2.does(["join", "--leave", "--host", "e2", try await u1.invite()])
            try await eventually("e2 to have only the link of us") {
                let files = try? FileManager.default.contentsOfDirectory(
                    atPath: e2.mesh.state + "/node/pools")
                return try await e2.poolLink(to: "eu") != nil && files?.count == 1
            }
            for host in hosts { await host.stopHard() }
        }
    }

    private func cutFlowsByLocks(_ h1: Host, _ e1: Host, caller e2: Host) async throws {
        try await h1.does([
            "policy", "apply", try h1.mesh.write("mesh-policy: 1\nunmatched: configs\n", to: "p.yaml"),
        ])
        for (locker, pattern) in [(e1, "web"), (h1, "api"), (h1, "eu/*/*"), (e1, Self.api)] {
            let stream = try e2.stream(Self.api)
            try await stream.says("api@h2")
            let lock = try await locker.mesh("lock", pattern, "--ttl", "1h")
            #expect(lock.isSuccess && !lock.error.contains("confirmed"), "\(lock)")
            _ = try await stream.outcome()
            #expect(try await e2.isUnanswered(Self.api))
            try await locker.does(["unlock", pattern])
            try await e2.awaitAnswer("api@h2", from: Self.api)
        }
    }

    private func refuseMisusedTokens(_ hq: Host, _ eu: Host, _ us: Host) async throws {
        let (command, token) = try await hq.invitePool("eu")
        #expect(try await us.mesh("join", token).error.contains("mesh pool link"))
        #expect(try await eu.mesh("pool", "link", try await hq.invite()).error.contains("mesh join"))
        #expect(try await us.mesh("pool", "link", token).error.contains("for the pool eu, not for us"))
        #expect(try await command.end().error.contains("still waiting"))
        #expect(try await eu.mesh("pool", "link", token).error.contains("doesn't know this token"))
        #expect(try await hq.does(["pool", "list"]).contains("has no links"))
    }

    @Test(
        "one file in two pools gives two databases, and request rules and Mesh-Caller work between the pools")
    func sameFile() async throws {
        try await LocalNetwork.with("h", "e") { hosts in
            let pools = [("hq", try await DataHosts([hosts[0]])), ("eu", try await DataHosts([hosts[1]]))]
            let file = """
                services:
                  db:
                    image: vol
                    command: [busybox, nc, -ll, -p, "5432", -e, sh, -c, "read row; echo $$row >> /data/rows; echo ok"]
                    stop_signal: SIGKILL
                    expose: [5432]
                    x-mesh: {accepts: [eu/p/web, hq/p/web]}
                  web: {\(DataHosts.idle), x-mesh: {calls: [db, "hq/p/db:5432"]}}
                """
            for (name, pool) in pools { try await pool.hosts[0].createPool(name) }
            try await hosts[0].link("eu", at: hosts[1])
            for (_, pool) in pools { try await pool.apply(file, on: pool.hosts[0]) }
            for (name, pool) in pools {
                let write = "echo \(name)-to-hq | busybox nc db.p.hq.pool.mesh 5432 | busybox grep ok"
                try await pool.inside("web", write, from: pool.hosts[0])
                try await pool.inside(
                    "web", "for n in $(busybox seq 30); do echo \(name) | busybox nc db 5432; done",
                    from: pool.hosts[0])
            }
            for ((_, pool), rows) in zip(pools, ["1 eu-to-hq 30 hq 1 hq-to-hq", "30 eu"]) {
                let counted = try await pool.inside(
                    "db", "echo $(busybox sort /data/rows | busybox uniq -c)", from: pool.hosts[0])
                #expect(counted == rows)
            }

            let script = """
                import http.server
                class Handler(http.server.BaseHTTPRequestHandler):
                    def do_GET(self):
                        self.send_response(200)
                        self.end_headers()
                        self.wfile.write(self.headers["Mesh-Caller"].encode())
                http.server.HTTPServer(("", 8080), Handler).serve_forever()
                """
            let api = try hosts[0].launch(
                "api", ["--serve", "8080/http", "--accept", "eu/default/web=GET /open"],
                try hosts[0].mesh.python("api", script))
            try await api.listens(on: 8080)
            let curl = "curl -s -w ' %{http_code}\\n' -H Mesh-Caller:x http://api.default.hq.pool.mesh:8080"
            let answers = try await hosts[1].launch(
                "web", ["--call", Self.api], ["sh", "-c", "\(curl)/open; \(curl)/closed -o /dev/null"]
            ).outcome()
            #expect(answers.output == "web.default.eu.pool.mesh 200\n 403\n", "\(answers)")
            try await callByDatagramAndForward(hosts[0], hosts[1])
            for host in hosts { await host.stopHard() }
        }
    }

    private func callByDatagramAndForward(_ hq: Host, _ eu: Host) async throws {
        let script = """
            import socket
            server = socket.socket(type=socket.SOCK_DGRAM)
            server.bind(("", 5300))
            while True:
                data, peer = server.recvfrom(99)
                server.sendto(data.upper(), peer)
            """
        let echo = try hq.launch(
            "echo", ["--serve", "5300/udp", "--accept", "eu/default/web"], try hq.mesh.python("echo", script))
        try await echo.receives(on: 5300)
        let ask = "exec 3<>/dev/udp/echo.default.hq.pool.mesh/5300; echo hello >&3; timeout 20 head -n 1 <&3"
        let answer = try await eu.launch("web", ["--call", "hq/default/echo:5300"], ["bash", "-c", ask])
            .outcome()
        #expect(answer.line == "HELLO", "\(answer)")

        _ = try eu.start(["mesh", "forward", "--as", "web", "18080:\(Self.api):8080"], as: "forward")
        try await eventually("the forwarded port to answer") {
            try await eu.start(["curl", "-s", "http://127.0.0.1:18080/open"], as: "curl").outcome().output
                == "web.default.eu.pool.mesh"
        }
    }

    @Test("a host that moves to another pool brings no hosts, data or alert receivers with it")
    func movingHost() async throws {
        try await LocalNetwork.with("e1", "e2", "h1") { hosts in
            let (e1, e2, h1) = (hosts[0], hosts[1], hosts[2])
            let (eu, hq) = (try await DataHosts([e1, e2]), try await DataHosts([h1]))
            func file(_ settings: String) -> String {
                "services:\n  db: {\(DataHosts.idle), volumes: ['data:/data'], x-mesh: {\(settings)}}\nvolumes: {data: {}}"
            }
            try await e1.createPool("eu")
            try await h1.createPool("hq")
            for host in [h1, e1] {
                let receiver = "mesh: 1\nalerts: [{hook: 'http://127.0.0.1:9/\(host.name)', only: [site]}]\n"
                try await host.does(["apply", try host.mesh.write(receiver, to: "alerts.yaml")])
            }
            try await eu.apply(file("copies: 2"), on: e1)
            try await eu.inside("db", "echo eu > /data/rows", from: e1)
            try await eu.copy("db", from: e1)
            try await eu.type(e1, "hosts", "drain", "e2")
            func receivers(_ host: Host) -> String { ProcessFile.read(host.mesh.state + "/alerts/settings") }
            try await eventually("e2 to have the receivers of eu") { receivers(e2).contains(":9/e1") }

            let moved = try await eu.type(
                e2, "join", "--leave", "--host", "e2", try await h1.invite("--managers"))
            #expect(
                moved.contains("volumes, states, deployments, history and alert settings were moved"),
                "\(moved)")
            try await eventually("e2 to have the receivers of hq") { receivers(e2).contains(":9/h1") }
            try await eventually("hq to have exactly its two hosts") {
                try JSON(parsing: try await h1.mesh("ps", "--wide", "--json").output)["hosts"].list
                    .compactMap { $0["host"].text }.sorted() == ["e2", "h1"]
            }
            #expect(try await hq.volumes(h1).isEmpty && receivers(h1).contains(":9/h1"))
            try await hq.apply(file("hosts: [e2]"), on: h1)
            #expect(try await !hq.inside("db", "busybox ls /data", from: h1).contains("rows"))
            for host in hosts { await host.stopHard() }
        }
    }

    @Test("a host of the previous release works in a linked pool, and admits no caller from another pool")
    func previousRelease() async throws {
        try await LocalNetwork.with("h", "old", "e") { hosts in
            let (h, old, e) = (hosts[0], hosts[1], hosts[2])
            try await old.install(try await old.mesh.unpack(.previous))
            try await h.createPool("hq", with: old, as: ["--may-run", "*/*"])
            try await e.createPool("eu")
            let (command, token) = try await h.invitePool("eu")
            #expect(try await old.mesh("join", token).error.contains("later version"))
            try await e.does(["pool", "link", token])
            #expect(try await command.outcome().isSuccess)

            // The two instances have one name, so the caller may dial whichever instance it learns of.
            try await old.serve("api", accepting: "*/*")
            try await h.awaitAnswer("api@old", from: "api")
            #expect(try await e.isUnanswered(Self.api))
            try await h.serve("api", accepting: "eu/default/*")
            try await e.awaitAnswer("api@h", from: Self.api)
            for _ in 0..<4 { #expect(try await e.call(Self.api) == "api@h") }

            try await h.does(["apply", try h.sleeper("both", "instances: 2", "accepts: [eu/default/web]")])
            #expect(try await h.places("both") == ["h", "h"])
            try await h.does(["apply", try h.sleeper("late", "hosts: [h]")])
            let first = try await h.launchers()["default/late.1"]
            try await h.does(["apply", try h.sleeper("late", "hosts: [h]", "accepts: [eu/default/web]")])
            #expect(
                try await h.launchers()["default/late.1"] != first, "an older sidecar couldn't reload this")
            try await h.does(["lock", "eu/*/*", "--ttl", "1h"])
            let whole = try await h.mesh("lock", "hq/*/*", "--ttl", "1h")
            #expect(!whole.isSuccess, "a lock on */* would also block the linked pool")
            #expect(try await h.locks() == ["eu/*/*"])
            try await h.does(["apply", try h.sleeper("local", "hosts: [old]")])
            #expect(try await h.places("local") == ["old"])
            try await old.awaitAnswer("api@old", from: "api")
            for host in hosts { await host.stopHard() }
        }
    }
}
