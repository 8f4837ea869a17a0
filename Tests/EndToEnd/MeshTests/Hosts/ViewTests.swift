// The same view from any host: logs, programs, flows and lists of the whole domain.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ViewTests {
    /// `web` serves on b and counts, `client` calls it from c, and a has neither.
    private func shop(_ hosts: [Host]) async throws {
        let a = hosts[0]
        let b = hosts[1]
        let c = hosts[2]
        let code = try await a.type("apply", try a.sleeper("idle"), "--invite", "2").code
        for host in [b, c] { try await host.type("join", "--host", host.name, code) }
        let count = "i=0; while :; do i=$((i+1)); echo $0 line $i; sleep 0.2; done"
        try await a.type(
            "apply",
            try a.config(
                "web", "namespace: shop", "hosts: [b]", "serves: [7000]", "accepts: [client]",
                "command: [sh, -c, 'nc -lk 7000 >/dev/null & \(count)', web]"),
            try a.config(
                "client", "namespace: shop", "hosts: [c]", "calls: [web]",
                "command: [sh, -c, 'while :; do nc -d web 7000; sleep 0.2; done 2>/dev/null & \(count)', client]"
            ))
    }

    private func shell(_ host: Host, _ script: String) async throws -> Outcome {
        try await host.start(["sh", "-c", script], as: "sh").outcome(within: .seconds(120))
    }

    @Test("logs, exec, run, flows, why, top, status, explain and ps answer about other hosts")
    func anywhere() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            try await shop(hosts)
            try await logs(a)
            try await programs(a, hosts[1])
            try await reports(a)
            try await lostHost(a, hosts[1])
        }
    }

    private func logs(_ a: Host) async throws {
        try await eventually("both have written") {
            try await a.mesh("logs", "shop", "--grep", "line 3$").output.split(separator: "\n").sorted() == [
                "client@c | client line 3", "web@b    | web line 3",
            ]
        }
        #expect(try await a.type("logs", "web").hasPrefix("web line 1\nweb line 2\n"))
        let merged = try await a.type("logs", "shop/*", "--json").split(separator: "\n").map {
            try JSON(parsing: String($0))
        }
        let times = merged.compactMap { $0["time"].text }
        #expect(times == times.sorted() && Set(merged.map { $0["host"].text }) == ["b", "c"])
        #expect(try await a.type("logs", "web", "client", "-n", "2").split(separator: "\n").count == 4)
        #expect(try await a.type("logs", "web", "--since", "2999-01-01") == "")
        #expect(try await a.mesh("logs", "web", "--local").ending == .exited(1))
        #expect(try await a.mesh("logs", "nobody").error.contains("no logs for"))
    }

    private func programs(_ a: Host, _ b: Host) async throws {
        let ran = try await a.mesh(
            "exec", "-e", "WORD=a b", "web", "sh", "-c", "echo $WORD; echo loud >&2; exit 7")
        #expect((ran.output, ran.error) == ("a b\n", "loud\n") && ran.ending == .exited(7), "\(ran)")
        // More in both directions than any buffer holds.
        let copied = try await shell(
            a, "head -c 6000000 /dev/urandom >in; mesh exec -i shop/web cat <in | cmp - in")
        #expect(copied.isSuccess, "\(copied)")
        #expect(try await a.mesh("exec", "web", "no-such-program").ending == .exited(127))
        let held = try a.start(
            ["mesh", "exec", "web", "sh", "-c", "trap 'exit 9' TERM; echo held; sleep 300 & wait"], as: "exec"
        )
        try await held.says("held")
        #expect(try await held.end().ending == .exited(9))

        let terminal = try Terminal()
        try terminal.resize(rows: 31, columns: 77)
        let words = a.entry + ["mesh", "exec", "-it", "web", "sh"]
        let session = try a.mesh.start(words, as: "exec", terminal: terminal.path)
        terminal.type("stty size\n")
        try await terminal.expect("31 77")
        terminal.type("exit 4\n")
        #expect(try await session.outcome().ending == .exited(4))

        let once = try await a.mesh(
            "run", "shop/client", "sh", "-c", "nc -z web 7001; getent hosts web >/dev/null && echo ran")
        #expect(once.output == "ran\n", "\(once)")
        let log = try String(contentsOfFile: b.mesh.state + "/runner.log", encoding: .utf8)
        #expect(log.contains("runs cat in shop/web using mesh exec"))
    }

    private func reports(_ a: Host) async throws {
        try await eventually("both ends tell the flow") {
            let flows = try JSON(parsing: try await a.mesh("flows", "--json").output)["flows"].list
            return Set(flows.filter { $0["port"].number == 7_000 }.map { $0["host"].text }) == ["b", "c"]
        }
        _ = try await a.mesh("exec", "client", "getent", "hosts", "secret.mesh")
        try await eventually("the refusal on c") {
            try await a.mesh("why", "client").output.contains(", on c: no rule in calls")
        }
        let edges = try JSON(parsing: try await a.type("edges", "--json"))["edges"].list
        #expect(edges.first { $0["port"].number == 7_000 }?["seen_by"].list.count == 2)
        #expect(
            try JSON(parsing: try await a.type("top", "web", "--json"))["instances"].list.map {
                $0["host"].text
            } == ["b"])
        #expect(try await a.type("status", "web").hasPrefix("On b:\n"))
        #expect(try await a.type("explain", "client", "web:7000").hasPrefix("allowed"))
        #expect(try await a.mesh("explain", "client", "web:7001").ending == .exited(3))

        _ = try await a.mesh("exec", "client", "pkill", "-KILL", "-f", "client$")
        try await eventually("c's restart in a's list") {
            let rows = try JSON(parsing: try await a.mesh("ps", "--json").output)["workloads"].list
            guard let row = rows.first(where: { $0["workload"].text == "shop/client" }) else { return false }
            return row["host"].text == "c" && row["restarts"].number == 1 && row["last_end"].text != nil
        }
        try await a.type("stop", "client")
        try await eventually("a caller that has ended is judged") {
            try await a.mesh("explain", "client", "web:7000").output.contains(
                "shop/client (ended), allows it")
        }
    }

    private func lostHost(_ a: Host, _ b: Host) async throws {
        let following = try a.start(["mesh", "logs", "-f", "web"], as: "logs")
        try await following.says("web line 1\n")
        try await b.cutOff()
        try await eventually("b is missed") { try await a.mesh("ps").output.contains("host doesn't answer") }
        let partial = try await a.mesh("logs", "shop")
        #expect(
            partial.ending == .exited(1) && partial.error.contains("b doesn't answer")
                && partial.output.contains("client line 1"), "\(partial)")
        #expect(try await a.mesh("exec", "web", "true").ending == .exited(125))
        try await eventually("the follower names it") { following.error.contains("b doesn't answer") }
        try await b.reconnect()
        let last = try await b.type("logs", "web", "--local", "-n", "1")
        try await eventually("it goes on", within: .seconds(120)) { following.output.contains(last) }
        let numbers = try await following.end().output.split(separator: "\n").compactMap {
            Int($0.dropFirst("web line ".count))
        }
        #expect(numbers == Array(1...numbers.count))
    }

    @Test("a host sees the names that its operator's key covers, and without one nothing of other hosts")
    func rights() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "guest/*"))
            let says = "command: [sh, -c, 'echo said by $0; exec sleep infinity', "
            try await a.type("apply", try a.config("vault", says + "vault]"))
            let own = try await a.ownName()
            try await a.type(
                "apply", try a.config("page", "namespace: guest", "hosts: [\(own)]", says + "page]"))
            try await eventually("b lists both") { try await b.mesh("ps").output.contains("guest/page") }
            let keyless = try await b.mesh("logs", "page")
            #expect(keyless.ending == .exited(1) && keyless.error.contains("no operator key"), "\(keyless)")
            #expect(try await b.mesh("exec", "vault", "true").ending == .exited(125))

            let request = b.mesh.work + "/request"
            let grant = a.mesh.work + "/grant"
            try await b.type("trust", "operator-key", "--out", request)
            try await a.type(
                "trust", "sign", a.receive(request), "--root", a.mesh.state + "/trust", "--operator",
                "--name",
                "guest/*", "--out",
                grant)
            try await b.type("trust", "operator-key", "--install", b.receive(grant))
            try await eventually("its own names") {
                try await b.mesh("logs", "*/*").output.contains("said by page")
            }
            #expect(try await !b.mesh("logs", "*/*").output.contains("vault"))
            #expect(try await !b.mesh("top", "--once").output.contains("vault"))
            #expect(try await b.mesh("exec", "vault", "true").ending == .exited(125))
            #expect(try await b.type("exec", "page", "echo", "inside") == "inside\n")
        }
    }

    @Test("mesh check and mesh hosts name a clock that differs, also where it keeps the hosts apart")
    func clocks() async throws {
        try Skip.unlessInstalled("faketime")
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("join", "--host", "b", try await a.invite())
            #expect(try await !a.type("hosts").contains("clock"))
            await b.stopHard()
            let clock = try FakeClock(b.mesh)
            try clock.set("+2h")
            let node = try b.start(clock.behind(["mesh-node"]), as: "node")
            try await eventually("a names b's clock", within: .seconds(90)) {
                try await a.mesh("hosts").output.contains("the clock of b is")
            }
            let check = try await a.mesh("check")
            #expect(check.ending == .exited(1) && check.output.contains("ahead of this host's"), "\(check)")
            _ = try await node.end()
        }
    }
}
