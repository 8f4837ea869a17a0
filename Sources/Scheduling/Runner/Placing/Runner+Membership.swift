// Handles joining a domain, leaving it, and being removed or replaced in it.

import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension Runner {
    /// Makes this host take part in scheduling workloads across the domain. Starts the internal workload whose data store all
    /// hosts share, and creates the domain's scheduler.
    func joinDomain() throws(RunnerFailure) {
        try requireHostNotExcluded()
        let domain = try PlacementContext(domain: files.paths, log: log)
        let configuration = """
            mesh: 1
            workload: \(WorkloadName.domainStore.name)
            namespace: \(WorkloadName.domainStore.namespace)
            command: ["\(try RunnerProgram.ownExecutablePath())", "place", "\(files.paths.runnerSocket)"]
            sockets: ["\(files.paths.runnerSocket)"]
            consistency: eventual
            memory: 64MiB

            """
        var spec = WorkloadSpec(
            workload: WorkloadName.domainStore, configuration: Array(configuration.utf8), source: "mesh",
            directory: "/")
        spec.keepsLog = true
        try deploySystemWorkloadLocally(spec, restartsIfRunning: true)
        placing = domain
    }

    /// Drops the domain's state, so that the host can join another domain.
    func leaveDomain() {
        placing = nil
        gateway = GatewayReconciler(instances: instances)
        for entry in supervisor.kept.values
        where entry.placement.scope == .domain && entry.phase.process == nil {
            stopInstance(entry, keepsListedAsStopped: false, at: MonotonicTime.current())
        }
    }

    /// Checks whether this host was removed, replaced or cloned, and stops its workloads if so.
    ///
    /// - Parameter isUrgent: bypasses the rate limit, because an instance may be about to start.
    func stopWorkloadsIfHostExcluded(bypassingRateLimit isUrgent: Bool) {
        let now = MonotonicTime.current()
        if let reason = dismissal.detectNewExclusion(in: placing, bypassingRateLimit: isUrgent, at: now) {
            handleHostExclusion(reason, at: now)
        }
    }

    func requireHostNotExcluded() throws(RunnerFailure) {
        stopWorkloadsIfHostExcluded(bypassingRateLimit: true)
        if let reason = dismissal.current { throw RunnerFailure(reason.problemDescription, fix: reason.fix) }
    }

    private func handleHostExclusion(_ reason: HostExclusionReason, at now: MonotonicTime) {
        log("\(reason.problemDescription); \(reason.fix)")
        hostAgent.killAgent()
        monitor.alerts.clearAlertConditions()
        leaveDomain()
        for entry in supervisor.kept.values where entry.placement.scope == .domain {
            stopInstance(entry, keepsListedAsStopped: false, at: now)
        }
        for (order, _) in own.orders.values {
            guard case .run(let spec, _, let turn) = order.subject else { continue }
            let isOfMesh = IdentityPattern.meshOwn.matches(spec.workload)
            let next = PlacementOrder(
                domain: nil, issuedAt: WallTime.current(),
                subject: isOfMesh ? .remove(spec.workload) : .run(spec, isStopped: true, turn: turn))
            _ = try? own.acceptSubmittedDeploymentOrder(next.encodedUnsigned(), at: now)
        }
    }
}
