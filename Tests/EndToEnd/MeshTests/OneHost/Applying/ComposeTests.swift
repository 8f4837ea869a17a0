// Real applications from compose files, their images made of this host's own packages.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite(.scheduled(.medium))
struct ComposeTests {
    /// Files in a directory of their own, which is the project's name.
    private func write(_ mesh: Mesh, _ files: [String: String]) throws -> String {
        let directory = mesh.makeDirectory("shop")
        for (name, text) in files { try mesh.write(text, to: "shop/" + name) }
        return directory
    }

    private static let python =
        "cp -aL /usr/lib/python3.11 usr/lib/ 2>/dev/null; rm -rf usr/lib/python3.11/test"

    /// A page that counts in Redis, and asks the database.
    private static let page = """
        import http.server, os, socket, subprocess
        def count():
            with socket.create_connection(("redis", 6379)) as redis:
                redis.sendall(b"*2\\r\\n$4\\r\\nINCR\\r\\n$4\\r\\nhits\\r\\n")
                return redis.recv(100).decode().strip(":\\r\\n")
        def ask():
            query = ["psql", "-h", "database", "-U", "shop", "-Atc", "SELECT 6 * 7", "postgres"]
            return subprocess.run(query, capture_output=True, text=True).stdout.strip() if os.environ.get("ASKS") else "-"
        class Page(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                text = f"{os.environ['GREETING']} {count()} {ask()}\\n".encode()
                self.send_response(200)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)
            def log_message(self, *_): pass
        http.server.ThreadingHTTPServer(("", 8000), Page).serve_forever()
        """

    private static let database = """
        for file in \(Installed.postgres)/bin/{postgres,initdb,psql,pg_isready}; do
            mkdir -p ".$(dirname $file)"; cp $file .$file; ln -sf $file usr/bin/
            ldd $file | grep -o '/[^ ]*' | while read -r library; do
                mkdir -p ".$(dirname $library)"; [ -e .$library ] || cp -L $library .$library
            done
        done
        mkdir -p .\(Installed.postgres)/lib usr/share/postgresql
        cp \(Installed.postgres)/lib/{plpgsql,dict_snowball}.so .\(Installed.postgres)/lib/
        cp -a /usr/share/postgresql/\(Installed.postgresVersion) usr/share/postgresql/; mkdir -p var/run/postgresql
        """

    private static func shop(_ datapath: Datapath, port: UInt16, user: String) -> String {
        """
        x-own: &own {datapath: \(datapath.rawValue)}
        services:
          web:
            image: app
            command: python3 /app/page.py
            environment: {GREETING: "${GREETING:-none}", ASKS: "1"}
            volumes: [./page.py:/app/page.py:ro]
            ports: ["127.0.0.1:\(port):8000"]
            depends_on:
              redis: {condition: service_started}
              db: {condition: service_healthy}
            restart: always
            x-mesh: *own
          redis:
            image: redis
            command: redis-server --protected-mode no
            volumes: [cache:/data]
            x-mesh: *own
          db:
            image: app
            container_name: database
            user: \(user)
            command:
              - sh
              - -c
              - |
                [ -e /data/pg ] || initdb -D /data/pg -U shop -A trust >/dev/null
                echo 'host all all 0.0.0.0/0 trust' >>/data/pg/pg_hba.conf
                exec postgres -D /data/pg -c listen_addresses='*' -c unix_socket_directories=/tmp
            volumes: [pg:/data]
            healthcheck: {test: pg_isready -h 127.0.0.1, interval: 1s, start_period: 1m}
            x-mesh: *own
        volumes: {cache: , pg: }
        """
    }

    @Test(
        "python with redis and postgres comes up in its order, and answers",
        arguments: Effort.first(of: Setting.pairs))
    func shop(_ setting: Setting) async throws {
        try Skip.unlessInstalled("python3", "redis-server", "curl", "\(Installed.postgres)/bin/postgres")
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add(
                "app", ImageMaker.usual + ["python3"],
                more: ComposeTests.python + "\n" + ComposeTests.database)
            try await maker.add("redis", ImageMaker.usual + ["redis-server", "redis-cli"])
            let port = try FreePort.next()
            let user = maker.hasIdentities ? "www-data" : "\"33:33\""
            let directory = try write(
                mesh,
                [
                    ".env": "GREETING=hello\n", "secret": "s\n", "page.py": ComposeTests.page,
                    "compose.yaml": ComposeTests.shop(mesh.datapath, port: port, user: user),
                ])
            let file = directory + "/compose.yaml"
            let applied = try await mesh.host("mesh", "apply", file, within: .seconds(120))
            #expect(applied.isSuccess, "\(applied)")
            let fetch = ["curl", "-sS", "--retry", "5", "--retry-connrefused", "http://127.0.0.1:\(port)/"]
            for number in 1...2 {
                let answer = try await mesh.start(fetch, as: "curl").outcome()
                #expect(answer.output == "hello \(number) 42\n", "\(answer)")
            }
            let once = try await mesh.host(
                "mesh", "run", "-f", file, "web", "psql", "-h", "database", "-U", "shop", "-Atc", "SELECT 2",
                "postgres")
            #expect(once.output == "2\n", "\(once)")
            let removed = try await mesh.host("mesh", "rm", file)
            #expect(removed.isSuccess && removed.output.split(separator: "\n").count == 3, "\(removed)")
            try await backUp(mesh)
        }
    }

    /// The data in volumes outlives their workloads, and can be backed up and restored.
    private func backUp(_ mesh: Mesh) async throws {
        let backup = try await mesh.host("mesh", "volume", "backup", "shop/pg", "pg.tar.gz")
        #expect(backup.isSuccess, "\(backup)")
        #expect(try await mesh.host("mesh", "volume", "remove", "pg", "cache").isSuccess)
        #expect(try await mesh.host("mesh", "volume", "list").output == "No volumes are stored here.\n")
        let restored = try await mesh.host("mesh", "volume", "restore", "shop/pg", "pg.tar.gz")
        #expect(restored.isSuccess, "\(restored)")
        let listed = try await mesh.host(
            "mesh-launch", "--inside-ids", "ls", mesh.state + "/volumes/shop/pg/pg")
        #expect(listed.output.contains("PG_VERSION"), "\(listed)")
    }

    @Test(
        "nginx leads to two services, which its networks keep apart",
        arguments: Effort.first(of: Setting.otherPairs))
    func front(_ setting: Setting) async throws {
        try Skip.unlessInstalled("python3", "nginx", "curl")
        try await Mesh.with(setting) { mesh in
            let maker = ImageMaker(mesh: mesh)
            try await maker.add(
                "all", ImageMaker.usual + ["python3", "nginx", "curl"],
                more: ComposeTests.python + "; mkdir -p var/lib/nginx var/log/nginx etc/nginx")
            let port = try FreePort.next()
            let configuration = """
                user www-data; daemon off; error_log stderr; pid /run/nginx.pid; events {}
                http { access_log off; server { listen 80;
                  location /one/ { proxy_pass http://one:8000/; } location /two/ { proxy_pass http://second_one:8000/; } } }
                """
            let directory = try write(
                mesh,
                [
                    "nginx.conf": configuration, "one/page": "first\n", "two/page": "second\n",
                    "compose.yaml": """
                    x-page: &page
                      image: all
                      command: [python3, -m, http.server, "8000"]
                      working_dir: /www
                      x-mesh: {datapath: \(mesh.datapath.rawValue)}
                    services:
                      front:
                        image: all
                        command: nginx -c /etc/nginx/nginx.conf
                        volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
                        ports: ["127.0.0.1:\(port):80"]
                        networks: [a, b]
                        depends_on: [one, two]
                        x-mesh: {datapath: \(mesh.datapath.rawValue)}
                      one: {<<: *page, volumes: ["./one:/www:ro"], networks: [a]}
                      two: {<<: *page, volumes: ["./two:/www:ro"], networks: {b: {aliases: [second_one]}}}
                    networks: {a: {internal: true}, b: {internal: true}}
                    """,
                ])
            let applied = try await mesh.host("mesh", "apply", directory, within: .seconds(120))
            #expect(applied.isSuccess, "\(applied)")
            for (path, text) in [("one", "first\n"), ("two", "second\n")] {
                let page = try await mesh.host(
                    "curl", "-sS", "--retry", "5", "--retry-all-errors", "-f",
                    "http://127.0.0.1:\(port)/\(path)/page")
                #expect(page.output == text, "\(page)")
            }
            let outsider = try await mesh.host(
                "mesh", "exec", "shop/one", "curl", "-sS", "-m", "5", "http://two:8000/page")
            #expect(!outsider.isSuccess && outsider.output.isEmpty, "\(outsider)")
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }

    @Test(
        "a worker takes what the page queues at mesh's own state, in place of a Redis",
        arguments: Effort.first(of: Setting.pairs))
    func queue(_ setting: Setting) async throws {
        try Skip.unlessInstalled("redis-cli")
        try await Mesh.with(setting) { mesh in
            try await ImageMaker(mesh: mesh).add("app", ImageMaker.usual + ["redis-cli"])
            let directory = try write(
                mesh,
                [
                    "compose.yaml": """
                    services:
                      worker:
                        image: app
                        command: [sh, -c, 'while :; do redis-cli -h redis blpop jobs 0; done']
                        depends_on: {redis: {condition: service_healthy}}
                        x-mesh: {datapath: \(mesh.datapath.rawValue)}
                      redis:
                        image: redis:7
                        x-mesh: {state: eventual, datapath: \(mesh.datapath.rawValue)}
                    """
                ])
            let applied = try await mesh.host("mesh", "apply", directory, within: .seconds(120))
            #expect(applied.isSuccess, "\(applied)")
            let sent = try await mesh.host(
                "mesh", "exec", "shop/worker", "redis-cli", "-h", "redis", "rpush", "jobs", "letter")
            #expect(sent.output == "1\n", "\(sent)")
            try await eventually("the worker to have it") {
                try await mesh.host("mesh", "logs", "shop/worker").output.contains("letter")
            }
            #expect(try await mesh.host("mesh", "rm", "shop/*").isSuccess)
        }
    }
}
