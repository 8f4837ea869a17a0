// Guests with `--beside`, in network namespaces. Tests/EndToEnd/Containers runs them under real engines.

import Foundation
import Testing

@testable import Harness

@Suite("Guests", .scheduled(.medium))
struct GuestTests {
    /// Echoes on TCP and UDP port 7000 of the loopback address.
    static let echo = """
        import socket, threading
        def serve(peer):
            while part := peer.recv(65536):
                peer.sendall(part)
            peer.close()
        def datagrams():
            while True:
                udp.sendto(*udp.recvfrom(100))
        udp = socket.socket(type=socket.SOCK_DGRAM)
        udp.bind(("127.0.0.1", 7000))
        threading.Thread(target=datagrams).start()
        server = socket.create_server(("127.0.0.1", 7000))
        print("listening")
        while True:
            peer, source = server.accept()
            print("from", source[0])
            threading.Thread(target=serve, args=(peer,)).start()
        """

    /// Keeps a connection open until it is reset, or sends a last megabyte on SIGUSR1.
    static let holder = """
        import signal, socket, sys, threading
        def finish():
            peer.sendall(b"x" * 1000000)
            peer.shutdown(socket.SHUT_WR)
        signal.signal(signal.SIGUSR1, lambda *_: threading.Thread(target=finish).start())
        peer = socket.create_connection((sys.argv[1], int(sys.argv[2])))
        peer.sendall(b"open")
        print(peer.recv(4).decode())
        try:
            print("ended", len(peer.makefile("rb").read()))
        except ConnectionResetError:
            print("reset")
        """

    static let options = [
        "--name", "web", "--serve", "7000", "--serve", "7000/udp", "--accept", "client", "--call", "db:7000",
        "--publish", "127.0.0.2:7001:db:7000",
    ]

    func launch(on pod: Host, token: String) throws -> Running {
        try pod.launchGuest(Self.options, as: "web", token: token)
    }

    @discardableResult
    func start(on pod: Host, tokens: String...) async throws -> Running {
        try await pod.startGuest(Self.options, as: "web", token: tokens.joined(separator: "\n"))
    }

    @discardableResult
    func serve(on pod: Host) async throws -> Running {
        let program = try pod.start(pod.mesh.python("echo", Self.echo), as: "echo")
        try await program.says("listening")
        return program
    }

    func call(from host: Host) async throws -> Running {
        let client = try host.launch(
            "client", ["--call", "web:7000"], host.mesh.python("holder", Self.holder, "web.mesh", "7000"))
        try await client.says("open")
        return client
    }

    func guests(at host: Host) async throws -> [JSON] {
        try JSON(parsing: try await host.does(["hosts", "--guests", "--json"])).list
    }

    @Test("cancelling the join tokens names the managers whose tokens stay valid")
    func otherManagers() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            try await hosts[1].does(["join", "--host", "b", try await hosts[0].invite("--managers")])
            let cancelled: Outcome = try await hosts[0].mesh("invite", "--cancel")
            #expect(cancelled.error.hasSuffix("there too: b\n"), "\(cancelled)")
        }
    }

    @Test("another domain's token is not reported as cancelled")
    func foreignToken() async throws {
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let token = try await hosts[0].invite("--guests", "--may-run", "web")
            _ = try await hosts[1].invite("--guests", "--may-run", "web")
            let refused = try await hosts[1].mesh("invite", "--cancel", token)
            #expect(!refused.isSuccess && refused.error.contains("this domain"), "\(refused)")
        }
    }

    @Test(
        "a guest calls and is called; cancelling its token cuts both, and a new token lets it return",
        arguments: Effort.cases(Starter.ordinary, long: .root))
    func cancelling(starter: Starter) async throws {
        try await LocalNetwork.with("a", "pod", as: starter) { hosts in
            let (a, pod) = (hosts[0], hosts[1])
            let token = try await a.invite("--guests", "--may-run", "web")
            try await a.launch(
                "db", ["--serve", "7000", "--accept", "web"], a.mesh.python("echo", Self.echo)
            ).says("listening")
            let program = try await serve(on: pod)
            let sidecar = try await start(on: pod, tokens: token)
            let inbound = try await call(from: a)
            let outbound = try pod.start(
                pod.mesh.python("holder", Self.holder, "127.0.0.2", "7001"), as: "caller")
            try await outbound.says("open")
            #expect(program.output.contains("from 127.199."))
            #expect(try await pod.does(["status"]).contains("neither restricted nor recorded"))
            #expect(try await a.hosts().count == 1)
            try await pod.does(["check"])

            // The rest of the test needs the issuer again.
            let node = try #require(pod.mesh.nodeProcess())
            try await eventually("the idle issuer to exit") { Processes.children(of: node).isEmpty }

            let id = try #require(try await guests(at: a).first?["token"].text)
            #expect(try await !a.mesh("invite", "--cancel", "0123456789ab").isSuccess)
            // A stopped sidecar can't cut its own connections, so this shows that its peer does.
            let process = pid_t(try #require(try await sidecar.status()["sidecar_pid"].number))
            kill(process, SIGSTOP)
            try await a.does(["invite", "--cancel", String(id.prefix(12))])
            #expect(try await inbound.outcome(within: .seconds(15)).output == "open\nreset\n")
            kill(process, SIGCONT)
            #expect(try await outbound.outcome().output == "open\nreset\n")
            try await eventually("the guest to be unready") { try await !pod.isReadyGuest() }
            #expect(try await !pod.mesh("check").isSuccess)

            try pod.mesh.write(
                token + "\n" + (try await a.invite("--guests", "--may-run", "web")), to: "token")
            try await eventually("the guest to return: \(sidecar.error)") { try await pod.isReadyGuest() }
            let last = try await call(from: a)
            let datagram =
                "import socket; s = socket.socket(type=2); s.sendto(b'udp', ('web.mesh', 7000)); print(s.recv(9))"
            try await a.launch("client", ["--call", "web", "--join"], ["python3", "-c", datagram]).says("udp")

            sidecar.process.signal(SIGTERM)
            try await eventually("the drain to start") { try await !pod.isReadyGuest() }
            last.process.signal(SIGUSR1)
            #expect(try await last.outcome().output == "open\nended 1000000\n")
            #expect(try await sidecar.outcome().isSuccess)
            #expect(!pod.nodeLog.contains("issuer exited"))
            #expect(!(sidecar.error + pod.nodeLog + a.nodeLog).contains(token.suffix(20)))
        }
    }

    @Test("a guest renews its certificate at a manager that its token doesn't name, when its inviter is lost")
    func renewal() async throws {
        try await LocalNetwork.with("a", "b", "pod") { hosts in
            let (a, b, pod) = (hosts[0], hosts[1], hosts[2])
            let brief = ["MESH_ISSUER_SECONDS": "40"]
            let token = try await a.does(["invite", "--guests", "--may-run", "web"], environment: brief).code
            try await b.does(["join", try await a.invite("--managers")])
            try await serve(on: pod)
            let sidecar = try await start(on: pod, tokens: token)
            let client = try await call(from: b)
            await a.stopHard()
            try await eventually("a renewal at b: \(sidecar.error)", within: .seconds(90)) {
                try await pod.isReadyGuest() && b.nodeLog.contains("joined from")
            }
            #expect(client.output == "open\n")

            // The second signal ends the drain, and the open connection must not seem complete.
            sidecar.process.signal(SIGTERM)
            try await eventually("the drain to start") { try await !pod.isReadyGuest() }
            try await sidecar.end()
            #expect(try await client.outcome().output == "open\nreset\n")
        }
    }

    @Test(
        "a host of 0.3.0 calls a guest, never lists it, and loses the connection at a cancellation",
        .needs(.version3))
    func earlierHost() async throws {
        try await LocalNetwork.with("a", "old", "pod") { hosts in
            let (a, old, pod) = (hosts[0], hosts[1], hosts[2])
            try await old.install(try await old.mesh.unpackThirdRelease())
            try await old.does(["join", try await a.invite("--may-run", "client")])
            let token = try await a.invite("--guests", "--may-run", "web")
            // `mesh join` can be a container's entry point, and the launch may be a full one.
            for _ in 0..<2 { try await pod.does(["join", token]) }
            try await pod.launch(
                "web", ["--serve", "7000", "--accept", "client"], pod.mesh.python("echo", Self.echo)
            ).says("listening")
            #expect(try await !pod.launch("db", [], ["true"]).outcome().isSuccess)
            let file = try pod.mesh.write(token, to: "token")
            let reader = try await pod.start(
                ["mesh-launch", "--name", "web", "--join", "--", "sh", "-c", "cat \(file); echo ran"],
                as: "reader", environment: ["MESH_JOIN_FILE": file]
            ).outcome()
            #expect(reader.output == "ran\n")
            let client = try await call(from: old)
            #expect(try await old.hosts().count == 2)
            let cancelled = try await a.mesh("invite", "--cancel", token)
            #expect(cancelled.isSuccess && cancelled.error.contains("(old)"), "\(cancelled)")
            #expect(try await client.outcome().output == "open\nreset\n")
        }
    }

    @Test(
        "guests that come and go leave nothing behind, and never stop a service with takeover",
        .scheduled(.long))
    func churn() async throws {
        try await LocalNetwork.with("a", "b", "c", "pods") { hosts in
            let (a, pods) = (hosts[0], hosts[3])
            let site = try await DataHosts(Array(hosts[..<3]))
            let file =
                "volumes: {data: {}, more: {}}\nservices:\n  db: {\(DataHosts.idle), volumes: ['data:/db'], x-mesh: {takeover: yes}}"
            try await site.apply(file, on: a)
            try await site.copy("db", from: a)
            try await eventually("a takeover to be possible", within: DataHosts.slow) {
                try await site.outcome(a, ["check"]).isSuccess
            }
            let started = "busybox cut -d' ' -f22 /proc/1/stat"
            let before = try await site.inside("db", started, from: a)
            let token = try pods.mesh.write(
                try await a.invite("--guests", "--may-run", "web", "--may-run", "p/*"), to: "token")
            try await serve(on: pods)
            var names: Set<String> = []
            let (rounds, size) = Effort.isLong ? (30, 10) : (1, 4)
            for round in 0..<rounds {
                // Each launch is process 1 of its own namespace, so that its node ends with it, as in a container.
                let launches = try (0..<size).map { number in
                    let directory = "\(pods.mesh.work)/\(round)-\(number)"
                    return try pods.start(
                        ["unshare", "--pid", "--kill-child", "--mount-proc", "mesh-launch", "--beside"]
                            + Self.options.prefix(8), as: "web",
                        environment: [
                            "MESH_JOIN_FILE": token, "MESH_STATE_DIR": directory,
                            "MESH_RUNTIME_DIR": directory + "/run",
                        ])
                }
                try await eventually("round \(round): \(launches.map(\.error))") {
                    names.formUnion(try await guests(at: hosts[1]).compactMap { $0["name"].text })
                    return names.count == (round + 1) * size
                        && launches.allSatisfy { $0.error.contains("through host") }
                }
                try await call(from: hosts[round % 3]).end()
                for (number, launch) in launches.enumerated() {
                    let parent = launch.process.pid
                    let child = try String(
                        contentsOfFile: "/proc/\(parent)/task/\(parent)/children", encoding: .utf8)
                    kill(try #require(pid_t(child.filter(\.isNumber))), number % 2 == 0 ? SIGTERM : SIGKILL)
                    #expect(try await launch.outcome().isSuccess == (number % 2 == 0), "\(launch.error)")
                }
            }
            for host in hosts[..<3] {
                try await eventually("\(host.name) to list no guest") { try await guests(at: host).isEmpty }
                #expect(try await host.hosts().count == 3)
                try await site.type(host, "check")
            }
            #expect(try await site.outcome(a, ["exec", "p/db", "sh", "-c", started]).line == before)
            try a.mesh.write(
                "name: p\n\(file)\n  new: {\(DataHosts.idle), volumes: ['more:/db']}", to: "compose.yaml")
            try await site.type(a, "up", "-d", "new")
        }
    }
}
