// The processes inside `mesh` that parse others' bytes, as the kernel describes them while they run.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct ConfinedWorkerTests {
    @Test("the page's requests and volumes' files are read by confined processes", arguments: Setting.one)
    func workers(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let page = try mesh.start(["mesh", "page"], as: "page")
            try await eventually("an address") { page.output.hasSuffix("\n") }
            let port = try #require(page.output.split(separator: ":").last).prefix { $0.isNumber }
            try await mesh.awaitConfinedParser(of: "page", at: String(port))

            let script = """
                import socket, subprocess, sys
                own, theirs = socket.socketpair()
                worker = subprocess.Popen([sys.argv[1], "volume-files", "log"], stdin=theirs)
                print(worker.pid, flush=True)
                worker.wait()
                """
            let parent = try mesh.start(["python3", "-c", script, mesh.bin + "/mesh"], as: "parent")
            let worker = try await awaited("the worker") { Int(parent.output.dropLast()) }
            try await eventually("its confinement") {
                Processes.isConfined(worker, keeping: 0b1_1111 | 1 << 31)
            }
        }
    }
}
