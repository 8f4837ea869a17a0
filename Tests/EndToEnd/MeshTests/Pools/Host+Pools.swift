// The commands and programs that the tests of linked pools share.

import Foundation
import Testing

@testable import Harness

extension Host {
    /// Names this host's domain, and lets other hosts join it.
    func createPool(_ name: String, with others: Host..., as role: [String] = ["--may-run", "*"]) async throws
    {
        try await does(["pool", "create", name])
        for other in others { try await admit(other, as: role) }
    }

    func admit(_ other: Host, as role: [String]) async throws {
        try await other.does(["join", "--host", other.name, try await does(["invite"] + role).code])
    }

    /// Starts `mesh pool invite`, and returns the waiting command with its token.
    func invitePool(_ name: String, _ options: [String] = []) async throws -> (
        command: Running, token: String
    ) {
        let command = try start(["mesh", "pool", "invite", name] + options, as: "invite")
        let token = try await awaited("a token, not \(command.error)") {
            command.output.split(separator: "this token:\n").dropFirst().first.map { String($0).code }
        }
        return (command, token)
    }

    /// Links this host's pool to the pool of `other`, and returns the output of `mesh pool link`.
    @discardableResult
    func link(_ name: String, at other: Host, invite: [String] = [], _ options: String...) async throws
        -> String
    {
        let (command, token) = try await invitePool(name, invite)
        let linked = try await other.does(["pool", "link", token] + options)
        let invited = try await command.outcome()
        try #require(invited.isSuccess, "\(invited)")
        return linked
    }

    func poolLink(to pool: String) async throws -> JSON? {
        try JSON(parsing: try await does(["pool", "list", "--json"]))["links"].list.first {
            $0["pool"].text == pool
        }
    }

    /// Starts a server on port 7000 that sends `WORKLOAD@HOST` to each caller 20 times in a second.
    @discardableResult
    func serve(_ workload: String, accepting callers: String...) async throws -> Running {
        let script = """
            import socket, threading, time
            def talk(connection):
                try:
                    while True:
                        connection.sendall(b"\(workload)@\(name)\\n")
                        time.sleep(0.05)
                except OSError:
                    pass
            server = socket.create_server(("", 7000))
            while True:
                threading.Thread(target=talk, args=server.accept()[:1], daemon=True).start()
            """
        let server = try launch(
            workload, ["--serve", "7000"] + callers.flatMap { ["--accept", $0] },
            try mesh.python("server", script))
        try await server.listens(on: 7000)
        return server
    }

    /// Starts a caller of `POOL/NAMESPACE/NAME` or a local name, which prints the server's lines until the connection ends.
    func stream(_ target: String, as workload: String = "web", then filter: String = "cat") throws -> Running
    {
        let parts = target.split(separator: "/")
        let address = parts.reversed().joined(separator: ".") + (parts.count == 3 ? ".pool.mesh" : ".mesh")
        return try launch(
            workload, ["--call", "\(target):7000"],
            ["bash", "-c", "exec \(filter) </dev/tcp/\(address)/7000"])
    }

    /// Makes one call from a new instance. Returns the server's first line, or an empty string.
    func call(_ target: String, as workload: String = "web") async throws -> String {
        try await stream(target, as: workload, then: "head -n 1").outcome().line
    }

    /// Returns whether a call gets no answer. A call to a service without a known instance would wait for 30 s, and is given up earlier.
    func isUnanswered(_ target: String, as workload: String = "web") async throws -> Bool {
        try await stream(target, as: workload, then: "timeout 2 head -n 1").outcome().output.isEmpty
    }

    func awaitAnswer(_ answer: String, from target: String, sourceLocation: SourceLocation = #_sourceLocation)
        async throws
    {
        try await eventually(
            "\(answer) to answer \(name)", within: DataHosts.slow, sourceLocation: sourceLocation
        ) {
            try await stream(target, then: "timeout 5 head -n 1").outcome().line == answer
        }
    }
}
