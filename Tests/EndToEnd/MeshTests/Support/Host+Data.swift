// Ways to control when a host copies its data.

import Foundation
import Glibc
import Testing

@testable import Harness

extension Host {
    /// Holds up all jobs that use one of the host's stores, until the descriptor is closed. With `own-` no copy is renewed.
    func lockStore(_ purpose: String) async throws -> Int32 {
        let directory = mesh.state + "/volumes/.snapshots"
        let name = try FileManager.default.contentsOfDirectory(atPath: directory).first {
            $0.hasPrefix(purpose) && $0.hasSuffix(".lock")
        }
        let file = open("\(directory)/\(try #require(name))", O_RDONLY | O_CLOEXEC)
        try await eventually("the lock of \(purpose)", within: DataTests.slow) {
            flock(file, LOCK_EX | LOCK_NB) == 0
        }
        return file
    }

    /// Replaces the runner by one that takes itself for a unit of a system that is stopping, so that its end is a clean shutdown.
    func runAsUnit() async throws -> Running {
        for process in await processes()
        where ProcessFile.read("/proc/\(process)/cmdline").contains("runner\0--detach") {
            Glibc.kill(process, SIGTERM)
            try await eventually("the runner to end") {
                ProcessFile.read("/proc/\(process)/cmdline").isEmpty
            }
        }
        try mesh.write("#!/bin/sh\necho stopping\n", to: "stub/systemctl", mode: 0o755)
        let runner = try start(
            ["sh", "-c", "INVOCATION_ID=1 PATH=\(mesh.work)/stub:$PATH exec mesh-runner"], as: "runner")
        try await eventually("the runner to listen") {
            ProcessFile.read("/proc/\(runner.process.pid)/net/unix").contains("/runner.sock")
        }
        return runner
    }
}
