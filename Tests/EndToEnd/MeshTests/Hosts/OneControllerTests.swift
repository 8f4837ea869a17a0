// A host alone is a domain of one: the same commands work, and its work goes on when others join.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("One controller", .scheduled(.long))
struct OneControllerTests {
    private static let sleeps = "command: [sleep, infinity]"
    private static let serves = "command: [python3, -m, http.server, \"8080\", -d, /]"

    private func answers(_ host: Host, at number: Int) async throws -> Bool {
        try await host.start(
            ["curl", "-sS", "-m", "1", "-o", "/dev/null", "http://10.79.0.\(number):8090/"], as: "curl"
        )
        .outcome().isSuccess
    }

    @Test(
        "rollback, label, cordon and drain work on one host, and its orders outlive their directory and a reboot"
    )
    func alone() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let file = try a.config("web", "command: [sh, -c, \"echo one; exec sleep infinity\"]")
            let applied = try JSON(parsing: try await a.type("apply", "--json", file))["workloads"].list[0]
            let name = try #require(applied["hosts"].list.first?.text)
            #expect(applied["outcome"].text == "runs")
            _ = try a.config("web", "command: [sh, -c, \"echo two; exec sleep infinity\"]")
            try await a.type("apply", file)
            #expect(try await a.type("rollback", file) == "default/web: rolled back, running\n")
            try await eventually("the former version") {
                try await a.type("logs", "web") == "one\ntwo\none\n"
            }

            #expect(try await a.type("label", name, "disk=hdd") == "\(name): disk=hdd\n")
            let picky = try await a.mesh("apply", try a.config("picky", Self.sleeps, "hosts: [disk=ssd]"))
            #expect(
                picky.ending == .exited(1) && picky.error.contains("it does not match disk=ssd"), "\(picky)")
            #expect(try await a.mesh("ps").output.contains("default/picky waits for a host"))
            try await a.type("label", name, "disk=ssd")
            try await eventually("both to run") { try await a.launchers().count == 2 }

            let before = try await a.launchers()
            let drained = try await a.mesh("drain", name)
            #expect(drained.ending == .exited(1), "\(drained)")
            #expect(
                drained.error.contains("default/web stays on \(name): there is no other host"), "\(drained)")
            try await a.type("uncordon", name)
            #expect(try await a.launchers() == before)

            try await a.type("stop", "picky")
            await a.stopHard()
            try FileManager.default.removeItem(atPath: a.mesh.state + "/orders")
            try await eventually("web after the reboot") {
                try await Array(a.launchers().keys) == ["default/web.1"]
            }
            #expect(try await a.rows().map { $0["state"].text } == ["stopped", "running"])
            try await a.type("rm", "default/*")
            #expect(try await a.rows().isEmpty)
        }
    }

    @Test("work that was applied first goes on when hosts are invited later, and moves when its host dies")
    func invitesLater() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let page = try a.config("page", Self.serves, "publish: [\"8090:8080\"]")
            try await a.type("apply", page, try a.config("pair", Self.sleeps, "instances: 2"))
            try await b.type("apply", try b.config("pair", Self.sleeps), try b.config("own", Self.sleeps))
            let before = try await a.launchers()
            let joined = try await b.mesh("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            #expect(joined.isSuccess && joined.error.contains("default/own: running\n"), "\(joined)")
            #expect(
                joined.error.contains("default/pair stays stopped: the domain has a workload of that name"),
                "\(joined)")
            try await b.type("rm", "pair")
            for number in 1...2 {
                try await eventually("the page at host \(number)") { try await answers(b, at: number) }
            }
            #expect(try await a.type("apply", page).hasPrefix("default/page: nothing changed, running on "))

            // As on one host: a live key, a need that nobody meets, a stop.
            _ = try a.config("page", Self.serves, "publish: [\"8090:8080\"]", "accepts: [client]")
            #expect(
                try await a.type("apply", page).hasPrefix(
                    "default/page: updated accepts without a restart, running on "))
            let called = try await a.launch(
                "client", ["--call", "page"], ["curl", "-sS", "-m", "15", "http://page.mesh:8080/"]
            )
            .outcome()
            #expect(called.isSuccess, "\(called)")
            #expect(try await a.launchers() == before)
            let needy = try await a.mesh("apply", try a.config("needy", Self.sleeps, "needs: [nobody]"))
            #expect(
                needy.ending == .exited(1) && needy.error.contains("waits for default/nobody"), "\(needy)")
            #expect(try await b.mesh("ps").output.contains("default/needy waits"))
            try await b.type("stop", "needy")
            #expect(
                try await b.rows().contains {
                    $0["workload"].text == "default/needy" && $0["state"].text == "stopped"
                })

            // The first host is lost, and the other one loses its replica of the store with its power.
            await a.kill()
            await b.stopHard()
            try FileManager.default.removeItem(atPath: b.mesh.state + "/data/mesh/hosts")
            try await eventually("all work on the other host", within: .seconds(60)) {
                try await Set(b.launchers().keys) == Set(before.keys).union(["default/own.1"])
            }
            try await eventually("the page there") { try await answers(b, at: 2) }
        }
    }

    @Test(
        "a failing version is rolled back automatically; of two changes in a partition one wins and both are reported"
    )
    func setbacks() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            func file(_ host: Host, _ script: String) throws -> String {
                try host.config("web", "command: [sh, -c, \"\(script)\"]", "hosts: [b]")
            }
            try await a.type("apply", try file(a, "echo one; exec sleep infinity"))
            let broken = try await a.mesh("apply", try file(a, "echo no config; exit 3"))
            #expect(broken.ending == .exited(1), "\(broken)")
            #expect(
                broken.error.contains(
                    "on b ended with exit code 3: no config; rolled back to the previous version"),
                "\(broken)")
            try await eventually("three starts in the log") {
                try await b.type("logs", "web") == "one\nno config\none\n"
            }
            #expect(try await a.mesh("ps").output.contains("rolled back to the previous version"))

            try await a.cutOff()
            _ = try await a.mesh("apply", try file(a, "echo of a; exec sleep infinity"))
            try await b.type("apply", try file(b, "echo of b; exec sleep infinity"))
            try await a.reconnect()
            for host in hosts {
                try await eventually("\(host.name) to be told", within: .seconds(90)) {
                    try await host.mesh("ps").output.contains(
                        "and on b at the same time; the change from b wins")
                }
            }
            try await eventually("b's version in the log") {
                try await b.type("logs", "web").hasSuffix("one\nof b\n")
            }
        }
    }

    @Test("mesh apply returns once the predecessor on the other host has exited, or that host is cut off")
    func predecessor() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await hosts[1].type("join", "--host", "b", try await hosts[0].invite("--managers"))
            let log: String = try NetworkShare.directory() + "/runs"
            func runs() throws -> String { try String(contentsOfFile: log, encoding: .utf8) }
            func file(_ version: Int, stopSeconds: Int, on host: Host) throws -> String {
                let stop: String =
                    "echo stop \(version) >>\(log); sleep \(stopSeconds); echo exit \(version) >>\(log); exit"
                return try host.config(
                    "web", "command: [sh, -c, \"trap '\(stop)' TERM; sleep infinity & wait\"]")
            }
            try await hosts[0].type("apply", try file(1, stopSeconds: 1, on: hosts[0]))
            let moved: String = try await hosts[0].type("apply", try file(2, stopSeconds: 300, on: hosts[0]))
            #expect(try runs() == "stop 1\nexit 1\n")

            let isOnB: Bool = moved.contains("running on b\n")
            let (holder, other): (Host, Host) = isOnB ? (hosts[1], hosts[0]) : (hosts[0], hosts[1])
            let apply = try other.start(
                ["mesh", "apply", try file(3, stopSeconds: 0, on: other)], as: "apply")
            try await eventually("the predecessor's stop signal") { try runs().hasSuffix("stop 2\n") }
            try await holder.cutOff()
            let outcome: Outcome = try await apply.outcome()
            #expect(outcome.isSuccess && outcome.error.contains("may still run on"), "\(outcome)")
            await holder.stopHard()
        }
    }

    @Test("a host that is shut down ends its work once another one runs it, and takes work again afterwards")
    func shutdown() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            // As systemd has it while the host goes down.
            try a.mesh.write("#!/bin/sh\necho stopping\n", to: a.mesh.bin + "/systemctl", mode: 0o755)
            let runs = try NetworkShare.directory() + "/runs"
            let file = try a.config(
                "web",
                "command: [sh, -c, \"echo start >>\(runs); trap 'echo end >>\(runs); exit' TERM; sleep infinity & wait\"]"
            )
            #expect(try await a.mesh("apply", file, environment: ["INVOCATION_ID": "1"]).isSuccess)
            try await b.type("join", "--host", "b", try await a.invite("--may-run", "*/*"))
            for host in [b, a] {
                try await eventually("\(host.name) to know that b could run it") {
                    try await host.mesh("why", "web").output.contains("b could run it")
                }
            }
            let runner = try #require(
                await a.processes().first {
                    ProcessFile.read("/proc/\($0)/cmdline").contains("mesh-runner\0--detach")
                })
            kill(runner, SIGTERM)
            try await eventually("the runner's end", within: .seconds(60)) { !Processes.isAlive(Int(runner)) }
            #expect(
                try String(contentsOfFile: runs, encoding: .utf8) == "start\nstart\nend\n")
            try await eventually("the host to be open again") {
                _ = try await a.rows()
                return try await b.type("why", "web").contains("could run it")
            }
        }
    }
}
