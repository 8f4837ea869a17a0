// A user's shell on a lone host, in the directory of the project `shop`. The image `box` has busybox.

import Foundation
import Testing

@testable import Harness

struct ProjectShell {
    static let idle = DataHosts.idle

    let mesh: Mesh

    static func with(_ setting: Setting, _ body: (ProjectShell) async throws -> Void) async throws {
        try await Mesh.with(setting) { mesh in
            let shell = ProjectShell(mesh: mesh)
            let image = try await ImageMaker(mesh: mesh).make(
                "box", ["sh", "busybox"],
                more: "printf '#!/bin/sh\\nexec busybox tar \"$@\"\\n' >bin/tar; chmod 755 bin/tar")
            try await shell.type("mesh image import \(image) box")
            try await shell.removingWorkloads { try await body(shell) }
        }
    }

    /// Removes all workloads afterwards, also if the body fails.
    func removingWorkloads(_ body: () async throws -> Void) async throws {
        var failure: (any Error)?
        do { try await body() } catch { failure = error }
        let listed = try? JSON(parsing: try await run("mesh ps --json || true").output)
        let names = Set(listed?["workloads"].list.compactMap { $0["workload"].text } ?? [])
        if !names.isEmpty { try await type("mesh rm " + names.joined(separator: " ")) }
        if let failure { throw failure }
    }

    func write(_ text: String, to name: String = "shop/compose.yaml") throws {
        try mesh.write(text + "\n", to: name)
    }

    func run(_ script: String) async throws -> Outcome {
        try await mesh.start(["sh", "-ec", "cd \(mesh.makeDirectory("shop")); " + script], as: "sh")
            .outcome(within: .seconds(180))
    }

    /// - Returns: the output of a script that has to succeed.
    @discardableResult
    func type(_ script: String, sourceLocation: SourceLocation = #_sourceLocation) async throws -> String {
        let outcome = try await run(script)
        try #require(outcome.isSuccess, "\(script): \(outcome)", sourceLocation: sourceLocation)
        return outcome.line
    }

    /// The start of a script that is typed on a laptop. Its `ssh` runs the command on this host, by a login with that shell.
    func laptop(login: String = "sh", bin: String? = nil) throws -> String {
        var variables = mesh.environment
        variables["HOME"] = mesh.makeDirectory("server")
        if let bin { variables["PATH"] = bin + ":" + (variables["PATH"] ?? "") }
        // As the real ssh does, it consumes its input whether the command reads that or not.
        try mesh.write(
            """
            #!/bin/bash
            for last; do [ "$last" != -n ] || exec </dev/null; done
            cd \(variables["HOME"] ?? "")
            exec env -i \(variables.map { "\($0.key)='\($0.value)'" }.joined(separator: " ")) \(login) -c "$last" < <(exec cat 2>/dev/null)

            """, to: "laptop/ssh", mode: 0o755)
        return
            "export MESH_HOST=ssh://server PATH=\(mesh.work)/laptop:$PATH MESH_STATE_DIR=\(mesh.work)/laptop/state"
            + " MESH_RUNTIME_DIR=\(mesh.work)/laptop/run; "
    }

    /// A script that prints `inputOutput` if `mesh exec` treats its input as a local program would.
    static func inputScript(_ service: String) -> String {
        """
        printf '1\\n2\\n3\\n' >lines; head -c 3000000 /dev/urandom >large
        while read line; do mesh exec \(service) busybox echo "file $line"; done <lines
        cat lines | while read line; do mesh exec \(service) busybox echo "pipe $line"; done
        mesh exec \(service) busybox cat <large | cmp - large
        cat large | mesh exec -T \(service) busybox cat | cmp - large
        (sleep 1; echo late) | mesh exec \(service) busybox cat
        yes | mesh exec \(service) busybox head -n 1
        : | mesh exec \(service) busybox wc -c
        """
    }

    static let inputOutput = "file 1\nfile 2\nfile 3\npipe 1\npipe 2\npipe 3\nlate\ny\n0"
}
