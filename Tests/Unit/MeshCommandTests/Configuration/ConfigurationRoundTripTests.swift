import Applications
import Identity
import Orders
import Primitives
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport

@Suite struct ConfigurationRoundTripTests {
    static let full = """
        mesh: 1
        workload: web
        namespace: shop
        version: 1.10
        command: [nginx, -c, ./nginx.conf, -g, "daemon off;", "", 10, "null", "ü \\u2028"]
        user: postgres
        serves:  [{port: 8080, protocol: tcp}, {port: 53, protocol: udp}]
        accepts:
          - client
          - {from: default/client, ports: [8080]}
          - {from: "*/*", ports: [53]}
        calls:   [db, other/db, web:8080]
        egress:  [public:443, API.example.com:443, lan, "192.0.2.7:80", 10.0.0.0/8:5000-6000]
        datapath: slirp
        consistency: eventual
        fsync: always
        conditional: deny
        memory: 64MiB
        sockets: [/run/example.sock]
        listen: ["0.0.0.0:7400", "[::]:7400"]
        advertise: ["192.0.2.7:7400"]
        records: required
        otlp: "http://[::1]:4318/otel/"
        health: {test: [CMD, pg_isready, "-q"], interval: 1m30s, start_period: 500ms, retries: 5, restart: no}
        restart: on-failure
        needs: [db, "other/migrate:completed", cache:healthy]
        """

    @Test("every key is read, and printed so that it reads the same again")
    func everyKey() throws {
        let read = try compile(ConfigurationRoundTripTests.full)
        #expect(read.workload.description == "shop/web")
        #expect(read.version == "1.10")
        #expect(read.command[5...] == ["", "10", "null", "ü \u{2028}"])
        #expect(read.user == .named("postgres"))
        #expect(read.serves == [ServicePort(8080, .tcp), ServicePort(53, .udp)])
        #expect(read.accepts.map(\.from.description) == ["shop/client", "default/client", "*/*"])
        #expect(read.accepts.map(\.ports) == [[], [8080], [53]])
        #expect(read.calls.map(\.target.description) == ["shop/db", "other/db", "shop/web"])
        #expect(read.calls.map(\.port) == [nil, nil, 8080])
        #expect(
            read.egress.map(\.spelling)
                == ["public:443", "api.example.com:443", "lan", "192.0.2.7:80", "10.0.0.0/8:5000-6000"])
        #expect((read.datapath, read.consistency) == (.slirp, .eventual))
        #expect((read.state.fsync, read.state.conditional, read.state.memory) == (.always, .deny, 64 << 20))
        #expect(read.records == .required)
        #expect(read.telemetry?.description == "http://[::1]:4318/otel")
        #expect(read.telemetry?.path == "/otel/v1/traces")
        #expect(read.listen == ["0.0.0.0:7400", "[::]:7400"])
        #expect(read.restart == .onFailure)
        #expect(
            read.needs.map { "\($0.workload):\($0.condition)" } == [
                "shop/db:started", "other/migrate:completed", "shop/cache:healthy",
            ])
        #expect(read.health?.test == .command(["pg_isready", "-q"]) && read.health?.restarts == false)
        #expect(read.health?.interval == .seconds(90) && read.health?.startPeriod == .milliseconds(500))
        #expect(try compile(ConfigYAMLWriter.configFileText(read)) == read)
        #expect(try WorkloadConfiguration(canonical: read.encoded()) == read)
    }

    @Test("a file with two keys gets the documented defaults")
    func defaults() throws {
        let read = try compile("mesh: 1\nworkload: web")
        #expect(read == WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "web")))
        #expect(try compile(ConfigYAMLWriter.configFileText(read)) == read)
    }

    @Test("ports that lead to others are read in both forms, and printed so that they read the same again")
    func targets() throws {
        let read = try compile(
            "mesh: 1\nworkload: web\nserves: [\"80:8080\", {port: 443, to: 8443}, {port: 53, to: 5353, protocol: udp}, any]"
        )
        #expect(read.serves.map(\.description) == ["80/tcp", "443/tcp", "53/udp", "any"])
        #expect(read.serves.map { read.programListeningPort(forDialled: $0).port } == [8080, 8443, 5353, 0])
        #expect(try compile(ConfigYAMLWriter.configFileText(read)) == read)
        #expect(try WorkloadConfiguration(canonical: read.encoded()) == read)
    }

    @Test("programs are read in each of their forms, and printed so that they read the same again")
    func programs() throws {
        let read = try compile(
            """
            mesh: 1
            workload: shop
            programs:
              web: python3 -m http.server
              shell: "echo $HOME; exec sleep 9"
              worker: {command: [python3, "a b"], environment: {A: "1", B: }, folder: jobs, restart: no}
              "null": {command: "true", environment: [A=1]}
            ends: worker
            """)
        #expect(read.programs.map(\.name) == ["web", "shell", "worker", "null"])
        #expect(read.programs[0].command == ["python3", "-m", "http.server"])
        #expect(read.programs[1].command == ["/bin/sh", "-c", "echo $HOME; exec sleep 9"])
        #expect(read.programs[2].environment == ["A=1", "B="] && read.programs[2].restart == .never)
        #expect(try compile(ConfigYAMLWriter.configFileText(read)) == read)
        #expect(try WorkloadConfiguration(canonical: read.encoded()) == read)
    }

    @Test(
        "image, name and placement settings accept common spellings, and round-trip through printing"
    )
    func images() throws {
        let read = try compile(
            """
            mesh: 1
            workload: shop
            image: nginx:1.27
            user: 1000:1000
            entrypoint: [""]
            environment: {TZ: UTC, EMPTY: , GREETING: "hello world = x"}
            folder: /srv
            volumes: ["data:/var/lib/data/", "./www:/www:ro,z", "memory:/run:size=1m", "/:/host"]
            hostname: Web_1
            capabilities: [cap_net_admin, "-chown", ALL]
            read-only: yes
            stop-signal: quit
            names: {Database: db, "api.example.com": other/api, printer: 192.0.2.7}
            instances: 3
            reserves: {memory: 512m, cpus: "0.5"}
            hosts: [a, "!b", "disk=ssd", "zone != x"]
            """)
        #expect(read.user == .named("1000:1000") && read.image.entrypoint == [""])
        #expect(read.image.environment == ["TZ=UTC", "EMPTY=", "GREETING=hello world = x"])
        #expect(
            read.image.volumes.map(\.spelling) == [
                "data:/var/lib/data", "./www:/www:ro", "memory:/run:size=1048576", "/:/host",
            ])
        #expect(read.image.capabilities == ["NET_ADMIN", "-CHOWN", "ALL"])
        #expect(read.image.stopSignal == "SIGQUIT" && read.image.isReadOnly)
        #expect(
            read.names.map(\.spelling) == [
                "database=default/db", "api.example.com=other/api", "printer=192.0.2.7",
            ])
        #expect(read.placement.count == .number(3) && read.placement.reserve.processors == 500)
        #expect(read.placement.conditions.map(\.spelling) == ["host=a", "host!=b", "disk=ssd", "zone!=x"])
        #expect(try compile(ConfigYAMLWriter.configFileText(read)) == read)
        #expect(try WorkloadConfiguration(canonical: read.encoded()) == read)
    }

    @Test("a setting that needs an image is refused without one")
    func withoutImage() {
        for line in ["volumes: [\"data:/data\"]", "entrypoint: [x]", "user: 1000", "read-only: true"] {
            #expect(throws: ConfigurationFailure.self) { try compile("mesh: 1\nworkload: web\n\(line)") }
        }
    }

    @Test("what prints says every key, once")
    func printsEveryKey() throws {
        let lines = ConfigYAMLWriter.configFileText(
            try compile("mesh: 1\nworkload: web\ninit: true\ninstance-addresses: false\nsync: false")
        ).split(separator: "\n")
        #expect(lines.map { String($0.prefix { $0 != ":" }) } == ConfigurationKey.all.map(\.name))
    }

    @Test("one's own trust domain may be spelled out where it is known")
    func ownDomain() throws {
        let text = "mesh: 1\nworkload: web\ncalls: [example.org/default/db]"
        let read = try ConfigurationCompiler.compile(
            Array(text.utf8), file: "web.yaml", trustDomain: "example.org"
        ).configuration
        #expect(read.calls.map(\.target.description) == ["default/db"])
    }

    private func compile(_ text: String) throws -> WorkloadConfiguration {
        try ConfigurationCompiler.compile(Array(text.utf8), file: "web.yaml").configuration
    }
}
