// The workload through which a host's agent sends its copies.

import Foundation
import Glibc
import Testing

@testable import Harness

extension DataTests {
    @Test("an agent's copies share one caller, which is replaced when it dies or the trust changes")
    func sharedCaller() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let a = hosts[0]
            let b = hosts[1]
            func processes(_ member: String, of workload: String) async throws -> [Int] {
                try JSON(parsing: try await a.mesh("status", "--json").output)["instances"].list
                    .filter { $0["workload"].text == workload }.compactMap { $0[member].number }
            }
            func callerAfterCopy() async throws -> Int {
                try await succeed(a, "volume", "copy", "data")
                return try await awaited("one caller") { () -> Int? in
                    let launchers = try await processes("launcher_pid", of: "mesh/host-call")
                    return launchers.count == 1 ? launchers[0] : nil
                }
            }
            try await succeed(
                a, "image", "import", try await ImageMaker(mesh: a.mesh).make("box", ["sleep"]), "box")
            let file = try a.mesh.write(
                """
                name: shop
                services:
                  db: {image: box, command: sleep 1000, stop_signal: SIGKILL, volumes: [data:/data], x-mesh: {copies: 2}}
                volumes: {data: {}}

                """, to: "compose.yaml")
            try await succeed(a, "apply", "--invite", "1", file)
            try await join([b], to: a)
            try await eventually("a copy", within: Self.slow) {
                try await holders(of: "shop/data", a) == ["b"]
            }
            let store = try #require(try await processes("launcher_pid", of: "mesh/hosts").first)
            #expect(
                Processes.descendants(of: store).contains {
                    ProcessFile.read("/proc/\($0)/cmdline").contains("mesh-runner\0place")
                        && Processes.isConfined($0)
                })

            let first = try await callerAfterCopy()
            #expect(try await callerAfterCopy() == first)

            kill(pid_t(first), SIGKILL)
            try await eventually("the caller's end") {
                try await processes("launcher_pid", of: "mesh/host-call").isEmpty
            }
            let second = try await callerAfterCopy()
            #expect(second != first)

            // A further manager adds a root to the trust bundle.
            try await succeed(a, "hosts", "promote", "b")
            try await eventually("the former caller's end") { !Processes.isAlive(second) }
            #expect(try await callerAfterCopy() != second)
        }
    }
}
