import Glibc
import SystemIO
import Testing

@Suite("Child processes")
struct ChildProcessTests {
    @Test("a run gives the wait status, and a missing program an errno")
    func run() {
        #expect(ChildProcess(["sh", "-c", "exit 3"]).run() == 0x300)
        let output = ChildProcess(["/nonexistent/program"]).runCapturingOutput(upTo: 1)
        let code: Int32 = errno
        #expect(output == nil && code == ENOENT)
    }

    @Test("output ends at its limit, though the program would go on")
    func output() {
        #expect(ChildProcess(["echo", "a"]).runCapturingOutput(upTo: 3)?.bytes == [97, 10])
        #expect(
            ChildProcess(["yes"], descriptors: [.null(2)]).runCapturingOutput(upTo: 200_000)?.bytes.count
                == 200_000)
    }

    @Test("a program reads a pipe until the caller closes it")
    func input() throws {
        let child = try #require(
            ChildProcess(["sh", "-c", "exit $(cat)"]).spawnWithPipe(onStandardStream: STDIN_FILENO))
        #expect(FileBytes.write(Array("7".utf8), to: child.pipe))
        #expect(ChildProcess.reapIfEnded(child.process) == nil)
        close(child.pipe)
        #expect(ChildProcess.wait(for: child.process) == 0x700)
        #expect(ChildProcess.wait(for: child.process, statusIfNoChild: -1) == -1)
    }

    @Test("a program that has stalled is killed")
    func stalled() throws {
        let child: pid_t = try #require(ChildProcess(["sleep", "600"]).spawn())
        #expect(ChildProcess.wait(for: child, killingIf: { true }) == SIGKILL)
    }

    /// The child takes no lock, since the tests have threads.
    @Test("a forked child exits with its body's result")
    func fork() throws {
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) { 5 }
        #expect(ChildProcess.wait(for: try #require(child)) == 0x500)
    }
}
