// The gateway that each host runs for the ports that `mesh apply` publishes.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct HostGatewayTests {
    private static let archive = FormerRelease.version1.archive

    /// Holds the program, which every host may have to run.
    private let share: String

    init() throws { share = try NetworkShare.directory() }

    /// A workload that names each client, and then echoes.
    private func echo(_ name: String, on host: Host, at address: String = "0.0.0.0", _ lines: String...)
        throws -> String
    {
        let server = try host.mesh.write(GatewayTests.server, to: share + "/server.py")
        return try host.config(
            name, (["command: [python3, \(server), \(address)]"] + lines).joined(separator: "\n"))
    }

    /// The address by which the program sees a client on `host`; empty where the port doesn't answer.
    private func seen(from host: Host, at address: String, _ port: Int) async throws -> String {
        let client =
            "import socket; print(socket.create_connection(('\(address)', \(port)), 15).recv(99).decode())"
        return try await host.start(["python3", "-c", client], as: "client").outcome().output
            .trimmingCharacters(in: .newlines)
    }

    /// mesh's own workloads on a host, except for those of its store, its images and its agent. `mesh/host-call` ends shortly
    /// after the command that has started it, so a status may still list it.
    private func openers(_ host: Host) async throws -> [String] {
        try JSON(parsing: try await host.mesh("status", "--json").output)["instances"].list
            .compactMap { $0["workload"].text }
            .filter {
                $0.hasPrefix("mesh/") && $0 != "mesh/hosts" && !$0.hasPrefix("mesh/image")
                    && !$0.hasPrefix("mesh/agent") && $0 != "mesh/host-call"
            }.sorted()
    }

    @Test("one gateway opens a lone host's ports, says which are taken, and ends with the last of them")
    func alone() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            try await a.type(
                "apply", try echo("web", on: a, "instances: 2", "publish: [\"80:7000\"]"),
                try echo("local", on: a, at: "127.0.0.1", "publish: [\"81:7000\"]", "accepts: [web]"))
            #expect(try await seen(from: a, at: "10.79.0.1", 80) == "10.79.0.1")
            #expect(try await seen(from: a, at: "10.79.0.1", 81).hasPrefix("198.19.255."))
            #expect(try await openers(a) == ["mesh/gateway"])
            let held = try a.start(["nc", "-d", "10.79.0.1", "80"], as: "nc")
            try await held.says("10.79.0.1")
            let before = try await a.launchers()

            let other = try a.start(["python3", "-u", "-m", "http.server", "82"], as: "other")
            try await other.says("Serving")
            for (port, reason) in [(80, "it is in use by default/web"), (82, "ss -lnp")] {
                let file = try echo(
                    "local", on: a, at: "127.0.0.1", "publish: [\"\(port):7000\"]", "accepts: [web]")
                let refused = try await a.mesh("apply", file)
                #expect(refused.ending == .exited(1) && refused.error.contains(reason), "\(refused)")
            }
            #expect(try await seen(from: a, at: "10.79.0.1", 81) == "")
            try await a.type(
                "apply", try echo("local", on: a, at: "127.0.0.1", "publish: [\"83:7000\"]", "accepts: [web]")
            )
            #expect(try await seen(from: a, at: "10.79.0.1", 83) != "")
            #expect(try await a.launchers() == before)
            #expect(try await a.type("flows", "web").contains("10.79.0.1"))

            try await a.type("rm", "default/*")
            #expect(try await openers(a) == [])
            _ = try await other.end()
        }
    }

    @Test("an invitation leaves a connection open, and the program sees the clients of the new host")
    func invited() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await a.type("apply", try echo("web", on: a, "publish: [\"80:7000\"]"))
            let held = try b.start(["nc", "-d", "10.79.0.1", "80"], as: "nc")
            try await held.says("10.79.0.2")
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            try await eventually("the port of the new host", within: .seconds(60)) {
                try await seen(from: a, at: "10.79.0.2", 80) == "10.79.0.1"
            }
            #expect(try await a.type("flows", "web").contains("10.79.0.2"))
            for host in hosts { #expect(try await openers(host) == ["mesh/gateway"]) }

            let other = try b.start(["python3", "-u", "-m", "http.server", "81"], as: "other")
            try await other.says("Serving")
            let refused = try await a.mesh("apply", try echo("web", on: a, "publish: [\"81:7000\"]"))
            #expect(refused.ending == .exited(1) && refused.error.contains("port 81/tcp of b"), "\(refused)")
            _ = try await other.end()
            try await eventually("the port that was given up") {
                try await seen(from: a, at: "10.79.0.2", 81) != ""
            }
        }
    }

    @Test("clients wait while a service moves with its volume")
    func moved() async throws {
        try Skip.unlessInstalled("busybox")
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await ImageMaker(mesh: a.mesh).add("page", ["sh", "busybox", "sleep"])
            let server = "trap 'sleep 1; exit' TERM; busybox httpd -f -p 80 -h /data & wait"
            try await a.type(
                "apply",
                try a.config(
                    "page", "image: page", "command: [sh, -c, \"\(server)\"]", "volumes: [\"data:/data\"]",
                    "publish: [\"80:80\"]"))
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            let page = ["curl", "-fsS", "-m", "40", "http://10.79.0.1/file"]
            try await eventually("the page at the new host", within: .seconds(60)) {
                try await a.start(page.dropLast() + ["http://10.79.0.2/file"], as: "curl").outcome().isSuccess
            }
            let client = try b.start(
                ["sh", "-c", "while \"$@\"; do sleep 0.05; done; echo lost", "sh"] + page, as: "client")
            try await client.says("from the image")
            let moved = try await a.start(["mesh", "volume", "move", "data", "b"], as: "move").outcome(
                within: .seconds(120))
            #expect(moved.isSuccess, "\(moved)")
            let before = client.output.count
            try await eventually("a further answer") {
                client.output.count > before || client.output.contains("lost")
            }
            #expect(!client.output.contains("lost"), "\(client.error)")
            _ = try await client.end()
        }
    }

    @Test(
        "ports of the last release stay open over an upgrade, and its hosts open those of this build",
        .needs(.version1))
    func released() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let old = hosts[0].mesh.directory + "/released"
            try await a.mesh.unpack(Self.archive, into: old)
            let code = try await a.type("invite", "--may-run", "*/*", in: old).split(separator: "\n").last
            try await b.type("join", "--host", "b", String(code ?? ""), in: b.receive(old))
            let first = try echo("first", on: a, "publish: [\"80:7000\"]")
            try await a.type("apply", first, in: old)
            func answers(_ port: Int) async throws {
                for address in ["10.79.0.1", "10.79.0.2"] {
                    try await eventually("\(address):\(port)", within: .seconds(60)) {
                        try await seen(from: a, at: address, port) != ""
                    }
                }
            }
            try await answers(80)

            // The first command of this build replaces the runner. A port relay that ends comes back without its program.
            _ = try await a.launchers()
            try await answers(80)
            let portRelay = try await a.mesh("shutdown", "mesh/default-first")
            #expect(portRelay.isSuccess, "\(portRelay)")
            try await answers(80)

            // This workload's instance runs on the host of the release.
            try await a.type("apply", "--on", "b", try echo("second", on: a, "publish: [\"81:7000\"]"))
            try await a.type("apply", first)
            for port in [80, 81] { try await answers(port) }
            #expect(try await openers(a) == ["mesh/gateway"])
            #expect(try await openers(b) == ["mesh/default-first", "mesh/default-second"])
            try await a.type("rm", "second")
            #expect(try await seen(from: a, at: "10.79.0.2", 81) == "")
            for host in hosts { await host.stopHard() }
        }
    }
}
