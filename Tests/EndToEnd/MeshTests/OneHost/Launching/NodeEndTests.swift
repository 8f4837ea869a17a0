// The node's end, whenever it comes: somebody starts the next one.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Recovery from the node's exit", .scheduled)
struct NodeEndTests {
    @Test("a launch succeeds no matter when during its start the node is killed", arguments: Setting.one)
    func duringLaunches(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            #expect(try await mesh.run(command: ["true"]).isSuccess)
            for delay in stride(from: 0, to: 60, by: 5) {
                let launch = try mesh.launch(command: ["true"])
                try await Task.sleep(for: .milliseconds(delay))
                if let node = mesh.nodeProcess() { kill(pid_t(node), SIGKILL) }
                let outcome = try await launch.outcome()
                #expect(outcome.isSuccess, "killed after \(delay) ms: \(outcome)")
            }
            // A node that is killed after the last launch leaves its sockets to the next node.
            #expect(try await mesh.run(command: ["true"]).isSuccess)
        }
    }

    @Test(
        "a killed node is restarted without a new launch, so a running workload reaches a new callee",
        arguments: Setting.one)
    func whileNobodyLaunches(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await mesh.nginx("web", port: 8080, accepts: ["client"])
            let script = """
                echo waits; until test -e go; do sleep 0.05; done
                curl -sS --retry 5 --retry-all-errors http://web.mesh:8080/
                """
            let client = try mesh.launch("client", calls: ["web"], command: ["sh", "-c", script])
            try await client.says("waits")
            let node = try #require(mesh.nodeProcess())
            kill(pid_t(node), SIGKILL)
            try await eventually("another node") { mesh.nodeProcess().map { $0 != node } ?? false }
            try mesh.write("", to: "go")
            let outcome = try await client.outcome()
            #expect(outcome.output.hasSuffix("the page of web\n"), "\(outcome)")
            #expect(web.process.ended == nil)
        }
    }

    @Test(
        "the node doesn't inherit the environment or limits of the launch that started it",
        arguments: Setting.onVeth)
    func ownCircumstances(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let poor = "ulimit -n 100; ulimit -t 1000; umask 077; exec nice -n 15 mesh-launch -- true"
            let first = try await mesh.start(
                ["sh", "-c", poor], as: "poor", environment: ["SECRET": "x", "FAKETIME": "-1y"]
            ).outcome()
            #expect(first.isSuccess, "\(first)")
            // The next launch replaces a node whose limits an ordinary user can't raise again.
            #expect(try await mesh.run(command: ["true"]).isSuccess)
            let node = try #require(mesh.nodeProcess())
            let variables = ProcessFile.read("/proc/\(node)/environ").split(separator: "\0")
            #expect(
                !variables.contains { $0.hasPrefix("SECRET=") || $0.hasPrefix("FAKETIME=") }, "\(variables)")
            let limits = ProcessFile.read("/proc/\(node)/limits").split(separator: "\n")
            let files = try #require(limits.first { $0.hasPrefix("Max open files") }).split(separator: " ")
            #expect(try #require(Int(files[3])) > 100, "\(files)")
            let times = try #require(limits.first { $0.hasPrefix("Max cpu time") })
            #expect(times.contains("unlimited"), "\(times)")
            // After the name: state, parent, … (proc(5)).
            let fields = ProcessFile.read("/proc/\(node)/stat").split(separator: ")").last?.split(
                separator: " ")
            #expect(fields?[16] == "0", "nice, \(fields ?? [])")
        }
    }
}
