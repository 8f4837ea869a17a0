// Work leaves a host whose disk fills up.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Hosts under pressure", .scheduled(.medium))
struct PressureTests {
    /// Joins with its state on a small disk that only this host sees, and fills that once a file is there.
    private static let script = """
        mkdir -p "$1" && mount -t tmpfs -o size=64m,mode=700 none "$1" && mesh join --host b "$2" || exit
        echo has joined
        until [ -e "$3" ]; do sleep 0.1; done
        fallocate -l $(($(df --output=avail -k "$1" | tail -n 1) - 2048))k "$1/filling"
        """

    @Test("an instance leaves a host whose disk is nearly full, and mesh why says so")
    func disk() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let signal = hosts[1].mesh.work + "/fill"
            var disk = statvfs()
            if statvfs(a.mesh.directory, &disk) == 0, disk.f_bavail < disk.f_blocks / 16 {
                try Skip.now("the other host's disk is nearly full itself")
            }
            let code = try await a.invite("--may-run", "*/*")
            let filler = try b.start(
                ["unshare", "-m", "sh", "-c", Self.script, "sh", b.mesh.state, code, signal], as: "filler")
            // By this the harness knows that the host has taken part.
            try b.mesh.write("", to: b.mesh.state + "/kept/mesh/hosts")
            func places() async throws -> [String] {
                let wide = try JSON(parsing: try await a.mesh("ps", "--wide", "--json").output)
                return wide["placed"].list.filter { $0["workload"].text == "default/web" }.compactMap {
                    $0["host"].text
                }
            }
            try await eventually("the join: \(filler.error)", within: .seconds(90)) {
                filler.output.contains("has joined")
            }
            // The first order has this host take part.
            try await a.type("apply", try a.config("web", "command: [sleep, infinity]", "instances: 0"))
            try await eventually("both hosts: \(filler.error)", within: .seconds(90)) {
                let wide = try? JSON(parsing: try await a.mesh("ps", "--wide", "--json").output)
                return wide?["hosts"].list.count { $0["answers"].isTrue } == 2
            }
            try await a.type("apply", try a.config("web", "command: [sleep, infinity]", "instances: 2"))
            #expect(try await places().contains("b"))

            try b.mesh.write("", to: signal)
            try await eventually("both instances on the other host", within: .seconds(120)) {
                let places = try await places()
                return places.count == 2 && !places.contains("b")
            }
            #expect(try await a.type("why", "web").contains("b could run it; its disk is nearly full"))
            let listed = try await a.type("hosts")
            #expect(listed.contains("0, disk nearly full") && listed.contains("RUNS"), "\(listed)")
        }
    }
}
