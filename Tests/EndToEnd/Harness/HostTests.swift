// The harness's hosts, on which all tests of several hosts rely.

import Foundation
import Testing

@Suite("Simulated test hosts", .scheduled(.medium))
struct HostTests {
    private func shell(_ script: String, on host: Host) async throws -> Outcome {
        try await host.start(["sh", "-c", script], as: "sh").outcome()
    }

    @Test("test hosts share no hostname or files, and can be disconnected or reverted to a saved disk")
    func separate() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let project = try a.mesh.write("services: {}\n", to: "shop/compose.yaml")
            for host in hosts {
                #expect(try await shell("hostname | tee /srv/name /tmp/name", on: host).line == host.name)
            }
            #expect(try await shell("cat /srv/name /tmp/name \(project)", on: a).line == "a\na\nservices: {}")
            #expect(try await shell("cat /srv/name; test -e \(a.mesh.directory)", on: b).ending == .exited(1))
            #expect(try await shell("cat \(b.receive(project))", on: b).isSuccess)

            let ping = "ping -c 1 -W 1 10.79.0.1"
            try await a.cutOff()
            #expect(try await !shell(ping, on: b).isSuccess)
            try await a.reconnect()
            try await eventually("an answer") { try await shell(ping, on: b).isSuccess }

            try await a.type("apply", try a.sleeper("early"))
            let inode = try await shell("stat -c %i /srv/name", on: a).line
            let image = try await a.saveDisk()
            #expect(await a.processes().isEmpty)
            try await a.boot()
            try await a.type("apply", try a.sleeper("late"))
            #expect(try await shell("echo later >/srv/name", on: a).isSuccess)
            try await a.setBack(to: image)
            try await a.boot()
            #expect(try await a.rows().map { $0["workload"].text } == ["default/early"])
            #expect(try await shell("cat /srv/name; stat -c %i /srv/name", on: a).line == "a\n\(inode)")
            await a.stopHard()
        }
    }
}
