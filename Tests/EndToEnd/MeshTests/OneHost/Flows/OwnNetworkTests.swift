// The network behaviour that programs expect from a host, with the default range of addresses.

import Foundation
import Testing

@testable import Harness

@Suite(.scheduled)
struct OwnNetworkTests {
    static let unpinned = ["MESH_ADDRESSES": ""]

    /// Each of two peers sends until both have heard the other, and says from where. They tell each other by files.
    private static let peer = """
        import os, socket, sys, time
        own, other = sys.argv[1:]
        address = socket.gethostbyname(other + ".mesh")
        def tell(what, text=""):
            open(f"{own}.new", "w").write(text); os.rename(f"{own}.new", f"{own}.{what}")
        def learn(what):
            while not os.path.exists(f"{other}.{what}"): time.sleep(0.02)
            return open(f"{other}.{what}").read()
        def talk(what, port, connects=False):
            media = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); media.bind(("0.0.0.0", port)); media.settimeout(0.1)
            tell(what, str(media.getsockname()[1]))
            theirs = (address, int(learn(what)))
            if connects: media.connect(theirs)
            tell(what + "-open"); learn(what + "-open")
            senders = []
            while len(senders) < 5 or not os.path.exists(f"{other}.{what}-heard"):
                try:
                    media.sendto(b"voice", theirs); senders.append(media.recvfrom(9)[1])
                except OSError: pass
                if len(senders) == 5: tell(what + "-heard")
                time.sleep(0.02)
            print(what, set(senders) == {theirs} or senders)
        def stream():
            made = socket.socket(); made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1); made.bind(("0.0.0.0", 4001))
            return made
        server = stream(); server.listen()
        talk("equal", 1194); talk("chosen", 0); talk("connected", 0, True)
        if own == "left":
            while stream().connect_ex((address, 4001)): time.sleep(0.05)
            print("tcp", learn("port"))
        else:
            tell("port", str(server.accept()[1][1]))
        """

    @Test("peers see each other's own ports, be they equal or the kernel's choice", arguments: Setting.all)
    func peers(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let script = try mesh.python("peer", Self.peer)
            let peers = try [("left", "right"), ("right", "left")].map { own, other in
                try mesh.launch(
                    own, serves: ["any"], accepts: [other], calls: [other], environment: Self.unpinned,
                    command: script + [own, other])
            }
            let left = try await peers[0].outcome()
            let right = try await peers[1].outcome()
            let heard = "equal True\nchosen True\nconnected True\n"
            #expect(left.output == heard + "tcp 4001\n" && right.output == heard, "\(left) \(right)")
        }
    }

    @Test(
        "one UDP socket reaches several ports of a served range, and none outside it",
        arguments: Setting.pairs)
    func range(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let echo = """
                import select, socket
                sockets = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(3)]
                for media, port in zip(sockets, (50000, 50100, 50101)): media.bind(("0.0.0.0", port))
                print("open")
                while True:
                    for media in select.select(sockets, [], [])[0]:
                        sender = media.recvfrom(9)[1]; media.sendto(b"%d" % sender[1], sender)
                """
            let ask = """
                import socket
                media = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); media.bind(("0.0.0.0", 50000)); media.settimeout(0.5)
                for port in (50000, 50100, 50101):
                    media.connect(("server.mesh", port))
                    while True:
                        try:
                            media.send(b"x"); answer, sender = media.recvfrom(9)
                            if sender[1] == port: print(answer.decode()); break
                        except TimeoutError: pass
                        except ConnectionRefusedError:
                            if port == 50101: print("refused"); break
                """
            let server = try mesh.launch(
                "server", serves: ["50000-50100/udp"], accepts: ["client"], environment: Self.unpinned,
                command: mesh.python("echo", echo))
            try await server.says("open")
            let client = try await mesh.run(
                "client", calls: ["server"], environment: Self.unpinned, command: mesh.python("ask", ask))
            #expect(client.output == "50000\n50000\nrefused\n", "\(client)")
            let why = try await mesh.host("mesh", "why")
            // The kernel may have chosen so high a port.
            #expect(why.output.contains("server.mesh:50101") && why.output.contains("--serve any"), "\(why)")
        }
    }

    private static let itself = """
        import os, socket, threading
        def echo(connection):
            while data := connection.recv(65536): connection.sendall(data)
            connection.close()
        def serve(port):
            server = socket.create_server(("127.0.0.1", port))
            def run():
                while True: threading.Thread(target=echo, args=(server.accept()[0],), daemon=True).start()
            threading.Thread(target=run, daemon=True).start()
        def call(port, size=5):
            try: connection = socket.create_connection(("web.mesh", port))
            except ConnectionRefusedError: return "refused"
            data = os.urandom(size)
            threading.Thread(target=lambda: (connection.sendall(data), connection.shutdown(socket.SHUT_WR))).start()
            return connection.makefile("rb").read() == data
        print(call(8080))
        for port in (8080, 8081, 9000): serve(port)
        print(call(8080), call(8080, 4 << 20), call(80), call(9000))
        results = []
        callers = [threading.Thread(target=lambda: results.append(call(8080))) for _ in range(20)]
        for caller in callers: caller.start()
        for caller in callers: caller.join()
        print(results == [True] * 20)
        """

    @Test("a server on 127.0.0.1 reaches the ports that it serves by its own name", arguments: Setting.all)
    func ownName(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let web = try await mesh.run(
                "web", serves: ["8080", "80:8081"], environment: Self.unpinned,
                command: mesh.python("web", Self.itself))
            #expect(web.output == "refused\nTrue True True refused\nTrue\n", "\(web)")
        }
    }

    @Test(
        "peers are reachable through eth0, and answer ping only if they run and accept the caller",
        arguments: Setting.otherPairs)
    func pings(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            try Skip.unlessInstalled("ping", "curl")
            for (name, caller) in [("web", "monitor"), ("closed", "somebody")] {
                try await mesh.launch(
                    name, serves: ["8000"], accepts: [caller], environment: Self.unpinned,
                    command: ["python3", "-m", "http.server", "8000"]
                ).listens(on: 8000)
            }
            let script = """
                until curl -s -o /dev/null --interface eth0 http://web.mesh:8000/; do sleep 0.1; done
                until ping -4 -c 1 -W 1 web.mesh >/dev/null; do :; done
                for name in closed nobody; do ping -c 1 -W 0.5 $name.mesh | grep -o '. received'; done
                """
            let monitor = try await mesh.run(
                "monitor", calls: ["web", "closed", "nobody"], environment: Self.unpinned,
                command: ["sh", "-c", script])
            #expect(monitor.output == "0 received\n0 received\n", "\(monitor)")
        }
    }

    @Test("multicast that isn't carried is said once, in the log and by mesh why", arguments: Setting.pairs)
    func multicast(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let script = """
                import socket, time
                sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
                while True:
                    for group in (("224.2.2.3", 54327), ("224.0.0.251", 5353)): sender.sendto(b"anybody?", group)
                    time.sleep(0.2)
                """
            _ = try mesh.launch("member", environment: Self.unpinned, command: mesh.python("member", script))
            try await eventually("mesh why to count both") {
                let why = try await mesh.host("mesh", "why").output
                return why.contains("times): multicast and broadcast aren't carried")
                    && why.contains("--lan discover")
            }
            #expect(mesh.sidecarLogs.components(separatedBy: "refused 224.2.2.3:54327").count == 2)
        }
    }
}
