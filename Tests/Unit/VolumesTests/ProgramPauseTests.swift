import Glibc
import SystemIO
import Testing

@testable import Volumes

@Suite("Pausing programs", .enabled(if: access("/usr/bin/python3", X_OK) == 0, "needs python3"))
struct ProgramPauseTests {
    @Test("a thread that waits for its vfork child counts as stopped, and a sleeping thread doesn't")
    func vforkParent() async throws {
        let directory = "/tmp/mesh-pause.\(UInt64.random(in: 0 ... .max))"
        try #require(mkdir(directory, 0o700) == 0)
        let pipe = directory + "/pipe"
        try #require(mkfifo(pipe, 0o600) == 0)
        defer {
            unlink(pipe)
            rmdir(directory)
        }
        // The child blocks in the open of the pipe, before it executes its program.
        let script = """
            import os, sys, time
            os.posix_spawn("/bin/true", ["true"], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, sys.argv[1], os.O_RDONLY, 0)])
            time.sleep(600)
            """
        let process = try #require(ChildProcess(["/usr/bin/python3", "-c", script, pipe]).spawn())
        defer { ChildProcess.killAndReap(process) }
        func waitUntil(_ condition: () -> Bool) async throws -> Bool {
            for _ in 0..<6_000 {
                if condition() { return true }
                try await Task.sleep(for: .milliseconds(10))
            }
            return false
        }
        #expect(try await waitUntil { VolumeWriterPause.isStopped(process) })
        let writer = open(pipe, O_RDWR | O_CLOEXEC)
        defer { close(writer) }
        #expect(try await waitUntil { VolumeWriterProcesses.stateLetter(ofThread: process) == "S" })
        #expect(!VolumeWriterPause.isStopped(process))
    }
}
