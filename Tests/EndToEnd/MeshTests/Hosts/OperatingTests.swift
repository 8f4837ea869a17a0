// Bad days for a domain's operators: the first host is lost, one is removed, and two are partitioned from each other.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Operating a domain from several hosts", .scheduled(.long))
struct OperatingTests {
    private func join(_ hosts: [Host], environment: [String: String] = [:]) async throws {
        let code = try await hosts[0].invite("--may-run", "*/*", "--hosts", "\(hosts.count - 1)")
        for host in hosts.dropFirst() {
            let joined = try await host.mesh("join", "--host", host.name, code)
            #expect(
                joined.isSuccess && joined.output.contains("this host may operate the domain"), "\(joined)")
        }
    }

    private func file(_ host: Host, _ name: String, _ lines: String...) throws -> String {
        let text = (["mesh: 1", "workload: \(name)", "command: [sleep, infinity]"] + lines).joined(
            separator: "\n")
        return try host.write(text + "\n", to: "\(name).yaml")
    }

    /// The running instances with their hosts and process ids, which change with each start.
    private func placed(_ host: Host) async throws -> [String: String] {
        let answer = try await host.mesh("ps", "--wide", "--json")
        var places: [String: String] = [:]
        for entry in try JSON(parsing: answer.output)["placed"].list where entry["state"].text == "running" {
            places[entry["workload"].text ?? "?"] = entry["host"].text
        }
        return places
    }

    private func policy(_ host: Host) async throws -> JSON {
        try JSON(parsing: try await host.mesh("policy", "show", "--json").output)
    }

    @Test("once the first host is lost, another one deploys, restarts, locks, drains and removes it")
    func firstHostLost() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try await join(hosts)
            #expect(try await a.mesh("apply", try file(a, "w1", "hosts: [c]")).isSuccess)
            let first = try await hostNames(b).first { !["b", "c"].contains($0) }
            try await eventually("all three to be known as operators") { try await operators(b).count == 3 }
            try await eventually("two standbys") { try await c.hosts().count { $0["standby"].isTrue } == 2 }
            await a.kill()
            for words in [
                ["apply", try file(b, "w2", "hosts: [c]")], ["restart", "w1"], ["lock", "w2", "--ttl", "5m"],
                ["drain", "b"], ["uncordon", "b"], ["hosts", "remove", try #require(first)], ["stop", "w2"],
            ] {
                let outcome = try await b.mesh.start(
                    b.entry + ["mesh"] + words, as: words[0]
                ).outcome()
                #expect(outcome.isSuccess, "\(words): \(outcome)")
            }
            #expect(try await placed(c)["default/w1"] == "c")
            try await eventually("the lock on c") { try await c.locks() == ["default/w2"] }
            // b was a standby, and has taken over by removing the only manager.
            _ = try await b.invite()
            try await eventually("c to accept that", within: .seconds(90)) { try await c.managers() == ["b"] }
            let invited = try await c.mesh("invite")
            #expect(!invited.isSuccess && invited.error.contains("run this command on b"), "\(invited)")
        }
    }

    private func hostNames(_ host: Host) async throws -> [String] {
        try JSON(parsing: try await host.mesh("hosts", "--json").output).list.compactMap { $0["host"].text }
    }

    private func operators(_ host: Host) async throws -> [String] {
        try JSON(parsing: try await host.mesh("hosts", "--json").output).list
            .filter { $0["operates"].isTrue }.compactMap { $0["host"].text }
    }

    @Test("a removed host's keys do nothing on any host, and what it had applied runs on")
    func removedHost() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let c = hosts[2]
            try await join(hosts)
            try await eventually("b to know what c has") {
                let known = try await b.mesh("ps", "--wide", "--json").output
                return try JSON(parsing: known)["hosts"].list.contains { $0["host"].text == "c" }
            }
            // The first host has applied nothing, and so hasn't heard of any order.
            let applied = try await b.mesh("apply", try file(b, "w1", "hosts: [c]"))
            #expect(applied.isSuccess, "\(applied)")
            let removed = try await a.mesh("hosts", "remove", "b")
            #expect(removed.isSuccess, "\(removed)")
            try await eventually("no host b on c") { try await !hostNames(c).contains("b") }

            // Copies of its keys, in the place of c's own.
            for name in ["placement.key", "placement.cert", "policy.key", "policy.cert"] {
                let from = "\(b.mesh.state)/policy/\(name)"
                let to = "\(c.mesh.state)/policy/\(name)"
                try FileManager.default.removeItem(atPath: to)
                try FileManager.default.copyItem(atPath: from, toPath: to)
            }
            let stopped = try await c.mesh("stop", "w1")
            #expect(!stopped.isSuccess && stopped.error.contains("no operator key"), "\(stopped)")
            let lock = try await c.mesh("lock", "w1", "--ttl", "5m")
            #expect(!lock.isSuccess && lock.error.contains("the policy revokes it"), "\(lock)")
            #expect(try await placed(a)["default/w1"] == "c")
            #expect(try await a.locks().isEmpty)

            // All hosts start again: the order stands by another key now.
            for host in [a, c] { await host.stopHard() }
            var runners: [Running] = []
            for host in [a, c] { runners.append(try host.start(["mesh-runner"], as: "runner")) }
            try await eventually("w1 to run on c again") { try await placed(a)["default/w1"] == "c" }
            for runner in runners { runner.process.signal(SIGKILL) }
        }
    }

    @Test("locks and revocations made on both sides of a partition are all kept after it heals")
    func apart() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await join(hosts)
            let unknown = "--even-if-unknown"
            try await a.cutOff()
            #expect(try await a.mesh("lock", "w1", "--ttl", "5m").isSuccess)
            #expect(try await a.mesh("identity", "revoke", "default/bad-a", unknown).isSuccess)
            #expect(try await b.mesh("lock", "w2", "--ttl", "5m").isSuccess)
            try await a.reconnect()
            for host in hosts {
                try await eventually("both locks on \(host.name): \(host.nodeLog)", within: .seconds(60)) {
                    try await host.locks() == ["default/w1", "default/w2"]
                }
            }
            #expect(try await b.mesh("unlock", "w1").isSuccess)
            try await eventually("one lock on a") { try await a.locks() == ["default/w2"] }
            let revoked = try await policy(a)["revocations"].list.compactMap { $0["subject"].text }
            #expect(revoked == ["identity default/bad-a"])
        }
    }

    @Test("placed work and locks outlive a rotation of the root and a new start of all hosts")
    func rotation() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try await join(hosts)
            #expect(try await a.mesh("apply", try file(a, "w1", "hosts: [b]")).isSuccess)
            #expect(try await b.mesh("lock", "w9", "--ttl", "1h").isSuccess)
            func succeed(_ host: Host, _ words: String...) async throws {
                let outcome = try await host.mesh.start(
                    host.entry + ["mesh"] + words, as: "mesh"
                ).outcome()
                #expect(outcome.isSuccess, "\(words): \(outcome)")
            }
            let root = a.mesh.state + "/trust"
            let directory = a.mesh.directory
            func carryBundle(_ name: String) async throws {
                try FileManager.default.copyItem(atPath: root + "/bundle", toPath: "\(directory)/\(name)")
                try await succeed(b, "trust", "install", b.receive("\(directory)/\(name)"))
            }
            try await succeed(a, "trust", "rotate", "add")
            try await carryBundle("bundle-2")
            try await succeed(a, "trust", "rotate", "sign")
            try await succeed(b, "trust", "request", "--host", "b", "--out", b.mesh.work + "/request")
            try await succeed(
                a, "trust", "sign", a.receive(b.mesh.work + "/request"), "--root", root, "--out",
                directory + "/grant")
            try await succeed(b, "trust", "install", b.receive(directory + "/grant"))
            try await succeed(a, "trust", "rotate", "remove")
            try await carryBundle("bundle-3")
            #expect(try await placed(a)["default/w1"] == "b")

            for host in hosts { await host.stopHard() }
            var runners: [Running] = []
            for host in hosts { runners.append(try host.start(["mesh-runner"], as: "runner")) }
            try await eventually("w1 to run on b again") { try await placed(a)["default/w1"] == "b" }
            for host in hosts {
                try await eventually("the lock on \(host.name)") { try await host.locks() == ["default/w9"] }
            }
            for runner in runners { runner.process.signal(SIGKILL) }
        }
    }

    @Test("the host with the root automatically renews a joined host's placement and policy certificates")
    func renewal() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let code = try await hosts[0].mesh(
                "invite", "--may-run", "*/*", environment: ["MESH_ISSUER_SECONDS": "30"])
            let word = try #require(code.line.split(separator: "\n").last.map(String.init))
            #expect(try await hosts[1].mesh("join", word, environment: ["MESH_LEAF_SECONDS": "10"]).isSuccess)
            let files = ["placement.cert", "policy.cert"].map { "\(hosts[1].mesh.state)/policy/\($0)" }
            let first = files.map { FileManager.default.contents(atPath: $0) }
            #expect(!first.contains(nil))
            try await eventually("other certificates: \(hosts[1].nodeLog)", within: .seconds(60)) {
                zip(files, first).allSatisfy { FileManager.default.contents(atPath: $0) != $1 }
            }
        }
    }
}
