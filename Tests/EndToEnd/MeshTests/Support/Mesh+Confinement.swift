// Looks at the confinement of running processes.

import Foundation
import Testing

@testable import Harness

extension Processes {
    /// Whether a process has a filter of system calls, and no other capabilities than these.
    static func isConfined(_ process: Int, keeping rights: UInt64 = 0) -> Bool {
        HardeningTests.isClosedIn(ProcessFile.read("/proc/\(process)/status"), keeping: rights)
    }
}

extension Mesh {
    /// Begins a request, and waits until a confined process with two descriptors reads it.
    ///
    /// - Parameter address: a unix socket, or a port of loopback.
    func awaitConfinedParser(of command: String, at address: String) async throws {
        let script = """
            import socket, sys
            address = sys.argv[1]
            while True:
                client = socket.socket(socket.AF_INET if address.isdigit() else socket.AF_UNIX)
                client.connect(("127.0.0.1", int(address)) if address.isdigit() else address)
                client.send(b"GET /")
                client.recv(1)
            """
        let client = try start(["python3", "-c", script, address], as: "slow-client")
        defer { kill(client.process.pid, SIGTERM) }
        try await eventually("a confined parser of \(command)") {
            try processes(of: "mesh").filter {
                ProcessFile.read("/proc/\($0)/cmdline").contains("\0\(command)\0")
            }
            .flatMap(Processes.children).contains { parser in
                let open = try? FileManager.default.contentsOfDirectory(atPath: "/proc/\(parser)/fd")
                // Only root may list the descriptors of a confined process.
                return Processes.isConfined(parser) && (geteuid() != 0 || open?.count == 2)
            }
        }
    }
}
