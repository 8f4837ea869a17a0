// The instances of a compose project on all hosts, as docker would list its containers.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Identity
import Inspection
import Orders
import Primitives
import Workloads

struct ServiceContainer {
    enum State: String { case created, running, restarting, exited, dead }

    let service: ComposeProjectSummary.Service
    @Boxed private(set) var spec: WorkloadSpec
    /// The replica number, starting at 0.
    let number: UInt32
    let state: State
    /// The instance's status, or nil if no host has this instance.
    let instance: ManagedWorkload?

    var slot: Slot { Slot(spec.workload, number) }
    var isAlive: Bool { state == .running || state == .restarting }
    /// A synthetic container id. The id changes when a change to the service's spec needs a restart, much as a docker container's
    /// id does.
    var id: String { ServiceContainer.id(of: slot, service: service.name, launchVersion: spec.launchVersion) }

    static func id(of slot: Slot, service: String, launchVersion: UInt64) -> String {
        SHA256.hash(Array("\(slot) \(service) \(launchVersion)".utf8)).hex
    }

    /// The deployed image, which may differ from the one now in the compose file.
    var image: String {
        let configuration: WorkloadConfiguration? = spec.configurationWithoutPeers
        let program: WorkloadProgram? = configuration?.programs.first {
            $0.name == service.program ?? spec.workload.name
        }
        return program?.image.name ?? configuration?.image.name ?? service.image
    }

    var publications: [PortPublication] {
        state == .running ? (spec.configurationWithoutPeers?.publish ?? []) + spec.published : []
    }
}

struct DeployedComposeProject {
    private(set) var outline: ComposeProjectSummary
    let directories: MeshDirectories
    /// The connection to this host's runner, or nil if no runner is running and no workload is managed here.
    let runner: RunnerClient?
    /// The deployed specs of all projects.
    let specs: [WorkloadName: WorkloadSpec]

    init(_ given: ComposeProjectSummary, _ directories: MeshDirectories) throws {
        self.directories = directories
        runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories)
        try runner.flatMap { try DomainHosts($0) }?.waitForFirstHostStatuses()
        specs = DeploymentOrderDiskReader.specs(in: directories.paths)
        outline = given
        outline.addDeployedServices(specs)
    }

    /// Returns a view of another project that reuses this value's runner connection and specs.
    func viewOfOtherProject(_ identity: ComposeProjectIdentity) -> DeployedComposeProject {
        var project: DeployedComposeProject = self
        project.outline = ComposeProjectSummary(identity)
        project.outline.addDeployedServices(specs)
        return project
    }

    var orphans: [ComposeProjectSummary.Service] { outline.services.filter(\.isOrphan) }

    /// Returns the project's one-off runs on the hosts that respond.
    func oneOffRuns() throws -> [OneOffRun] {
        let runs = try OneOffRunList(
            in: outline.namespace, try runner.flatMap { try DomainHosts($0) }, directories.paths)
        for host in runs.silentHosts.sorted() {
            UserNotices.send("warning: \(host) doesn't answer, so its one-off runs aren't listed\n")
        }
        return runs.all
    }

    func statusRows() throws -> [WorkloadName: [PsRow]] {
        Dictionary(grouping: try runner.map(PsReport.allInstanceRows) ?? [], by: \.kept.workload)
    }

    func containers(
        of services: [ComposeProjectSummary.Service], statusRows given: [WorkloadName: [PsRow]]? = nil
    )
        throws
        -> [ServiceContainer]
    {
        let rows: [WorkloadName: [PsRow]] = try given ?? statusRows()
        return services.flatMap { service -> [ServiceContainer] in
            let key: String = PlacementOrder.storeKey(of: service.workload)
            guard
                let order = DeploymentOrderScope.allCases.lazy.compactMap({
                    DeploymentOrderDiskReader.readDeploymentOrder(
                        forKey: key, scope: $0, in: directories.paths)
                }).first(where: { $0.spec != nil }),
                let spec = order.spec
            else { return [] }
            let found: [PsRow] =
                order.isUnstarted
                ? [] : (rows[service.workload] ?? []).filter { !$0.isStoppedWithoutInstance }
            return DeployedComposeProject.replicaRows(of: spec, found).map { number, row in
                ServiceContainer(
                    service: service, spec: spec, number: number,
                    state: DeployedComposeProject.state(of: row),
                    instance: row?.kept)
            }
        }
    }

    /// Returns the status row of each replica. A replica that has moved may have a row on several hosts; the running one is preferred.
    private static func replicaRows(of spec: WorkloadSpec, _ rows: [PsRow]) -> [(number: UInt32, row: PsRow?)]
    {
        guard case .number(let count) = spec.placement.count, spec.placement.range == nil else {
            return rows.enumerated().map { (UInt32($0.offset), $0.element) }
        }
        return (0..<UInt32(clamping: count)).map { number in
            let own: [PsRow] = rows.filter { $0.kept.number == number }
            return (
                number,
                own.first { state(of: $0) == .running } ?? own.min { $0.kept.duration < $1.kept.duration }
            )
        }
    }

    private static func state(of row: PsRow?) -> ServiceContainer.State {
        guard let row else { return .created }
        guard !row.isLost else { return .dead }
        switch row.kept.state {
        case .running, .ending: return .running
        case .waiting: return row.kept.lastEnd.isEmpty ? .created : .restarting
        case .ended, .stopped: return .exited
        }
    }

    /// Sends a query to the hosts that run these workloads. Throws if one of them doesn't respond.
    func queryHosts(_ query: HostToHostQuery, about names: [WorkloadName]) throws -> [JSON] {
        let hosts: Set<String?> = Set(
            try statusRows().filter { names.contains($0.key) }.values.joined().filter {
                $0.kept.state == .running
            }
            .map(\.host))
        return try hosts.sorted { $0 ?? "" < $1 ?? "" }.flatMap { host -> [JSON] in
            var view = try DomainQuerySession(
                HostQueryScope(local: host == nil, host: host), directories.paths)
            let reports: [(host: String?, report: JSON)] = try view.queryLocalAndRemoteHosts(query)
            guard !reports.isEmpty else {
                UserNotices.send(view.warning)
                throw CommandError(
                    "cannot list the containers on \(host ?? "this host")", fix: "see mesh hosts")
            }
            return reports.flatMap(\.report.list)
        }
    }
}
