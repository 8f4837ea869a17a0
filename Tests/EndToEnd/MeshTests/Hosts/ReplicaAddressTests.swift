// Each replica has its own address and name, on three hosts.
//
// `MESH_TEST_LONG=1` adds real clusters: Redis Sentinel, NATS, a gRPC channel, and nginx during a rollout.

import Foundation
import Testing

@testable import Harness

@Suite("Addresses of instances", .scheduled(.long, minutes: 20))
struct ReplicaAddressTests {
    /// Serves its hostname.
    private static let page =
        "image: box, command: [sh, -c, 'busybox hostname >/tmp/index.html; exec busybox httpd -f -h /tmp']"
    /// The host's own programs run in the image.
    private static let borrowing = "image: box, init: true, volumes: ['/usr:/usr:ro']"

    private func project(_ more: String = "") -> String {
        """
        services:
          web: {\(Self.page), deploy: {replicas: 3}\(more)}
          listed: {\(DataHosts.idle), deploy: {replicas: 2, endpoint_mode: dnsrr}}
          each: {\(Self.page), deploy: {mode: global}, ports: [{target: 80, published: 7003, mode: host}]}
          client: {\(DataHosts.idle)}
        """
    }

    private func resolve(_ name: String, to count: Int, in site: DataHosts) async throws -> Set<Substring> {
        try await awaited("\(name) to have \(count) addresses", within: DataHosts.slow) {
            let script = "busybox nslookup -type=a \(name). | busybox sed -n '/^Name/,$s/^Address: //p'"
            let found = Set(
                try await site.inside("client", script, from: site.hosts[0]).split(separator: "\n"))
            return found.count == count ? found : nil
        }
    }

    @Test(
        "replicas have addresses and names that outlast a restart, and mode: host answers from its own host")
    func names() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            let (site, a) = (try await DataHosts(hosts), hosts[0])
            try await site.apply(project(), on: a)
            func page(_ name: some StringProtocol) async throws -> String {
                try await site.inside("client", "busybox wget -qO- http://\(name)/", from: a)
            }
            let addresses = try await resolve("tasks.web", to: 3, in: site)
            #expect(try await resolve("web", to: 1, in: site).isDisjoint(with: addresses))
            _ = try await resolve("listed", to: 2, in: site)
            var pages: [Substring: String] = [:]
            for address in addresses { pages[address] = try await page(address) }
            #expect(pages.values.sorted() == ["web-1", "web-2", "web-3"])
            for (name, answer) in [("p-web-2", "web-2"), ("web-3", "web-3"), ("each-c", "each-c")] {
                #expect(try await page(name) == answer)
            }
            let second = try #require(pages.first { $0.value == "web-2" }?.key)
            #expect(try await site.type(a, "whois", String(second)).contains("p/web"))
            for host in hosts {
                let url = "http://127.0.0.1:7003/"
                try await eventually("the port of \(host.name)", within: DataHosts.slow) {
                    try await host.start(["curl", "-sf", url], as: "curl").outcome().isSuccess
                }
                let answers = try await site.shell(
                    host, "for i in $(seq 20); do curl -sf \(url); done | sort -u")
                #expect(answers == "each-\(host.name)")
            }
            #expect(try await site.apply(project(), on: a).contains("restarted") == false)
            try await site.apply(project(", environment: [A=b]"), on: a)
            for address in addresses { #expect(try await page(address) == pages[address]) }
            if Effort.isLong {
                try await proxy(site)
                try await clusters(site)
            }
            for host in hosts { await host.stopHard() }
        }
    }

    /// nginx resolves once, by either name.
    private func proxy(_ site: DataHosts) async throws {
        let a = site.hosts[0]
        func configuration(_ servers: String) -> String {
            "daemon off; pid /tmp/pid; error_log stderr; user root; events {} http { access_log off; "
                + ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map { "\($0)_temp_path /tmp/\($0); " }
                .joined()
                + servers + " }"
        }
        func nginx(_ text: String, _ more: String) -> String {
            let script = "echo \"\(configuration(text))\" >/tmp/c; exec /usr/sbin/nginx -e stderr -c /tmp/c"
            return "{\(Self.borrowing), stop_signal: SIGQUIT, command: [sh, -c, '\(script)'], \(more)}"
        }
        func project(_ version: Int) -> String {
            let ways =
                "location /one { proxy_pass http://web; } location /all { proxy_pass http://tasks.web; }"
            return """
                services:
                  web: \(nginx("server { listen 80; return 200 \(version); }", "deploy: {replicas: 3}"))
                  front: \(nginx("server { listen 80; proxy_next_upstream off; \(ways) }", "ports: ['7004:80'], depends_on: [web]"))
                """
        }
        try await site.type(a, "rm", "compose.yaml")
        try await site.apply(project(0), on: a)
        let loop = """
            for way in one all; do
                while [ ! -e stop ]; do echo $way $(curl -s -w ' %{http_code}' 127.0.0.1:7004/$way); done &
            done; wait
            """
        let load = try a.start(["sh", "-c", loop], as: "load")
        for version in 1...3 { try await site.apply(project(version), on: a) }
        try await site.shell(a, "touch stop")
        let lines = try await load.outcome().output.split(separator: "\n")
        let failed = lines.filter { !$0.hasSuffix(" 200") }
        print("nginx: \(failed.count) of \(lines.count) requests failed")
        #expect(
            failed.isEmpty && lines.contains("one 3 200") && lines.contains("all 3 200"),
            "\(failed.prefix(9))")
        try await site.type(a, "rm", "compose.yaml")
    }

    private static let grpcServer = """
        import concurrent.futures, grpc, socket
        server = grpc.server(concurrent.futures.ThreadPoolExecutor(2))
        who = grpc.unary_unary_rpc_method_handler(lambda request, context: socket.gethostname().encode())
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("t", {"who": who})])
        server.add_insecure_port("[::]:5000"); server.start(); server.wait_for_termination()
        """
    private static let grpcClient = """
        import collections, grpc, sys, time
        who = grpc.insecure_channel(sys.argv[1], [("grpc.lb_policy_name", "round_robin")]).unary_unary("/t/who")
        who(b"", wait_for_ready=True); time.sleep(2)
        print(*sorted(collections.Counter(who(b"") for _ in range(300)).values()))
        """

    private func clusters(_ site: DataHosts) async throws {
        try Skip.unlessInstalled("redis-server", "nats-server")
        try Skip.unlessPython("grpc")
        let a = site.hosts[0]
        try a.mesh.write(Self.grpcServer, to: "server.py")
        try a.mesh.write(Self.grpcClient, to: "client.py")
        let redis = "redis-server --protected-mode no --dir /tmp"
        // After a split vote, Sentinel waits for twice its failover timeout, which is 3 minutes by default.
        let watch = [
            "resolve-hostnames yes", "monitor m master 6379 2", "down-after-milliseconds m 2000",
            "failover-timeout m 8000",
        ].map { "sentinel \($0)" }.joined(separator: "\\n")
        func python(_ file: String) -> String {
            "image: box, init: true, volumes: ['/usr:/usr:ro', './\(file):/\(file):ro']"
        }
        try await site.apply(
            """
            services:
              master: {\(Self.borrowing), command: \(redis)}
              replica: {\(Self.borrowing), command: \(redis) --replicaof master 6379, deploy: {replicas: 2}}
              sentinel: {\(Self.borrowing), deploy: {replicas: 3}, depends_on: [master, replica],
                command: [sh, -c, 'printf "\(watch)" >/tmp/s; exec redis-server /tmp/s --sentinel']}
              nats: {\(Self.borrowing), deploy: {replicas: 3},
                command: '/usr/sbin/nats-server -m 8222 --cluster_name c --cluster nats://0.0.0.0:6222 --routes nats://nats:6222'}
              rpc: {\(python("server.py")), command: python3 /server.py, deploy: {replicas: 3}}
              rr: {\(python("server.py")), command: python3 /server.py, deploy: {replicas: 3, endpoint_mode: dnsrr}}
              client: {\(python("client.py")), command: sleep infinity}
            """, on: a)
        func comes(_ script: String, to wanted: String) async throws {
            var last = ""
            try await eventually("\(script) to print \(wanted), and not \(last)", within: DataHosts.slow) {
                last = try await site.inside("client", script, from: a).filter { $0 != "\r" }
                return last.split(whereSeparator: \.isWhitespace).joined(separator: " ") == wanted
            }
        }
        for name in ["tasks.rpc", "rr"] {
            try await comes("python3 /client.py \(name):5000", to: "100 100 100")
        }
        try await comes(
            "for i in 1 2 3; do curl -s p-nats-$i:8222/routez | grep num_routes | tr -dc '0-9\\n'; done",
            to: "2 2 2")
        let views =
            "for i in 1 2 3; do redis-cli -h p-sentinel-$i -p 26379 info sentinel | grep -o 'slaves=.*'; done"
        try await comes(views, to: "slaves=2,sentinels=3 slaves=2,sentinels=3 slaves=2,sentinels=3")
        try await site.type(a, "stop", "p/master")
        let roles =
            "for i in 1 2; do redis-cli -h p-replica-$i info replication | grep -E '^role|link_status'; done | sort"
        try await comes(roles, to: "master_link_status:up role:master role:slave")
        let elected = "$(redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name m | head -n 1)"
        try await comes(
            "for i in 1 2 3; do redis-cli -h \(elected) incr n; done; redis-cli -h \(elected) del n",
            to: "1 2 3 1")
    }
}
