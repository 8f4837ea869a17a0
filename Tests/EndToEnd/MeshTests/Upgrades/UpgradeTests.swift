// `mesh upgrade`: new executables under programs that run on.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.busy))
struct UpgradeTests {
    /// A busy machine starts sidecars slowly.
    private static let patient = ["--ready-within", "60", "--wait", "1"]

    /// Another build: the same executables, some with further bytes at their ends.
    private func build(_ name: String, changing names: [String], in mesh: Mesh) async throws -> String {
        let directory = mesh.work + "/" + name
        let script = """
            from=$1 to=$2; shift 2; mkdir -p "$to" && ln -s "$from"/mesh* "$to" || exit 1
            for name; do rm "$to/$name" && cp "$from/$name" "$to" && echo "$to" >>"$to/$name" || exit 1; done
            """
        let words = ["sh", "-c", script, "sh", try Executables.directory.get(), directory] + names
        let made = try await mesh.start(words, as: "build").outcome()
        try #require(made.isSuccess, "\(made)")
        return directory
    }

    private func upgrade(_ mesh: Mesh, _ words: [String]) async throws -> Outcome {
        try await mesh.start(["mesh", "upgrade"] + words, as: "upgrade").outcome(within: .seconds(300))
    }

    private func echo(in mesh: Mesh) async throws -> Running {
        let web = try mesh.launch(
            "web", serves: ["7000"], accepts: ["client"],
            command: try mesh.python("load.py", UpgradeLoad.source, "serve"))
        try await web.listens(on: 7000)
        return web
    }

    private func answers(_ mesh: Mesh) async throws -> Bool {
        let command = try mesh.python("once.py", UpgradeLoad.source, "once")
        return try await mesh.run("client", calls: ["web"], command: command).isSuccess
    }

    @Test(
        "a plan counts connections and changes nothing, and an upgrade resets them once",
        arguments: Setting.pairs)
    func alone(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await echo(in: mesh)
            let client = try mesh.launch(
                "client", calls: ["web"],
                command: try mesh.python("hold.py", UpgradeLoad.source, "hold", "web", "7000"))
            try await client.says("connected 1")
            let before = try await web.status()
            let next = try await build("next", changing: ["mesh-sidecar", "mesh-node"], in: mesh)

            let plan = try await upgrade(mesh, [next, "--plan"])
            #expect(plan.isSuccess && plan.output.contains("installs mesh-sidecar, mesh-node in"), "\(plan)")
            #expect(plan.output.components(separatedBy: "resets 1 open connection\n").count == 3, "\(plan)")
            #expect(try await web.status()["sidecar_pid"].number == before["sidecar_pid"].number)
            let wrong = try await upgrade(mesh, [mesh.work])
            #expect(
                wrong.ending == .exited(1) && wrong.error.contains("does not contain a mesh release"),
                "\(wrong)")

            let done = try await upgrade(mesh, [next] + Self.patient)
            #expect(done.isSuccess && done.output.contains("mesh-node has restarted"), "\(done)")
            let after = try await web.status()
            #expect(after["workload_pid"].number == before["workload_pid"].number)
            #expect(after["instance"].text == before["instance"].text && after["incarnation"].number == 2)
            #expect(UpgradeLoad.runs(after["sidecar_pid"].number, next + "/mesh-sidecar"))
            try await client.says("connected 2")
            #expect(!client.output.contains("refused"), "\(client.output)")
            let again = try await upgrade(mesh, ["--json"])
            #expect(try JSON(parsing: again.output)["plans"].list.map { $0["current"].isTrue } == [true])
            for running in [client, web] { _ = try await running.end() }
        }
    }

    @Test(
        "an upgrade that can't start a workload changes nothing, and one whose sidecar hangs is rolled back",
        arguments: Setting.one)
    func back(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await echo(in: mesh)
            let before = try await web.status()
            let good = try Executables.directory.get() + "/mesh-sidecar"
            let next = try await build("next", changing: [], in: mesh)
            func upgrade(by script: String, ending: String) async throws -> Outcome {
                unlink(next + "/mesh-sidecar")
                try mesh.write("#!/bin/sh\n\(script)\n", to: next + "/mesh-sidecar", mode: 0o755)
                let outcome = try await self.upgrade(mesh, [next, "--ready-within", "1"])
                #expect(
                    outcome.ending == .exited(1) && outcome.error.contains(ending),
                    "\(outcome)")
                #expect(FileManager.default.contentsEqual(atPath: mesh.bin + "/mesh-sidecar", andPath: good))
                return outcome
            }
            let broken = try await upgrade(by: "exit 3", ending: "so nothing was upgraded")
            #expect(
                broken.error.contains("cannot start a workload")
                    && !broken.output.contains("installed the new release"))
            #expect(try await web.status()["sidecar_pid"].number == before["sidecar_pid"].number)

            // This sidecar passes the trial, and hangs under the launcher that runs already.
            let launcher = before["launcher_pid"].number ?? 0
            let hung = try await upgrade(
                by: "[ $PPID = \(launcher) ] && exec sleep 600\nexec \(good) \"$@\"",
                ending: "upgrade was rolled back")
            #expect(hung.error.contains("isn't ready after 1 s"), "\(hung)")
            #expect(try await web.status()["workload_pid"].number == before["workload_pid"].number)
            #expect(try await answers(mesh))
            _ = try await web.end()
        }
    }

    // MARK: A domain

    private func instances(_ host: Host) async throws -> [JSON] {
        try JSON(parsing: try await host.mesh("status", "--json").output)["instances"].list
    }

    private func loaded(_ host: Host) async throws -> [JSON] {
        try await instances(host).filter { UpgradeLoad.workloads.contains($0["workload"].text ?? "") }
    }

    /// The processes of all programs of the load.
    private func programs(_ hosts: [Host]) async throws -> Set<Int> {
        var found: Set<Int> = []
        for host in hosts {
            found.formUnion(try await loaded(host).compactMap { $0["workload_pid"].number })
        }
        return found
    }

    private func upgrade(from host: Host, _ words: [String]) async throws -> String {
        let outcome = try await host.start(["mesh", "upgrade"] + words + Self.patient, as: "upgrade")
            .outcome(within: .seconds(300))
        try #require(outcome.isSuccess, "\(outcome)")
        return outcome.output
    }

    /// - Parameter release: the release that the hosts start with, and whose `mesh upgrade` runs; nil for this build.
    ///   In CI, `ShopUpgradeTests` upgrades three hosts from the previous release.
    @Test(
        "three hosts under load refuse no connection, lose no write and restart no program",
        // Each case's full load needs both processors.
        .serialized,
        arguments: Effort.cases(FormerRelease?.none, long: .previous, .version3))
    func domain(from release: FormerRelease?) async throws {
        // Release 0.3.0 has no guests.
        try await LocalNetwork.with(["a", "b", "c"] + (release == .previous ? ["pod"] : [])) { machines in
            let (hosts, guest) = (Array(machines.prefix(3)), machines.dropFirst(3).first)
            if let release {
                for host in machines { try await host.install(try await host.mesh.unpack(release)) }
            }
            let a = hosts[0]
            // A long run has ten upgrades under the full load, in place of one under a light one.
            var load = try UpgradeLoad(isFull: Effort.isLong)
            // Hosts hear each other from the first order on.
            try await a.type("apply", try a.sleeper("idle"))
            for (host, names) in zip(hosts.dropFirst(), ["*/*", "*"]) {
                try await host.type("join", "--host", host.name, try await a.invite("--may-run", names))
            }
            try await eventually("all hosts are heard", within: .seconds(60)) {
                try await a.hosts().count { $0["instances"].number != nil } == 3
            }
            try await a.does(["apply"] + load.configs(on: a))
            try await load.goesOn()
            var guestSidecar: Running?
            var token = ""
            if let guest {
                token = try await a.invite("--guests", "--may-run", "edge")
                guestSidecar = try await guest.startGuest(UpgradeLoad.guestOptions, as: "edge", token: token)
                try load.addCaller(onGuest: guest)
                try await load.goesOn()
            }
            let before = try await programs(hosts)
            let current = try await a.receive(Executables.directory.get())
            var builds = [current]
            if release == nil {
                let next = try await build("next", changing: Executables.names, in: a.mesh)
                builds = (0..<(Effort.isLong ? 10 : 1)).map { $0 % 2 == 0 ? next : current }
                let outsider = try await hosts[2].mesh("upgrade", hosts[2].receive(next), "--plan")
                #expect(
                    outsider.ending == .exited(1) && outsider.error.contains("operator key"), "\(outsider)")
                try await gateway(of: hosts[1], from: a, to: next, load)
            }

            for build in builds {
                _ = try await upgrade(from: a, [build])
                try await load.goesOn()
                for host in hosts {
                    for instance in try await loaded(host) {
                        #expect(UpgradeLoad.runs(instance["sidecar_pid"].number, build + "/mesh-sidecar"))
                    }
                }
            }
            #expect(try await programs(hosts) == before)
            try await load.check(upgrades: builds.count)
            if let guest, let guestSidecar {
                // A guest is upgraded by a new container, which has the same token.
                _ = try await guestSidecar.end()
                try await guest.install(try await guest.receive(Executables.directory.get()))
                let sidecar = try await guest.startGuest(UpgradeLoad.guestOptions, as: "edge", token: token)
                #expect(
                    UpgradeLoad.runs(
                        try await sidecar.status()["sidecar_pid"].number, current + "/mesh-sidecar"))
                let call = try await guest.start(["python3", load.script, "once", "127.0.0.2"], as: "once")
                    .outcome()
                #expect(call.isSuccess, "\(call)")
                _ = try await sidecar.end()
            }
            for host in hosts { await host.stopHard() }
        }
    }

    /// A connection through b's gateway to a program on c outlives b's upgrade, and the old gateway ends with it.
    private func gateway(of b: Host, from a: Host, to build: String, _ load: UpgradeLoad) async throws {
        let held = try a.start(["python3", load.script, "hold", "10.79.0.2", "80"], as: "hold")
        try await held.says("connected 1")
        let old = try #require(
            try await instances(b).first { $0["workload"].text == "mesh/gateway" }?["sidecar_pid"].number)
        #expect(try await upgrade(from: a, [build, "--host", "b"]).contains("the old gateway keeps serving"))
        let new = try a.start(["python3", load.script, "hold", "10.79.0.2", "80"], as: "hold")
        try await new.says("connected 1")
        let echoes = held.output.count
        try await eventually("a further echo") { held.output.count > echoes }
        #expect(!held.output.contains("reset") && kill(pid_t(old), 0) == 0, "\(held.output)")
        for client in [held, new] { _ = try await client.end() }
        try await eventually("the old gateway's end") { kill(pid_t(old), 0) != 0 }
        // The new gateway then has written more records than the old one.
        let calls = "for _ in $(seq 40); do nc -z 10.79.0.2 80 || exit; done"
        #expect(try await a.start(["sh", "-c", calls], as: "calls").outcome().isSuccess)
        var report = ""
        try await eventually("the new gateway's records: \(report)") {
            report = try await b.mesh("records", "verify", "mesh/gateway", "--json").output
            return try JSON(parsing: report)["series"].list.contains { ($0["lines"].number ?? 0) >= 40 }
        }
        let verified = try JSON(parsing: report)
        #expect(verified["intact"].isTrue && verified["series"].list.count > 1, "\(report)")
    }
}
