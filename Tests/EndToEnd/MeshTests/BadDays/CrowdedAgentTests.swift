// An agent that serves many streams still serves vital work. `MESH_TEST_LONG=1`: 500 streams in place of 70.

import Foundation
import Testing

@testable import Harness

@Suite("Agents with many streams", .scheduled(.medium))
struct CrowdedAgentTests {
    @Test("many mesh logs -f streams don't block mesh exec or a volume copy on the same host")
    func followedLogs() async throws {
        let count = Effort.isLong ? 500 : 70
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let site = try await DataHosts(hosts)
            let file = """
                volumes: {data: {}}
                services:
                  db: {\(DataHosts.idle), volumes: ['data:/db'], x-mesh: {hosts: [a, b], copies: 2}}
                  loud: {image: box, command: [sh, -c, 'echo hello; exec busybox sleep infinity'],
                    stop_signal: SIGKILL, x-mesh: {hosts: [b]}}
                """
            try await site.apply(file, on: a)
            func work() async throws -> Duration {
                try await ContinuousClock().measure {
                    try await site.inside("db", "echo row >>/db/rows", from: a)
                    try await site.inside("loud", "true", from: a)
                    try await site.type(a, "volume", "copy", "p/data")
                }
            }
            _ = try await work()
            let alone = try await work()
            try await site.shell(a, "mkdir out")
            let follow =
                "for n in $(seq \(count)); do mesh logs -f p/loud >out/$n 2>&1 & until [ -s out/$n ]; do sleep 0.02; done; done; wait"
            _ = try a.start(["sh", "-c", follow], as: "logs")
            try await eventually("all streams", within: .seconds(300)) {
                try await Task.sleep(for: .seconds(1))
                return try await site.shell(a, "find out -size +0 -type f | wc -l") == "\(count)"
            }
            #expect(try await site.shell(a, "sort -u out/*") == "hello")
            print(
                "streams: two shells and a copy take \(alone) alone, and \(try await work()) beside \(count)")
            for host in [a, b] { await host.stopHard() }
        }
    }
}
