// Projects that share one Caddy: none hurts another, and every guard closes.
//
// `MESH_SITE_ROUNDS` names a number of rounds in place of 10, and adds more requests, clients that keep their connections, and gRPC.

import Foundation
import Testing

@testable import Harness

@Suite("Sites of several projects", .scheduled(.long, minutes: 60))
struct SharedSiteTests {
    private static let rounds: Int? = ProcessInfo.processInfo.environment["MESH_SITE_ROUNDS"].flatMap {
        Int($0)
    }

    /// Answers with its project and the person, or with an endless event stream or websocket.
    private static let server = """
        import http.server, sys, time
        class Page(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(101 if self.path == '/socket' else 200)
                if self.path == '/socket': self.send_header('Connection', 'Upgrade'); self.send_header('Upgrade', 'websocket')
                if self.path == '/events': self.send_header('Content-Type', 'text/event-stream')
                self.end_headers()
                while self.path in ('/events', '/socket'):
                    self.wfile.write(b'data: x\\n\\n'); time.sleep(0.2)
                self.wfile.write(f"{sys.argv[1]} {self.headers['X-Forwarded-User']}".encode())
            def log_message(*_): pass
        http.server.ThreadingHTTPServer.request_queue_size = 128
        http.server.ThreadingHTTPServer(('', 8080), Page).serve_forever()
        """

    /// Up to 40 requests a second and a stream at each host, beside tries at guarded paths. It prints all that goes wrong.
    /// A long run, or a run with `MESH_SITE_ROUNDS`, makes up to 120 requests a second.
    private static let client = """
        import http.client, os, socket, ssl, subprocess, sys, threading, time
        context, done = ssl._create_unverified_context(), []
        pause = \(Effort.isLong || rounds != nil ? 0.05 : 0.15)
        def connect(host, name, port=443):
            link = http.client.HTTPSConnection(name, context=context)
            link._create_connection = lambda *_: socket.create_connection((host, port), 60)
            return link
        def get(link, path):
            link.request('GET', path); answer = link.getresponse()
            return answer.status, answer.read()
        def load(host, keeps):
            link, due = connect(host, 'shop.test'), time.time()
            while not os.path.exists('over'):
                try: found = get(link, '/')
                except Exception as error: found = repr(error)
                if found != (200, b'first None'): print('lost', host, keeps, found, time.strftime('%T'), flush=True)
                if not keeps or type(found) is str: link.close()
                done.append(1); due = max(due + pause, time.time() - 1); time.sleep(max(0, due - time.time()))
        def stream(host):
            link = connect(host, 'shop.test'); link.request('GET', '/events'); answer = link.getresponse()
            os.write(1, b'streams\\n')
            try:
                while not os.path.exists('over'): assert answer.readline()
            except Exception as error: print('lost the stream of', host, repr(error), flush=True)
        def websocket(host):
            link = connect(host, 'shop.test'); link.request('GET', '/socket', headers={'Connection': 'Upgrade', 'Upgrade': 'websocket'})
            lines = link.sock.makefile('rb'); assert b' 101 ' in lines.readline()
            while not os.path.exists('over') and lines.readline(): pass
            if not os.path.exists('over'): print('lost the websocket of', host, flush=True)
            else: os.write(2, f'kept the websocket of {host}\\n'.encode())
        def intrude(host):
            while not os.path.exists('over'):
                for name, port in [('shop.test', 443)] + [('other.test', port) for port in (443, 444, 8443)]:
                    try:
                        if get(connect(host, name, port), '/admin')[0] == 200: print('open', name, port, flush=True)
                    except (OSError, http.client.HTTPException): pass
                    time.sleep(2 * pause)
        jobs = [(load, False), (load, sys.argv[1] == 'true'), (stream,), (intrude,)]
        if not subprocess.check_output(['caddy', 'version']).lstrip(b'v').startswith(b'2.6.'): jobs.append((websocket,))
        threads = [threading.Thread(target=job, args=[f'10.79.0.{n}', *more]) for n in (1, 2, 3) for job, *more in jobs]
        begin = time.time()
        for thread in threads: thread.start()
        for thread in threads: thread.join()
        print(len(done), 'requests in', int(time.time() - begin), 's', file=sys.stderr)
        """

    private let share: String

    init() throws { share = try NetworkShare.directory() }

    private func network(_ names: String..., body: ([Host]) async throws -> Void) async throws {
        try Skip.unlessInstalled("caddy", "openssl")
        try await LocalNetwork.with(names) { hosts in
            try hosts[0].mesh.write(Self.server, to: share + "/server.py")
            do { try await body(hosts) } catch {
                for host in hosts { await host.stopHard() }
                throw error
            }
            for host in hosts { await host.stopHard() }
        }
    }

    @discardableResult
    private func apply(_ project: String, _ lines: String, on host: Host) async throws -> Outcome {
        let text = """
            mesh: 1
            namespace: \(project)
            workload: web
            command: [python3, \(share)/server.py, \(project)]
            serves: [8080]
            \(lines)
            """
        let file = try host.mesh.write(text, to: project + ".yaml")
        return try await host.start(["mesh", "apply", file], as: "apply").outcome(within: .seconds(180))
    }

    /// The second project's files, each with the words of its refusal.
    private static func variants(_ share: String) -> [(lines: String, refusal: String?)] {
        func sites(_ more: String = "", password: String = "'bob:x'") -> String {
            "site: [{name: other.test\(more)}, {name: other.test/admin, password: \(password)\(more)}]"
        }
        return [
            (sites(", https: 444"), nil), (sites(", https: 8443, http: 8080"), nil), (sites(), nil),
            (sites(", certificate: \(share)/odd.pem, key: \(share)/odd.key"), "Caddy rejected the site"),
            (sites(password: "['bob:old', 'bob:new']"), "several passwords"),
            ("site: shop.test/ADMIN", "is already a site of first/web"),
            ("publish: ['443:8080']", "serves the site shop.test of first/web"),
            ("site: {name: other.test, http: 443, https: 80}", "both HTTP and HTTPS"), ("", nil),
        ]
    }

    @Test("one project loses no request while another goes through good and bad changes")
    func neighbours() async throws {
        try await network("a", "b", "c", "outside") { hosts in
            let site = try await DataHosts(Array(hosts[..<3]))
            let odd =
                "-newkey ec -pkeyopt ec_paramgen_curve:brainpoolP256r1 -addext subjectAltName=DNS:other.test"
            try await site.shell(
                hosts[0],
                "cd \(share); openssl req -x509 -nodes -subj /CN=x \(odd) -keyout odd.key -out odd.pem")
            let own = "instances: 2\nsite: [shop.test, {name: shop.test/admin, password: 'ann:x'}]"
            try #require(try await apply("first", own, on: hosts[0]).isSuccess)
            for number in 1...3 {
                try await eventually("the site at host \(number)", within: DataHosts.slow) {
                    let words = ["-k", "--connect-to", "::10.79.0.\(number):", "https://shop.test/"]
                    return try await hosts[3].curl(words).output == "first None"
                }
            }
            // A young Caddy reloads without a warning to the clients that keep their connections.
            if Self.rounds != nil { try await Task.sleep(for: .seconds(16)) }
            let client = try hosts[3].start(
                hosts[3].mesh.python("client", Self.client, "\(Self.rounds != nil)"), as: "client")
            try await client.says("streams\nstreams\nstreams")
            let variants = Self.variants(share)
            var seed: UInt64 = 65
            for round in 0..<(Self.rounds ?? 10) {
                seed = seed &* 6_364_136_223_846_793_005 &+ 1
                let host = hosts[Int(seed >> 40) % 3]
                let (lines, refusal) = variants[
                    (round < variants.count ? round : Int(seed >> 50)) % variants.count]
                guard !lines.isEmpty else {
                    _ = try await site.outcome(host, ["rm", "evil/web"])
                    continue
                }
                let applied = try await apply("evil", lines, on: host)
                #expect(
                    refusal.map { !applied.isSuccess && applied.error.contains($0) } ?? applied.isSuccess,
                    "\(round) \(lines): \(applied)")
            }
            try hosts[3].mesh.write("", to: "over")
            let seen = try await client.outcome(within: DataHosts.slow)
            print("sites: \(seen.error)")
            #expect(seen.isSuccess && seen.output == "streams\nstreams\nstreams\n", "\(seen)")
        }
    }

    @Test("a site's access control applies on every route to it, and to open streams")
    func guards() async throws {
        try await network("a", "outside") { hosts in
            let (a, outside) = (hosts[0], hosts[1])
            let way = ["-k", "--path-as-is", "--connect-to", "::10.79.0.1:"]
            func page(_ url: String, _ more: String...) async throws -> String {
                try await outside.curl(way + ["-w", " %{http_code}", url] + more).output
            }
            func sites(from: String) -> String {
                "site: [{name: ['https://both.test', 'http://both.lan'], from: \(from)}, {name: both.test/admin, password: 'ann:x'}]"
            }
            let applied = try await apply(
                "shop", sites(from: "10.79.0.0/24") + "\npublish: ['7000:8080']", on: a)
            #expect(
                applied.isSuccess && applied.error.contains("port 7000 exposes the program behind both.test"),
                "\(applied)")
            #expect(try await a.mesh("check").output.contains("without the site's access control"))
            #expect(try await page("https://both.test/", "-HX-Forwarded-User: ann") == "shop None 200")
            #expect(try await page("http://both.lan/") == "shop None 200")
            #expect(try await page("http://both.test/") == " 308")
            for path in ["/admin;a=b", "/;x/admin/y", "/x/..;/admin"] {
                #expect(try await page("https://both.test" + path) == " 401", "\(path)")
            }
            let stream = try outside.start(["curl", "-sN", "https://both.test/events"] + way, as: "stream")
            try await stream.says("data: x")
            #expect(try await apply("shop", sites(from: "10.79.0.1"), on: a).isSuccess)
            _ = try await stream.outcome(within: DataHosts.slow)

            let question = ["mesh", "explain", "outside/clients", "shop/web:8080"]
            #expect(try await a.start(question, as: "explain").outcome().isSuccess)
            if Self.rounds != nil { try await remoteCalls(on: a, from: outside) }
            let policy =
                "mesh-policy: 1\nunmatched: configs\nrules:\n  - deny: {from: 'outside/*', to: shop/web}\n"
            try await a.type("trust", "policy-key")
            try await a.type("policy", "apply", try a.mesh.write(policy, to: "policy.yaml"))
            try await eventually("the policy to close the site", within: DataHosts.slow) {
                try await page("https://both.test/admin", "-uann:x") == " 502"
            }
            #expect(try await a.start(question, as: "explain").outcome().ending == .exited(3))
        }
    }

    private func remoteCalls(on host: Host, from outside: Host) async throws {
        let program = """
            import concurrent.futures, grpc, sys
            if len(sys.argv) > 1:
                trust = grpc.ssl_channel_credentials(open(sys.argv[1], 'rb').read())
                channel = grpc.secure_channel('10.79.0.1:443', trust, [('grpc.ssl_target_name_override', 'rpc.test')])
                sys.exit(print(*channel.stream_stream('/t/echo')(iter([b'a', b'b']), timeout=60)))
            server = grpc.server(concurrent.futures.ThreadPoolExecutor(2))
            echo = grpc.stream_stream_rpc_method_handler(lambda requests, context: requests)
            server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler('t', {'echo': echo})])
            server.add_insecure_port('[::]:5000'); server.start(); server.wait_for_termination()
            """
        let file = try host.mesh.write(program, to: share + "/rpc.py")
        try await host.type(
            "apply",
            try host.config("rpc", "command: [/usr/bin/python3, \(file)]\nserves: [5000]\nsite: rpc.test"))
        let root = try host.mesh.write(try await host.type("site", "authority"), to: share + "/root.pem")
        let called = try await outside.start(["/usr/bin/python3", file, root], as: "rpc").outcome()
        #expect(called.line == "b'a' b'b'", "\(called)")
    }
}
