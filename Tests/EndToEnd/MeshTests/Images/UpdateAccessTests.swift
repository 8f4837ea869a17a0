// A scheduled update has the login and the proxy of `mesh apply`, and asks by HEAD.

import Foundation
import Testing

@testable import Harness

@Suite("Updates behind logins and proxies", .scheduled(.medium))
struct UpdateAccessTests {
    /// Stands before a registry: as a proxy for registry.test, and as a registry with tokens for anna. It prints each request.
    private static let front = """
        import http.client, http.server, os, sys, time, urllib.parse
        class Front(http.server.BaseHTTPRequestHandler):
            def answer(self, status, fields=(), body=b""):
                self.send_response(status)
                for field in fields: self.send_header(*field)
                self.end_headers()
                self.wfile.write(body)
            def do_GET(self):
                address = urllib.parse.urlsplit(self.path)
                given = self.headers["Authorization"]
                client = "curl" if self.headers.get("User-Agent", "").startswith("curl") else "skopeo"
                if not address.netloc and os.path.exists("holds-" + client):
                    print("holds", client, flush=True)
                    while os.path.exists("holds-" + client): time.sleep(0.1)
                if address.path == "/token":
                    return self.answer(200, body=b'{"token": "granted"}') if given == "Basic YW5uYTpzZWNyZXQ=" and not os.path.exists("revoked") else self.answer(401)
                if not address.netloc and given != "Bearer granted":
                    return self.answer(401, [("WWW-Authenticate", 'Bearer realm="http://127.0.0.1:5001/token",service="front"')])
                print(self.command, self.path, flush=True)
                registry = http.client.HTTPConnection(sys.argv[1])
                registry.request(self.command, address.path, headers={"Accept": ", ".join(self.headers.get_all("Accept", []))})
                response = registry.getresponse()
                self.answer(response.status, response.getheaders(), response.read())
            do_HEAD = do_GET
            def log_message(self, *_): pass
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 5001), Front)
        print("listens", flush=True)
        server.serve_forever()
        """

    /// Applies the file with a login and a proxy that end with the session.
    private static let session = """
        mkdir -p session ~/.config/containers
        printf '[[registry]]\\nlocation = "registry.test"\\ninsecure = true\\n' >~/.config/containers/registries.conf
        echo '{"auths": {"127.0.0.1:5001": {}}, "credsStore": "test"}' >session/config.json
        cat >session/docker-credential-test <<'END'
        #!/bin/sh
        [ "$1 $(cat)" = "get 127.0.0.1:5001" ] && echo '{"Username": "anna", "Secret": "secret"}'
        END
        chmod +x session/docker-credential-test
        PATH=$PWD/session:$PATH DOCKER_CONFIG=$PWD/session HTTP_PROXY=127.0.0.1:5001 HTTPS_PROXY=127.0.0.1:5001 mesh apply
        rm -r session
        """

    @Test(
        "a login of docker's credsStore and a proxy outlast the session, and a refused update fails mesh check"
    )
    func scheduled() async throws {
        try await LocalNetwork.with("a") { hosts in
            let a = hosts[0]
            let site = try await DataHosts(hosts)
            let registry = Registry(mesh: a.mesh, entry: a.entry)
            let (_, address) = try await registry.start()
            func push(_ version: String) async throws {
                let layout = try await ImageMaker(mesh: a.mesh).make(
                    version, ["sh", "busybox"], more: "echo \(version) >version")
                for name in ["private", "far"] { try await registry.push(layout, "\(address)/\(name):1") }
            }
            try await push("one")
            let front = try a.start(["python3", "-c", Self.front, address], as: "front")
            try await eventually("the front to listen") { front.output.contains("listens") }
            let service =
                "command: [busybox, sleep, infinity], stop_signal: SIGKILL, x-mesh: {update: {at: '@every 2s'}}"
            let check = "healthcheck: {test: [CMD, busybox, 'true'], interval: 200ms}"
            try a.mesh.write(
                "name: p\nservices:\n  private: {image: '127.0.0.1:5001/private:1', \(service), \(check)}\n  far: {image: 'registry.test/far:1', \(service), \(check)}\n",
                to: "compose.yaml")
            try await site.shell(a, Self.session)
            func requests(_ method: String) -> Int {
                front.output.components(separatedBy: "\(method) /v2/private/manifests/").count - 1
            }
            let pulls = requests("GET")
            try await eventually("two looks for a newer image") { requests("HEAD") >= 3 }
            #expect(requests("GET") == pulls && pulls <= 3, "\(front.output)")

            // These sessions have no proxy, and the updates still need it.
            try await site.shell(
                a,
                "mesh apply && mesh image update p/far && NO_PROXY=other.test SSL_CERT_DIR=/none mesh apply")
            try await push("two")
            for name in ["private", "far"] {
                try await eventually("the update of \(name)", within: DataHosts.slow) {
                    try await site.outcome(a, ["exec", "p/\(name)", "busybox", "cat", "/version"]).line
                        == "two"
                }
            }
            try await site.shell(a, "touch revoked")
            try await eventually("mesh check to fail", within: DataHosts.slow) {
                let checked = try await site.outcome(a, ["check"])
                return checked.ending == .exited(1) && checked.output.contains("can't update p/private")
            }
            try await eventually("the metric", within: DataHosts.slow) {
                try await site.outcome(a, ["metrics"]).output.contains(
                    #"mesh_trouble{kind="update",name="p/private"} 1"#)
            }
            #expect(try await site.type(a, "apply").contains("updates of 127.0.0.1:5001/private:1 will fail"))
            let moved = try await site.shell(
                a, "! HTTPS_PROXY=127.0.0.1:9 HTTP_PROXY=127.0.0.1:9 mesh image update p/far 2>&1")
            #expect(moved.contains("cannot reach the proxy for registry.test"), "\(moved)")
            try await expectLoginForgotten(site, front)
            try await expectLoginKeptBesideSweep(site, front)
        }
    }

    private func expectLogin(
        in names: [Substring], _ site: DataHosts, sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let a = site.hosts[0]
        let found = try await site.shell(
            a, "grep -rls YW5uYTpzZWNyZXQ \(a.mesh.state) \(a.mesh.runtime) | sed 's|.*/||'")
        #expect(found.split(separator: "\n") == names, sourceLocation: sourceLocation)
    }

    /// An update that waits for its registry is killed with its workloads, and leaves no login behind.
    private func expectLoginForgotten(_ site: DataHosts, _ front: Running) async throws {
        let a = site.hosts[0]
        try await site.shell(a, "touch holds-skopeo")
        try await eventually("a pull to wait", within: DataHosts.slow) {
            front.output.contains("holds skopeo")
        }
        try await expectLogin(in: ["access"], site)
        // A process that is killed while it saves the logins leaves this draft.
        try await site.shell(a, "cd \(a.mesh.state)/images && cp access access.new")
        try await site.type(a, "rm", "compose.yaml")
        try await expectLogin(in: [], site)
        try await site.shell(a, "rm holds-skopeo revoked")
    }

    /// Another workload is removed after `mesh apply` has kept the login, and before it has sent its order.
    private func expectLoginKeptBesideSweep(_ site: DataHosts, _ front: Running) async throws {
        let a = site.hosts[0]
        let program = "command: [busybox, sleep, infinity], stop_signal: SIGKILL"
        try await site.apply("services:\n  other: {image: box, \(program)}", on: a)
        try a.mesh.write(
            "name: q\nservices:\n  private: {image: '127.0.0.1:5001/private:1', \(program), x-mesh: {update: {at: '@every 1h'}}}\n",
            to: "compose.yaml")
        let applying = try a.start(["sh", "-ec", "touch holds-curl\n" + Self.session], as: "apply")
        try await eventually("the apply to wait", within: DataHosts.slow) {
            front.output.contains("holds curl")
        }
        try await site.shell(a, "mesh rm p/other && rm holds-curl")
        let applied = try await applying.outcome(within: DataHosts.slow)
        try #require(applied.isSuccess, "\(applied)")
        try await expectLogin(in: ["access"], site)
        try await site.type(a, "rm", "compose.yaml")
        try await expectLogin(in: [], site)
        try await site.shell(
            a,
            """
            pull() { mesh image pull 127.0.0.1:5001/private:1; }
            if pull; then exit 1; fi
            login='{"auths": {"127.0.0.1:5001": {"auth": "YW5uYTpzZWNyZXQ="}}}'
            (export DOCKER_AUTH_CONFIG="$login" && pull)
            export DOCKER_CONFIG=$PWD/login PATH=$PWD/login:$PATH
            mkdir login
            echo "$login" >login/config.json
            pull
            echo '{"credHelpers": {"127.0.0.1:5001": "test"}}' >login/config.json
            echo '{"Username": "anna", "Secret": "secret"}' >login/answer
            printf '#!/bin/sh\\ncat %s\\n' "$PWD/login/answer" >login/docker-credential-test
            chmod +x login/docker-credential-test
            pull
            """)
    }
}
