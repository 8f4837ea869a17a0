// History, alerts and figures, on a host alone and on hosts of which one is lost.

import Foundation
import Glibc
import Testing

@testable import Harness

/// A web hook and a mail server, which write down all that they take.
private struct Inbox {
    static let source = """
        import http.server, json, os, socketserver, sys, threading
        address, hook, mail, log = sys.argv[1:]
        def note(**message):
            with open(log, "a") as file: file.write(json.dumps(message) + "\\n")
        class Hook(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                down = os.path.exists(log + ".down")
                note(path="down" if down else self.path, body=body, title=self.headers["Title"], login=self.headers["Authorization"])
                self.send_response(503 if down else 204)
                self.end_headers()
        class Mail(socketserver.StreamRequestHandler):
            def handle(self):
                self.wfile.write(b"220 test\\r\\n")
                for line in self.rfile:
                    if line.startswith(b"DATA"):
                        self.wfile.write(b"354 go on\\r\\n")
                        note(path="mail", body=b"".join(iter(self.rfile.readline, b".\\r\\n")).decode())
                    self.wfile.write(b"221 bye\\r\\n" if line.startswith(b"QUIT") else b"250 ok\\r\\n")
        socketserver.TCPServer.allow_reuse_address = True
        threading.Thread(target=socketserver.TCPServer((address, int(mail)), Mail).serve_forever, daemon=True).start()
        server = socketserver.ThreadingTCPServer((address, int(hook)), Hook)
        print("listens", flush=True)
        server.serve_forever()
        """

    let log: String

    func messages(_ path: String) -> [JSON] {
        ((try? String(contentsOfFile: log, encoding: .utf8)) ?? "").split(separator: "\n")
            .compactMap { try? JSON(parsing: String($0)) }.filter { $0["path"].text == path }
    }

    /// The bodies that the plain hook has got.
    func alerts(_ kind: String) -> [JSON] {
        messages("/s3cret").compactMap { try? JSON(parsing: $0["body"].text ?? "") }.filter {
            $0["kind"].text == kind
        }
    }
}

@Suite("History and alerts", .scheduled(.long))
struct AlertTests {
    private static let slow = Duration.seconds(90)

    private func history(_ outcome: Outcome) throws -> [JSON] {
        try JSON(parsing: outcome.output)["history"].list
    }

    @Test("a single host records why a program ended, alerts each receiver once, and exports metrics")
    func alone() async throws {
        try Skip.unlessInstalled("curl", "python3", "promtool")
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            let inbox = Inbox(log: mesh.work + "/inbox")
            let hook = try FreePort.next()
            let mail = try FreePort.next()
            let server = try mesh.start(
                try mesh.python("inbox", Inbox.source, "127.0.0.1", "\(hook)", "\(mail)", inbox.log),
                as: "inbox")
            try await server.says("listens")
            let only = "only: [restarting]"
            let alerts = try mesh.write(
                """
                mesh: 1
                alerts:
                  - {hook: "http://127.0.0.1:\(hook)/s3cret", \(only)}
                  - {ntfy: "http://127.0.0.1:\(hook)/ntfy", token: t0ken, \(only)}
                  - {mail: ops@example.com, server: "127.0.0.1:\(mail)", \(only)}
                """, to: "alerts.yaml")
            let script = "test -e \(mesh.work)/well && exec sleep infinity; echo no database; exit 3"
            let web = try mesh.write(
                "mesh: 1\nworkload: web\ncommand: [sh, -c, '\(script)']\n", to: "web.yaml")
            try mesh.write("", to: "inbox.down")
            let applied = try await mesh.host("mesh", "apply", alerts)
            try #require(applied.isSuccess && !"\(applied)".contains("s3cret"), "\(applied)")
            try await mesh.host("mesh", "apply", web)

            try await eventually("a failed delivery in mesh check", within: Self.slow) {
                try await mesh.host("mesh", "alerts").output.contains("the server rejected the message")
            }
            unlink(inbox.log + ".down")
            try await eventually("the alert", within: Self.slow) { !inbox.alerts("restarting").isEmpty }
            try mesh.write("", to: "well")
            try await mesh.host("mesh", "restart", "web")
            try await eventually("the end of the trouble", within: Self.slow) {
                ["/s3cret", "/ntfy", "mail"].allSatisfy { inbox.messages($0).count >= 2 }
            }
            #expect(inbox.alerts("restarting").map { $0["state"].text } == ["firing", "resolved"])
            #expect(inbox.messages("/ntfy").first?["title"].text == "Alert: default/web is restarting")
            #expect(inbox.messages("/ntfy").first?["login"].text == "Bearer t0ken")
            #expect(
                inbox.messages("mail").last?["body"].text?.contains("Subject: Resolved: default/web") == true)
            #expect(try !String(contentsOfFile: inbox.log, encoding: .utf8).contains("no database"))

            try await figures(mesh)
            try await mesh.host("mesh", "apply", try mesh.write("mesh: 1\nalerts: none\n", to: "alerts.yaml"))
            try await mesh.host("mesh", "rm", "web")
            let events = try history(try await mesh.host("mesh", "history", "web", "--json"))
            let crash = try #require(events.first { $0["kind"].text == "end" })["details"]
            #expect(crash["exit_code"].number == 3 && crash["last_words"].text == "no database", "\(events)")
            let changes = events.filter { $0["kind"].text == "change" }.compactMap { $0["text"].text }
            let name = mesh.person.name
            #expect(
                changes == [
                    "applied by \(name) (mesh apply)", "restarted by \(name) (mesh restart)",
                    "removed by \(name) (mesh rm)",
                ])
            #expect(events.last?["text"].text?.hasSuffix("because it was removed") == true, "\(events)")
        }
    }

    private func figures(_ mesh: Mesh) async throws {
        let top = try JSON(parsing: try await mesh.host("mesh", "top", "--json").output)
        let program = try #require(top["instances"].list.first)["program"]
        #expect(program["restarts"].number ?? 0 > 0 && program["memory_bytes"].number ?? 0 > 0, "\(top)")
        #expect(try await mesh.host("mesh", "status", "web").output.contains("last end"))
        let metrics = try await mesh.host("mesh", "metrics").output
        #expect(metrics.contains("mesh_workload_up{workload=\"default/web\",number=\"1\"} 1"), "\(metrics)")
        let file = try mesh.write(metrics, to: "metrics")
        let checked = try await mesh.host("sh", "-c", "promtool check metrics < \(file)")
        #expect(checked.isSuccess, "\(checked)")
    }

    @Test("the alert rules for Prometheus fire as their own tests say")
    func rules() async throws {
        try Skip.unlessInstalled("promtool")
        let root = URL(fileURLWithPath: #filePath).deletingLastPathComponent().path + "/../../../.."
        let process = Process()
        process.executableURL = URL(fileURLWithPath: try #require(Installed.path(of: "promtool")))
        process.arguments = ["test", "rules", root + "/Tests/Conformance/Prometheus/rules-test.yaml"]
        try process.run()
        try await eventually("promtool's end", within: Self.slow) { !process.isRunning }
        #expect(process.terminationStatus == 0)
    }

    @Test(
        "another host reports the loss of the alerting host, and only managers can read last output or the hook URL"
    )
    func burnt() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let inbox = Inbox(log: hosts[2].mesh.work + "/inbox")
            let server = try c.start(
                try c.mesh.python("inbox", Inbox.source, "10.79.0.3", "80", "25", inbox.log), as: "inbox")
            try await server.says("listens")
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            try await c.type("join", "--host", "c", try await a.invite("--may-run", "play/*"))
            let text = "mesh: 1\nalerts: http://10.79.0.3/s3cret\n"
            try await a.type("apply", try a.mesh.write(text, to: "alerts.yaml"))
            let first = try await a.ownName()
            try await eventually("two managers and a third host", within: Self.slow) {
                let known = try JSON(parsing: try await a.mesh("alerts", "--json").output)["senders"].strings
                let wide = try JSON(parsing: try await b.mesh("ps", "--wide", "--json").output)
                return known.count == 2 && wide["hosts"].list.count { $0["answers"].isTrue } == 3
            }
            let refused = try await c.mesh("apply", try c.mesh.write(text, to: "alerts.yaml"))
            #expect(refused.error.contains("this host is not a manager"), "\(refused)")

            // A failed job shows which host sends. Its last output appears in no stored order.
            let job = try a.config(
                "job", "command: [sh, -c, 'echo pass$((6*7))word; exit 3']", "restart: never")
            _ = try await a.mesh("apply", job)
            let sender = try await awaited("the first alert", within: Self.slow) {
                inbox.alerts("failed").first?["sender"].text
            }
            let (lost, left) = sender == first ? (a, b) : (b, a)
            _ = try await lost.mesh(
                "apply", "--on", sender,
                try lost.config("last", "command: [sh, -c, 'sleep 1; echo fare$((6*7))well; exit 4']"))
            for host in [left, c] {
                try await eventually("the end on \(host.name)", within: Self.slow) {
                    try await host.mesh("history", "--host", sender).output.contains("exit code 4")
                }
            }
            try await eventually("both alerts on record", within: Self.slow) {
                try history(try await left.mesh("history", "--kind", "alert", "--json")).count {
                    $0["name"].text != nil
                } >= 2
            }
            await lost.stopHard()

            try await eventually("the loss", within: Self.slow) {
                inbox.alerts("host-lost").contains {
                    $0["host"].text == sender && $0["sender"].text != sender
                }
            }
            #expect(inbox.alerts("failed").count { $0["state"].text == "firing" } == 1)
            #expect(try await left.type("history", "last").contains("ended with exit code 4: fare42well"))
            let sealed = try await c.mesh("history", "last")
            #expect(
                !sealed.output.contains("fare42well") && sealed.error.contains("is encrypted"), "\(sealed)")
            let search =
                "grep -rl s3cret \(c.mesh.state) \(c.mesh.runtime); grep -rl fare42well \(c.mesh.state)/history"
            #expect(try await c.mesh.host("sh", "-c", search).output == "")
        }
    }
}
