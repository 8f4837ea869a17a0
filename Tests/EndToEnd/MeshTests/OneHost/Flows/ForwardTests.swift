// `mesh forward`: a port of one's own machine leads to a workload.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct ForwardTests {
    /// Starts it, and waits until the port is open.
    private func forward(_ mesh: Mesh, _ words: String...) async throws -> (command: Running, port: UInt16) {
        let command = try mesh.start(["mesh", "forward", "--json"] + words, as: "forward")
        try await command.says("\"to\"")
        let line = command.output.split(separator: "\n").first.map(String.init) ?? ""
        let port = try #require(try JSON(parsing: line)["port"].number)
        return (command, UInt16(port))
    }

    @Test(
        "mesh forward connects a local port to a server that accepts this user, and cleans up on Ctrl-C",
        arguments: Setting.pairs)
    func page(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await mesh.nginx("web", port: 8080, accepts: [mesh.person.name])
            let port = try FreePort.next()
            let (command, opened) = try await forward(mesh, "\(port):web:8080")
            #expect(opened == port)
            let page = try await mesh.host("curl", "-sS", "-m", "10", "http://127.0.0.1:\(port)/")
            #expect(page.output.hasPrefix("the page of web"), "\(page)")
            try await eventually("a record of the user's own identity") {
                mesh.records(of: "web").contains {
                    $0["src"]["identity"].text?.hasSuffix("/w/\(mesh.person.name)") == true
                }
            }
            let taken = try await mesh.host("mesh", "forward", "\(port):web:8080")
            #expect(taken.ending == .exited(1) && taken.error.contains("ss -lnp"), "\(taken)")
            command.process.signal(SIGINT)
            #expect(try await command.outcome().ending == .killed(SIGINT))
            // The port is free at once.
            let (again, _) = try await forward(mesh, "\(port):web:8080")
            // The port is also free after a kill, which leaves no time to clean up.
            again.process.signal(SIGKILL)
            _ = try await again.outcome()
            try await eventually("the end of what it had started") { mesh.instanceDirectories.count == 1 }
            _ = web
        }
    }

    @Test("bulk data, half-closed connections and many at once pass whole", arguments: Setting.otherPairs)
    func whole(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            // Both settings run at once.
            let (bulk, many) =
                setting.datapath == .veth ? ("127.0.0.3", "127.0.0.4") : ("127.0.0.5", "127.0.0.6")
            let server = try mesh.launch(
                "bulk", accepts: ["jo"], command: try mesh.python("bulk", Peer.readsThenAnswers))
            try await server.listens(on: 7000)
            let echo = try mesh.launch(
                "echo", accepts: ["jo"], command: try mesh.python("echo", Peer.floodsOrEchoes))
            try await echo.listens(on: 7000)
            let command = try mesh.start(
                ["mesh", "forward", "--as", "jo", "\(bulk):7000:bulk:7000", "\(many):7000:echo:7000"],
                as: "forward")
            try await command.says("forwarding \(many):7000 to echo:7000")
            let sent = try await mesh.start(
                try mesh.python("sends", Peer.sendsThenReads, bulk, "50000000"), as: "sends"
            ).outcome()
            #expect(sent.line == "got 50000000", "\(sent)")
            let clients = try mesh.start(
                ["sh", "-c", "ulimit -n $(ulimit -Hn); exec \"$@\"", "sh"]
                    + (try mesh.python("many", Peer.echoesMany, many, "2000")), as: "many")
            let outcome = try await clients.outcome(within: .seconds(120))
            #expect(outcome.line == "all open", "\(outcome)")
        }
    }

    @Test(
        "mesh forward reports why a port is denied or unavailable, at startup and later",
        arguments: Setting.one)
    func refused(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            func config(_ accepts: String) throws -> String {
                try mesh.write(
                    "mesh: 1\nworkload: web\nserves: [8080, 8081]\naccepts: [\(accepts)]\n"
                        + "datapath: \(mesh.datapath.rawValue)\n", to: "web.yaml")
            }
            let web = try mesh.launch(
                options: ["--config", try config("jo")], command: ["python3", "-m", "http.server", "8080"])
            try await web.listens(on: 8080)
            for (words, code, reason) in [
                (
                    ["web:8080", "--as", "eve"], 3,
                    "default/eve is denied access to web:8080: no rule in accepts"
                ),
                (["web:8082", "--as", "jo"], 3, "default/jo is denied access to web:8082: not in serves"),
                (["wep:8080", "--as", "jo"], 1, "did you mean web?"), (["web"], 64, "write db:5432"),
                (["80:web:8080", "--as", "jo"], 1, "only root may open ports below 1024"),
            ] as [([String], Int32, String)] {
                let outcome = try await mesh.start(["mesh", "forward"] + words, as: "forward").outcome()
                #expect(outcome.ending == .exited(code) && outcome.error.contains(reason), "\(outcome)")
            }
            // At the start where the callee has given up waiting for its program, else at the first connection.
            let silent = try FreePort.next()
            let closed = try mesh.start(
                ["mesh", "forward", "\(silent):web:8081", "--as", "jo"], as: "forward")
            try await eventually("the reason: \(closed.error)") {
                _ = try await mesh.host("curl", "-sS", "-m", "2", "http://127.0.0.1:\(silent)/")
                return closed.error.contains("nothing listens")
            }
            let (command, port) = try await forward(mesh, "web:8080", "--as", "jo")
            #expect(port >= 8080)
            _ = try config("eve")
            #expect(try await mesh.host("mesh", "reload", "web").isSuccess)
            let cut = try await mesh.host("curl", "-sS", "-m", "10", "http://127.0.0.1:\(port)/")
            #expect(!cut.isSuccess, "\(cut)")
            try await eventually("the reason: \(command.error)") {
                command.error.contains("refused web") && command.error.contains("--accept jo")
            }
        }
    }
}
