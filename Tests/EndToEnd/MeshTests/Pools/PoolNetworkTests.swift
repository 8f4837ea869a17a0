// Linked pools behind routers, while their hosts, managers and addresses change. A third pool, us, must keep its own calls.

import Foundation
import Testing

@testable import Harness

@Suite("Pools on the internet", .scheduled(.long))
struct PoolNetworkTests {
    private static let api = "hq/default/api"
    private static let third = "us/default/api"

    /// Creates the pool us on one host, with a server that `caller`'s pool eu may call.
    private func addThirdPool(on us: Host, calledBy caller: Host) async throws {
        try await us.createPool("us")
        try await us.link("eu", at: caller)
        try await us.serve("api", accepting: "eu/default/web")
    }

    @Test(
        "calls from behind NAT resume after all managers are replaced during a partition, and survive new addresses"
    )
    func replacement() async throws {
        try await OfficeNetworks.with(hosts: 7) { networks in
            let hq = try await networks.addPublicHosts("h1", "h2", "h3")
            let office = try await networks.addOffice("e1", "e2", "e3")
            let eu = office.hosts
            try await hq[0].createPool("hq", with: hq[1])
            try await eu[0].createPool("eu", with: eu[1])
            try await hq[0].link("eu", at: eu[0])
            try await hq[1].serve("api", accepting: "eu/default/web")
            try await addThirdPool(on: try await networks.addPublicHosts("u1")[0], calledBy: eu[0])
            try await eu[1].awaitAnswer("api@h2", from: Self.api)

            try await office.router.cutOff()
            for pool in [hq, eu] {
                try await pool[0].admit(pool[2], as: ["--managers"])
                try await eventually("the worker to know the new manager") {
                    try await pool[1].managers().contains(pool[2].name)
                }
                await pool[0].stopHard()
                let removal = try await pool[2].mesh("hosts", "remove", pool[0].name)
                #expect(removal.isSuccess && removal.error.contains("haven't confirmed"), "\(removal)")
                #expect(
                    try await pool[2].mesh("check").output.contains("hasn't confirmed the latest removal"))
            }
            try await office.router.reconnect()
            try await eu[2].awaitAnswer("api@h2", from: Self.api)

            // The last original hosts go as well, and then every remaining address changes.
            try await hq[2].serve("api", accepting: "eu/default/web")
            try await eventually("eu to know h3") {
                try await eu[2].poolLink(to: "hq")?["reachable"].number == 2
            }
            try await networks.renumber(hq[2])
            try await eventually("eu to know the new address", within: DataHosts.slow) {
                try await eu[2].poolLink(to: "hq")?["reachable"].number == 2
            }
            for pool in [hq, eu] {
                await pool[1].stopHard()
                try await pool[2].does(["hosts", "remove", pool[1].name])
            }
            try await networks.renumber(office.router)
            try await networks.renumber(eu[2], inOfficeAs: 77)
            try await eu[2].awaitAnswer("api@h3", from: Self.api)
            try await eu[2].awaitAnswer("api@u1", from: Self.third)
            for (host, other) in [(eu[2], "hq"), (hq[2], "eu")] {
                try await eventually("\(other) to confirm the removals", within: DataHosts.slow) {
                    let link = try await host.poolLink(to: other)
                    return link?["problems"].list.isEmpty == true && link?["hosts"].number == 1
                }
            }
        }
    }

    @Test(
        "two offices with the same addresses link through one forwarded port, and are warned about that host")
    func twoOffices() async throws {
        try await OfficeNetworks.with(hosts: 5) { networks in
            let first = try await networks.addOffice("h1", "h2", forwardsPort: true)
            let (hq, eu) = (first.hosts, try await networks.addOffice("e1", "e2").hosts)
            try hq[0].meet("listen: ['0.0.0.0:7400']\nadvertise: ['\(first.address):7400']\n")
            try await hq[0].does(["pool", "create", "hq"])
            try await hq[0].admit(hq[1], as: ["--may-run", "*"])
            try await eu[0].createPool("eu", with: eu[1])
            let (waiting, token) = try await eu[0].invitePool("hq")
            let failed = try await hq[0].mesh("pool", "link", token)
            #expect(!failed.isSuccess && failed.error.contains("both pools are behind NAT"), "\(failed)")
            try await waiting.end()

            try await hq[0].link("eu", at: eu[0])
            try await hq[1].serve("api", accepting: "eu/default/web")
            try await addThirdPool(on: try await networks.addPublicHosts("u1")[0], calledBy: eu[0])
            try await eu[1].awaitAnswer("api@h2", from: Self.api)
            try await eu[0].does(["apply", try eu[0].sleeper("shop", "calls: [\(Self.api)]")])
            #expect(try await eu[0].mesh("check").output.contains("only one host of hq is reachable"))
            #expect(try await hq[1].mesh("check").output.contains("eu can reach only h1"))
            let back = try await hq[0].mesh("apply", try hq[0].sleeper("web", "calls: [eu/default/back]"))
            #expect(back.error.contains("no host of the pool eu has an address"), "\(back)")

            await hq[0].stopHard()
            let checked = try await eu[0].mesh("check")
            #expect(
                !checked.isSuccess && checked.output.contains("no host of hq accepts a connection"),
                "\(checked)")
            try await eu[0].does(["apply", try eu[0].sleeper("local")])
            try await eu[1].awaitAnswer("api@u1", from: Self.third)
            try await hq[0].boot()
            try await eu[1].awaitAnswer("api@h2", from: Self.api)
        }
    }

    @Test("a link follows the DNS name in its token, a restored pool, and a rebuilt pool only with --replace")
    func rebuilding() async throws {
        try await OfficeNetworks.with(hosts: 5) { networks in
            let hq = try await networks.addPublicHosts("h1", "spare", "rebuilt")
            let eu = try await networks.addOffice("e1").hosts[0]
            // `ip netns exec` mounts this file as /etc/hosts, so it must be rewritten in place.
            let directory = "/etc/netns/\(eu.network)"
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            defer { try? FileManager.default.removeItem(atPath: directory) }
            func point(to address: String) throws {
                try "\(address) hq.example.org\n".write(
                    toFile: directory + "/hosts", atomically: false, encoding: .utf8)
            }
            try point(to: "203.0.113.1")
            try await hq[0].createPool("hq")
            try await eu.createPool("eu")
            try await hq[0].link("eu", at: eu, invite: ["--address", "hq.example.org"])
            let passphrase = [
                "--passphrase-file", try hq[0].mesh.write("correct horse battery\n", to: "words"),
            ]
            let backup = try NetworkShare.directory() + "/h1.backup"
            try await hq[0].does(["hosts", "backup", backup] + passphrase)
            // The backup has neither this link nor this revocation.
            let us = try await networks.addPublicHosts("u1")[0]
            try await addThirdPool(on: us, calledBy: eu)
            try await us.link("hq", at: hq[0])
            try await hq[0].does(["identity", "revoke", "old", "--even-if-unknown"])
            await hq[0].stopHard()
            try await hq[0].cutOff()

            let words = try hq[1].mesh.write("correct horse battery\n", to: "words")
            let restored = try await hq[1].mesh("hosts", "restore", backup, "--passphrase-file", words)
            #expect(
                restored.isSuccess && restored.output.contains("the backup has links to eu;"), "\(restored)")
            try point(to: "203.0.113.2")
            try await hq[1].serve("api", accepting: "eu/default/web")
            try await eu.awaitAnswer("api@spare", from: Self.api)
            try await hq[1].serve("old", accepting: "eu/default/web")
            #expect(try await eu.isUnanswered("hq/default/old"), "eu's copy of the policy never goes back")
            try await eventually("hq to learn that eu has a later policy of hq") {
                try await hq[1].poolLink(to: "eu")?["policy"].text == "different"
            }
            try await hq[1].does(["lock", "nothing", "--ttl", "1h"])
            #expect(try await hq[1].mesh("check").output.contains("eu enforces another version"))
            #expect(try await us.poolLink(to: "hq")?["reachable"].number == 0)
            await hq[1].stopHard()

            try point(to: "203.0.113.3")
            try await hq[2].createPool("hq")
            try await hq[2].serve("api", accepting: "eu/default/web")
            try await eu.does(["apply", try eu.sleeper("shop", "calls: [\(Self.api)]")])
            #expect(try await eu.isUnanswered(Self.api))
            let (command, token) = try await hq[2].invitePool("eu")
            #expect(command.output.contains("default/api accepts eu/default/web"))
            let refused = try await eu.mesh("pool", "link", token)
            #expect(
                refused.error.contains("--replace")
                    && refused.error.contains("default/shop calls \(Self.api)"),
                "\(refused)")
            try await eu.does(["pool", "link", "--replace", token])
            #expect(try await command.outcome().isSuccess)
            try await eu.awaitAnswer("api@rebuilt", from: Self.api)
            try await eu.awaitAnswer("api@u1", from: Self.third)
        }
    }

    @Test("a flow outlives the hosts that made its link, and alerts report a changed and a broken link")
    func losses() async throws {
        try await LocalNetwork.with("h1", "h2", "e1", "e2", "u1") { hosts in
            let (h1, h2, e1, e2, u1) = (hosts[0], hosts[1], hosts[2], hosts[3], hosts[4])
            try await h1.createPool("hq", with: h2)
            try await e1.createPool("eu", with: e2)
            try await u1.createPool("us")
            try await u1.does(["apply", try u1.sleeper("shop", "calls: [\(Self.api)]")])
            try await eventually("the runner of us to know its links") {
                FileManager.default.fileExists(atPath: u1.mesh.state + "/alerts/links")
            }
            try await h1.link("eu", at: e1)
            try await h1.link("us", at: u1)
            try await eventually("the manager of hq to report the link") {
                try await h1.mesh("alerts").output.contains("us is now linked")
            }
            try await eventually("the alert about the new link") {
                try await u1.mesh("alerts").output.contains("hq is now linked as the trust domain")
            }
            try await h1.does(["pool", "unlink", "us"])
            try await eventually("the manager of hq to report the unlink") {
                try await h1.mesh("alerts").output.contains("us was unlinked")
            }

            try await h2.serve("api", accepting: "eu/default/web")
            let stream = try e2.stream(Self.api)
            try await stream.says("api@h2")
            for host in [h1, e1] { await host.stopHard() }
            try await e2.awaitAnswer("api@h2", from: Self.api)
            try await eventually("the alert about the ended link", within: DataHosts.slow) {
                try await u1.mesh("alerts").output.contains("hq has ended the link (used by default/shop)")
            }
            let received = stream.output.count
            try await eventually("the first flow to continue") { stream.output.count > received }
            for host in hosts { await host.stopHard() }
        }
    }

    @Test("mesh check names a pool whose clocks are wrong, and a link without contact for ten minutes")
    func clocks() async throws {
        try await LocalNetwork.with("h", "e", "u") { hosts in
            try Skip.unlessInstalled("faketime")
            let (h, e) = (hosts[0], hosts[1])
            let clock = try FakeClock(e.mesh)
            try await h.createPool("hq")
            try await e.createPool("eu")
            try await h.link("eu", at: e)
            try await hosts[2].createPool("us")
            try await h.link("us", at: hosts[2])
            try await h.serve("api", accepting: "eu/default/web", "us/default/web")
            await e.stopHard()
            let later = try FakeClock(h.mesh)
            try later.set("+11m")
            let silent = try await h.start(later.behind(["mesh", "check"]), as: "check").outcome()
            #expect(
                silent.output.contains(
                    /no host has been connected to eu for 1. minutes \(used by default.api\)/),
                "\(silent)")

            try clock.set("+5m")
            _ = try e.start(clock.behind(["mesh-node"]), as: "node")
            try await eventually("hq to report the clocks", within: DataHosts.slow) {
                try await h.mesh("check").output.contains(/the clocks of eu are (29.|30.) s ahead/)
            }
            try await hosts[2].awaitAnswer("api@h", from: Self.api)
            for host in hosts { await host.stopHard() }
        }
    }
}
