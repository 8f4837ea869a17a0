// Compose projects beside each other, their instances, and commands that run beside those.

import Foundation
import Testing

@testable import Harness

@Suite("Services that share networks, and their instances", .scheduled(.medium))
struct ProjectTests {
    /// `say WORD [PORT]` answers each connection with the word, and `ask HOST [PORT]` prints the answer.
    private func addImage(_ mesh: Mesh) async throws {
        try Skip.unlessInstalled("busybox")
        let scripts = """
            printf '#!/bin/sh\\nmkdir -p /tmp/w; echo "$1" >/tmp/w/index.html; exec busybox httpd -f -h /tmp/w -p ${2:-80}\\n' >usr/bin/say
            printf '#!/bin/sh\\nexec busybox wget -qO- http://$1:${2:-80}/\\n' >usr/bin/ask; chmod 755 usr/bin/say usr/bin/ask
            """
        try await ImageMaker(mesh: mesh).add("box", ["sh", "busybox", "mkdir", "hostname"], more: scripts)
    }

    @discardableResult
    private func apply(_ mesh: Mesh, _ project: String, _ text: String) async throws -> Outcome {
        let applied = try await mesh.host(
            "mesh", "apply", try mesh.write(text, to: project + "/compose.yaml"))
        try #require(applied.isSuccess, "\(applied)")
        return applied
    }

    private func answers(_ mesh: Mesh, _ word: String, _ words: String...) async throws {
        var last = ""
        try await eventually("\(word) from \(words): \(last)") {
            let outcome = try await mesh.start(["mesh"] + words, as: "mesh").outcome()
            last = "\(outcome)"
            return outcome.output == word + "\n"
        }
    }

    private func launchers(_ mesh: Mesh) async throws -> [String] {
        try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)["workloads"].list.map {
            "\($0["launcher_pid"])"
        }
    }

    @Test(
        "projects in an external network call each other, and their own names come first",
        arguments: Setting.one)
    func external(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await addImage(mesh)
            let network = "networks: {proxy: {external: true}}\n"
            try await apply(
                mesh, "p",
                network + """
                    services:
                      db: {image: box, command: say p-db, networks: [proxy], container_name: pg}
                      hidden: {image: box, command: say hidden}
                    """)
            let before = try await launchers(mesh)
            let second = """
                services:
                  app: {image: box, command: say q-app, networks: [proxy, default]}
                  db: {image: box, command: say q-db}
                """
            let planned = try await mesh.host(
                "mesh", "plan", try mesh.write(network + second, to: "q/compose.yaml"))
            #expect(
                planned.output.split(separator: "\n").contains {
                    $0.split(separator: " ") == ["q/app", "p/db", "proxy", "new"]
                }, "\(planned)")
            try await apply(mesh, "q", network + second)
            try await answers(mesh, "q-db", "exec", "q/app", "ask", "db")
            try await answers(mesh, "p-db", "exec", "q/app", "ask", "pg")
            try await answers(mesh, "q-app", "exec", "p/db", "ask", "app")
            #expect(try await launchers(mesh).starts(with: before))
            #expect(try await !mesh.host("mesh", "exec", "q/app", "ask", "hidden.p.mesh").isSuccess)
            let again = try await mesh.host("mesh", "apply", "--diff", "p")
            #expect(again.output == "p/db: nothing changes\np/hidden: nothing changes\n", "\(again)")
            try await apply(mesh, "q", "services: {app: {image: box, command: say q-app}}")
            try await eventually("the link to end") {
                try await !mesh.host("mesh", "exec", "p/db", "ask", "app").isSuccess
            }
            #expect(try await mesh.host("mesh", "rm", "p/*", "q/*").isSuccess)
        }
    }

    @Test("a run reaches its running service, and services share a network", arguments: Setting.pairs)
    func runs(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await addImage(mesh)
            try await apply(
                mesh, "s",
                """
                services:
                  web: {image: box, command: say web, x-mesh: {datapath: \(mesh.datapath.rawValue)}}
                  side: {image: box, command: "say side 81", network_mode: "service:web"}
                  tool: {image: box, command: "ask web 81", profiles: [debug]}
                """)
            try await answers(mesh, "web", "exec", "s/side", "ask", "127.0.0.1")
            try await answers(mesh, "web", "run", "-f", "s/compose.yaml", "web", "ask", "web")
            try await answers(mesh, "side", "run", "-f", "s/compose.yaml", "tool")
            // A service's own name still leads to itself.
            try await answers(mesh, "web", "exec", "s/web", "ask", "web")
            try await apply(mesh, "alone", "services: {db: {image: box, command: say db, hostname: db}}")
            try await answers(mesh, "db", "run", "alone/db", "ask", "db.mesh")
            try await answers(mesh, "db", "run", "alone/db", "ask", "db")
            #expect(try await mesh.host("mesh", "rm", "s/*", "alone/*").isSuccess)
        }
    }

    @Test("instances have their own hostnames, and commands take their names", arguments: Setting.one)
    func instances(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try await addImage(mesh)
            try await apply(mesh, "s", "services: {w: {image: box, command: say w, scale: 2}}")
            try await answers(mesh, "w-2", "exec", "s/w.2", "hostname")
            try await answers(mesh, "w-1", "exec", "w", "hostname")
            let before = try await launchers(mesh)
            let restarted = try await mesh.host("mesh", "restart", "s/w.2")
            let after = try await launchers(mesh)
            #expect(restarted.isSuccess && before[0] == after[0] && before[1] != after[1], "\(restarted)")
            for subcommand in ["status", "why", "flows"] {
                #expect(try await mesh.host("mesh", subcommand, "s/w.2").isSuccess)
            }
            #expect(try await mesh.host("mesh", "exec", "s/w.3", "hostname").error.contains("s/w.1, s/w.2"))
            #expect(try await mesh.host("mesh", "rm", "s/w.2").error.contains("nothing was changed"))
            #expect(try await mesh.host("mesh", "rm", "s/w", "s/w.2").isSuccess)
        }
    }

    @Test("projects share a network across hosts, and hostnames differ there, too")
    func hosts() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            try await addImage(a.mesh)
            let network = "networks: {proxy: {external: true}}\n"
            let first =
                "services: {db: {image: box, command: say db, networks: [proxy], deploy: {placement: {constraints: [node.hostname != b]}}}}"
            try await a.type("apply", try a.mesh.write(network + first, to: "p/compose.yaml"))
            let before = try await a.launchers()["p/db.1"]
            let second =
                "services: {app: {image: box, command: say app, networks: [proxy], deploy: {mode: global}}}"
            try await a.type("apply", try a.mesh.write(network + second, to: "q/compose.yaml"))
            try await eventually("an instance on b") { try await b.launchers()["q/app.1"] != nil }
            try await eventually("the other project to answer") {
                try await b.mesh("exec", "q/app", "ask", "db").output == "db\n"
            }
            #expect(try await b.type("exec", "q/app", "hostname") == "app-b\n")
            #expect(try await a.launchers()["p/db.1"] == before && before != nil)
            try await a.type("rm", "p/*", "q/*")
        }
    }
}
