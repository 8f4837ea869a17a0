// A docker engine of one test's own, from Tests/EndToEnd/Docker/engine. No command of a test ever reaches another one.

import Foundation
import Glibc
import Testing

@testable import Harness

struct DockerEngine {
    let mesh: Mesh
    private let directory: String

    /// Debian's Compose 1, unless MESH_TEST_COMPOSE names a newer one.
    static let compose = ProcessInfo.processInfo.environment["MESH_TEST_COMPOSE"] ?? "docker-compose"

    static func with(_ mesh: Mesh, disk: String = "2g", _ body: (DockerEngine) async throws -> Void)
        async throws
    {
        try Skip.unlessInstalled("docker-compose")
        let engine = DockerEngine(mesh: mesh, directory: mesh.makeDirectory("engine"))
        let script = URL(filePath: #filePath).appending(path: "../../../Docker/engine").standardized.path
        let log = mesh.directory + "/log/engine"
        let process = try ChildProcess(
            [script, engine.directory, disk], environment: ProcessInfo.processInfo.environment,
            directory: "/",
            streams: ChildProcess.Streams(output: log + ".out", error: log + ".err"))
        var failure: (any Error)?
        do {
            try await eventually("docker to answer", within: .seconds(180)) {
                if let end = process.ended {
                    let said = (try? String(contentsOfFile: log + ".err", encoding: .utf8)) ?? ""
                    if end == .exited(77) { try Skip.now(said) }
                    throw HarnessError("dockerd has ended: \(said.suffix(1_000))")
                }
                guard access(engine.directory + "/docker.sock", F_OK) == 0 else { return false }
                return try await engine.run(["docker", "version"]).isSuccess
            }
            try await body(engine)
        } catch { failure = error }
        if process.ended == nil { process.signal(SIGTERM) }
        try await eventually("docker to end") { process.ended != nil }
        if let failure { throw failure }
    }

    /// With this engine as docker's, in the project's directory `shop`.
    func run(_ words: [String], socket: String = "docker.sock") async throws -> Outcome {
        try await mesh.start(
            ["env", "--chdir", mesh.makeDirectory("shop")] + words, as: "docker",
            environment: [
                "DOCKER_HOST": "unix://\(directory)/\(socket)",
                "PATH": "\(directory):\(mesh.environment["PATH"] ?? "")",
            ]
        ).outcome(within: .seconds(180))
    }

    /// - Returns: the output, without its last line end.
    @discardableResult
    func type(_ words: String...) async throws -> String {
        let outcome = try await run(words.map { $0 == "docker-compose" ? DockerEngine.compose : $0 })
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.line
    }
}
