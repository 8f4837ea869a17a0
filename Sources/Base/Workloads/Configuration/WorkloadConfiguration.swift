// A workload's configuration, and its canonical encoding. `mesh config compile` writes it, the launcher adds its flags to it, and
// the sidecar enforces it.

import Identity
import Primitives

package enum FlowProtocol: UInt8, Hashable, Sendable, CustomStringConvertible {
    case tcp = 6
    case udp = 17

    package var description: String { self == .tcp ? "tcp" : "udp" }

    package init?(named text: String) {
        switch text {
        case "tcp": self = .tcp
        case "udp": self = .udp
        default: return nil
        }
    }
}

/// A port of one protocol: `8080/tcp`.
package struct ServicePort: Hashable, Sendable, Comparable, CustomStringConvertible {
    package let port: UInt16
    package let `protocol`: FlowProtocol

    package init(_ port: UInt16, _ protocol: FlowProtocol) {
        self.port = port
        self.protocol = `protocol`
    }

    /// The entry of `serves` that stands for any port that the program listens on.
    package static let any = ServicePort(0, .tcp)

    package var description: String { self == .any ? "any" : "\(port)/\(`protocol`)" }

    package static func < (left: ServicePort, right: ServicePort) -> Bool {
        (left.port, left.protocol.rawValue) < (right.port, right.protocol.rawValue)
    }
}

package struct WorkloadConfiguration: Hashable, Sendable {
    package enum User: Hashable, Sendable {
        /// The same as the case `root` if the root user starts the workload. Otherwise the same as the case `keep`. A program in
        /// an image runs as the image's default user instead.
        case automatic
        case keep
        case root
        case named(String)
    }

    package enum Datapath: String, Hashable, Sendable { case auto, veth, slirp }
    package enum Consistency: String, Hashable, Sendable {
        case none, eventual, strong
        /// The replica takes part in the votes of a strongly consistent state store, but stores none of the data.
        case witness
    }

    /// How the sidecar handles new connections while it can't store its log of connections (the flow records).
    package enum FlowRecordFailurePolicy: String, Hashable, Sendable {
        /// New flows are allowed. Lost records are counted, and the records show a gap.
        case optional
        /// New connections are refused while they can't be recorded.
        case required
    }

    package struct InboundAccessRule: Hashable, Sendable {
        package var from: PeerPattern
        /// The ports that the caller may connect to; empty for all ports that the workload serves.
        package var ports: [UInt16]
        /// The requests that the caller may send to HTTP ports; empty for any traffic.
        package var requests: [RequestRule]
        package init(from: IdentityPattern, ports: [UInt16], requests: [RequestRule] = []) {
            self.init(peers: PeerPattern(from), ports: ports, requests: requests)
        }

        package init(peers from: PeerPattern, ports: [UInt16], requests: [RequestRule] = []) {
            self.from = from
            self.ports = ports
            self.requests = requests
        }
    }

    package struct OutboundAccessRule: Hashable, Sendable {
        package var target: PeerName
        /// The callee's port; nil for any port that the callee permits. If a port is given, the caller's sidecar listens on that
        /// port from startup, and connections wait until the callee is available.
        package var port: UInt16?
        package init(target: WorkloadName, port: UInt16?) { self.init(peer: PeerName(target), port: port) }

        package init(peer target: PeerName, port: UInt16?) {
            self.target = target
            self.port = port
        }
    }

    package var workload: WorkloadName
    /// Whether the workload was named explicitly. A workload whose name the launcher generated may call, but not serve.
    package var isNamed: Bool
    package var version: String
    package var command: [String]
    /// The workload's programs, if it runs several instead of a single `command`.
    package var programs: [WorkloadProgram] = []
    /// When the workload exits: after `all` programs have exited, after `any` has, or after the named program has.
    package var ends = "all"
    package var user: User
    package var serves: [ServicePort]
    /// The program's listening port for each port of `serves` that maps to a different one.
    package var targets: [ServicePort: UInt16] = [:]
    /// The ports of `serves` that are declared as `http` or `grpc`.
    package var httpPorts: [ServicePort: HTTPProtocol] = [:]
    /// The HTTP ports that have `balance: connection`.
    package var portsBalancedByConnection: Set<ServicePort> = []
    package var accepts: [InboundAccessRule]
    package var calls: [OutboundAccessRule]
    package var egress: [Egress]
    /// The host ports that are forwarded to the workload.
    package var publish: [PortPublication] = []
    /// The pub/sub channels that this workload shares with other workloads: `publishes` for sending, and `subscribes` for receiving.
    package var publishes: [ChannelRule] = []
    package var subscribes: [ChannelRule] = []
    package var datapath: Datapath
    package var network = NetworkSettings()
    package var consistency: Consistency
    /// Whether the program has a state store at `state.mesh`. A workload with channels always has one, which is `eventual` by default.
    package var hasState: Bool { consistency != .none || hasChannels }
    package var state: StateStoreSettings
    /// The host's Unix sockets that are exposed to the program, although they are hidden by default.
    package var sockets: [String]
    /// The names of the directories that the launcher creates in the host's /run.
    package var runDirectories: [String] = []
    /// The `address:port` endpoints on which the sidecar listens for peers. If empty, it uses a free port on all addresses.
    package var listen: [String]
    /// The `address:port` endpoints that announcements carry instead of the listening addresses.
    package var advertise: [String]
    package var records: FlowRecordFailurePolicy
    /// The retention limits for flow records.
    package var recordBound = FlowRecordRetentionLimits()
    /// The collector that receives a span for each flow; nil for none.
    package var telemetry: TelemetryEndpoint?
    /// How much of the program's output is retained when it has no terminal. If nil, a managed workload gets the default, and
    /// other workloads retain none.
    package var log: OutputRetention?
    @Boxed package var health: HealthCheck?
    package var restart = WorkloadSpec.RestartPolicy.always
    package var needs: [StartDependency] = []
    @Boxed package var schedule = Schedule()
    /// The readiness check that must pass before callers can reach the workload; nil to be reachable as soon as it listens.
    @Boxed package var readiness: ReadinessSource?
    /// The workload's image, and the settings that its program starts with.
    @Boxed package var image = ImageSettings()
    /// Whether an image's program runs under an init process, rather than as process 1; nil if the config doesn't specify it.
    package var hasInit: Bool?
    /// Whether each of several instances has its own address; nil if the config doesn't specify it.
    package var hasInstanceAddresses: Bool?
    /// The DNS aliases that the workload can use in addition to the names in the mesh.
    package var names: [NameAlias] = []
    @Boxed package var placement = PlacementSettings()
    /// The workload's resource limits.
    @Boxed package var limits = ResourceLimits()
    /// Set by `mesh-launch --beside`: the program shares the sidecar's network, and isn't started by mesh.
    package var isBeside: Bool = false
    /// The port for metrics and readiness probes, set by `mesh-launch --beside --metrics-port`.
    package var metricsPort: UInt16?

    /// The settings of the workload's state store, if it has one.
    package struct StateStoreSettings: Hashable, Sendable {
        package enum DiskFlushPolicy: String, Hashable, Sendable, CaseIterable {
            /// A command is answered only after its changes are on disk.
            case always
            /// A change is flushed to disk a tenth of a second later.
            case interval
            /// The kernel decides when changes are flushed to disk.
            case none
        }

        /// How to treat commands that are atomic only on their own replica: `SET NX`, `WATCH` and scripts.
        package enum LocallyAtomicCommandPolicy: String, Hashable, Sendable, CaseIterable {
            case allow, warn, deny
        }

        package var fsync = DiskFlushPolicy.interval
        package var conditional = LocallyAtomicCommandPolicy.allow
        /// The memory limit for keys and values, in bytes. Writes beyond it are rejected.
        package var memory: UInt64 = 256 << 20
        /// The number of replicas that vote on each change, with `strong` consistency.
        package var replicas: UInt64 = StateStoreSettings.replicasUsual

        package static let replicasUsual: UInt64 = 3

        package init() {}
    }

    package init(workload: WorkloadName) {
        self.workload = workload
        isNamed = true
        version = WorkloadConfiguration.noVersion
        command = []
        user = .automatic
        serves = []
        accepts = []
        calls = []
        egress = []
        datapath = .auto
        consistency = .none
        state = StateStoreSettings()
        sockets = []
        listen = []
        advertise = []
        records = .optional
        telemetry = nil
    }
}

// MARK: - Canonical form

extension WorkloadConfiguration {
    private enum FieldKey {
        static let schema: UInt64 = 0
        static let namespace: UInt64 = 1
        static let name: UInt64 = 2
        static let isNamed: UInt64 = 3
        static let version: UInt64 = 4
        static let command: UInt64 = 5
        static let user: UInt64 = 6
        static let serves: UInt64 = 7
        static let accepts: UInt64 = 8
        static let calls: UInt64 = 9
        static let egress: UInt64 = 10
        static let datapath: UInt64 = 11
        static let consistency: UInt64 = 12
        static let sockets: UInt64 = 13
        static let listen: UInt64 = 14
        static let advertise: UInt64 = 15
        /// The fields with this CBOR key and the keys below are encoded only if their values differ from the default.
        static let records: UInt64 = 16
        static let telemetry: UInt64 = 17
        static let state: UInt64 = 20
        /// The CBOR key for the `egress` entries that aren't just a single host and port.
        static let egressRanges: UInt64 = 21
        static let publish: UInt64 = 22
        static let log: UInt64 = 24
        static let health: UInt64 = 26
        static let restart: UInt64 = 28
        static let needs: UInt64 = 30
        static let programs: UInt64 = 32
        static let ends: UInt64 = 34
        static let image: UInt64 = 36
        static let names: UInt64 = 38
        static let placement: UInt64 = 40
        static let targets: UInt64 = 42
        static let network: UInt64 = 210
        static let schedule: UInt64 = 44
        static let readiness: UInt64 = 46
        static let publishes: UInt64 = 60
        static let subscribes: UInt64 = 62
        static let limits: UInt64 = 70
        static let recordBound: UInt64 = 96
        static let hasInit: UInt64 = 98
        static let hasInstanceAddresses: UInt64 = 100
        static let runDirectories: UInt64 = 102
        static let isBeside: UInt64 = 104
        static let metricsPort: UInt64 = 106
    }

    package static let schema: UInt64 = 1

    /// Returns the canonical encoding, whose hash identifies the configuration.
    package func encoded() -> [UInt8] {
        var fields = CBORFields()
        fields[FieldKey.schema] = .unsigned(WorkloadConfiguration.schema)
        fields[FieldKey.namespace] = .text(workload.namespace)
        fields[FieldKey.name] = .text(workload.name)
        fields[FieldKey.isNamed] = .bool(isNamed)
        fields[FieldKey.version] = .text(version)
        fields[FieldKey.command] = .texts(command)
        fields[FieldKey.user] = .text(user.spelling)
        fields[FieldKey.serves] = .array(serves.map(encodedServedPort))
        fields[FieldKey.accepts] = .array(accepts.map(\.encodedEntry))
        fields[FieldKey.calls] = .array(
            calls.map {
                .array([
                    .text($0.target.description), $0.port.map { .unsigned(UInt64($0)) } ?? .null,
                ])
            })
        let lines = Egress.encodeAsHostPortPairsAndOthers(egress)
        fields[FieldKey.egress] = lines.pairs
        fields[FieldKey.egressRanges] = lines.others
        fields[FieldKey.datapath] = .text(datapath.rawValue)
        fields[FieldKey.consistency] = .text(consistency.rawValue)
        fields[FieldKey.sockets] = .texts(sockets)
        fields[FieldKey.listen] = .texts(listen)
        fields[FieldKey.advertise] = .texts(advertise)
        if records != .optional { fields[FieldKey.records] = .text(records.rawValue) }
        if recordBound != FlowRecordRetentionLimits() { fields[FieldKey.recordBound] = recordBound.item }
        fields[FieldKey.telemetry] = telemetry.map { .text($0.description) }
        if state != StateStoreSettings() {
            fields[FieldKey.state] = state.item
        }
        if !publish.isEmpty { fields[FieldKey.publish] = .array(publish.map(\.item)) }
        fields[FieldKey.log] = log.map(\.item)
        fields[FieldKey.health] = health.map(\.item)
        if !programs.isEmpty { fields[FieldKey.programs] = .array(programs.map(\.item)) }
        if ends != "all" { fields[FieldKey.ends] = .text(ends) }
        if restart != .always { fields[FieldKey.restart] = .text(restart.rawValue) }
        if !needs.isEmpty { fields[FieldKey.needs] = .array(needs.map(\.item)) }
        if image != ImageSettings() { fields[FieldKey.image] = image.item }
        if !runDirectories.isEmpty { fields[FieldKey.runDirectories] = .texts(runDirectories) }
        if isBeside { fields[FieldKey.isBeside] = .bool(true) }
        fields[FieldKey.metricsPort] = metricsPort.map { .unsigned(UInt64($0)) }
        fields[FieldKey.hasInit] = hasInit.map { .bool($0) }
        fields[FieldKey.hasInstanceAddresses] = hasInstanceAddresses.map { .bool($0) }
        if !names.isEmpty { fields[FieldKey.names] = .texts(names.map(\.spelling)) }
        if placement != PlacementSettings() { fields[FieldKey.placement] = placement.item }
        if limits.isSet { fields[FieldKey.limits] = limits.item }
        if !targets.isEmpty { fields[FieldKey.targets] = WorkloadConfiguration.encodePortMap(targets) }
        fields[FieldKey.network] = network.item
        if schedule != Schedule() { fields[FieldKey.schedule] = schedule.item }
        fields[FieldKey.readiness] = readiness.map(\.item)
        if !publishes.isEmpty { fields[FieldKey.publishes] = .texts(publishes.map(\.spelling)) }
        if !subscribes.isEmpty { fields[FieldKey.subscribes] = .texts(subscribes.map(\.spelling)) }
        return fields.item.encoded()
    }

    /// Decodes the canonical form.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        try self.init(canonical: bytes, withPeers: true)
    }

    /// Decodes the canonical form. If `withPeers` is false, `accepts` and `calls` are left empty.
    init(canonical bytes: [UInt8], withPeers: Bool) throws(CBORError) {
        let fields = try CBORFields(try CBOR(canonical: bytes), of: "workload configuration")
        guard try fields.unsigned(FieldKey.schema, "mesh") == WorkloadConfiguration.schema else {
            throw .unexpected(field: "mesh")
        }
        self.init(
            workload: try WorkloadConfiguration.decodeWorkloadName(
                namespace: try fields.text(FieldKey.namespace, "namespace"),
                name: try fields.text(FieldKey.name, "workload")))
        isNamed = try fields.bool(FieldKey.isNamed, "isNamed")
        version = try fields.text(FieldKey.version, "version")
        command = try fields.texts(FieldKey.command, "command")
        user = User(spelling: try fields.text(FieldKey.user, "user"))
        for item in try fields.array(FieldKey.serves, "serves") { try addServedPort(decoding: item) }
        for item in try fields.array(FieldKey.accepts, "accepts") where withPeers {
            accepts.append(try InboundAccessRule(row: item))
        }
        for item in try fields.array(FieldKey.calls, "calls") where withPeers {
            let row = try CBORFields(array: item, of: "calls", count: 2)
            let target: PeerName = try row.text(0, as: PeerName.init(written:))
            calls.append(OutboundAccessRule(peer: target, port: row[1] == .null ? nil : try row.port(1)))
        }
        egress = try fields.array(FieldKey.egress, "egress").map(Egress.init(pair:))
        datapath = try fields.enumCase(FieldKey.datapath, "datapath")
        consistency = try fields.enumCase(FieldKey.consistency, "consistency")
        sockets = try fields.texts(FieldKey.sockets, "sockets")
        listen = try fields.texts(FieldKey.listen, "listen")
        advertise = try fields.texts(FieldKey.advertise, "advertise")
        try decodeOptionalFields(fields)
    }

    /// Decodes the optional fields, which the encodings of earlier versions don't contain.
    private mutating func decodeOptionalFields(_ fields: CBORFields) throws(CBORError) {
        if fields.has(FieldKey.records) {
            records = try fields.enumCase(FieldKey.records, "records")
            try fields.require(records != .optional, "records")
        }
        if fields.has(FieldKey.telemetry) {
            let text = try fields.text(FieldKey.telemetry, "otlp")
            guard let endpoint = try? TelemetryEndpoint(parsing: text), endpoint.description == text else {
                throw .unexpected(field: "otlp")
            }
            telemetry = endpoint
        }
        if let item = fields[FieldKey.state] { state = try StateStoreSettings(item) }
        network = try NetworkSettings(fields[FieldKey.network])
        try Egress.decodeAndInsertIndexedEntries(
            fields.optionalArray(FieldKey.egressRanges, "egress"), into: &egress)
        publish = try fields.optionalArray(FieldKey.publish, "publish").map(PortPublication.init)
        if let item = fields[FieldKey.recordBound] { recordBound = try FlowRecordRetentionLimits(item) }
        if let item = fields[FieldKey.log] { log = try OutputRetention(item) }
        if let item = fields[FieldKey.health] { health = try HealthCheck(item) }
        if fields.has(FieldKey.restart) {
            restart = try fields.enumCase(FieldKey.restart, "restart")
            try fields.require(restart != .always, "restart")
        }
        programs = try fields.optionalArray(FieldKey.programs, "programs").map(WorkloadProgram.init)
        if fields.has(FieldKey.ends) { ends = try fields.text(FieldKey.ends, "ends") }
        needs = try fields.optionalArray(FieldKey.needs, "needs").map(StartDependency.init)
        if let item = fields[FieldKey.image] { image = try ImageSettings(item) }
        if fields.has(FieldKey.runDirectories) {
            runDirectories = try fields.texts(FieldKey.runDirectories, "run-directories")
            try fields.require(
                runDirectories.allSatisfy { (try? ConfigurationGrammar.parseRunDirectory($0)) == $0 },
                "run-directories")
        }
        isBeside = fields.isTrue(FieldKey.isBeside)
        if fields.has(FieldKey.metricsPort) {
            metricsPort = try fields.port(FieldKey.metricsPort, "metrics port")
        }
        if fields.has(FieldKey.hasInit) { hasInit = try fields.bool(FieldKey.hasInit, "init") }
        if fields.has(FieldKey.hasInstanceAddresses) {
            hasInstanceAddresses = try fields.bool(FieldKey.hasInstanceAddresses, "instance-addresses")
        }
        if fields.has(FieldKey.names) {
            names = try fields.texts(FieldKey.names, "names") {
                try ConfigurationGrammar.parseNameAlias($0, namespace: workload.namespace)
            }
        }
        if let item = fields[FieldKey.placement] { placement = try PlacementSettings(item) }
        if let item = fields[FieldKey.limits] { limits = try ResourceLimits(item) }
        if let item = fields[FieldKey.schedule] { schedule = try Schedule(item) }
        if let item = fields[FieldKey.readiness] { readiness = try ReadinessSource(item) }
        publishes = try decodeChannelRules(fields, FieldKey.publishes, "publishes")
        subscribes = try decodeChannelRules(fields, FieldKey.subscribes, "subscribes")
        targets = try WorkloadConfiguration.decodePortMap(fields.optionalArray(FieldKey.targets, "serves"))
    }

    private static func decodeWorkloadName(namespace: String, name: String) throws(CBORError) -> WorkloadName
    {
        guard let workload = try? WorkloadName(namespace: namespace, name: name) else {
            throw .unexpected(field: "workload")
        }
        return workload
    }
}

extension WorkloadConfiguration.StateStoreSettings {
    fileprivate var item: CBOR {
        var parts: [CBOR] = [.text(fsync.rawValue), .text(conditional.rawValue), .unsigned(memory)]
        if replicas != Self.replicasUsual { parts.append(.unsigned(replicas)) }
        return .array(parts)
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "state")
        fsync = try fields.enumCase(0)
        conditional = try fields.enumCase(1)
        memory = try fields.unsigned(2)
        if fields.has(3) {
            replicas = try fields.unsigned(3, "replicas", in: 1...Limits.stateReplicasMaximum)
        }
    }
}

extension WorkloadConfiguration.User {
    /// The user as written in the config file; empty for `automatic`.
    package var spelling: String {
        switch self {
        case .automatic: ""
        case .keep: "keep"
        case .root: "root"
        case .named(let name): name
        }
    }

    package init(spelling: String) {
        switch spelling {
        case "": self = .automatic
        case "keep": self = .keep
        case "root": self = .root
        default: self = .named(spelling)
        }
    }
}
