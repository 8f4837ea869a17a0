// Egress uses only IPv4, so each command has to warn about an IPv6 rule, and about a host that has only IPv6.

import Foundation
import Testing

@testable import Harness

@Suite("IPv6 egress", .scheduled(.medium))
struct IPv6EgressTests {
    private static let warning: String = "egress lists [fd00:79::3]:80, but only IPv4 leaves the mesh"
    private static let file: String =
        "mesh: 1\nworkload: web\ncommand: [sleep, infinity]\negress:\n- lan\n- \"[fd00:79::3]:80\"\n"

    @Test("a launch with an IPv6 rule runs with a warning, and reload, why, check and explain repeat it")
    func launch() async throws {
        try await LocalNetwork.with("a") { hosts in
            let host: Host = hosts[0]
            let warning: String = IPv6EgressTests.warning
            let flag: Outcome = try await host.launch("once", ["--egress", "[fd00:79::3]:80"], ["true"])
                .outcome()
            #expect(flag.isSuccess && flag.error.hasPrefix("mesh-launch: warning: " + warning), "\(flag)")

            let file: String = try host.write(IPv6EgressTests.file, to: "web.yaml")
            // The second launch finds the compiled file in the cache.
            for _ in 0..<2 {
                let run: Outcome = try await host.launch("web", ["--config", file], ["true"]).outcome()
                #expect(run.isSuccess && run.error.ranges(of: warning).count == 1, "\(run)")
            }
            try await host.launch("web", ["--config", file], ["sleep", "600"]).isReady()
            let reload: Outcome = try await host.mesh("reload", "web")
            #expect(reload.isSuccess && reload.error.contains("warning: " + warning), "\(reload)")
            #expect(try await host.mesh("why").output.contains("default/web: " + warning))
            #expect(try await host.mesh("why", "--json").output.contains(warning))
            #expect(try await host.mesh("check").output.contains("default/web: " + warning))
            let explained: Outcome = try await host.mesh("explain", "web", "[fd00:79::3]:80")
            #expect(explained.ending == .exited(3) && explained.output.contains("only IPv4"), "\(explained)")
        }
    }

    @Test("plan and apply warn about an IPv6 rule in each kind of file, and apply runs the workload")
    func files() async throws {
        try await LocalNetwork.with("a") { hosts in
            let host: Host = hosts[0]
            let warning: String = "warning: " + IPv6EgressTests.warning
            let file: String = try host.write(IPv6EgressTests.file, to: "web.yaml")
            let unit: String = try host.write(
                "[Service]\nExecStart=/bin/sleep 600\n[X-Mesh]\negress=[fd00:79::3]:80\n",
                to: "job.service")
            let compose: String = try host.write(
                "services:\n  app:\n    image: busybox\n    x-mesh: {egress: [\"[fd00:79::3]:80\"]}\n",
                to: "shop/compose.yaml")
            for path in [file, unit, compose] {
                let plan: Outcome = try await host.mesh("plan", path)
                #expect(plan.isSuccess && plan.output.ranges(of: warning).count == 1, "\(plan)")
            }
            let applied: Outcome = try await host.mesh("apply", file)
            #expect(applied.isSuccess && applied.error.contains("web.yaml:6: " + warning), "\(applied)")
            #expect(try await host.mesh("rm", "web").isSuccess)
        }
    }

    @Test("check and why report that egress has no way out of a host with only IPv6")
    func hostWithoutIPv4() async throws {
        try await LocalNetwork.with("a") { hosts in
            let host: Host = hosts[0]
            let web: Running = try host.launch("web", ["--egress", "public"], ["sleep", "600"])
            try await web.isReady()
            try await host.launch("closed", [], ["sleep", "600"]).isReady()
            for command in ["check", "why"] {
                #expect(try await !host.mesh(command).output.contains("has no route:"))
            }
            try await host.address("fd00:79::1/64")
            let text: String = "default/web: egress to public has no route"
            for command in ["check", "why"] {
                let outcome: Outcome = try await host.mesh(command)
                #expect(
                    outcome.output.contains(text) && outcome.output.ranges(of: "has no route:").count == 1,
                    "\(outcome)")
            }
            #expect(try await !host.mesh("why", "closed").output.contains("has no route:"))
        }
    }
}
