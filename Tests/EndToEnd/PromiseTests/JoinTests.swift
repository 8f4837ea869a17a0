// A second host joins by one command.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Joining with a token", .scheduled(.medium))
struct JoinTests {
    private func web(_ host: Host, _ name: String = "web") async throws {
        try host.mesh.write("from \(host.name)\n", to: "www/index.html")
        let web = try host.launch(
            name, ["--serve", "8080", "--accept", "client:8080"],
            ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"])
        try await web.listens(on: 8080)
    }

    private func call(_ name: String, from host: Host) async throws -> Outcome {
        try await host.launch(
            "client", ["--call", name], ["curl", "-sS", "-m", "15", "http://\(name).mesh:8080/"]
        ).outcome()
    }

    @Test(
        "invite and join connect two fresh machines in both directions, limited to the names that the token allows"
    )
    func fresh() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let code = try await a.invite("--may-run", "client", "--may-run", "shop")
            #expect(code.count == 71 && !code.contains(" "))
            let joined = try await b.mesh("join", code)
            #expect(
                joined.isSuccess
                    && joined.output.contains(
                        "this host may run workloads that match default/client, default/shop")
            )
            try await web(a)
            #expect(try await call("web", from: b).line == "from a")
            try await web(b, "shop")
            #expect(try await call("shop", from: a).line == "from b")
            let refused = try await b.launch("other", [], ["true"]).outcome()
            #expect(refused.ending == .exited(125), "\(refused)")
            #expect(
                refused.error.contains("this host's issuer may not issue a certificate for default/other"),
                "\(refused)")
        }
    }

    @Test("one code joins as many hosts as it was made for, and they call each other")
    func several() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            let code = try await hosts[0].invite("--may-run", "*", "--hosts", "2")
            for host in hosts[1...2] {
                let joined = try await host.mesh("join", "--host", host.name, code)
                #expect(joined.isSuccess, "\(joined)")
            }
            let refused = try await hosts[3].mesh("join", code)
            #expect(refused.error.contains("this token was already used by host b, c"), "\(refused)")
            try await web(hosts[1])
            #expect(try await call("web", from: hosts[2]).line == "from b")
        }
    }

    @Test(
        "a join token is accepted in capitals, across lines and from standard input, but only once and before it expires"
    )
    func codes() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            func refusal(_ host: Host, _ words: String...) async throws -> String {
                let outcome = try await host.mesh("join", words.joined(separator: " "))
                #expect(outcome.ending == .exited(1) && outcome.output.isEmpty, "\(outcome)")
                return outcome.error
            }
            let code = try await a.invite()
            let wrong = String(code.dropLast()) + (code.hasSuffix("0") ? "8" : "0")
            #expect(try await refusal(b, wrong).contains("the token is mistyped in group 12"))
            #expect(try await refusal(b, String(code.prefix(30))).contains("characters are missing"))
            #expect(try await refusal(a, code).contains("this host is in local-"))

            // A shell takes the first line for the command, and leaves the rest to whoever reads next.
            let text = code.uppercased().replacingOccurrences(of: "-", with: " ")
            let rest = try b.mesh.write(String(text.dropFirst(40)) + "\n", to: "rest")
            let joined = try await b.start(
                ["sh", "-c", "mesh join \(text.prefix(40)) <\(rest)"], as: "join"
            ).outcome()
            #expect(
                joined.isSuccess && joined.output.contains("this host may not run any workload"), "\(joined)")

            #expect(try await refusal(c, code).contains("this token was already used by host"))
            let late = try await a.invite("--ttl", "1s")
            try await Task.sleep(for: .milliseconds(1100))
            #expect(try await refusal(c, late).contains("this token has expired"))
            let takenBack = try await a.invite()
            let cancelled = try await a.mesh("invite", "--cancel")
            #expect(cancelled.isSuccess, "\(cancelled)")
            #expect(try await refusal(c, takenBack).contains("this token has expired"))
            try await a.succeed(["mesh", "node", "stop"])
            #expect(try await refusal(c, code).contains("nothing listens at 10.79.0.1:7400"))
            _ = try await a.invite()
            // The token's secret was removed from the disk when its last guest joined.
            #expect(try await refusal(c, code).contains("doesn't know this token"))
            // A host that is in a domain with others stays there, unless it is told to leave.
            let own = try await c.invite()
            #expect(
                try await refusal(b, own).contains("with other hosts, and the token is for another domain"))
            let left = try await b.mesh("join", "--leave", own)
            #expect(
                left.isSuccess && left.output.contains("identities here changed from spiffe://local-"),
                "\(left)")
        }
    }

    @Test("a code outlives the node that made it, and one that is used up stays so")
    func lasting() async throws {
        try await LocalNetwork.with("a", "b", "c", "d") { hosts in
            let a = hosts[0]
            let secrets = a.mesh.state + "/node/invitations"
            /// Once the inviting host's next node listens.
            func join(_ host: Host, _ code: String) async throws -> Outcome {
                try await awaited("an answer to \(host.name)") {
                    let outcome = try await host.mesh("join", "--host", host.name, code)
                    return outcome.error.contains("nothing listens") ? nil : outcome
                }
            }
            let code = try await a.invite("--may-run", "*", "--hosts", "2")
            var status = stat()
            #expect(stat(secrets, &status) == 0 && status.st_mode & 0o777 == 0o600)
            try await a.succeed(["mesh", "node", "stop"])
            // Whatever needs the node next starts it.
            #expect(try await a.launch("first", [], ["true"]).outcome().isSuccess)
            let first = try await join(hosts[1], code)
            #expect(first.isSuccess, "\(first)")
            let node = try #require(try await a.node()?["pid"].number)
            kill(pid_t(node), SIGKILL)
            #expect(try await a.launch("second", [], ["true"]).outcome().isSuccess)
            let second = try await join(hosts[2], code)
            #expect(second.isSuccess, "\(second)")
            let third = try await join(hosts[3], code)
            #expect(third.error.contains("this token was already used by host b, c"), "\(third)")
            #expect(stat(secrets, &status) != 0)
            try await a.succeed(["mesh", "node", "stop"])
            #expect(try await a.launch("third", [], ["true"]).outcome().isSuccess)
            let last = try await join(hosts[3], code)
            #expect(last.error.contains("doesn't know this token"), "\(last)")
        }
    }

    @Test("where another user's mesh has the usual port, both hosts take the next one")
    func nextPort() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            for host in hosts {
                let holder = try host.start(["nc", "-nvlk", "7400"], as: "taken")
                try await eventually("the port to be taken") { holder.error.contains("Listening") }
            }
            let invitation = try await hosts[0].does(["invite", "--may-run", "*"])
            #expect(invitation.contains("10.79.0.1:7401"))
            let joined = try JSON(parsing: try await hosts[1].does(["join", invitation.code, "--json"]))
            #expect(joined["port"].number == 7401)
        }
    }

    @Test("a port that is taken, a firewall and a wrong clock are named, and the code stays good")
    func obstacles() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try Skip.unlessInstalled("faketime")
            let a = hosts[0]
            let b = hosts[1]
            let taken = try a.mesh.python(
                "taken",
                "import socket, time\ns = socket.create_server(('', 7400))\nprint('up')\ntime.sleep(600)")
            let holder = try a.start(taken, as: "taken")
            try await holder.says("up")
            let refused = try await a.mesh("invite", "--port", "7400")
            #expect(refused.error.contains("port 7400/tcp of this host is in use by another program"))
            try await holder.end()
            let code = try await a.invite("--may-run", "*")

            // No answer gets back.
            try await a.ip("-n", a.network, "route", "add", "blackhole", "10.79.0.2/32")
            let silent = try await b.mesh("join", code)
            #expect(
                silent.error.contains("allow port 7400/tcp into that host and out of this host"), "\(silent)")
            try await a.ip("-n", a.network, "route", "del", "blackhole", "10.79.0.2/32")

            let clock = try FakeClock(b.mesh)
            try clock.set("+1h")
            let ahead = try await b.start(clock.behind(["mesh", "join", code]), as: "join").outcome()
            #expect(ahead.error.contains("this host's clock is 60 minutes ahead of"), "\(ahead)")
            #expect(ahead.error.contains("timedatectl set-ntp true"))
            let joined = try await b.mesh("join", code)
            #expect(joined.isSuccess, "\(joined)")
        }
    }

    @Test("a joining host keeps its names and state, but its running workloads must stop first")
    func belongings() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try Skip.unlessInstalled("redis-cli")
            let a = hosts[0]
            let b = hosts[1]
            func ask(_ words: String...) async throws -> Outcome {
                let redis = ["redis-cli", "-h", "state.mesh"] + words
                return try await b.launch("app", ["--consistency", "eventual"], redis).outcome()
            }
            #expect(try await ask("set", "kept", "here").line == "OK")
            let code = try await a.invite("--may-run", "*")
            let running = try b.launch("busy", [], ["sleep", "600"])
            try await running.isReady()
            let refused = try await b.mesh("join", code)
            #expect(refused.error.contains("default/busy runs here"), "\(refused)")
            try await running.end()
            let joined = try await b.mesh("join", code)
            #expect(joined.isSuccess, "\(joined)")
            #expect(joined.output.contains("the state of default/app was migrated"), "\(joined)")
            #expect(try await ask("get", "kept").line == "here")
        }
    }
}
