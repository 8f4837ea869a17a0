// Volumes, configs and names from compose files and manifests, as real programs see them.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct AppliedChangeTests {
    private static let idle = "command: [sh, -c, 'trap exit TERM; sleep 600 & wait']"

    @discardableResult
    private func apply(_ text: String, _ mesh: Mesh, _ options: String...) async throws -> String {
        _ = mesh.makeDirectory("shop")
        let file = try mesh.write(text, to: "shop/app.yaml")
        let applied = try await mesh.start(["mesh", "apply", file] + options, as: "apply").outcome(
            within: .seconds(120))
        try #require(applied.isSuccess, "\(applied)")
        return applied.output
    }

    private func output(of script: String, in workload: String, _ mesh: Mesh) async throws -> String {
        try await mesh.host("mesh", "exec", workload, "--", "sh", "-c", script).output
    }

    @Test(
        "volumes_from shares volumes without a name, with the data that they have",
        arguments: Effort.first(of: Setting.pairs))
    func volumes(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("app", config: ["config.volume=/own"])
            try await ImageMaker(mesh: mesh).add("tools")
            let data = "services:\n  data: {image: app, volumes: [/data], \(Self.idle)}\n"
            try await apply(data, mesh)
            _ = try await output(of: "echo a >/own/f; echo b >/data/f", in: "shop/data", mesh)
            let user = """
                  user:
                    image: tools
                    volumes_from: [data]
                    volumes: [{type: bind, source: ./made.here, target: /made}]
                    pre_start: [{command: [sh, -c, "echo c >/made/f"]}]
                    \(Self.idle)
                """
            try await apply(data + user, mesh)
            #expect(
                try await output(of: "cat /own/f /data/f /made/f; echo d >/own/f", in: "shop/user", mesh)
                    == "a\nb\nc\n")
            #expect(try await output(of: "cat /own/f", in: "shop/data", mesh) == "d\n")
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }

    @Test("a changed config and a changed port take effect, and --diff says so")
    func changes() async throws {
        try await Mesh.with(Setting.all[0]) { mesh in
            try await ImageMaker(mesh: mesh).add("app")
            func project(_ content: String, _ port: UInt16) -> String {
                """
                services:
                  web: {image: app, scale: 2, ports: ["127.0.0.1:\(port):80"], \(Self.idle)}
                  reader: {image: app, configs: [text], secrets: [{source: key, mode: 0400}], \(Self.idle)}
                secrets: {key: {file: ../key}}
                configs: {text: {content: \(content)}}
                """
            }
            try mesh.write("k", to: "key")
            let first = try FreePort.next()
            let second = try FreePort.next()
            try await apply(project("one", first), mesh)
            #expect(try await !apply(project("one", first), mesh, "--diff").contains("would"))
            let said = try await apply(project("two", second), mesh, "--diff")
            #expect(
                said.contains("restarted to update its files") && said.contains("would update publish"),
                "\(said)")
            try await apply(project("two", second), mesh)
            #expect(try await output(of: "cat /text", in: "shop/reader", mesh) == "two")
            let copy = mesh.state + "/volumes/shop/secrets.key.reader"
            #expect(FileManager.default.fileExists(atPath: copy))
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
            #expect(!FileManager.default.fileExists(atPath: copy))
        }
    }

    @Test(
        "an emptyDir outlives its container, and not its Pod",
        arguments: Effort.first(of: Setting.pairs.reversed()))
    func emptyDirectory(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("app")
            func pod(_ word: String) -> String {
                """
                apiVersion: v1
                kind: Pod
                metadata: {name: pod}
                spec:
                  volumes: [{name: d, emptyDir: {}}]
                  containers:
                  - image: app
                    volumeMounts: [{name: d, mountPath: /d}]
                    command: [sh, -c, "echo \(word) >>/d/runs; trap exit TERM; sleep 600 & wait"]
                """
            }
            func wait(for runs: String) async throws {
                try await eventually(runs) {
                    try await output(of: "cat /d/runs", in: "default/pod", mesh) == runs
                }
            }
            try await apply(pod("a"), mesh)
            try await wait(for: "a\n")
            #expect(try await mesh.host("mesh", "restart", "default/pod").isSuccess)
            try await wait(for: "a\na\n")
            try await apply(pod("b"), mesh)
            try await wait(for: "b\n")
            #expect(try await mesh.host("mesh", "rm", "default/pod").isSuccess)
        }
    }

    @Test(
        "a headless Service resolves to all Pod addresses, and two Services map one port to different target ports"
    )
    func services() async throws {
        try Skip.unlessInstalled("socat", "getent")
        try await Mesh.with(Setting.all[0]) { mesh in
            try await ImageMaker(mesh: mesh).add("app", ImageMaker.usual + ["socat", "getent"])
            func service(_ name: String, _ spec: String) -> String {
                "apiVersion: v1\nkind: Service\nmetadata: {name: \(name)}\nspec: {selector: {app: db}, \(spec)}\n---\n"
            }
            let serve =
                "for p in 8001 8002; do socat TCP-LISTEN:$p,fork SYSTEM:\\\"echo $p\\\" & done; trap exit TERM; wait"
            try await apply(
                service("db", "clusterIP: None, ports: [{port: 80, targetPort: 8001}]")
                    + service("admin", "ports: [{port: 80, targetPort: 8002}]") + """
                        apiVersion: apps/v1
                        kind: StatefulSet
                        metadata: {name: db}
                        spec:
                          serviceName: db
                          replicas: 2
                          selector: {matchLabels: {app: db}}
                          template:
                            metadata: {labels: {app: db}}
                            spec: {containers: [{image: app, command: [sh, -c, "\(serve)"]}]}
                        """, mesh)
            try await eventually("both addresses") {
                let lines = try await output(of: "getent ahostsv4 db", in: "default/db-0", mesh).split(
                    separator: "\n")
                return Set(lines.map { $0.prefix { $0 != " " } }).count == 2
            }
            try await eventually("both ports") {
                let script = "for name in db-1.db admin; do socat -u TCP4:$name:80 -; done"
                return try await output(of: script, in: "default/db-0", mesh) == "8001\n8002\n"
            }
            #expect(try await mesh.host("mesh", "rm", "default/*").isSuccess)
        }
    }
}
