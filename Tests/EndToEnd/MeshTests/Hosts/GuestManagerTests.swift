// Guests while managers are lost, removed, restored and upgraded, and what hosts can see of guests.

import Foundation
import Testing

@testable import Harness

extension GuestTests {
    private func join(_ hosts: Host..., to first: Host, _ options: String...) async throws {
        for host in hosts {
            try await host.does([
                "join", "--host", host.name, try await first.does(["invite"] + options).code,
            ])
        }
    }

    private func tokens(at host: Host) async throws -> [String] {
        try JSON(parsing: try await host.does(["invite", "--list", "--json"])).list.compactMap {
            $0["state"].text
        }
    }

    private func findings(at host: Host) async throws -> String {
        try await host.mesh("check").output.split(separator: "\n").filter { $0.contains(" guests ") }.joined(
            separator: "\n")
    }

    /// Ends everything in the Pod, and removes its state.
    private func wipe(_ pod: Host) async throws {
        await pod.stopHard()
        try await pod.succeed(["find", pod.mesh.state, "-mindepth", "1", "-delete"])
    }

    @Test(
        "a removal keeps other managers' tokens, keeps the manager's own on request, and otherwise ends them")
    func removals() async throws {
        try await LocalNetwork.with("a", "b", "c", "d", "pod") { hosts in
            let (a, b, c, d, pod) = (hosts[0], hosts[1], hosts[2], hosts[3], hosts[4])
            try await join(b, c, to: a, "--managers")
            try await join(d, to: a, "--may-run", "client")
            let (first, kept) = (try await a.ownName(), try await a.invite("--guests", "--may-run", "web"))
            try await eventually("the token to spread") { try await tokens(at: d) == ["active"] }
            await a.stopHard()
            try await serve(on: pod)
            try await start(on: pod, tokens: kept)
            let client = try await call(from: d)
            #expect(
                b.nodeLog.contains("joined from 10.79.0.5") != c.nodeLog.contains("joined from 10.79.0.5"))
            let (signer, last) = b.nodeLog.contains("joined from 10.79.0.5") ? (b, c) : (c, b)
            #expect(
                try await last.does(["hosts", "remove", first, "--keep-guests"]).contains("can still connect")
            )
            let quiet = try await last.mesh("hosts", "remove", signer.name)
            #expect(quiet.isSuccess && !(quiet.output + quiet.error).contains(/guest|containers/), "\(quiet)")

            // This token leads only to a host that is no manager.
            let ended = try await last.invite("--guests", "--may-run", "web", "--address", "10.79.0.4")
            try pod.mesh.write(ended, to: "token")
            let id = try JSON(parsing: try await d.does(["invite", "--list", "--json"])).list.last?["id"].text
            try await eventually("the new token") { try await guests(at: d).map { $0["token"].text } == [id] }
            try await call(from: d).end()
            #expect(client.output == "open\n")

            try await a.does(["join", "--leave", "--host", "e", try await last.invite("--managers")])
            try await eventually("the new manager to list the guest") { try await guests(at: a).count == 1 }
            let name = try #require(try await guests(at: a).first?["name"].text)
            let removal = try await a.mesh("hosts", "remove", last.name)
            #expect(removal.isSuccess && removal.error.contains(name), "\(removal)")
            #expect(try await client.outcome().output == "open\nreset\n")
            try await eventually("the guest to be unready") { try await !pod.isReadyGuest() }
            #expect(try await !pod.mesh("check").isSuccess)
            try await wipe(pod)
            let refused = try await launch(on: pod, token: ended).outcome()
            #expect(!refused.isSuccess && refused.error.contains("cancelled"), "\(refused)")
            try await start(on: pod, tokens: kept)
        }
    }

    @Test("hosts and guests move off a removed root before the trust bundle drops it")
    func forgottenRoot() async throws {
        try await LocalNetwork.with("a", "b", "c", "d", "pod") { hosts in
            let (a, b, c, d, pod) = (hosts[0], hosts[1], hosts[2], hosts[3], hosts[4])
            try await join(b, c, to: a, "--managers")
            try await join(d, to: a, "--may-run", "client")
            let first = try await a.ownName()
            _ = try await a.invite("--guests", "--may-run", "api")
            try await eventually("the token to spread") { try await tokens(at: b) == ["active"] }
            try await b.does(["hosts", "remove", first, "--keep-guests"])
            try await serve(on: pod)
            try await start(on: pod, tokens: try await b.invite("--guests", "--may-run", "web"))
            let client = try await call(from: d)
            var hasWarned = false
            for number in 1...10 where try await tokens(at: b).first == "active" {
                try await a.does([
                    "join", "--leave", "--host", "e\(number)", try await b.invite("--managers"),
                ])
                try await eventually("the new manager") {
                    try await b.does(["trust", "show"]).contains("of e\(number)")
                }
                if try await findings(at: b).contains("next two removals") { hasWarned = true }
                try await b.does(["hosts", "remove", "e\(number)"])
            }
            #expect(try await tokens(at: b).first == "ended" && hasWarned)
            try await call(from: d).end()
            try await a.does(["join", "--leave", "--host", "f", try await c.invite("--may-run", "db")])
            try await c.does(["hosts", "remove", "f"])
            #expect(client.output == "open\n")
        }
    }

    @Test("a takeover by a non-standby host ends all guest tokens, and a new token restores the guest")
    func takeover() async throws {
        try await LocalNetwork.with("a", "b", "pod") { hosts in
            let (a, b, pod) = (hosts[0], hosts[1], hosts[2])
            try await join(b, to: a, "--may-run", "client")
            let first = try await a.ownName()
            try await serve(on: pod)
            try await start(on: pod, tokens: try await a.invite("--guests", "--may-run", "web"))
            try await eventually("the token to spread") { try await tokens(at: b) == ["active"] }
            await a.stopHard()
            let keeping = try await b.mesh("hosts", "remove", first, "--take-over", "--keep-guests")
            #expect(!keeping.isSuccess && keeping.error.contains("omit --keep-guests"), "\(keeping)")
            try await eventually("the takeover", within: .seconds(90)) {
                try await b.mesh("hosts", "remove", first, "--take-over").output.contains("tokens have ended")
            }
            try await eventually("the guest to be unready") { try await !pod.isReadyGuest() }
            try pod.mesh.write(try await b.invite("--guests", "--may-run", "web"), to: "token")
            try await eventually("the guest to return") { try await pod.isReadyGuest() }
            try await call(from: b).end()
        }
    }

    @Test("a cancelled token stays cancelled at a manager that returns with an older disk")
    func olderDisk() async throws {
        try await LocalNetwork.with("a", "b", "pod") { hosts in
            let (a, b, pod) = (hosts[0], hosts[1], hosts[2])
            try await join(b, to: a, "--managers")
            let token = try await a.invite("--guests", "--may-run", "web", "--address", "10.79.0.1")
            try await eventually("the token to spread") { try await tokens(at: b) == ["active"] }
            let disk = try await a.saveDisk()
            try await b.does(["invite", "--cancel", token])
            try await a.setBack(to: disk)
            try await a.boot()
            try await eventually("the guest to be refused") {
                let outcome = try await pod.mesh("join", token)
                try #require(!outcome.isSuccess)
                return outcome.error.contains("cancelled")
            }
            let rules = try b.mesh.write(
                "mesh-policy: 1\nmode: enforce\nunmatched: configs\n", to: "policy.yaml")
            try await b.does(["policy", "apply", rules, "--replace"])
            #expect(try await tokens(at: b) == ["cancelled"])
        }
    }

    @Test("a guest without a host isn't ready, and hosts report a token whose addresses are gone")
    func health() async throws {
        try await LocalNetwork.with("a", "b", "pod") { hosts in
            let (a, b, pod) = (hosts[0], hosts[1], hosts[2])
            try await join(b, to: a, "--managers")
            try await start(on: pod, tokens: try await a.invite("--guests", "--may-run", "web"))
            #expect(try await findings(at: a).hasPrefix("ok"))
            try await a.does(["hosts", "remove", "b"])
            await b.stopHard()
            await a.stopHard()
            try await a.address("10.79.0.9/24")
            try await a.boot()
            try await eventually("the guest to be unready") { try await !pod.isReadyGuest() }
            #expect(try await !pod.mesh("check").isSuccess)
            try await eventually("the check and the alert") {
                let (check, alerts) = (try await findings(at: a), try await a.mesh("alerts").output)
                return check.hasPrefix("bad") && check.contains("--may-run default/web")
                    && alerts.contains("needs replacing")
            }
            try pod.mesh.write(try await a.invite("--guests", "--may-run", "web"), to: "token")
            try await eventually("the guest to return") { try await pod.isReadyGuest() }
        }
    }

    @Test("a guest skips a token for other workloads, and keeps its certificate")
    func otherWorkload() async throws {
        try await LocalNetwork.with("a", "pod") { hosts in
            let (a, pod) = (hosts[0], hosts[1])
            let wrong = try await a.invite("--guests", "--may-run", "api")
            let sidecar = try await start(
                on: pod, tokens: wrong, try await a.invite("--guests", "--may-run", "web"))
            try pod.mesh.write(wrong, to: "token")
            try await eventually("the refusal: \(sidecar.error)") {
                sidecar.error.contains("and not for default/web")
            }
            #expect(!sidecar.error.contains("may run as default/api"))
        }
    }

    @Test("hosts name a guest's workload, and a withdrawn guest still calls others")
    func visibility() async throws {
        try await LocalNetwork.with("a", "pod", as: .ordinary) { hosts in
            let (a, pod) = (hosts[0], hosts[1])
            let token = try pod.mesh.write(try await a.invite("--guests", "--may-run", "web"), to: "token")
            try await a.launch(
                "db", ["--serve", "7001", "--accept", "web"],
                a.mesh.python("echo", Self.echo.replacing("7000", with: "7001"))
            )
            .says("listening")
            try await serve(on: pod)
            let options =
                "--beside --name web --serve 7000 --accept client --call db:7001 --metrics-port 9464"
            let sidecar = try pod.start(
                ["mesh-launch"] + options.split(separator: " ").map(String.init), as: "web",
                environment: ["MESH_JOIN_FILE": token])
            try await eventually("the guest's workload: \(sidecar.error)") {
                try await guests(at: a).first?["workloads"].list.count == 1
            }
            let name = try #require(try await guests(at: a).first?["name"].text)
            for command in [
                "ps", "status web", "why web", "explain web db:7001", "logs web", "exec web true",
                "flows web", "stop web",
            ] {
                let words = ["mesh"] + command.split(separator: " ").map(String.init)
                let outcome = try await a.start(words, as: "query").outcome()
                #expect((outcome.output + outcome.error).contains(name), "\(command): \(outcome)")
            }
            func get(_ path: String) throws -> Running {
                try a.start(["curl", "-sS", "http://10.79.0.2:9464" + path], as: "curl")
            }
            #expect(try await get("/metrics").outcome().output.contains("# TYPE mesh_"))
            #expect(try await get("/config").outcome().output.hasPrefix("this port serves"))

            let (client, drained) = (try await call(from: a), try get("/drained"))
            try await pod.succeed(pod.entry + ["mesh-launch", "--withdraw"])
            #expect(try await !pod.isReadyGuest() && drained.output.isEmpty)
            client.process.signal(SIGUSR1)
            #expect(try await client.outcome().output == "open\nended 1000000\n")
            #expect(try await drained.outcome().output == "drained")
            let outbound = try pod.start(
                pod.mesh.python("holder", Self.holder, "127.0.0.2", "7001"), as: "caller")
            try await outbound.says("open")
            try await a.does(["trust", "policy-key"])
            try await a.does(["identity", "revoke", "web"])
            #expect(try await outbound.outcome().output == "open\nreset\n")
        }
    }

    @Test(
        "a token of fbf1f80b is shared after the upgrade, and that release's guests join with new tokens",
        .needs(.version4))
    func earlierTokens() async throws {
        try await LocalNetwork.with("a", "b", "pod", "old") { hosts in
            let (a, b, pod, old) = (hosts[0], hosts[1], hosts[2], hosts[3])
            for host in [a, old] { try await host.install(try await host.mesh.unpack(.version4)) }
            try await join(b, to: a, "--managers")
            let (first, token) = (try await a.ownName(), try await a.invite("--guests", "--may-run", "web"))
            try await serve(on: pod)
            try await start(on: pod, tokens: token)
            try await eventually("the unshared token to be named") {
                try await findings(at: b).contains("known only to the manager")
            }
            try await a.upgrade()
            try await eventually("the token's only address to be named") {
                try await findings(at: b).contains("leads only to \(first)")
            }
            let client = try await call(from: b)
            try await b.does(["hosts", "remove", first, "--keep-guests"])
            await a.stopHard()
            try await call(from: b).end()
            #expect(client.output == "open\n")

            let addresses = ["2", "7", "8", "9"].flatMap { ["--address", "10.79.0.\($0)"] }
            let new = try await b.does(["invite", "--guests", "--may-run", "web"] + addresses).code
            #expect(new.contains("#at="))
            try await start(on: old, tokens: new)
            try await eventually("the earlier guest to be named") {
                try await findings(at: b).contains("an image of this release")
            }
            try await a.does(["join", "--leave", "--host", "c", try await b.invite("--managers")])
            try await eventually("the new manager to list the guests") { try await guests(at: a).count == 2 }
            let report = try JSON(
                parsing: try await a.does(["hosts", "remove", "b", "--keep-guests", "--json"]))
            #expect(report["guest_tokens"].list.map { $0["guests"].list.count } == [1])
            try await eventually("the earlier guest's end to be announced") {
                try await findings(at: a).contains("only b can renew")
            }
            // A token whose address was lost before the upgrade looks the same as this token.
            try await a.does(["invite", "--guests", "--may-run", "web", "--address", "10.79.0.9"])
            try await eventually("the unknown address to be named") {
                try await findings(at: a).contains("10.79.0.9:7400, which no host announces")
            }
        }
    }
}
