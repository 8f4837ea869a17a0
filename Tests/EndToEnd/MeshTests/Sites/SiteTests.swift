// Sites with Debian's Caddy and lego, beside pebble.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.long, minutes: 20))
struct SiteTests {
    /// Answers with its version, the path, the client, the person and the size of the body. It also plays two other parts: an
    /// oauth2-proxy that knows one cookie, and a DNS provider that passes records on to pebble's name server.
    private static let server = """
        import http.server, json, sys, urllib.request
        class Page(http.server.BaseHTTPRequestHandler):
            protocol_version = 'HTTP/1.1'
            def do_GET(self):
                body = self.rfile.read(int(self.headers.get('Content-Length', 0)))
                if self.path == '/present':
                    record = json.loads(body)
                    urllib.request.urlopen('http://127.0.0.1:8055/set-txt', json.dumps({'host': record['fqdn'], 'value': record['value']}).encode())
                is_stranger = self.path.startswith('/oauth2/auth') and self.headers['Cookie'] != 'who=ann'
                text = f"{sys.argv[1]} {self.path} {self.headers['X-Forwarded-For']} {self.headers['X-Forwarded-User']} {len(body)}".encode()
                self.send_response(401 if is_stranger else 200)
                self.send_header('X-Auth-Request-Email', 'ann@example.com')
                self.send_header('Content-Length', len(text))
                self.end_headers()
                self.wfile.write(text)
            do_POST = do_GET
            def log_message(*_): pass
        http.server.ThreadingHTTPServer(('', 8080), Page).serve_forever()
        """

    /// POSTs on one connection until a file is there, and prints each answer that differs from the last one.
    private static let client = """
        import http.client, os, socket, ssl, sys, time
        client, last = http.client.HTTPSConnection('app.example.com', context=ssl.create_default_context(cafile=sys.argv[1])), None
        client._create_connection = lambda *_: socket.create_connection(('10.79.0.2', 443))
        while not os.path.exists('over'):
            client.request('POST', '/', b'x' * 100)
            answer = client.getresponse()
            seen = f'{answer.status} {answer.read().decode()[:2]}'
            if seen != last: print(last := seen, flush=True)
            time.sleep(0.05)
        """

    /// Holds the program, which every host may have to run.
    private let share: String

    init() throws { share = try NetworkShare.directory() }

    private func network(_ names: String..., body: ([Host]) async throws -> Void) async throws {
        try Skip.unlessInstalled("caddy", "lego", "pebble", "openssl")
        try await LocalNetwork.with(names) { hosts in
            do { try await body(hosts) } catch {
                for host in hosts { await host.stopHard() }
                throw error
            }
            for host in hosts { await host.stopHard() }
        }
    }

    private func web(_ name: String, on host: Host, version: String = "v1", _ lines: String...) throws
        -> String
    {
        let server = try host.mesh.write(SiteTests.server, to: share + "/server.py")
        let own = [
            "command: [python3, \(server), \(version)]", "serves: [8080]", "health: tcp://localhost:8080",
        ]
        return try host.config(name, (own + lines).joined(separator: "\n"))
    }

    @Test(
        "every host serves a site through a change of version, and another one renews it when the first is lost"
    )
    func domain() async throws {
        try await network("a", "b", "c", "outside") { hosts in
            let pebble = try await Pebble(on: hosts[3], at: "10.79.0.4", leadingTo: "10.79.0.3")
            try await pebble.giveTrust(to: hosts[0])
            let site = "site: {name: app.example.com, \(pebble.keys)}\ninstances: 2"
            try await serve(site, on: hosts, pebble)
            try await change(site, on: hosts[0], pebble)
            try await loseRenewer(of: hosts, pebble)
        }
    }

    private func awaitPage(_ text: String, at index: Int, _ pebble: Pebble) async throws {
        let address = "10.79.0.\(index + 1)"
        try await eventually("the page at \(address)", within: .seconds(90)) {
            try await pebble.host.page(
                "https://app.example.com/x", at: address, trusting: pebble.root, "--http2") == text
        }
    }

    private func serve(_ site: String, on hosts: [Host], _ pebble: Pebble) async throws {
        for index in 1...2 {
            let code = try await hosts[0].invite("--may-run", "*/*")
            try await hosts[index].type("join", "--host", hosts[index].name, code)
        }
        let file = try web("web", on: hosts[0], site)
        let applied = try await hosts[0].start(["mesh", "apply", file], as: "apply").outcome(
            within: .seconds(180))
        try #require(applied.isSuccess, "\(applied)")
        for index in 0...2 { try await awaitPage("v1 /x 10.79.0.4 None 0 200", at: index, pebble) }
        let redirected = try await pebble.host.page(
            "http://app.example.com/x?y", at: "10.79.0.2", trusting: pebble.root, "-L")
        #expect(redirected == "v1 /x?y 10.79.0.4 None 0 200")
    }

    private func change(_ site: String, on host: Host, _ pebble: Pebble) async throws {
        let words = try pebble.host.mesh.python("client", SiteTests.client, pebble.root)
        let client = try pebble.host.start(words, as: "client")
        try await client.says("200 v1")
        let file = try web("web", on: host, version: "v2", site)
        try await host.type("apply", file)
        try await client.says("200 v2")
        try pebble.host.mesh.write("", to: "over")
        let seen = try await client.outcome()
        #expect(seen.isSuccess && Set(seen.output.split(separator: "\n")) == ["200 v1", "200 v2"], "\(seen)")
    }

    private func loseRenewer(of hosts: [Host], _ pebble: Pebble) async throws {
        let renewer = try await hosts[1].sites().first?["obtained_by"].text
        // The first host has its machine's name.
        let lost = renewer == "b" ? 1 : renewer == "c" ? 2 : 0
        let rest = (0...2).filter { $0 != lost }
        await hosts[lost].stopHard()
        try await pebble.lead("app.example.com", to: "10.79.0.\(rest[1] + 1)")
        _ = try hosts[rest[1]].start(["mesh", "site", "renew", "app.example.com"], as: "renew")
        for index in rest {
            let host = hosts[index]
            try await eventually("a new certificate on \(host.name)", within: .seconds(120)) {
                try await Task.sleep(for: .milliseconds(250))
                return try await host.sites().first?["obtained_by"].text != renewer
            }
            try await awaitPage("v2 /x 10.79.0.4 None 0 200", at: index, pebble)
        }
    }

    @Test("a lone host says why a name gets no certificate, obtains a wildcard by DNS, and renews by itself")
    func authority() async throws {
        try await network("a", "outside") { hosts in
            let a = hosts[0]
            let outside = hosts[1]
            let pebble = try await Pebble(on: outside, at: "10.79.0.2", leadingTo: "10.79.0.1", lifetime: 30)
            try await pebble.giveTrust(to: a)
            _ = try outside.start(outside.mesh.python("provider", SiteTests.server, "dns"), as: "provider")
            try await pebble.lead("closed.example.com", to: "10.79.0.2")
            let dns =
                "dns: httpreq, resolver: \"10.79.0.2:8053\", HTTPREQ_ENDPOINT: \"http://10.79.0.2:8080\""
            let file = try web(
                "web", on: a, "site:", "- {name: [app.example.com, closed.example.com], \(pebble.keys)}",
                "- {name: [\"*.example.org\"], \(dns), \(pebble.keys)}")
            _ = try await a.start(["mesh", "apply", file], as: "apply").outcome(within: .seconds(120))
            try await eventually("the reason", within: .seconds(90)) {
                try await Task.sleep(for: .milliseconds(250))
                return try await a.mesh("check").output.contains(
                    "https://closed.example.com: port 80 is closed from outside")
            }
            for url in ["https://app.example.com/", "https://any.example.org/"] {
                try await eventually(url, within: .seconds(90)) {
                    try await outside.page(url, at: "10.79.0.1", trusting: pebble.root).hasPrefix("v1")
                }
            }
            let end = try #require(try await a.sites().first?["ends"].text)
            try await eventually("the renewal", within: .seconds(120)) {
                try await Task.sleep(for: .seconds(1))
                return try await a.sites().first?["ends"].text ?? "" > end
            }
        }
    }

    private func endingCertificate(of file: String, on host: Host) async throws {
        for days in [3, 30] {
            _ = try await host.certificate("own", for: "DNS:own.example.com", days: days)
            _ = try await host.mesh("apply", file)
            try await eventually("a trouble only for the certificate that ends", within: .seconds(60)) {
                try await host.mesh("alerts").output.contains("site own.example.com is expiring")
                    == (days == 3)
            }
        }
    }

    @Test("private names, own certificates and paths are served, and outside clients are kept out")
    func access() async throws {
        try await network("a", "outside") { hosts in
            let (a, outside) = (hosts[0], hosts[1])
            let own = try await a.certificate("own", for: "DNS:own.example.com")
            let files = [
                try web("auth", on: a, version: "auth", "site: {name: app.internal/api, strip: true}"),
                try web(
                    "web", on: a, "site:", "- app.internal", "- http://plain.example.com",
                    "- {name: own.example.com, certificate: own.pem, key: own.key}",
                    "- {name: near.internal, from: 10.79.0.1}",
                    "- {name: secret.internal, password: \"ann:open sesame\"}",
                    "- {name: login.internal, login: \"auth:8080\"}"),
            ]
            try await a.type("apply", files[0], files[1])
            let root = try a.mesh.write(try await a.type("site", "authority"), to: "root.pem")
            try await outside.receive(root)
            try await outside.succeed(["cp", a.outside(own), outside.outside(own)])
            func page(_ url: String, _ option: String = "-XGET", from client: Host? = nil) async throws
                -> String
            {
                try await (client ?? outside).page(
                    url, at: "10.79.0.1", trusting: url.contains("own.") ? own : root, option)
            }
            #expect(try await page("https://app.internal/api/x") == "auth /x 10.79.0.2 None 0 200")
            #expect(
                try await page("https://app.internal/apiary", "-HX-Forwarded-For: 10.1.1.1")
                    == "v1 /apiary 10.79.0.2 None 0 200")
            #expect(try await page("https://own.example.com/", "-dabc") == "v1 / 10.79.0.2 None 3 200")
            #expect(try await page("http://plain.example.com/").hasPrefix("v1"))
            #expect(try await page("http://other.example.com/").hasSuffix(" 404"))
            #expect(
                try await page("https://near.internal/", "-HX-Forwarded-For: 10.79.0.1").hasSuffix(" 403"))
            #expect(try await page("https://near.internal/", from: a).hasPrefix("v1"))
            #expect(try await page("https://secret.internal/", "-uann:wrong") == " 401")
            #expect(
                try await page("https://secret.internal/", "-uann:open sesame") == "v1 / 10.79.0.2 ann 0 200")
            #expect(
                try await page("https://login.internal/", "-HX-Forwarded-User: ann").hasPrefix(
                    "auth /oauth2/start "))
            #expect(
                try await page("https://login.internal/?q", "-bwho=ann")
                    == "v1 /?q 10.79.0.2 ann@example.com 0 200")
            try await eventually("the persons on record") {
                let log = try await a.type("logs", "mesh/sites")
                return log.contains(#""user_id":"ann""#) && log.contains(#""user_id":"ann@example.com""#)
            }

            _ = try await a.certificate("other", for: "DNS:other.example.com")
            for (site, reason) in [
                ("app.internal", "is already a site of default/web"),
                (
                    "{name: other.example.com, certificate: other.pem, key: own.key}",
                    "own.key does not match other.pem"
                ),
                (
                    "{name: new.example.com, certificate: other.pem, key: other.key}",
                    "not for new.example.com"
                ),
            ] {
                let refused = try await a.mesh("apply", try web("third", on: a, "site: \(site)"))
                #expect(refused.ending == .exited(2) && refused.error.contains(reason), "\(refused)")
            }
            try await endingCertificate(of: files[1], on: a)
            try await a.type("rm", "default/*")
            try await eventually("the ports are closed", within: .seconds(60)) {
                try await outside.curl(["http://10.79.0.1/"]).ending == .exited(7)
            }
        }
    }
}
