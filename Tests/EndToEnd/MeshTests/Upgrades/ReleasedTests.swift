// The executables of earlier releases talk to those of this build.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ReleasedTests {
    /// The first build defines the wire protocol `mesh/1`.
    private static let releases: [FormerRelease] = [.previous, .firstBuild]

    @Test(
        "a launcher of the release can't start a state's process, so this build's sidecar keeps the state itself",
        .needs(.firstBuild))
    func stateInSidecar() async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let old = mesh.directory + "/released"
            try await mesh.unpack(FormerRelease.firstBuild.archive, into: old)
            let script = """
                redis-cli -h state.mesh set key kept
                until [ -e replaced ]; do sleep 0.1; done
                redis-cli -h state.mesh eval "return redis.call('get', 'key')" 0
                """
            let config = try mesh.write(
                "mesh: 1\nworkload: app\nconsistency: eventual\nfsync: always\n", to: "app.yaml")
            let app = try mesh.start(
                ["\(old)/mesh-launch", "--config", config, "--", "sh", "-c", script], as: "app")
            try await app.says("OK")
            let linked = try await mesh.host("ln", "-sf", mesh.bin + "/mesh-sidecar", old)
            try #require(linked.isSuccess, "\(linked)")
            kill(pid_t(try #require(try await app.status()["sidecar_pid"].number)), SIGKILL)
            try await eventually("a state in the next sidecar") {
                let status = try await app.status()
                return status["state_pid"].number != nil
                    && status["state_pid"].number == status["sidecar_pid"].number
            }
            #expect(mesh.sidecarLogs.contains("the state runs inside the sidecar"))
            try mesh.write("", to: "replaced")
            let outcome = try await app.outcome()
            #expect(outcome.line == "OK\nkept", "\(outcome)")
        }
    }

    @Test(
        "workloads of the release and of this build call each other, by one node",
        arguments: releases, Setting.pairs)
    func calls(_ release: FormerRelease, _ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("nginx", "curl")
            let old = try await mesh.unpack(release)
            _ = try await mesh.nginx("web", port: 8080, accepts: ["client"])
            let caller = try await mesh.start(
                [
                    "\(old)/mesh-launch", "--datapath", mesh.datapath.rawValue, "--name", "client", "--call",
                    "web", "--",
                ]
                    + Curl.page("http://web.mesh:8080/"), as: "client"
            ).outcome()
            #expect(caller.line == "the page of web", "\(caller)")

            try Nginx.write(mesh, name: "older", port: 8081)
            let served = Nginx.command(mesh, "older")
            let older = try mesh.start(
                [
                    "\(old)/mesh-launch", "--datapath", mesh.datapath.rawValue, "--name", "older", "--serve",
                    "8081",
                    "--accept", "client", "--",
                ] + served, as: "older")
            try await older.listens(on: 8081)
            let answer = try await mesh.run(
                "client", calls: ["older"], command: Curl.page("http://older.mesh:8081/"))
            #expect(answer.line == "the page of older", "\(answer)")
        }
    }

    @Test(
        "a sidecar of the release calls one behind a router, through a relay of this build",
        arguments: releases)
    func relayed(_ release: FormerRelease) async throws {
        try await Internet.with("keepsPorts", "firewall") { net in
            let callee = net.hosts[1]
            let caller = net.hosts[2]
            let old = try await caller.mesh.unpack(release)
            try callee.mesh.write("from behind\n", to: "www/index.html")
            let web = try callee.launch(
                "web", ["--serve", "8080", "--accept", "client"],
                ["python3", "-m", "http.server", "8080", "-d", callee.mesh.work + "/www"])
            try await web.listens(on: 8080)
            let page = try await caller.start(
                ["\(old)/mesh-launch", "--name", "client", "--call", "web:8080", "--"]
                    + ["curl", "-sS", "-m", "25", "http://web.mesh:8080/"], as: "client"
            ).outcome()
            #expect(page.line == "from behind", "\(page)")
        }
    }

    @Test(
        "hosts of the release and of this build meet, and call each other",
        arguments: releases)
    func hosts(_ release: FormerRelease) async throws {
        try await Row.with("a", "b") { hosts in
            let new = hosts[0]
            let other = hosts[1]
            let old = try await other.mesh.unpack(release)
            try new.meet("listen: \"10.77.0.1:7400\"\ndiscover: [hosts, lan]\n")
            try other.meet("listen: [\"10.77.0.2:7400\"]\nseeds: [\"10.77.0.1:7400\"]\n")
            let curl = ["curl", "-sS", "-m", "15"]
            func serve(_ host: Host, _ name: String, _ launch: String) async throws {
                try host.mesh.write("from \(host.name)\n", to: "www/index.html")
                let server = try host.start(
                    [launch, "--name", name, "--serve", "8080", "--accept", "client", "--"]
                        + ["python3", "-m", "http.server", "8080", "-d", host.mesh.work + "/www"], as: name)
                try await server.listens(on: 8080)
            }
            try await serve(new, "web", "mesh-launch")
            try await serve(other, "older", "\(old)/mesh-launch")
            let caller = try await other.start(
                ["\(old)/mesh-launch", "--name", "client", "--call", "web", "--"] + curl
                    + ["http://web.mesh:8080/"], as: "client"
            ).outcome()
            #expect(caller.line == "from a", "\(caller)")
            let answer = try await new.launch(
                "client", ["--call", "older"], curl + ["http://older.mesh:8080/"]
            ).outcome()
            #expect(answer.line == "from b", "\(answer)")
            let listed = try await new.mesh("hosts")
            #expect(listed.isSuccess && listed.output.contains("\nb "), "\(listed)")
        }
    }

    @Test(
        "a host of the first build announces no subscriptions, but still receives and forwards updates",
        .needs(.firstBuild),
        arguments: ["b", "c"])
    func row(older: String) async throws {
        try await Row.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            let old = a.mesh.directory + "/released"
            try await a.mesh.unpack(FormerRelease.firstBuild.archive, into: old)
            for host in hosts { try await host.receive(old) }
            func launch(_ host: Host, _ name: String, _ options: [String], _ command: [String]) throws
                -> Running
            {
                let launch = host.name == older ? "\(old)/mesh-launch" : "mesh-launch"
                return try host.start([launch, "--name", name] + options + ["--"] + command, as: name)
            }
            try a.meet("listen: [\"10.77.0.1:7400\"]\n")
            try b.meet("listen: [\"10.77.1.1:7400\"]\nseeds: [\"10.77.0.1:7400\"]\n")
            try c.meet("seeds: [\"10.77.1.1:7400\"]\n")
            try a.mesh.write("from a\n", to: "www/index.html")
            let web = try launch(
                a, "web", ["--serve", "8080", "--accept", "client"],
                ["python3", "-m", "http.server", "8080", "-d", a.mesh.work + "/www"])
            try await web.listens(on: 8080)
            _ = try launch(b, "between", [], ["sleep", "600"])
            let page = try await launch(
                c, "client", ["--call", "web"],
                ["curl", "-sS", "-m", "5", "--retry", "5", "--retry-all-errors", "http://web.mesh:8080/"]
            ).outcome()
            #expect(page.line == "from a", "\(page)")
        }
    }
}
