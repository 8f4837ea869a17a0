// `update:` follows an image's tag, and an image that fails gives way to the former one of its name.

import Foundation
import Testing

@testable import Harness

@Suite("Images that update themselves", .scheduled(.medium))
struct ImageUpdateTests {
    private static let slow = Duration.seconds(120)

    /// An image whose program prints `name` and keeps running, or exits with 3 if the name is `broken`.
    private func image(_ name: String, _ host: Host) async throws -> String {
        let script = name == "broken" ? "exit 3" : "touch /tmp/up; echo is-\(name); exec sleep 1000"
        return try await ImageMaker(mesh: host.mesh).make(
            name, ["sh", "cat", "touch", "sleep"], more: "echo '\(script)' >run.sh")
    }

    private func registry(on host: Host) -> Registry {
        Registry(mesh: host.mesh, entry: host.entry)
    }

    private func wait(for text: String, in words: String..., on host: Host) async throws {
        try await eventually("\(text) in \(words)", within: Self.slow) {
            let outcome = try await host.start(["mesh"] + words, as: words[0]).outcome()
            return (outcome.output + outcome.error).contains(text)
        }
    }

    @Test("a compose file's service follows its tag on a lone host, and serves on beside an image that fails")
    func alone() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let registry = registry(on: hosts[0])
            let (server, address) = try await registry.start()
            let name = "\(address)/web:1"
            try await registry.push(try await image("one", a), name)
            let file = try a.mesh.write(
                """
                name: shop
                services:
                  web:
                    image: \(name)
                    command: [sh, /run.sh]
                    healthcheck: {test: [CMD, cat, /tmp/up], interval: 200ms, start_period: 100s}
                    x-mesh: {update: {at: "@every 2s"}}

                """, to: "compose.yaml")
            try await a.type("apply", file)
            let first = try await a.launchers()

            try await registry.push(try await image("broken", a), name)
            try await wait(for: "exit code 3; rolled back to the previous version", in: "ps", on: a)
            try await eventually("the same instance alone") { try await a.launchers() == first }
            #expect(try await a.type("apply", file).contains("nothing changed"))

            try await registry.push(try await image("two", a), name)
            try await wait(for: "is-two", in: "logs", "web", on: a)
            try await eventually("the new instance alone", within: Self.slow) {
                let rows = try await a.rows()
                return rows.count == 1 && rows[0]["launcher_pid"].number != first["shop/web.1"]
            }
            #expect(try await a.type("image", "update", "web").contains("image is up to date"))

            _ = try await server.end()
            try await wait(for: "shop/web couldn't be updated", in: "ps", on: a)
            try await a.type("rm", "web")
        }
    }

    @Test("a failing image imported under the same name is rolled back to the previous image")
    func replaced() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            // With a state the old instance ends first.
            let file = try a.config("web", "image: web", "command: [sh, /run.sh]", "consistency: eventual")
            try await a.type("image", "import", try await image("one", a), "web")
            try await a.type("apply", file)
            try await a.type("image", "import", try await image("broken", a), "web")
            let failed = try await a.mesh("apply", file)
            #expect(
                failed.ending == .exited(1) && failed.error.contains("rolled back to the previous version"),
                "\(failed)")
            #expect(try await a.type("exec", "web", "cat", "/run.sh").contains("is-one"))
            try await a.type("rm", "web")
            try await a.type("image", "remove", "web")
            #expect(try FileManager.default.contentsOfDirectory(atPath: a.mesh.state + "/images/trees") == [])
        }
    }

    @Test("in a domain one host asks the registry, and the others get the image from there")
    func domain() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let registry = registry(on: hosts[0])
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            let name = "\(try await registry.start().name)/web:1"
            try await registry.push(try await image("one", a), name)
            let file = try a.config(
                "web", "image: \(name)", "command: [sh, /run.sh]", "hosts: [b]",
                "update: {at: \"@every 2s\"}",
                "health: {test: [cat, /tmp/up], interval: 200ms, start-period: 100s}")
            try await a.type("apply", file)
            let first = try await b.launchers()

            try await registry.push(try await image("broken", a), name)
            try await wait(
                for: "on b ended with exit code 3; rolled back to the previous version", in: "ps", on: a)
            try await eventually("the same instance alone") { try await b.launchers() == first }
            try await registry.push(try await image("two", a), name)
            try await wait(for: "is-two", in: "logs", "web", on: b)
        }
    }
}
