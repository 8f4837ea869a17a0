// A launch that outlives its program to deliver the last bytes. Tests/Conformance/Sockets compares the delivery with the kernel's.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled)
struct LastBytesTests {
    /// Fills the buffers of one connection, reports the count, and exits with 3. With `signal` it first waits for SIGTERM.
    private static let sender = """
        import select, signal, socket, sys
        if ":" in sys.argv[1]:
            host, port = sys.argv[1].split(":")
            peer = socket.create_connection((host, int(port)))
        else:
            server = socket.create_server(("", int(sys.argv[1])))
            print("listens", flush=True)
            peer = server.accept()[0]
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM] if "signal" in sys.argv else [])
        peer.setblocking(False)
        sent = 0
        while select.select([], [peer], [], 0.5)[1]:
            sent += peer.send(bytes(65536))
        with open(sys.argv[2], "a") as file:
            print(sent, file=file)
        print("sent", flush=True)
        if "signal" in sys.argv:
            signal.sigwait([signal.SIGTERM])
        sys.exit(3)
        """

    /// Reads nothing until a file exists, and then reports how much it got and how the stream ended.
    private static let reader = """
        import os, socket, sys, time
        if sys.argv[1] == "listen":
            server = socket.create_server(("", int(sys.argv[2])))
            print("listens", flush=True)
            peer = server.accept()[0]
        else:
            peer = socket.create_connection((sys.argv[1], int(sys.argv[2])))
        while not os.path.exists(sys.argv[3]):
            time.sleep(0.02)
        count, end = 0, "clean"
        try:
            while data := peer.recv(1 << 20):
                count += len(data)
        except ConnectionResetError:
            end = "reset"
        print(count, end, flush=True)
        """

    private func send(_ mesh: Mesh, to target: String, _ mode: String = "") throws -> [String] {
        try mesh.python("sender", LastBytesTests.sender, target, mesh.work + "/sent", mode)
    }

    private func read(_ mesh: Mesh, _ host: String, _ port: UInt16) throws -> [String] {
        try mesh.python("reader", LastBytesTests.reader, host, "\(port)", mesh.work + "/go")
    }

    /// The count of the first sender, once it has filled its buffers.
    private func sent(_ mesh: Mesh) async throws -> String {
        try await awaited("the sender's count") {
            let text = try? String(contentsOfFile: mesh.work + "/sent", encoding: .utf8)
            return text?.contains("\n") == true ? text?.split(separator: "\n").first.map(String.init) : nil
        }
    }

    /// Lets the reader go on, and returns its report.
    private func finish(_ reader: Running, _ mesh: Mesh) async throws -> String {
        try mesh.write("", to: "go")
        return String(try await reader.outcome().line.split(separator: "\n").last ?? "")
    }

    private func drains(_ launch: Running) async throws {
        try await eventually("the notice of the drain") { launch.error.contains("delivering the last") }
    }

    @Test(
        "a draining launch frees its port, name, state and output, and then delivers everything",
        arguments: Setting.pairs)
    func successor(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            let options = ["--name", "web", "--publish", "\(port):7000", "--consistency", "eventual"]
            let store = ["sh", "-c", #"redis-cli -h state.mesh SET kept yes >/dev/null && exec "$@""#, "sh"]
            let first = try mesh.launch(options: options, command: store + send(mesh, to: "7000"))
            try await first.says("listens")
            let reader = try mesh.start(read(mesh, "127.0.0.1", port), as: "reader")
            try await drains(first)
            let output = try FileManager.default.destinationOfSymbolicLink(
                atPath: "/proc/\(first.process.pid)/fd/1")
            #expect(output == "/dev/null")

            let second = try await mesh.run(
                options: options + ["--serve", "7001"],
                command: ["redis-cli", "-h", "state.mesh", "GET", "kept"])
            #expect(second.isSuccess && second.line == "yes", "\(second)")

            #expect(try await finish(reader, mesh) == "\(try await sent(mesh)) clean")
            let outcome = try await first.outcome()
            #expect(outcome.ending == .exited(3) && !outcome.error.contains("reset"), "\(outcome)")
        }
    }

    @Test(
        "a signal ends the drain with a reset, a record and a message, and keeps the exit code",
        arguments: Setting.pairs)
    func interrupted(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let reader = try mesh.launch(
                "sink", serves: ["7000"], accepts: ["source"], command: read(mesh, "listen", 7000))
            try await reader.says("listens")
            let source = try mesh.launch("source", calls: ["sink"], command: send(mesh, to: "sink.mesh:7000"))
            try await drains(source)
            let outcome = try await source.end(SIGTERM)
            #expect(outcome.ending == .exited(3), "\(outcome)")
            #expect(outcome.error.contains("reset 1 connection with about"), "\(outcome)")
            #expect(try await finish(reader, mesh).hasSuffix(" reset"))
            #expect(mesh.records(of: "source").contains { $0["reason"].text == "shutdown" })
        }
    }

    @Test("a message is delivered although its program exits while it has no sidecar", arguments: Setting.one)
    func betweenSidecars(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let reader = try mesh.launch(
                "sink", serves: ["7000"], accepts: ["source"], command: read(mesh, "listen", 7000))
            try await reader.says("listens")
            let program = """
                import signal, socket
                signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
                address = socket.gethostbyname("sink.mesh")
                print("resolved", flush=True)
                signal.sigwait([signal.SIGUSR1])
                socket.create_connection((address, 7000)).sendall(bytes(3000))
                """
            let source = try mesh.launch(
                "source", calls: ["sink:7000"], command: mesh.python("source", program))
            try await source.says("resolved")
            let launcher = Int(source.process.pid)
            let sidecars = try mesh.processes(of: "mesh-sidecar")
            let sidecar = try #require(Processes.children(of: launcher).first(where: sidecars.contains))
            let others = Processes.descendants(of: launcher).filter { $0 != sidecar }
            // The launcher is stopped, so that it sees the ends of sidecar and program together.
            kill(pid_t(launcher), SIGSTOP)
            try await eventually("the launcher to stop") { Processes.isStopped(launcher) }
            kill(pid_t(sidecar), SIGKILL)
            try await eventually("the sidecar to end") { !Processes.isAlive(sidecar) }
            if let program = others.last { kill(pid_t(program), SIGUSR1) }
            try await eventually("the program to end") { !others.contains(where: Processes.isAlive) }
            kill(pid_t(launcher), SIGCONT)
            let outcome = try await source.outcome()
            #expect(outcome.isSuccess && outcome.error.isEmpty, "\(outcome)")
            #expect(try await finish(reader, mesh) == "3000 clean")
        }
    }

    @Test("a changed config cuts a draining connection, and the launch says so", arguments: Setting.one)
    func cut(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            func config(_ from: String) throws -> String {
                try mesh.write(
                    "mesh: 1\nworkload: pub\npublish: [{port: \(port), to: 7000, from: [\(from)]}]\n",
                    to: "pub.yaml")
            }
            let server = try mesh.launch(
                options: ["--config", try config("127.0.0.0/8")], command: send(mesh, to: "7000"))
            try await server.says("listens")
            let reader = try mesh.start(read(mesh, "127.0.0.1", port), as: "reader")
            try await drains(server)
            _ = try config("10.0.0.0/8")
            let reload = try await mesh.host("mesh", "reload", "pub")
            #expect(reload.isSuccess, "\(reload)")
            let outcome = try await server.outcome()
            #expect(
                outcome.ending == .exited(3) && outcome.error.contains("delivered (policy)"), "\(outcome)")
            #expect(try await finish(reader, mesh).hasSuffix(" reset"))
        }
    }

    @Test(
        "a stalled download delays no restart, and has the rest of the stop timeout",
        arguments: Setting.one, [true, false])
    func restarted(_ setting: Setting, readsInTime: Bool) async throws {
        try await Mesh.with(setting) { mesh in
            let port = try FreePort.next()
            let file = try mesh.write(
                """
                [Service]
                ExecStart=/usr/bin/env \(try send(mesh, to: "7000", "signal").joined(separator: " "))
                TimeoutStopSec=\(readsInTime ? 120 : 5)

                [X-Mesh]
                publish=\(port):7000

                """, to: "web.service")
            let applied = try await mesh.host("mesh", "apply", file)
            try #require(applied.isSuccess, "\(applied)")
            func launcher() async throws -> Int? {
                let list = try JSON(parsing: try await mesh.host("mesh", "ps", "--json").output)["workloads"]
                    .list
                return list.first { $0["workload"].text == "default/web" && $0["state"].text == "running" }?[
                    "launcher_pid"
                ].number
            }
            let first = try await awaited("the first launch") { try await launcher() }
            let reader = try mesh.start(read(mesh, "127.0.0.1", port), as: "reader")
            let count = try await sent(mesh)

            let restart = try await mesh.host("mesh", "restart", "web")
            #expect(restart.isSuccess, "\(restart)")
            try await eventually("the successor") { try await launcher().map { $0 != first } == true }
            if readsInTime {
                #expect(Processes.isAlive(first))
                #expect(try await finish(reader, mesh) == "\(count) clean")
            }
            try await eventually("the first launch to end") { !Processes.isAlive(first) }
            if !readsInTime { #expect(try await finish(reader, mesh).hasSuffix(" reset")) }
            #expect(try await mesh.host("mesh", "rm", "web").isSuccess)
        }
    }
}
