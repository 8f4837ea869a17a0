// Scripts/demo, which `make preview` and `make demo` run.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("The demo", .scheduled)
struct DemoTests {
    private static let checkout: String = URL(filePath: #filePath).appending(path: "../../../..")
        .standardized.path

    private func text(of path: String) throws -> String {
        try String(contentsOfFile: "\(DemoTests.checkout)/\(path)", encoding: .utf8)
    }

    /// Starts a copy of the demo, since an ordinary user may be unable to read the checkout.
    private func start(_ part: String..., in mesh: Mesh, from bin: String? = nil) throws -> Running {
        try Skip.unlessInstalled("curl", "python3", "redis-cli", "busybox", "skopeo", "umoci", "ip")
        for path in ["Scripts/demo", "Scripts/demo-hosts", "Deploy/examples/guestbook/compose.yaml"] {
            try mesh.write(try text(of: path), to: path, mode: 0o755)
        }
        return try mesh.start(
            ["bash", "Scripts/demo"] + part, as: "demo", environment: ["MESH_BIN": bin ?? mesh.bin])
    }

    @Test(
        "every step passes, in about 60 lines, of which the README quotes some", arguments: Starter.allCases)
    func passes(_ starter: Starter) async throws {
        try await Mesh.with(Setting(.slirp, starter)) { mesh in
            let outcome = try await start(in: mesh).outcome(within: .seconds(600))
            try #require(outcome.isSuccess && outcome.error.isEmpty, "\(outcome)")
            #expect((50...70).contains(outcome.output.split(separator: "\n").count), "\(outcome.output)")
            let quote = try #require(try text(of: "README.md").firstMatch(of: /its output:\n((?:\n    .*)+)/))
            let sample = String(quote.output.1).replacing("\n    ", with: "\n")
            #expect(outcome.output.replacing(/\d+ s/, with: "").contains(sample.replacing(/\d+ s/, with: "")))
        }
    }

    @Test("the preview's first part needs only the launcher, the sidecar and the node")
    func launch() async throws {
        try await Mesh.with(Setting(.slirp, .ordinary)) { mesh in
            let bin = mesh.makeDirectory("first")
            let executables = ["launch", "sidecar", "node"].map { "\(mesh.bin)/mesh-\($0)" }
            try #require(try await mesh.start(["cp"] + executables + [bin], as: "cp").outcome().isSuccess)
            let outcome = try await start("launch", in: mesh, from: bin).outcome()
            #expect(outcome.isSuccess && outcome.error.isEmpty, "\(outcome)")
            for line in ["Hello from web", "tcp_open_total{", "Failed to connect to web.mesh"] {
                #expect(outcome.output.contains(line), "\(outcome)")
            }
            let rest = try await start("rest", in: mesh, from: bin).outcome()
            #expect(rest.ending == .exited(1) && rest.error.contains("there is no \(bin)/mesh;"), "\(rest)")
        }
    }

    @Test("Ctrl-C leaves no process and no file")
    func interrupted() async throws {
        try await Mesh.with(Setting.one[0]) { mesh in
            let demo = try start(in: mesh)
            try await demo.says("Hello from web")
            let processes = Processes.descendants(of: Int(demo.process.pid))
            let variables = processes.map { ProcessFile.read("/proc/\($0)/environ") }.joined()
            let directory = try #require(variables.firstMatch(of: /MESH_DEMO_DIRECTORY=([\w\/.-]+)/)).output.1
            #expect(try await demo.end(SIGINT).ending == .exited(130))
            #expect(processes.filter(Processes.isAlive).isEmpty)
            #expect(!FileManager.default.fileExists(atPath: String(directory)))
        }
    }

    @Test("the demo exits with 1 if a step gives a wrong result")
    func wrongResult() async throws {
        try await Mesh.with(Setting.one[0]) { mesh in
            try mesh.write("#!/bin/sh\necho another page\n", to: mesh.bin + "/curl", mode: 0o755)
            let outcome = try await start(in: mesh).outcome()
            #expect(outcome.ending == .exited(1) && outcome.error.contains("Hello from web"), "\(outcome)")
        }
    }
}
