// Configs, specs and images, and the messages within a launch.

import Primitives

@testable import Identity
@testable import Launcher
@testable import SidecarProtocol
@testable import Workloads

extension Samples {
    mutating func addWorkloads() throws {
        let given = given
        try add("config", given.configurations())
        try add("spec", given.specs())
        var replicated = WorkloadSpec(workload: given.web, configuration: [], source: "s", directory: "/")
        replicated.addressing = .own(salt: 1, listNames: ["all"])
        replicated.published = [try PortPublication(parsing: "7003:80,own-host")]
        try add(
            "spec-with-addresses", [replicated], write: { $0.encoded() }, read: WorkloadSpec.init(canonical:))
        try add(
            "spec-with-ignored-settings",
            [with(given.specs()[0]) { $0.ignoredSettings = [ConfigurationError("what", fix: "fix")] }])
        var inspected = WorkloadConfiguration(workload: given.web)
        inspected.serves = [ServicePort(80, .tcp)]
        for port in inspected.serves { inspected.httpPorts[port] = .http }
        inspected.accepts = [try .init(parsing: "client=GET /items/*", namespace: "shop", trustDomain: nil)]
        try add("config-with-request-rules", [inspected])
        try add("spec-with-http-ports", [with(given.specs()[0]) { $0.hasHTTPPorts = true }])
        try add(
            "config-balanced-by-connection",
            [with(inspected) { $0.portsBalancedByConnection = Set($0.serves) }])
        try add("spec-with-wide-syntax", [with(given.specs()[0]) { $0.needsWideSyntax = true }])
        let project = ComposeProjectIdentity(
            namespace: "n101", name: "current", writtenName: "101", followsLinks: true)
        try add("project-identity", [project], item: \.item, read: ComposeProjectIdentity.init)
        let composed = try with(given.specs()[0]) {
            $0.composeOrigin = ComposeOrigin(
                project: project, services: [.init(name: "web_app", containerName: "www")])
            $0.fileOrigins = [
                EmbeddedFileSource(program: "", target: "/a", path: "/srv/a", confinement: "/srv", host: "a")
            ]
        }
        try add("spec-with-compose-origin", [composed])
        try add("placement-settings", given.placementSettings(), item: \.item, read: PlacementSettings.init)
        try add(
            "launch-flags", bareAndFull(LaunchFlags()) { $0.givesCommand = true },
            write: { $0.encoded(for: given.web) }, read: LaunchFlags.init(canonical:))
        let images = bareAndFull(StoredImage(name: "web:1", digest: "sha256:" + filled(1).hex)) {
            $0.entrypoint = ["init"]
            $0.command = ["serve"]
            $0.environment = ["A=1"]
            $0.user = "www"
            $0.directory = "/app"
            $0.volumes = ["/data"]
            $0.ports = ["80/tcp"]
            $0.stopSignal = "SIGINT"
            $0.healthCheck = given.checks[0]
            $0.labels = ["l=1"]
            $0.architecture = "amd64"
            $0.bytes = 2
            $0.arrived = 3
            $0.hasOneOwner = true
        }
        try add("stored-image", images)
        let edits = bareAndFull(CDIContainerEdits()) {
            $0.nodes = [.init("a", at: "b")]
            $0.readOnlyMounts = [.init("c", at: "d")]
            $0.writableMounts = [.init("e", at: "f")]
            $0.links = [.init("g", at: "h")]
            $0.environment = ["A=1"]
            $0.libraryDirectories = ["/lib"]
            $0.groups = [44]
            $0.notes = ["note"]
            $0.failure = "none"
        }
        try add("device-edits", edits)
    }

    mutating func addLaunches() throws {
        let given = given
        let ports = try given.publications()
        let network = SidecarNetworkSetup(datapath: .slirp, hasTAP: true, hasIPv6: false)
        let start = SidecarStartParameters(
            configuration: [1], instance: given.instance, incarnation: 2, runtimeDirectory: "/run",
            stateDirectory: "/var", configDirectory: "/etc", executableDigest: nil, configurationPath: nil,
            joins: true, logsToStandardError: false, executable: "/bin/web")
        let starts = bareAndFull(start) {
            $0.executableDigest = filled(3)
            $0.interpreter = ScriptInterpreter(path: "/bin/sh", digest: nil)
            $0.configurationPath = "web.yaml"
        }
        let toSidecar: [LauncherMessage] = [
            .start(starts[0]), .start(starts[1]), .network(network), .published, .workload(processID: 1),
            .finish(waitStatus: -1), .speaks(2), .kept("k"), .dials, .packets, .leave,
            .port(ports[0], failure: 98), .unknown, .stopDraining, .rewriteFiles,
        ]
        try add("launcher-message", toSidecar)
        let toLauncher: [SidecarMessage] = [
            .ready, .failed("f"), .needsNode, .startStack, .endStack, .startScripts, .endScripts, .startState,
            .endState, .refused("r"), .speaks(1), .keep("k"), .release("k"), .goOn(2),
            .verdict(3, passes: true), .left, .openPort(ports[0]), .keepPorts(ports), .clientRefused,
            .handsOver, .unknown, .draining(bytes: 5), .undelivered("u"), .startHTTP,
        ]
        try add("sidecar-message", toLauncher)
        try add(
            "exit-notice", [ProgramExitNotice(waitStatus: 768)], write: { $0.encoded() },
            read: ProgramExitNotice.init(canonical:))
        try add(
            "builder-report",
            [
                BuilderToLauncherMessage.network(network), .dials, .packets, .initial(processID: 1),
                .failed("f"),
            ],
            write: { $0.encoded() }, read: BuilderToLauncherMessage.init)
        try add(
            "init-report",
            [
                InitToLauncherMessage.prepared, .failed("f"), .notExecuted(code: 2), .stopped(signal: 19),
                .continued,
                .ended(waitStatus: -1),
            ], write: { $0.encoded() }, read: InitToLauncherMessage.init)
        try add(
            "init-order",
            [
                LauncherToInitCommand.forward(signal: 2, value: nil), .forward(signal: 34, value: -1),
                .hangUp(signal: 1),
                .serve,
            ], write: { $0.encoded() }, read: LauncherToInitCommand.init)
        try addProgramMessages()
    }

    private mutating func addProgramMessages() throws {
        let orders = bareAndFull(ProgramExecRequest(words: [[1]])) {
            $0.environment = [[2]]
            $0.directory = [3]
            $0.hasTerminal = true
            $0.probe = HealthCheckPortProbe(port: 80, path: nil)
            $0.program = "main"
            $0.run = "once"
            $0.stopSignal = 15
        }
        try add("program-order", orders)
        try add(
            "program-request", [ProgramControlMessage.begin, .signal(15, toGroup: true), .follow("main")])
        try add(
            "program-report",
            [ProgramExecResult.notStarted(what: "what", fix: "fix", exitCode: 127), .ended(waitStatus: 256)])
        let standing = ProgramStatus(
            name: "main", isRunning: true, startsAgain: false, since: 1, restarts: 2, lastEnd: nil)
        try add(
            "program-standings", [bareAndFull(standing) { $0.lastEnd = 256 }],
            write: ProgramStatus.encodeList,
            read: ProgramStatus.decodeList)
    }
}

extension WorkloadConfiguration: CanonicalFormat {}
extension WorkloadSpec: CanonicalFormat {}
extension StoredImage: CanonicalFormat {}
extension CDIContainerEdits: CanonicalFormat {}
extension LauncherMessage: CanonicalFormat {}
extension SidecarMessage: CanonicalFormat {}
extension ProgramExecRequest: CanonicalFormat {}
extension ProgramControlMessage: CanonicalFormat {}
extension ProgramExecResult: CanonicalFormat {}
