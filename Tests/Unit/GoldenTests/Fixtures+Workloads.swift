// Configs and specs, and their parts: first without their optional fields, then with all of them.

import Primitives

@testable import Identity
@testable import Workloads

extension Fixtures {
    var checks: [HealthCheck] {
        bareAndFull(HealthCheck(test: .command(["true"]))) {
            $0.test = .probe(HealthCheckPortProbe(port: 80, path: "/up"))
            $0.interval = .seconds(11)
            $0.timeout = .seconds(2)
            $0.retries = 4
            $0.startPeriod = .seconds(13)
            $0.startInterval = .seconds(1)
            $0.program = "main"
            $0.restarts = false
        }
    }

    var needs: [StartDependency] { [StartDependency(workload: database, condition: .healthy)] }

    func publications() throws -> [PortPublication] {
        try bareAndFull(PortPublication(port: ServicePort(8_080, .tcp), target: 80)) {
            $0.address = IPAddress(literal: "127.0.0.1")
            $0.from = [try IPNetwork(parsing: "127.0.0.0/8")]
            $0.header = .v2
            $0.expectsHeader = true
            $0.callee = PeerName(web)
            $0.isForwarded = true
        }
    }

    func schedules() throws -> [Schedule] {
        bareAndFull(try with(Schedule()) { try $0.parseSetting("at=0 3 * * *") }) {
            $0.zone = "UTC"
            $0.overlap = .replace
            $0.lateness = .seconds(60)
        }
    }

    func placementSettings() throws -> [PlacementSettings] {
        let short = with(PlacementSettings()) {
            $0.count = .eachHost
            $0.isExclusive = true
        }
        let range = with(AutoscalingRange()) {
            $0.least = 2
            $0.most = 5
            $0.processor = .share(70)
            $0.memory = .each(1 << 20)
            $0.upAfter = nil
            $0.downAfter = .seconds(90)
        }
        var full = PlacementSettings()
        full.count = .number(2)
        full.range = range
        full.budget = AvailabilityBudget(.number(1))
        full.budget?.isMissing = true
        full.budget?.group = "front"
        full.reserve.memory = 1 << 21
        full.reserve.processors = 500
        full.conditions = [.init(label: "disk", value: "ssd", isWanted: true)]
        full.endsFirst = true
        full.home = "a"
        full.data.copies = 3
        full.data.epoch = 4
        full.data.takesOver = true
        full.data.leaseOrigin = TakeoverLeaseID(host: "a", time: 6)
        for text in [
            "to=/backups", "password=p", "at=0 4 * * *", "keep=3", "before=sync", "trial=files", "B2_X=y",
        ] {
            try BackupSettings.parseSetting(text, into: &full.data.backup)
        }
        full.data.backup?.keyID = "ab12"
        full.update = try schedules()[0]
        full.sites = [try WebsiteConfiguration(fields: [("name", "shop.example"), ("port", "80")])]
        full.sites[0].contents = ["trust": "root"]
        return [PlacementSettings(), short, full]
    }

    func configurations() throws -> [WorkloadConfiguration] {
        let image = try with(ImageSettings()) {
            $0.name = "web:1"
            $0.entrypoint = ["init"]
            $0.environment = ["A=1"]
            $0.directory = "/app"
            $0.volumes = [Volume(.named("data"), at: "/data")]
            $0.devices = [try HostDevice(parsing: "/dev/fuse")]
            $0.hostName = "www"
            $0.capabilities = ["CHOWN"]
            $0.isReadOnly = true
            $0.stopSignal = "SIGINT"
        }
        let programs = bareAndFull(WorkloadProgram(name: "main", command: ["serve"])) {
            $0.name = "side"
            $0.environment = ["B=2"]
            $0.directory = "/side"
            $0.restart = .never
            $0.image.name = "side:1"
            $0.user = .root
            $0.needs = [.init(name: "main", isCompleted: true)]
            $0.isHelper = true
            $0.health = checks[0]
            $0.readiness = checks[1]
        }
        return try bareAndFull(WorkloadConfiguration(workload: web)) {
            $0.version = "1.2"
            $0.command = ["serve"]
            $0.programs = programs
            $0.ends = "main"
            $0.user = .named("www")
            $0.serves = [ServicePort(80, .tcp), ServicePort(53, .udp)]
            $0.targets = [ServicePort(80, .tcp): 8_000, ServicePort(53, .udp): 5_353]
            $0.accepts = [.init(from: .everything, ports: [80])]
            $0.calls = [.init(target: database, port: 5_432), .init(target: web, port: nil)]
            $0.egress = [.init(host: "a.example", port: 443), .init(.host("b.example"), 80...90)]
            $0.publish = try publications()
            $0.publishes = [try ChannelRule(parsing: "orders", namespace: "shop", trustDomain: nil)]
            $0.subscribes = [try ChannelRule(parsing: "prices", namespace: "shop", trustDomain: nil)]
            $0.datapath = .slirp
            $0.network.discovers = true
            $0.network.lastPorts = [ServicePort(53, .udp): 55]
            $0.consistency = .strong
            $0.state.fsync = .always
            $0.state.conditional = .warn
            $0.state.memory = 1 << 24
            $0.state.replicas = 5
            $0.sockets = ["/run/s"]
            $0.listen = ["l"]
            $0.advertise = ["a"]
            $0.records = .required
            $0.recordBound = FlowRecordRetentionLimits(bytes: 1 << 26, days: 7)
            $0.telemetry = try TelemetryEndpoint(parsing: "http://127.0.0.1:4318")
            $0.log = OutputRetention(bytes: 1 << 20, files: 2)
            $0.health = checks[1]
            $0.restart = .never
            $0.needs = needs
            $0.schedule = try schedules()[1]
            $0.readiness = .healthy
            $0.image = image
            $0.names = [try ConfigurationGrammar.parseNameAlias("database=db", namespace: "shop")]
            $0.placement = try placementSettings()[1]
            $0.limits.memory = 1 << 25
            $0.limits.processors = 1_500
            $0.limits.processes = 64
        }
    }

    func specs() throws -> [WorkloadSpec] {
        let preparation = with(PreLaunchSetup()) {
            $0.user = "www"
            $0.directories = [.init(path: "/run/web", mode: 0o750)]
            $0.steps = [.init(words: ["before"], mayFail: true, isPrivileged: false)]
            $0.laterSteps = [.init(words: ["after"], mayFail: false, isPrivileged: true)]
            $0.limits = [.init(resource: 7, soft: 8, hard: 9)]
            $0.umask = 0o027
            $0.nice = -5
        }
        let spec = WorkloadSpec(
            workload: web, configuration: Array("workload: web\n".utf8), source: "shop.yaml",
            directory: "/srv")
        return try bareAndFull(spec) {
            $0.environment = ["A=1"]
            $0.inheritedEnvironment = ["B=2"]
            $0.restart = .never
            $0.stopTimeout = .seconds(7)
            $0.preparation = preparation
            $0.keepsLog = true
            $0.health = checks[0]
            $0.networks = [ComposeNetworkMembership(network: "front", isNamed: true, aliases: ["www"])]
            $0.networks[0].calls = false
            $0.needs = needs
            $0.schedule = try schedules()[1]
            $0.readiness = .check(checks[1])
            $0.checks = [
                ProgramHealthChecks(program: "main", health: checks[0], readiness: nil),
                ProgramHealthChecks(program: "side", health: nil, readiness: checks[0]),
            ]
            $0.placement = try placementSettings()[2]
            $0.volumes = ["data"]
            $0.programs = ["main"]
            $0.paths = ["/srv/p"]
            $0.files = [EmbeddedFile(name: "secrets/key", mode: 0o400, user: 1, group: 2, content: [3])]
            $0.compiled = WorkloadConfiguration(workload: web).encoded()
            $0.statedLaunchVersion = 99
            $0.hasPrivateAddresses = true
            $0.published = try publications()
            $0.labels = ["tier=front"]
        }
    }
}
