// The memory of a workload that does nothing.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct IdleMemoryTests {
    @Test(
        "launcher and init unmap their code while they wait, and again after later work",
        arguments: Setting.one)
    func unmapsCode(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let workload = try mesh.launch("idle", command: ["sleep", "600"])
            try await workload.isReady()
            let launcher = Int(workload.process.pid)
            let initial = try await awaited("init") {
                Processes.children(of: launcher).first { Processes.name(of: $0) == "init" }
            }
            func areLean(_ processes: [Int]) async throws {
                try await eventually("little mapped code") {
                    processes.allSatisfy { Processes.mappedBytes(of: $0) ?? .max < 4 << 20 }
                }
            }
            try await areLean([launcher, initial])
            let outcome = try await mesh.host("mesh", "exec", "idle", "--", "true")
            #expect(outcome.isSuccess, "\(outcome)")
            try await areLean([launcher, initial])
        }
    }
}
