// Ports that a program opens while its callers know that they are closed.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct LatePortTests {
    /// Takes one connection, once a line has come.
    private static let sink = """
        import socket, sys
        sys.stdin.readline()
        listener = socket.create_server(("0.0.0.0", 7600))
        connection, _ = listener.accept()
        listener.close()
        print("got", connection.makefile().read(), flush=True)
        """

    /// Tries until it is let in.
    private static let source = """
        import socket, time
        refusals = 0
        while True:
            try:
                connection = socket.create_connection(("sink.mesh", 7600), 30)
                break
            except ConnectionRefusedError:
                refusals += 1
                if refusals == 3: print("refused", flush=True)
                time.sleep(0.05)
        connection.sendall(b"backup")
        """

    @Test(
        "a server that accepts only one connection gets the real caller's, even after earlier refusals",
        arguments: Setting.pairs)
    func oneConnection(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let input = Pipe()
            let sink = try mesh.launch(
                "sink", serves: ["7600"], accepts: ["source"],
                input: input.fileHandleForReading.fileDescriptor,
                command: mesh.python("sink", Self.sink))
            let source = try mesh.launch(
                "source", calls: ["sink"], command: mesh.python("source", Self.source))
            try await source.says("refused")
            try await eventually("a port that counts as closed") {
                try await source.status()["calls"].list.first?["verdicts"].list.first?["verdict"].text
                    == "down"
            }
            input.fileHandleForWriting.write(Data("open\n".utf8))
            try await sink.says("got backup")
            #expect(try await source.outcome().isSuccess)
        }
    }

    /// Names each new port to its client by a connection that is open.
    private static let worker = """
        import socket
        control = socket.create_server(("0.0.0.0", 7500))
        while True:
            client, _ = control.accept()
            family = client.recv(1)
            if family == b"u":
                data = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                data.bind(("0.0.0.0", 9000 + client.getpeername()[1] % 1000))
            elif family == b"6":
                data = socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=False)
            else:
                data = socket.create_server(("0.0.0.0", 0))
            client.sendall(b"%d" % data.getsockname()[1])
            data.settimeout(20)
            if family == b"u":
                _, sender = data.recvfrom(9)
                data.sendto(b"data", sender)
            else:
                data.accept()[0].sendall(b"data")
            data.close()
            client.close()
        """

    private static let client = """
        import socket, sys
        for family in sys.argv[1].encode() * 5:
            control = socket.create_connection(("worker.mesh", 7500))
            control.sendall(bytes([family]))
            port = int(control.recv(9))
            if family == ord("u"):
                data = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                data.settimeout(20)
                data.connect(("worker.mesh", port))
                data.send(b"?")
            else:
                data = socket.create_connection(("worker.mesh", port), 20)
            assert data.recv(9) == b"data"
            control.recv(1)
        print("all")
        """

    @Test(
        "a newly opened port is reachable as soon as the server announces it to its client",
        arguments: Setting.otherPairs)
    func newPorts(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let worker = try mesh.launch(
                "worker", serves: ["any"], accepts: ["client"], command: mesh.python("worker", Self.worker))
            try await worker.listens(on: 7500)
            let families = setting.datapath == .veth ? "4u6" : "4u"
            let client = try await mesh.run(
                "client", calls: ["worker"], command: mesh.python("client", Self.client, families))
            #expect(client.line == "all", "\(client)")
        }
    }
}
