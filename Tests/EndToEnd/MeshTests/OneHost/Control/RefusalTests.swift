// Every refusal leaves a trace, with the line that would allow it.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct RefusalTests {
    private func refusals(_ mesh: Mesh, of name: String) -> [JSON] {
        mesh.records(of: name).filter { $0["event"].text == "denied" && $0["tried"].text != nil }
    }

    @Test(
        "each refused name, port and callee is recorded once",
        arguments: Effort.first(2, of: Setting.pairs + Setting.otherPairs))
    func recorded(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            _ = try await mesh.nginx("web", port: 8080, accepts: ["client"])
            let script = """
                for try in 1 2 3; do curl -sS http://collector.example.com/ http://other.mesh:80/; done
                curl -sS http://web.mesh:81/; curl -sS http://web.mesh:8080/
                """
            let client = try await mesh.run("client", calls: ["web"], command: ["sh", "-c", script])
            #expect(client.line.hasPrefix("the page of web"), "\(client)")
            let outsider = try await mesh.run(
                "stranger", calls: ["web", "absent"],
                command: ["sh", "-c", "curl -sS http://web.mesh:22/; curl -sS http://absent.mesh:5432/"])
            #expect(!outsider.isSuccess, "\(outsider)")

            let told = refusals(mesh, of: "client").map {
                "\($0["tried"].text ?? ""): \($0["rule"].text ?? "")"
            }
            #expect(
                Set(told) == [
                    "collector.example.com: no rule in egress", "other.mesh: no rule in calls",
                    "web.mesh:81: callee doesn't serve this port",
                ])
            #expect(told.count == 3, "\(told)")
            let others = refusals(mesh, of: "stranger").map {
                "\($0["tried"].text ?? ""): \($0["rule"].text ?? "")"
            }
            #expect(
                Set(others) == [
                    "web.mesh:22: callee doesn't serve this port", "absent.mesh:5432: callee isn't running",
                ], "\(others)")

            let why = try await mesh.host("mesh", "why", "client")
            for part in ["collector.example.com (", "--egress collector.example.com:443", "--call other"] {
                #expect(why.output.contains(part), "\(part) isn't in \(why)")
            }
            let verify = try await mesh.host("mesh", "records", "verify")
            #expect(verify.isSuccess, "\(verify)")
        }
    }

    /// Stops the sidecar's thread in the program's network namespace for three seconds, as a busy machine may.
    private static let threadStopper = """
        import ctypes, glob, os, sys, time
        seize, interrupt, all_children = 0x4206, 0x4207, 0x40000000
        links = glob.glob(f'/proc/{sys.argv[1]}/task/*/ns/net')
        thread, = [int(link.split('/')[4]) for link in links if os.readlink(link) == sys.argv[2]]
        for request in (seize, interrupt): assert ctypes.CDLL(None).ptrace(request, thread, None, None) == 0
        os.waitpid(thread, all_children)
        print('stopped')
        time.sleep(3)
        """

    @Test("a refusal is recorded even if the program exits at once, and the sidecar's threads are delayed")
    func lastDial() async throws {
        try await Mesh.with(Setting(.veth, .root)) { mesh in
            _ = try await mesh.nginx("web", port: 8080, accepts: ["other"])
            let script = """
                readlink /proc/self/ns/net; until [ -e go ]; do sleep 0.01; done; curl -sS http://web.mesh:8080/
                """
            let client = try mesh.launch("client", calls: ["web"], command: ["sh", "-c", script])
            try await client.says("]\n")
            let sidecar = try #require(try await client.status()["sidecar_pid"].number)
            let network = String(client.output.dropLast())
            let stopper = try mesh.start(
                mesh.python("stopper", Self.threadStopper, "\(sidecar)", network), as: "stopper")
            try await stopper.says("stopped")
            try mesh.write("", to: "go")
            #expect(try await client.outcome().ending == .exited(7))
            #expect(refusals(mesh, of: "client").map { $0["tried"].text } == ["web.mesh:8080"])
        }
    }

    @Test(
        "a missing --call is reported once on the terminal, and not at all without a terminal",
        arguments: Setting.pairs)
    func told(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let command = ["sh", "-c", "getent hosts web.mesh; getent hosts web.mesh; echo done"]
            let quiet = try await mesh.run("quiet", command: command)
            #expect(quiet.error.isEmpty && quiet.output == "done\n", "\(quiet)")
            let terminal = try Terminal()
            terminal.give(to: mesh.person)
            let client = try mesh.launch("client", terminal: terminal.path, command: command)
            try await terminal.expect("refused web.mesh: no rule in calls; add --call web")
            _ = try await client.outcome()
        }
    }
}
