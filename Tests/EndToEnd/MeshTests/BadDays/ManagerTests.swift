// Any host may be lost, the first one too: managers, their removal, and taking over where there was only one.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Managers", .scheduled(.long))
struct ManagerTests {
    /// By `mesh apply --invite`, with a program on each host.
    private func found(_ hosts: [Host], environment: [String: String] = [:]) async throws {
        let words = ["apply", try hosts[0].sleeper("w1", "instances: 3"), "--invite", "\(hosts.count - 1)"]
        let applied = try await hosts[0].does(words, environment: environment)
        #expect(applied.contains("becomes a manager"), "\(applied)")
        for host in hosts.dropFirst() {
            let joined = try await host.does(
                ["join", "--host", host.name, applied.code], environment: environment)
            #expect(joined.contains("this host is a manager"), "\(joined)")
        }
        for host in hosts {
            try await eventually("all managers on \(host.name)") {
                try await host.managers().count == hosts.count
            }
        }
    }

    private func serve(_ host: Host, _ name: String) async throws -> Running {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let server = try host.launch(
            name, ["--serve", "8080", "--accept", "client"],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await server.listens(on: 8080)
        return server
    }

    private func page(_ name: String, from host: Host) async throws -> String {
        let curl = [
            "curl", "-sS", "-m", "10", "--retry", "5", "--retry-all-errors", "http://\(name).mesh:8080/",
        ]
        return try await host.launch("client", ["--call", name], curl).outcome().line
    }

    @Test("once the first of three hosts is lost, another one removes it, deploys, locks and invites")
    func firstHostLost() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let d = hosts[3]
            try await found([a, b, c])
            let first = try await a.ownName()
            try await a.does(["apply", try a.sleeper("w2", "hosts: [c]", "environment: [TOKEN=hush]")])
            let web = try await serve(c, "web")
            try await eventually("w2 to be known on b") { try await b.places("w2") == ["c"] }
            await a.stopHard()

            let removal = try await b.mesh("hosts", "remove", first)
            try #require(removal.isSuccess, "\(removal)")
            #expect(removal.error.hasSuffix("then reapply:\n  default/w2: TOKEN\n"), "\(removal)")
            let removed = removal.output
            #expect(removed.contains("its root is revoked, and the managers are b, c"), "\(removed)")
            #expect(removed.contains("mesh join --leave"), "\(removed)")
            try await eventually("two managers on c") { try await c.managers() == ["b", "c"] }
            try await b.does(["apply", try b.sleeper("w3", "hosts: [c]")])
            try await c.does(["restart", "w2"])
            try await c.does(["lock", "w9", "--ttl", "5m"])

            // The program on c has run since before b's guest had a certificate, and takes its call.
            try await d.does(["join", "--host", "c", try await b.invite("--may-run", "*")])
            #expect(try await d.ownName() == "c-2")
            #expect(try await page("web", from: d) == "from c")
            _ = try await web.end()

            // A copy of the lost host's root certifies no policy key for d, and b's root does.
            let stolen = try await d.mesh("trust", "policy-key", "--root", d.receive(a.mesh.state + "/trust"))
            #expect(!stolen.isSuccess && stolen.error.contains("isn't a root"), "\(stolen)")
            try await d.does(["trust", "policy-key", "--root", d.receive(b.mesh.state + "/trust")])
            try await d.does(["unlock", "w9"])
        }
    }

    @Test("a host that was offline accepts a manager that joined in its absence")
    func gap() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let d = hosts[3]
            try await c.does(["join", "--host", "c", try await a.invite("--may-run", "*")])
            let checked = try await a.mesh("check")
            #expect(checked.output.contains("mesh hosts promote"), "\(checked)")
            await c.stopHard()
            try await b.does(["join", "--host", "b", try await a.invite("--may-run", "*/*")])
            try await eventually("b to be a standby") { try await a.mesh("hosts").output.contains("standby") }
            #expect(try await a.does(["hosts", "promote", "b"]) == "b is now a manager\n")
            try await eventually("b to know it") { try await b.managers().contains("b") }
            try await d.does(["join", "--host", "d", try await b.invite("--managers")])
            for host in [a, b] { await host.stopHard() }

            try c.meet("listen: [\"[::]:7400\"]\nseeds: [\"10.79.0.4:7400\"]\n")
            _ = try await serve(c, "web")
            #expect(try await page("web", from: d) == "from c")
            #expect(try await c.managers().contains("d"))
        }
    }

    @Test("certificates are renewed without the first host, under a connection that stays open")
    func renewal() async throws {
        let environment = ["MESH_ISSUER_SECONDS": Effort.isLong ? "60" : "30"]
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let code = try await a.does(["invite", "--managers"], environment: environment).code
            try await b.does(["join", "--host", "b", code], environment: environment)
            try await c.does(["join", "--host", "c", try await a.invite("--may-run", "*")])
            try await eventually("b to be known as a manager") { try await c.managers().contains("b") }
            await a.stopHard()
            let server = try b.launch(
                "echo", ["--serve", "8080", "--accept", "client"], try b.mesh.python("echo.py", Self.echo))
            try await server.listens(on: 8080)
            let client = try c.launch(
                "client", ["--call", "echo"], try c.mesh.python("client.py", Self.client))
            try await client.says("connected")
            let files =
                [b, c].map { $0.mesh.state + "/issuer/issuer.cert" } + [
                    b.mesh.state + "/policy/placement.cert"
                ]
            for round in 1...(Effort.isLong ? 10 : 1) {
                let before = files.map { FileManager.default.contents(atPath: $0) }
                try await eventually("renewal \(round): \(c.nodeLog)", within: .seconds(90)) {
                    zip(files, before).allSatisfy { FileManager.default.contents(atPath: $0) != $1 }
                }
            }
            for host in [b, c] {
                try await host.does(["identity", "renew", host.name == "b" ? "echo" : "client"])
            }
            let count = client.output.count
            try await eventually("further answers: \(client.error)") { client.output.count > count + 10 }
            #expect(!client.error.contains("Traceback"), "\(client.error)")
        }
    }

    private static let echo = """
        import socket, threading
        def echo(connection):
            while data := connection.recv(1):
                connection.send(data)
        server = socket.create_server(("0.0.0.0", 8080))
        while True:
            threading.Thread(target=echo, args=(server.accept()[0],), daemon=True).start()
        """

    private static let client = """
        import socket, time
        while True:
            try:
                connection = socket.create_connection(("echo.mesh", 8080))
                break
            except OSError:
                time.sleep(0.1)
        print("connected", flush=True)
        while True:
            connection.send(b".")
            assert connection.recv(1) == b"."
            print(".", end="", flush=True)
            time.sleep(0.05)
        """

    @Test("two managers that have removed each other both go on, and one joins the other again")
    func apart() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.does(["join", "--host", "b", try await a.invite("--managers")])
            let first = try await a.ownName()
            try await a.cutOff()
            for (host, other) in [(a, "b"), (b, first)] {
                #expect(try await host.does(["hosts", "remove", other]).contains("mesh join --leave"))
            }
            try await a.reconnect()
            for host in hosts { try await host.does(["lock", "w1", "--ttl", "5m"]) }
            try await a.does(["join", "--leave", "--host", "a", try await b.invite("--managers")])
            try await eventually("both to be managers") { try await b.managers() == ["a", "b"] }
        }
    }

    @Test("the remaining hosts converge after a manager is removed during a partition")
    func removedWhileCut() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try await found(hosts)
            try await a.does(["apply", try a.sleeper("w2", "hosts: [c]")])
            try await eventually("w2 to be known on b") { try await b.places("w2") == ["c"] }
            try await a.cutOff()
            try await c.does(["lock", "by-c", "--ttl", "1h"])
            try await eventually("the lock on b") { try await b.locks() == ["default/by-c"] }
            // More policies than the removal takes, and each replaces that of c.
            for name in ["x", "y"] { try await b.does(["lock", name, "--ttl", "1h"]) }
            try await b.does(["apply", try b.sleeper("w2", "hosts: [c]", "environment: {BY: b}")])
            try await b.does(["apply", try b.sleeper("w3", "hosts: [c]"), try b.sleeper("w4", "hosts: [c]")])
            try await eventually("three locks on c") { try await c.locks().count == 3 }
            try await a.does(["hosts", "remove", "b"])
            try await a.reconnect()

            for host in [a, c] {
                try await eventually("c's lock alone on \(host.name)", within: .seconds(90)) {
                    try await host.locks() == ["default/by-c"]
                }
                try await eventually("the outcome to be told on \(host.name)", within: .seconds(90)) {
                    let told = try await host.mesh("ps").output
                    return told.contains("default/w2 was changed on c by a host that has since been removed")
                        && told.contains("default/w3 was deployed on c by a host that has since been removed")
                        && told.contains("default/w4 was deployed on c")
                }
            }
            let launch = try await c.launch("x", [], ["true"]).outcome()
            #expect(launch.isSuccess, "\(launch)")
            try await a.does(["rm", "w3"])
            try await c.does(["apply", try c.sleeper("w4", "hosts: [c]")])
            try await eventually("no order of b to be left") {
                try await !a.mesh("ps").output.contains("was deployed on c")
            }
            #expect(try await c.places("w3").isEmpty)
            try await c.does(["unlock", "by-c"])
            try await eventually("no lock on a") { try await a.locks().isEmpty }
        }
    }

    @Test("a manager with a full disk says so, and keeps a lock and a removal once there is room")
    func fullDisk() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            // The policies of c lie on a small disk of their own.
            let directory = c.mesh.state + "/policy"
            try await c.succeed(["install", "-d", "-m", "700", c.mesh.state, directory])
            try await c.succeed(["mount", "-t", "tmpfs", "-o", "size=64k,mode=700", "mesh-test", directory])
            defer { umount2(directory, Int32(MNT_DETACH)) }
            try await found(hosts)
            let first = try await a.ownName()
            await a.stopHard()
            try await c.succeed(["sh", "-c", #"! cat /dev/zero >"$1/filler""#, "sh", directory])

            let lock = try await c.mesh("lock", "w9", "--ttl", "1h")
            #expect(!lock.isSuccess && lock.error.contains("free disk space"), "\(lock)")
            try await eventually("the lock on b") { try await b.locks() == ["default/w9"] }
            try await b.does(["hosts", "remove", first])
            try await eventually("the removal on c") { try await c.managers() == ["b", "c"] }
            unlink(directory + "/filler")
            try await eventually("the policy on c's disk") {
                try await c.mesh("policy", "show").output.contains("host \(first)")
            }
            #expect(try await c.locks() == ["default/w9"])
        }
    }

    // MARK: Domains of an earlier release

    private static let release = FormerRelease.version1.archive

    /// - Returns: the name of the first host.
    private func foundByRelease(_ hosts: [Host]) async throws -> String {
        let directory = hosts[0].mesh.makeDirectory("released")
        try await hosts[0].mesh.unpack(Self.release, into: directory)
        for host in hosts { try await host.receive(directory) }
        func old(_ host: Host, _ words: String...) async throws -> String {
            let outcome = try await host.start([directory + "/mesh"] + words, as: words[0]).outcome()
            try #require(outcome.isSuccess, "\(outcome)")
            return outcome.output
        }
        let code = try await old(hosts[0], "invite", "--may-run", "*/*", "--hosts", "\(hosts.count - 1)").code
        for host in hosts.dropFirst() { _ = try await old(host, "join", "--host", host.name, code) }
        for host in hosts {
            try await eventually("all hosts on \(host.name)") { try await host.hosts().count == hosts.count }
        }
        return try await hosts[0].ownName()
    }

    private func upgrade(_ host: Host) async throws {
        await host.stopHard()
        let environment = ["MESH_TAKEOVER_SECONDS": "4"]
        _ = try host.mesh.start(
            host.entry + ["mesh-node"], as: "node", environment: environment)
        try await eventually("the node of \(host.name)") {
            try await host.node() != nil
        }
    }

    @Test(
        "a domain of an earlier release is upgraded, loses its first host, and is saved by two commands",
        .needs(.version1))
    func standby() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let first = try await foundByRelease(hosts)
            for host in hosts { try await upgrade(host) }
            for host in [b, c] {
                try await eventually("two standbys") {
                    try await host.hosts().count { $0["standby"].isTrue } == 2
                }
            }
            let alive = try await b.mesh("hosts", "remove", first)
            #expect(!alive.isSuccess && alive.error.contains("run this command on \(first)"), "\(alive)")
            await a.stopHard()
            try await b.isRefused(naming: "mesh hosts remove \(first)\n")
            let early = try await b.mesh("hosts", "remove", first)
            #expect(!early.isSuccess && early.error.contains("repeat this command in"), "\(early)")
            try await eventually("the takeover") {
                try await b.mesh("hosts", "remove", first, environment: ["MESH_TAKEOVER_SECONDS": "4"])
                    .isSuccess
            }
            try await c.boot()
            try await isOperated(c, by: b)
        }
    }

    @Test(
        "a first host is lost before the upgrade, and a person confirms the takeover on each other host",
        .needs(.version1))
    func confirmed() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let b = hosts[1]
            let c = hosts[2]
            let first = try await foundByRelease(hosts)
            for host in hosts { await host.stopHard() }
            for host in [b, c] { try await upgrade(host) }
            try await eventually("b to meet c") { try await b.node()?["neighbours"].number ?? 0 > 0 }
            try await b.isRefused(naming: "mesh hosts remove \(first) --take-over")
            for host in [b, c] {
                try await host.boot()
            }
            // After the takeover they would hold different policies, and exchange no order until c has accepted b.
            for host in [b, c] {
                try await eventually("the store of \(host.name) to meet the other one") {
                    try await host.hasStorePeer()
                }
            }
            let command = try await b.does(["hosts", "remove", first, "--take-over"]).code
            // c refuses this order at first, and follows it once it has accepted b.
            try await eventually("b to hear c") { try await b.mesh("label", "c", "rack=7").isSuccess }
            try await eventually("c to refuse it") {
                (try? String(contentsOfFile: c.mesh.state + "/runner.log", encoding: .utf8))?.contains(
                    " ignored: ") == true
            }
            #expect(command.hasPrefix("mesh hosts accept b "))
            #expect(try await c.managers().isEmpty)
            try await c.does(command.split(separator: " ").dropFirst().map(String.init))
            try await eventually("the label on c") {
                try await c.does(["ps", "--wide", "--json"]).contains("rack")
            }
            try await isOperated(c, by: b)
        }
    }

    @Test(
        "hosts of both releases keep their flows when the first host is removed, and follow the other manager",
        .needs(.version1, .firstBuild))
    func mixed() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let d = hosts[3]
            var directories: [String: String] = [:]
            for (host, archive) in [(c, Self.release), (d, FormerRelease.firstBuild.archive)] {
                let directory = host.mesh.makeDirectory("released")
                try await host.mesh.unpack(archive, into: directory)
                directories[host.name] = directory
            }
            func old(_ host: Host, _ words: String...) async throws -> String {
                let outcome = try await host.start([directories[host.name]! + "/mesh"] + words, as: words[0])
                    .outcome()
                try #require(outcome.isSuccess, "\(outcome)")
                return outcome.output
            }
            let code = try await a.invite("--managers", "--hosts", "2")
            try await b.does(["join", "--host", "b", code])
            _ = try await old(c, "join", "--host", "c", code)
            try await c.reconnectStoreOfFirstRelease(to: [a, b])
            let request = d.mesh.work + "/request"
            let grant = a.mesh.work + "/grant"
            _ = try await old(d, "trust", "request", "--host", "d", "--out", request)
            try await a.receive(request)
            try await a.does(["trust", "sign", request, "--root", a.mesh.state + "/trust", "--out", grant])
            _ = try await old(d, "trust", "install", d.receive(grant))
            try d.meet("listen: [\"10.79.0.4:7400\"]\nseeds: [\"10.79.0.2:7400\"]\n")

            let server = try b.launch(
                "echo", ["--serve", "8080", "--accept", "client"], try b.mesh.python("echo.py", Self.echo))
            try await server.listens(on: 8080)
            let clients = try [c, d].map { host in
                try host.start(
                    [directories[host.name]! + "/mesh-launch", "--name", "client", "--call", "echo", "--"]
                        + (try host.mesh.python("client.py", Self.client)), as: "client")
            }
            for client in clients { try await client.says("connected") }
            let first = try await a.ownName()
            await a.stopHard()
            try await b.does(["hosts", "remove", first])
            try await b.does(["apply", try b.sleeper("w1", "hosts: [c]")])
            try await b.does(["lock", "w9", "--ttl", "5m"])
            for (host, client) in zip([c, d], clients) {
                try await eventually("the lock on \(host.name)") {
                    try await old(host, "policy", "show").contains("w9")
                }
                let count = client.output.count
                try await eventually("further answers: \(client.error)") { client.output.count > count + 3 }
            }
        }
    }

    private func isOperated(_ host: Host, by manager: Host) async throws {
        try await eventually("the removal on \(host.name): \(host.nodeLog)") {
            let managers = try await host.managers()
            return try await host.hosts().count == 2 && managers == [manager.name]
        }
        try await manager.does(["apply", try manager.sleeper("w1", "hosts: [\(host.name)]")])
        try await eventually("w1 to run") { try await manager.places("w1") == [host.name] }
        _ = try await manager.invite()
        // They run programs from the first host's directory.
        for host in [host, manager] { await host.stopHard() }
    }
}

extension Host {
    fileprivate func hasStorePeer() async throws -> Bool {
        let instances = try JSON(parsing: try await mesh("status", "--json").output)["instances"].list
        return instances.contains { instance in
            instance["workload"].text == "mesh/hosts" && instance["ready"].isTrue
                && instance["peers"].list.contains { $0["state"].text == "connected" }
        }
    }

    fileprivate func isRefused(naming command: String) async throws {
        try await eventually("mesh hosts to name \(command)") {
            try await mesh("hosts").output.contains(command)
        }
        for refused in [try await mesh("invite"), try await mesh("lock", "w1", "--ttl", "5m")] {
            #expect(!refused.isSuccess && refused.error.contains(command), "\(refused)")
        }
        #expect(try await mesh("check").output.contains(command))
    }
}
