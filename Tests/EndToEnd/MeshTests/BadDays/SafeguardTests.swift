// Settings that would protect nothing, names and rules that would open something, and the first steps in any order.

import Foundation
import Testing

@testable import Harness

@Suite("Safeguards", .scheduled(.long))
struct SafeguardTests {
    private static let idle = "image: box, command: [busybox, sleep, infinity], stop_signal: SIGKILL"

    private func importImage(on host: Host, config: [String] = []) async throws {
        let image = try await ImageMaker(mesh: host.mesh).make(
            "box", ["busybox"],
            more: "mkdir srv/admin; echo blog >srv/index.html; echo admin >srv/admin/index.html",
            config: config)
        try await host.type("image", "import", image, "box")
    }

    /// The texts of the bad lines of `mesh check` with this subject.
    private func bad(_ subject: String, on host: Host) async throws -> [String] {
        let check = try await host.mesh("check", "--json")
        let found = try JSON(parsing: check.output)["findings"].list.filter {
            $0["subject"].text == subject && $0["state"].text == "bad"
        }
        #expect(found.isEmpty || check.ending == .exited(1))
        return found.compactMap { $0["text"].text }
    }

    @Test(
        "a setting without effect is a warning of plan and apply, and fails the check of every manager until it is mended"
    )
    func ignoredSettings() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await importImage(on: a, config: ["config.volume=/data"])
            try await DataTests().join([b], to: a)
            let file = """
                name: p
                x-mesh: {egress: none}
                services:
                  bind: {\(Self.idle), volumes: ['.:/data'], x-mesh: {backup: {to: /srv/b}}}
                  nested: {\(Self.idle), volumes: [outer:/srv], deploy: {replicas: 2}, x-mesh: {copies: 2}}
                  typo: {\(Self.idle), x-mseh: {egress: none}}
                volumes: {outer: {x-mesh: {egress: none}}}

                """
            try a.mesh.write(file, to: "compose.yaml")
            let expected = [
                "x-mesh has no effect", "volumes.outer.x-mesh has no effect",
                "services.typo.x-mseh has no effect",
                "p/bind: backup has no effect without a mount that holds data",
                "p/nested: copies has no effect on the volume that its image declares at /data",
            ]
            let plan = try await a.mesh("plan")
            let applied = try await a.mesh("apply")
            #expect(plan.isSuccess && applied.isSuccess, "\(plan) \(applied)")
            for text in expected {
                #expect(
                    plan.output.contains("warning: " + text) && applied.error.contains("warning: " + text),
                    "\(text)")
            }
            for host in hosts {
                try await eventually("five bad lines on \(host.name)") {
                    try await bad("settings", on: host).count == 5
                }
            }
            try await a.type("rm", "p/bind", "p/nested")
            let launchers = [try await a.launchers(), try await b.launchers()]
            try a.mesh.write("name: p\nservices: {typo: {\(Self.idle)}}\n", to: "compose.yaml")
            try await a.type("apply")
            try await eventually("no bad line") { try await bad("settings", on: b).isEmpty }
            #expect(try await [a.launchers(), b.launchers()] == launchers)

            let alerts = try a.write(
                "mesh: 1\nalerts: [{hook: 'http://127.0.0.1:9/', for: [p, typo, shop]}]\n", to: "alerts.yaml")
            #expect(try await a.mesh("apply", alerts).error.contains("for: shop matches no workload"))
            #expect(try await bad("alerts", on: a).count { $0.contains("matches no workload") } == 1)
        }
    }

    @Test(
        "the namespace mesh is refused in every kind of file, and a project that 0.2.0 has started there is shown and removed"
    )
    func reservedNamespace() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let compose = try a.mesh.write(
                "services: {db: {\(Self.idle), ports: ['8080:80']}}\n", to: "mesh/compose.yaml")
            let pod =
                "apiVersion: v1\nkind: Pod\nmetadata: {name: db, namespace: mesh}\nspec: {containers: [{name: db, image: box}]}\n"
            for file in [compose, try a.write(pod, to: "pod.yaml"), try a.sleeper("db", "namespace: mesh")] {
                for subcommand in ["plan", "apply"] {
                    let refused = try await a.mesh(subcommand, file)
                    #expect(refused.ending == .exited(2), "\(refused)")
                    #expect(
                        (refused.output + refused.error).contains(
                            "mesh/db is in the reserved namespace mesh"),
                        "\(refused)")
                }
            }

            try await a.installSecondRelease()
            try await importImage(on: a)
            try await DataTests().join([b], to: a)
            try await a.type("apply", compose)
            try await a.upgrade()
            for host in hosts {
                for words in [["ps"], ["ps", "--wide"]] {
                    try await eventually("mesh/db alone in \(words) on \(host.name)") {
                        let lines = try await host.start(["mesh"] + words, as: "ps").outcome().output.split(
                            separator: "\n")
                        return lines.filter { $0.hasPrefix("mesh/") }.map { $0.prefix(8) } == ["mesh/db "]
                    }
                }
                #expect(try await bad("names", on: host).count == 1)
            }
            #expect(try await a.type("rm", compose) == "mesh/db: removed\n")
            try await eventually("no bad line") { try await bad("names", on: a).isEmpty }
        }
    }

    @Test(
        "a rule of an Ingress that asks for a login answers 403, though a wider rule leads to the same program"
    )
    func closedRule() async throws {
        try Skip.unlessInstalled("caddy")
        try await LocalNetwork.with("a", "outside") { hosts in
            let a = hosts[0]
            let outside = hosts[1]
            try await importImage(on: a)
            func ingress(_ name: String, _ path: String, _ annotations: String) -> String {
                let backend = "backend: {service: {name: blog, port: {number: 80}}}"
                return """
                    ---
                    apiVersion: networking.k8s.io/v1
                    kind: Ingress
                    metadata: {name: \(name), annotations: {\(annotations)}}
                    spec: {rules: [{host: blog.test, http: {paths: [{path: \(path), pathType: Prefix, \(backend)}]}}]}

                    """
            }
            let text = """
                apiVersion: v1
                kind: Pod
                metadata: {name: blog, labels: {app: blog}}
                spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: "box:1", command: [busybox, httpd, -f, -p, "80", -h, /srv]}]}
                ---
                {apiVersion: v1, kind: Service, metadata: {name: blog}, spec: {selector: {app: blog}, ports: [{port: 80}]}}

                """
            try await a.type("image", "import", a.mesh.work + "/box.oci", "box:1")
            for guarding in [
                "nginx.ingress.kubernetes.io/auth-type: basic", "mesh/site-password: 'ann:$apr1$x'",
            ] {
                let file = try a.write(
                    text + ingress("blog", "/", "") + ingress("admin", "/admin", guarding), to: "blog.yaml")
                try await DataTests().succeed(a, "apply", file)
                for (path, answer) in [
                    ("/", "blog\n 200"), ("/admin/", " 403"), ("/ADMIN", " 403"), ("//admin/", " 403"),
                ] {
                    let page = try await outside.page(
                        "http://blog.test" + path, at: "10.79.0.1", trusting: "/dev/null")
                    #expect(page.hasSuffix(answer), "\(guarding) \(path): \(page)")
                }
            }
            await a.stopHard()
        }
    }

    @Test(
        "the inviting host takes part when the first apply runs on the joined host; mesh bundle writes to the path it prints",
        arguments: Effort.cases(Starter.ordinary, long: .root))
    func firstApplyOnGuest(_ starter: Starter) async throws {
        try await LocalNetwork.with("a", "b", as: starter) { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("join", try await a.invite("--managers"))
            try await importImage(on: b)
            try b.mesh.write(
                "name: p\nservices: {db: {\(Self.idle), volumes: [data:/data], x-mesh: {copies: 2}}}\nvolumes: {data: {}}\n",
                to: "compose.yaml")
            try await b.type("apply")
            try await eventually("a copy that both know of", within: .seconds(90)) {
                let list = try await a.mesh("ps").output
                return try await DataTests().holders(of: "p/data", a).count == 1 && list.contains("p/db")
            }
            for options in [[], ["-o", "own.tar.gz"]] {
                let name = try await a.does(["bundle"] + options).prefix { $0 != ":" }
                #expect(FileManager.default.fileExists(atPath: "\(a.mesh.work)/\(name)"), "\(name)")
            }
        }
    }

    @Test("commands that follow a join at once wait for the new host's first status")
    func slowGuest() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await importImage(on: a)
            try a.mesh.write(
                "name: p\nservices: {db: {\(Self.idle), volumes: [data:/data], x-mesh: {hosts: [b]}}}\nvolumes: {data: {}}\n",
                to: "compose.yaml")
            // A runner that comes late stands for a busy host.
            let runner = b.mesh.bin + "/mesh-runner"
            try await b.succeed(["mv", runner, runner + ".late"])
            try await DataTests().join([b], to: a)
            let commands = try [["apply"], ["hosts", "label", "b", "disk=ssd"]].map {
                try a.start(["mesh"] + $0, as: $0[0])
            }
            try await eventually("both to wait: \(commands.map(\.error))") {
                commands.allSatisfy { $0.error.contains("waiting for the first status report from b") }
            }
            try await b.succeed(["mv", runner + ".late", runner])
            try await b.type("apply", try b.sleeper("web"))
            for (command, line) in zip(commands, ["p/db: running on b", "b: disk=ssd"]) {
                let outcome = try await command.outcome()
                #expect(outcome.isSuccess && outcome.line == line, "\(outcome)")
            }
        }
    }

    @Test("work that a guest has applied before it joins as a manager outlives the guest")
    func applyBeforeJoining() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("apply", try b.sleeper("web"))
            let joined = try await b.mesh("join", try await a.invite("--managers"))
            #expect(
                joined.isSuccess && joined.error.contains("now belong to the domain: default/web"),
                "\(joined)")
            try await eventually("a to be able to run it") {
                try await a.mesh("why", "web").output.contains("a could run it")
            }
            await b.stopHard()
            try await eventually("web on a", within: .seconds(60)) { try await a.places("web") == ["a"] }
        }
    }
}
