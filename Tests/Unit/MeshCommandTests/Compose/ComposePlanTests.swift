import Applications
import Identity
import Primitives
import Testing
import Workloads

@Suite("A plan of compose files")
struct ComposePlanTests {
    private static let shop = """
        name: shop
        services:
          web:
            image: nginx:1.27
            ports: ["8080:80", "127.0.0.1:8443:443", "53:53/udp", "90"]
            networks: [front, back]
            depends_on: {db: {condition: service_healthy}, once: {condition: service_completed_successfully}}
            restart: unless-stopped
            volumes: ["./www:/srv/www:ro", "data:/data", "/var/cache/web"]
            environment: {A: 1.10, B: yes, C: }
            command: nginx -g "daemon off;"
          db_1:
            image: postgres:16
            container_name: database
            networks: {back: {aliases: [pg]}}
            healthcheck: {test: pg_isready, interval: 5s}
            stop_grace_period: 1m30s
            deploy:
              replicas: 2
              resources: {reservations: {cpus: "0.5", memory: 512M}}
              placement: {constraints: [node.labels.disk == ssd, "node.hostname != a"]}
          once: {image: a, networks: [other], deploy: {replicas: 0}}
          db:
            extends: {service: db_1}
            container_name: other
        networks: {front: , other: , back: {internal: true}}
        volumes: {data: }
        """

    @Test("services become workloads that say what the file says")
    func whole() throws {
        let plan = try ComposeFiles.plan(ComposePlanTests.shop)
        #expect(plan.refusals == [])
        let web = try #require(plan.configuration("web"))
        #expect(web.workload.description == "shop/web")
        #expect(web.image.name == "nginx:1.27" && web.command == ["nginx", "-g", "daemon off;"])
        #expect(web.publish.map(\.spelling) == ["8080:80", "127.0.0.1:8443:443", "53/udp", "49000:90"])
        #expect(web.calls.map(\.target.local?.name) == ["db-1", "db"] && web.accepts.count == 2)
        #expect(web.egress.map(\.spelling) == ["public", "lan"] && web.serves == [.any])
        #expect(web.restart == .always)
        #expect(web.needs.map(\.condition) == [.healthy])
        #expect(
            web.image.volumes.map(\.spelling) == [
                "/srv/shop/www:/srv/www:ro", "data:/data", "web_var_cache_web:/var/cache/web",
            ])
        // A variable without a value is the shell's, which has none here.
        #expect(web.image.environment == ["A=1.10", "B=yes"])
        #expect(web.names.map(\.spelling) == ["database=shop/db-1", "pg=shop/db-1", "other=shop/db"])
        let database = try #require(plan.workloads.first { $0.service == "db_1" })
        #expect(database.configuration.egress.isEmpty && database.configuration.restart == .never)
        #expect(database.stopTimeout == .seconds(90))
        #expect(database.configuration.health?.restarts == false)
        #expect(database.configuration.placement.count == .number(2))
        #expect(database.configuration.placement.reserve.processors == 500)
        #expect(database.configuration.placement.conditions.map(\.spelling) == ["disk=ssd", "host!=a"])
    }

    @Test(
        "an unsupported or invalid setting is refused with its line and a fix",
        arguments: [
            ("privileged: true", "privileged mode"),
            ("network_mode: host", "list its ports"), ("devices: [ttyUSB0]", "is not a valid device"),
            ("pid: host", "processes"),
            ("restrat: always", "did you mean restart?"), ("ports: [80:a]", "\"a\" is not a port"),
            ("volumes: [data:/x]", "top-level volumes"), ("networks: [x]", "top-level networks"),
            ("depends_on: [x]", "there is no service x"), ("restart: sometimes", "unknown restart policy"),
            ("x-mesh: {egres: [public]}", "did you mean egress?"),
            ("command: \"a 'b\"", "unterminated quote"),
            ("env_file: missing.env", "cannot read"), ("gpus: some", "not a valid device count"),
            ("ulimits: {x: 1}", "unknown ulimit x"),
            ("environment: [\"=x\"]", "not a valid environment variable"),
            ("deploy: {mode: all}", "replicated or global"),
            ("healthcheck: {test: x, interval: soon}", "not a valid duration"), ("user: -x", "user"),
            ("hostname: \"a\\tb\"", "not a valid hostname"),
            // After a colon and a blank, YAML reads a mapping.
            ("environment: [PASSWORD: secret]", "write PASSWORD=…"),
            ("environment: [DEBUG: ]", "write DEBUG=…"),
            ("networks: [default: ]", "write default, without a colon"),
            ("depends_on: [cache: {condition: service_healthy}]", "remove the dashes"),
            ("extra_hosts: [a: 10.0.0.1]", "write a=…"), ("expose: [80: 80]", "in quotes"),
            ("labels: [a: b]", "write a=…"),
            ("ports: [8080: 80]", "write 8080:…"), ("volumes: [data: /data]", "write data:…"),
            ("command: [echo, a: b]", "in quotes"), ("deploy: [replicas: 2]", "remove the dashes"),
            ("x-mesh: {environment: [A: b]}", "write A=…"), ("x-mesh: {calls: [db: 80]}", "write db:…"),
            ("x-mesh: [accepts: []]", "remove the dashes"),
        ])
    func refusals(line: String, words: String) throws {
        let plan = try ComposeFiles.plan("services:\n  web:\n    image: a\n    \(line)\n")
        #expect(plan.refusals.count == 1 && plan.refusals[0].hasPrefix("4 services.web"), "\(plan.refusals)")
        #expect(plan.refusals.first?.contains(words) == true, "\(plan.refusals)")
        #expect(plan.workloads.isEmpty)
    }

    @Test("a list of texts that holds a mapping is refused in each file, before files are joined")
    func joined() {
        for line in ["profiles: [debug: ]", "environment: [A: b]", "networks: [back: ]"] {
            let text = "services:\n  web:\n    image: a\n    \(line)\n"
            let error = #expect(throws: FileLineDiagnostic.self) {
                let plan = try ComposeFiles.plan(
                    ["compose.yaml": text, "more.yaml": text], ["compose.yaml", "more.yaml"])
                if let refusal = plan.refusals.first { throw FileLineDiagnostic(4, refusal, fix: "") }
            }
            #expect(error?.line == 4, "\(line)")
        }
    }

    @Test("limits are read from service keys and from deploy.resources, and an invalid limit is refused")
    func limits() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              a: {image: a, mem_limit: 64m, cpus: 0.5, pids_limit: 100}
              b: {image: b, deploy: {resources: {limits: {memory: 1G, cpus: "1.5", pids: 20}}}}
              c: {image: c, mem_limit: 0, cpus: "0", pids_limit: -1}
            """)
        let limits = ["a", "b", "c"].compactMap { plan.configuration($0)?.limits }
        #expect(limits.map(\.memory) == [64 << 20, 1 << 30, 0])
        #expect(limits.map(\.processors) == [500, 1_500, 0])
        #expect(limits.map(\.processes) == [100, 20, 0])
        #expect(plan.fate("services.a.mem_limit") == .asWritten)
        let bad = try ComposeFiles.plan("services:\n  web:\n    image: a\n    mem_limit: 1m\n")
        #expect(
            bad.refusals.count == 1 && bad.refusals[0].contains("use at least 6 MiB"), "\(bad.refusals)")
    }

    @Test("settings that behave differently or have no effect are reported")
    func others() throws {
        let plan = try ComposeFiles.plan(
            """
            version: "3"
            services:
              web:
                image: a
                cpu_shares: 512
                devices: ["/dev/dri", "/dev/ttyUSB0:/dev/modem:rwm"]
                healthcheck: {test: [NONE]}
                volumes: [/var/run/docker.sock:/var/run/docker.sock:ro, /run/dbus:/run/dbus, /run/udev:/u]
                tty: true
                restart: on-failure:5
                labels: ["traefik.http.routers.w.rule=Host(`a.example`) && PathPrefix(`/api`)"]
              old:
                image: b
                profiles: [debug]
            """)
        #expect(plan.refusals == [] && plan.workloads.map(\.service) == ["web"])
        let volumes = plan.configuration("web")?.image.volumes.map(\.spelling)
        #expect(
            volumes == [
                "memory/docker.sock:/var/run/docker.sock", "/run/udev:/u", "/dev/dri:/dev/dri",
                "/dev/ttyUSB0:/dev/modem",
            ])
        #expect(plan.workloads.first?.isUnchecked == true)
        #expect(plan.fate("version") == .withoutEffect(.notes))
        #expect(plan.fate("services.web.cpu_shares") == .withoutEffect(.limits))
        #expect(plan.fate("services.web.tty") == .asWritten)
        for key in [
            "services.web.restart", "services.web.labels", "services.old", "services.web.volumes",
        ] {
            guard case .otherwise? = plan.fate(key) else {
                Issue.record("\(key): \(String(describing: plan.fate(key)))")
                continue
            }
        }
        #expect(plan.caddyfile == "a.example {\n\thandle /api* {\n\t\treverse_proxy web:80\n\t}\n}\n")
    }

    @Test("x-mesh keys override derived settings, and state: replaces a Redis service")
    func ownKeys() throws {
        let plan = try ComposeFiles.plan(
            """
            services:
              web:
                image: a
                x-mesh: {egress: ["api.example.com:443"], accepts: [other/cart], names: {x: redis}}
              redis:
                image: redis:7
                command: redis-server --appendonly yes
                volumes: [data:/data]
                x-mesh: {state: eventual}
            volumes: {data: }
            """)
        #expect(plan.refusals == [])
        let web = try #require(plan.configuration("web"))
        #expect(web.egress.map(\.spelling) == ["api.example.com:443"])
        #expect(web.accepts.map(\.from.description) == ["other/cart"] && web.calls.count == 1)
        let redis = try #require(plan.configuration("redis"))
        #expect(redis.image == ImageSettings() && redis.consistency == .eventual)
        #expect(redis.command == ["mesh", "state-relay"] && redis.accepts.count == 1)
    }
}
