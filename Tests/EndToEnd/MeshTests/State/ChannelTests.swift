// Messages of one workload's clients reach those of another, by redis-cli at both ends.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct ChannelTests {
    @Test(
        "a message reaches another workload only while both configs name its channel",
        arguments: Setting.pairs)
    func channels(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let config = try mesh.write(
                "mesh: 1\nworkload: billing\nsubscribes: [\"orders.*\"]\n", to: "b.yaml")
            let billing = try mesh.launch(
                options: ["--config", config], command: ["redis-cli", "-h", "state.mesh", "psubscribe", "*"])
            try await billing.says("psubscribe")
            let shop = try mesh.launch(
                "shop", options: ["--publish-channel", "orders.*", "--publish-channel", "other"],
                command: [
                    "sh", "-c",
                    """
                    while redis-cli -h state.mesh publish secret hidden && redis-cli -h state.mesh publish other unasked \
                    && redis-cli -h state.mesh publish orders.new hello; do sleep 0.1; done
                    """,
                ])
            try await billing.says("hello")
            #expect(!billing.output.contains("hidden") && !billing.output.contains("unasked"))
            let status = try await mesh.host("mesh", "status", "shop")
            #expect(status.output.contains("to default/billing"), "\(status)")

            _ = try mesh.write("mesh: 1\nworkload: billing\nsubscribes: []\n", to: "b.yaml")
            let reload = try await mesh.host("mesh", "reload", "billing")
            #expect(reload.isSuccess, "\(reload)")
            // Messages in flight have arrived once more have been published.
            func publishMore() async throws {
                let before = shop.output.count
                try await eventually("more messages, of \(shop.error)") { shop.output.count > before + 20 }
            }
            try await publishMore()
            let heard = billing.output
            try await publishMore()
            #expect(billing.output == heard)
            try await shop.end()
            try await billing.end()
        }
    }

    @Test("what a workload publishes on one host is heard on another")
    func hosts() async throws {
        try Skip.unlessInstalled("redis-cli")
        try await Row.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            try a.meet("listen: [\"10.77.0.1:7400\"]\n")
            try b.meet("seeds: [\"10.77.0.1:7400\"]\n")
            let billing = try a.launch(
                "billing", ["--subscribe-channel", "orders.*"],
                ["redis-cli", "-h", "state.mesh", "psubscribe", "*"])
            try await billing.says("psubscribe")
            _ = try b.launch(
                "shop", ["--publish-channel", "orders.new"],
                [
                    "sh", "-c",
                    "while redis-cli -h state.mesh publish orders.new from-b; do sleep 0.1; done",
                ])
            try await billing.says("from-b")
        }
    }
    @Test(
        "a policy ends one channel while the subscription lives, and explain names the rule",
        arguments: Setting.one)
    func policy(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("redis-cli")
            let billing = try mesh.launch(
                "billing", options: ["--subscribe-channel", "orders.*"],
                command: ["redis-cli", "-h", "state.mesh", "psubscribe", "*"])
            try await billing.says("psubscribe")
            let shop = try mesh.launch(
                "shop", options: ["--publish-channel", "orders.*"],
                command: [
                    "sh", "-c",
                    """
                    n=0; while redis-cli -h state.mesh publish orders.new new$n \
                    && redis-cli -h state.mesh publish orders.secret secret$n; do n=$((n+1)); sleep 0.05; done
                    """,
                ])
            try await billing.says("secret")
            try await mesh.makePolicyKey()
            let rules = """
                unmatched: configs
                rules: [{name: no-secrets, deny: {from: default/shop, to: default/billing, channels: orders.secret}}]

                """
            try await mesh.apply("mode: audit\n" + rules)
            try await eventually("an audited record: \(mesh.records(of: "shop"))") {
                mesh.records(of: "shop").contains { record in
                    let rule = record["rule"].text ?? ""
                    return record["verdict"].text == "allow" && rule.hasPrefix("channel orders.secret: ")
                        && rule.contains("(audit: ") && rule.contains("no-secrets")
                }
            }
            try await mesh.apply(rules)
            func count(_ word: String) -> Int { billing.output.components(separatedBy: word).count }
            // Messages in flight when the policy came have arrived once more have been heard.
            func hearMore() async throws {
                let before = count("new")
                try await eventually("more messages") { count("new") > before + 5 }
            }
            try await hearMore()
            let secrets = count("secret")
            try await hearMore()
            #expect(count("secret") == secrets)
            let status = try await mesh.operate("status", "shop")
            let published = status["instances"].list.first?["publishes_to"].list.first
            #expect(published?["denied"].number ?? 0 > 0, "\(status)")
            let denied = try await mesh.operate("explain", "shop", "channel:orders.secret", code: 3)
            #expect("\(denied)".contains("no-secrets"), "\(denied)")
            try await mesh.operate("explain", "shop", "channel:orders.new@billing")
            try await mesh.operate("explain", "shop", "channel:news", code: 3)

            try await mesh.apply("unmatched: deny\nrules: [{allow: {channels: [orders.secret]}}]\n")
            let before = count("secret")
            try await eventually("the other channel") { count("secret") > before + 5 }
            let updates = count("new")
            try await eventually("more of it") { count("secret") > before + 15 }
            #expect(count("new") == updates)
            try await shop.end()
            try await billing.end()
        }
    }
}
