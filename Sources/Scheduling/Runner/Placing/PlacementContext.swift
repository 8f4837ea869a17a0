// The scheduling state of one scope: a placer (the scheduler), its deployment orders, and the facts about this host.
//
// Theory of operation
//
//   Every runner has a placer for its local orders, which acts as a domain of one host. A member of a domain has a second placer
//   for the domain's signed orders (PlacementContext+Store.swift). In both, `HostPlacer` decides and the runner executes.
//
//   All orders are stored on this host's disk and loaded at startup, so an empty or lost store loses none.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class PlacementContext {
    let scope: DeploymentOrderScope
    let host: String
    let paths: MeshPaths
    /// The patterns of the workload names for which this host's issuer may issue certificates.
    var names: [IdentityPattern]
    var placer: HostPlacer
    var facts = HostPlacer.LocalHostState()

    /// The current deployment orders, by their key in the store.
    var orders: DeploymentOrderConflictResolver.CurrentOrders = [:]
    /// For each workload, the deployment order that applied before its spec last changed. `mesh rollback` uses these.
    var formerOrders: [String: [UInt8]] = [:]
    /// For each workload, the part of its deployment order that the placer (the scheduler) uses.
    var works: [WorkloadName: DeployedWorkloadList.PlacedWorkload] = [:] {
        didSet { leases.isOutdated = true }
    }
    /// For each workload whose new version hasn't yet proved stable, the deployment order to roll back to.
    var fallbacks: [WorkloadName: PlacementOrder] = [:]
    var files: DeploymentOrderFileStore
    lazy var leases = FailoverLeaseSet(paths)
    lazy var syncPolicies: SyncPolicyWriter = SyncPolicyWriter(paths: paths)
    var runs: DomainJobRunStore
    let updates: ImageUpdateScheduler
    let probe = HostResourceProbe()
    let frozenReaders = FrozenVolumeFilesTracker()
    let duplicates: DuplicateHostIdentityDetector
    private let devices = CDIDeviceCache()
    var trust: CachedTrustFiles
    var disputes = DeploymentOrderConflictResolver()
    lazy var seals = DeploymentOrderEncryptionState()
    var nextRevalidationAt = MonotonicTime(nanoseconds: 0)
    /// The workloads whose deployment has changed since the runner last reconciled its instances with the deployments.
    var changed: Set<WorkloadName> = []
    /// The state of the store that all hosts of the domain share. Nil if this context schedules only this host's local deployments.
    var store: DomainStoreState?
    var reports = AlertAndHistoryBuffer()
    /// The workloads that are deployed on this host alone. If the domain also deploys a workload of the same name, this host
    /// doesn't run the domain's version.
    var ownNames: Set<WorkloadName> = [] { didSet { if ownNames != oldValue { isOutdated = true } } }

    /// Whether the host is shutting down, and so reports itself as drained regardless of its configured scheduling status.
    var isShuttingDown = false { didSet { isOutdated = true } }
    /// After a reboot, this host keeps certain workloads that it ran before from moving to other hosts. This is the deadline for
    /// doing so. See `LeftoverWritableLayerTracker.reserveWorkloadsWithLocalLayers`.
    var claimDeadline: MonotonicTime?

    /// Whether any input of the placer has changed since the last placement decision.
    var isOutdated = true
    private var decidedOn: [Slot: HostPlacer.LocalInstance] = [:]
    /// The time at which the placer must run again, even if none of its own timers is due.
    private var decidesAt: MonotonicTime?
    /// When the scheduler must next be run for this context's own timers. The scheduler's timers are in `placer.nextDeadline`.
    private var wakesAt: MonotonicTime?
    var nextDeadline: MonotonicTime? {
        store?.isConnected == false ? wakesAt : .earlier(wakesAt, placer.nextDeadline)
    }
    /// When `decidePlacement` last ran with changed inputs.
    private(set) var changedAt = MonotonicTime(nanoseconds: 0)

    /// Creates the scheduling state for the workloads that are deployed on this host alone. The host may not have a certificate yet.
    convenience init(own paths: MeshPaths, log: (String) -> Void) {
        let machine = HostUsage.machineName
        self.init(
            .host,
            PlacementContext.issuerHostAndWorkloadPatterns(paths)?.host
                ?? WorkloadName.dnsLabel(fromHostName: machine),
            [],
            paths, log)
    }

    convenience init(domain paths: MeshPaths, log: (String) -> Void) throws(RunnerFailure) {
        guard let issuer = PlacementContext.issuerHostAndWorkloadPatterns(paths) else {
            throw RunnerFailure(
                "cannot read the host name from \(paths.withCurrentDomain.issuerCertificateFile)",
                fix: "run mesh hosts")
        }
        self.init(.domain, issuer.host, issuer.names, paths, log)
    }

    private init(
        _ scope: DeploymentOrderScope, _ host: String, _ names: [IdentityPattern], _ paths: MeshPaths,
        _ log: (String) -> Void
    ) {
        self.scope = scope
        self.host = host
        self.names = names
        self.paths = paths
        let begun = UInt64(max(0, WallTime.current().milliseconds))
        placer = HostPlacer(host: host, begun: begun)
        files = DeploymentOrderFileStore(paths, scope)
        runs = DomainJobRunStore(paths, scope)
        trust = CachedTrustFiles(paths)
        updates = ImageUpdateScheduler(paths, scope)
        duplicates = DuplicateHostIdentityDetector(
            host: host, paths: paths, clones: scope == .domain ? ClonedHostDetector(paths, start: begun) : nil
        )
        if scope == .domain {
            store = DomainStoreState()
            facts.capacity.memory = UInt64(max(0, sysconf(Int32(_SC_PHYS_PAGES)))) * UInt64(getpagesize())
            facts.capacity.processors = UInt64(HostUsage.processors) * 1_000
        } else {
            // A workload's reserved memory and CPUs only serve to choose between hosts. So give this host unlimited capacity for
            // the workloads that are deployed on it alone.
            facts.capacity.memory = .max
            facts.capacity.processors = .max
        }
        loadDeploymentOrdersFromDisk(log: log)
    }

    private static func issuerHostAndWorkloadPatterns(_ paths: MeshPaths) -> (
        host: String, names: [IdentityPattern]
    )? {
        guard let issuer = issuerCertificate(paths), case .host(let host)? = issuer.subject else {
            return nil
        }
        return (host, issuer.contents.names)
    }

    static func issuerCertificate(_ paths: MeshPaths) -> Certificate? {
        FileBytes.read(
            paths.withCurrentDomain.issuerCertificateFile, limit: Limits.certificateBytesMaximum + 1,
            followsLink: false
        )
        .flatMap { try? Certificate(canonical: $0) }
    }

    /// Returns whether this host has received enough of the domain's shared state to make scheduling decisions. True if this
    /// context schedules only local deployments.
    func hasSyncedDomainState(at now: MonotonicTime) -> Bool {
        guard let store else { return true }
        return store.syncedAt.map { $0 <= now } ?? false
    }

    /// This host's zone, according to the labels that an operator gave it.
    var zone: Zone? { Zone(labels: facts.labels) }

    /// Returns the reason, other than capacity, why this host can't run the spec.
    func ineligibilityReason(for spec: WorkloadSpec) -> String? {
        HostEligibilityCheck(self, devices).ineligibilityReason(for: spec)
    }

    // MARK: Decisions

    /// Runs the scheduler, and returns the instances to start and stop. The scheduler is skipped if no input has changed and no
    /// timer is due, so heartbeats alone cost almost nothing.
    func runPlacer(
        instances launches: InstanceSupervisor.InstanceStateReport, supervisor: InstanceSupervisor,
        volumeUsage uses: VolumeLastUseTracker,
        at now: MonotonicTime
    ) -> [HostPlacer.RunnerInstruction] {
        files.retrySavingOrdersIfDue(at: now)
        wakesAt = files.next
        guard store == nil || store?.syncedAt != nil else { return [] }
        placer.resetLivenessTimersAfterSuspend(at: now)
        sendHeartbeatIfDue(at: now)
        probe.measureIfDue(self, at: now)
        reverifyDeploymentOrdersIfDue(at: now)
        refreshEncryptionKeysAndRecipients(at: now)
        var orders: [HostPlacer.RunnerInstruction] = []
        let due = MonotonicTime?.earlier(placer.nextDeadline, decidesAt)
        let isChanged: Bool = isOutdated || launches.all != decidedOn
        if isChanged { changedAt = now }
        if isChanged || due.map({ $0 <= now }) == true {
            isOutdated = false
            decidedOn = launches.all
            facts.details.generation = HostStatus.Details.currentGeneration
            orders = placer.decidePlacement(
                localInstances: launches.all,
                localState: store == nil ? facts : collectLocalHostState(supervisor, uses, at: now), at: now
            )
            decidesAt = store?.nextSyncOrCheckTime(after: now)
            // Run the scheduler again soon, in case the runner fails to start or stop these instances.
            if !orders.isEmpty { decidesAt = .earlier(decidesAt, now + Limits.heartbeatInterval) }
        }
        publishHostStatusIfDue(at: now)
        for time in [decidesAt, launches.next, hasUnpublishedStatus ? store?.nextPublishAt : nil] {
            wakesAt = .earlier(wakesAt, time)
        }
        if store != nil { wakesAt = .earlier(wakesAt, seals.sealing.next) }
        return orders
    }

    /// Marks a workload as unable to run here until the next eligibility check. In a domain, another host may then run it.
    func markIneligible(_ workload: WorkloadName, because why: String) {
        guard facts.obstacles.updateValue(why, forKey: workload) != why else { return }
        isOutdated = true
    }

    /// A host schedules its local workloads and the domain's workloads in separate contexts. Records which start dependencies of
    /// this context's workloads are satisfied by the workloads of `other`.
    func recordDependenciesMet(inOtherScope other: PlacementContext) {
        let met = Set(placer.specs.values.flatMap(\.needs).filter { other.placer.isDependencyMet($0) })
        if met != facts.metNeeds {
            facts.metNeeds = met
            isOutdated = true
        }
    }

    // MARK: Responses to the mesh command

    func placedWorkloads(at now: MonotonicTime) -> DeployedWorkloadList {
        var list = DeployedWorkloadList()
        (list.host, list.isHeard) = (host, hasSyncedDomainState(at: now))
        list.works = works.values.sorted { $0.workload < $1.workload }
        let known = Set(placer.otherHostStatuses.map(\.host))
        list.formerHosts = (store?.statuses.values.filter { !known.contains($0.host) } ?? [])
            .sorted { $0.host < $1.host }.map { $0.encoded() }
        return list
    }

    func hostStatuses(at now: MonotonicTime) -> [HostStatusWithLiveness] {
        guard hasSyncedDomainState(at: now), !isAwaitingDecryptableOrders(at: now) else { return [] }
        return placer.allHosts.map {
            HostStatusWithLiveness(
                hostStatus: addingRefusalsForUndecryptableOrders(to: $0).encoded(),
                isAlive: placer.isAlive($0.host, at: now),
                silence: placer.silenceDuration(of: $0.host, at: now).map { $0.milliseconds / 1_000 })
        }
    }
}
