// Keeps this host's gateway (the sidecar that accepts outside clients) in sync with the ports that workloads publish. This covers
// both the workloads deployed on this host alone and those deployed to the whole domain.
//
// The runner deploys the gateway on this host as `mesh/gateway`, which is then supervised and reloaded like any other workload.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class GatewayReconciler {
    private let instances: RunningInstanceLocator
    /// Whether the gateway's config must be recomputed, for example because a workload's deployment has changed.
    private var isOutdated = true
    /// Stopped or removed workloads whose local instances are still closing their connections.
    private var ending: Set<WorkloadName> = []
    /// When to check again whether the gateway has opened its published ports, or nil if all are open.
    private(set) var nextCheckAt: MonotonicTime?
    /// The gateway's last seen version and launcher process, and when they last changed.
    private var seen: (version: UInt64?, process: Int32?)?
    private var seenAt = MonotonicTime(nanoseconds: 0)

    init(instances: RunningInstanceLocator) {
        self.instances = instances
    }

    func markGatewayOutdated() { isOutdated = true }

    /// Updates the gateway's deployment to match the published ports. Call this method before `PlacementContext.changed` is
    /// consumed, because the method reads that property to detect changes.
    func reconcile(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?,
        at now: MonotonicTime
    ) {
        let placings = [placing, own].compactMap { $0 }
        let ending = supervisor.kept.values.filter { entry in
            !entry.spec.published.isEmpty && entry.phase.process != nil
                && !placings.contains { $0.shouldRunNowOrAfterPause(entry.slot.workload) }
        }
        let names = Set(ending.map(\.slot.workload))
        if names != self.ending || placings.contains(where: { !$0.changed.isEmpty }) {
            isOutdated = true
            self.ending = names
        }
        // Wait while the gateway is starting, because it can't reload its config yet.
        if case .running(let process, _)? = supervisor.kept[Slot(.gateway)]?.phase,
            supervisor.begun[process] == nil,
            placings.contains(where: { !$0.ordersWithOpenPorts.isEmpty })
        {
            return
        }
        guard isOutdated else { return }
        isOutdated = false
        let standing = placings.flatMap(\.ordersWithOpenPorts).sorted {
            ($0.issuedAt, $0.key) < ($1.issuedAt, $1.key)
        }
        let current =
            own.works[.gateway]?.shouldRun == true
            ? own.currentDeploymentOrder(of: .gateway)?.spec?.decodedConfiguration : nil
        let sites: [PlacementSettings] = placings.flatMap { placing in
            placing.works.values.filter {
                !($0.placement.sites.isEmpty && $0.placement.claims.isEmpty)
                    && placing.shouldRunNowOrAfterPause($0.workload)
            }
        }.map(\.placement)
        let wanted = GatewayConfigBuilder.gatewayConfiguration(
            for: standing.compactMap(\.spec) + ending.map(\.spec), sites: sites, current: current)
        guard wanted != current else { return }
        // The gateway can be updated or removed even on a full disk, because neither step needs a successful disk write.
        if let wanted {
            return own.createLocalDeploymentOrder(
                GatewayConfigBuilder.workloadSpec(forGateway: wanted), isStopped: false, at: now)
        }
        let removal = PlacementOrder(domain: nil, issuedAt: WallTime.current(), subject: .remove(.gateway))
        _ = try? own.acceptSubmittedDeploymentOrder(removal.encodedUnsigned(), at: now)
    }

    /// Adds the state of the gateway's ports to this host's status, so that `mesh apply` on any host can see whether they are open.
    func addGatewayPortsToHostStatus(
        supervisor: InstanceSupervisor, domain: PlacementContext, at now: MonotonicTime
    ) {
        let entry = supervisor.kept[Slot(.gateway)]
        let seen = (entry?.placement.version, entry?.phase.process)
        let isNew = self.seen.map { $0 != seen } ?? true
        guard isNew || nextCheckAt.map({ $0 <= now }) == true else { return }
        let tried =
            entry?.phase.process.flatMap { instances.instanceFilePath(GatewayPortStatus.fileName, of: $0) }
            .flatMap { FileBytes.read($0, limit: Limits.configurationBytesMaximum, followsLink: false) }
            .flatMap { try? CBOR(canonical: $0) }.map(GatewayPortStatus.decodeList) ?? []
        let ports = (entry?.spec.decodedConfiguration?.publish ?? []).map { line in
            GatewayPortStatus(line, result: tried.first { $0.line.sharesSocket(with: line) }?.result)
        }
        if isNew {
            self.seen = seen
            seenAt = now
        }
        let isOpening = ports.contains { $0.result == nil } && now - seenAt < .seconds(5)
        let pause: MonotonicTime.Duration = isOpening ? .milliseconds(50) : .seconds(1)
        nextCheckAt = ports.allSatisfy { $0.result == 0 } ? nil : now + pause
        if domain.facts.details.ports != ports {
            domain.facts.details.ports = ports
            domain.isOutdated = true
        }
    }
}

extension RunningInstanceLocator {
    /// Returns whether `process` is the launcher of a gateway (a sidecar without a program), and that sidecar has created its
    /// socket for requests.
    func isGatewayAcceptingRequests(_ process: pid_t) -> Bool {
        guard let socket = instanceFilePath(MeshPaths.adminSocketName, of: process) else { return false }
        return access(socket, F_OK) == 0 && runningConfiguration(of: process)?.isGateway == true
    }
}
