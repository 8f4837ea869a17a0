// A lone host or three hosts, reduced to a table of orders, their instances and their volumes.

import AgentLogic
import Identity
import Orders
import Placement
import Planning
import Primitives
import Workloads

struct PlannerDomain: Equatable {
    struct Instance: Equatable {
        enum State { case starting, healthy, crashed, ending }

        var state: State
        var host: String
        var spec: WorkloadSpec
        var turn: UInt64
        /// Differs after each start.
        var run: Int
    }

    static let hosts: [String] = ["a", "b", "c"]

    let scope: DeploymentOrderScope
    private(set) var orders: [WorkloadName: PlacementOrder] = [:]
    private(set) var formerOrders: [WorkloadName: PlacementOrder] = [:]
    var instances: [WorkloadName: Instance] = [:]
    /// The hosts that have each volume.
    var volumes: [String: Set<String>] = [:]
    /// The number of operations that have written files or changed docker.
    var otherEffects: Int = 0
    private var runs: Int = 0
    private var clock: Int64 = 1_000_000

    init(_ scope: DeploymentOrderScope) { self.scope = scope }

    func isRunning(_ name: WorkloadName) -> Bool { [.starting, .healthy].contains(instances[name]?.state) }

    // MARK: The runner

    /// - Returns: false if another order holds than the planner saw.
    mutating func place(_ batch: [PlannedDeploymentOrder], checksExpectations: Bool) -> Bool {
        clock += 10
        let new: [PlacementOrder] = batch.map {
            PlacementOrder(domain: nil, issuedAt: WallTime(milliseconds: clock), subject: $0.subject)
        }
        let isCurrent: Bool = zip(batch, new).allSatisfy {
            $1.isReplacingExpectedOrder(orders[$0.name], expectedDigest: $0.expected?.digest ?? 0)
        }
        guard isCurrent || !checksExpectations else { return false }
        for (planned, order) in zip(batch, new) {
            if let known = orders[planned.name], order.hasDifferentSpec(from: known) {
                formerOrders[planned.name] = known
            }
            orders[planned.name] = order
            follow(order.subject, of: planned.name)
        }
        return true
    }

    private mutating func follow(_ subject: PlacementOrder.DeploymentAction, of name: WorkloadName) {
        guard case .run(let spec, false, let turn) = subject else {
            instances[name]?.state = .ending
            return
        }
        if let old = instances[name], old.spec.launchVersion == spec.launchVersion, old.turn == turn,
            isRunning(name) || old.state == .crashed && scope == .domain
        {
            instances[name]?.spec = spec
            return
        }
        runs += 1
        let host: String = spec.placement.home.isEmpty ? "a" : spec.placement.home
        instances[name] = Instance(state: .starting, host: host, spec: spec, turn: turn, run: runs)
        for volume in spec.volumes { volumes[volume, default: []].insert(host) }
    }

    /// Time passes: programs become healthy, or finish ending.
    mutating func settle() {
        for (name, instance) in instances {
            if instance.state == .starting { instances[name]?.state = .healthy }
            if instance.state == .ending { instances[name] = nil }
        }
    }

    // MARK: Facts

    var works: [DeployedWorkloadList.PlacedWorkload] {
        orders.sorted { $0.key < $1.key }.compactMap { name, order in
            guard case .run(let spec, let isStopped, _) = order.subject else { return nil }
            var work = DeployedWorkloadList.PlacedWorkload(name)
            (work.version, work.placement, work.needs, work.volumes) = (
                0, spec.placement, spec.needs, spec.volumes
            )
            if isStopped { work.placement.count = .number(0) }
            // A lone host runs a file for several hosts as it is.
            if scope == .host { work.placement.conditions = [] }
            return work
        }
    }

    func facts(on manager: String) -> PlannerInputFacts {
        var list = DeployedWorkloadList()
        (list.host, list.isHeard, list.works) = (manager, true, works)
        let hosts: [HostStatusAndLiveness] = (scope == .host ? ["a"] : PlannerDomain.hosts).map {
            HostStatusAndLiveness(hostStatus: status(of: $0), isAlive: true)
        }
        let known = DeploymentScopeFacts(
            scope, VolumePlacementView(list, hosts: hosts, seen: [:], now: 1),
            orders: orders.filter { $0.value.spec != nil })
        var facts = PlannerInputFacts(
            own: scope == .host ? known : .empty(forHost: manager), domain: scope == .host ? nil : known,
            now: WallTime(milliseconds: clock), entropy: Array("\(manager) \(clock)".utf8))
        facts.operatorNames = [.everything]
        return facts
    }

    private func status(of host: String) -> HostStatus {
        var status = HostStatus(host: host, begun: 1)
        status.volumes = Set(volumes.filter { $0.value.contains(host) }.keys)
        (status.details.instances, status.details.generation) = ([], HostStatus.Details.currentGeneration)
        for (name, instance) in instances where instance.host == host {
            let standing: HostStatus.InstanceAssignment.AssignmentPhase =
                instance.state == .healthy ? .ready : instance.state == .ending ? .ending : .starting
            // Instances follow their orders at once here, so all versions can be 0.
            status.assignments[Slot(name)] =
                instance.state == .crashed
                ? PlannerDomain.crashed
                : HostStatus.InstanceAssignment(epoch: 0, version: 0, standing: standing)
        }
        return status
    }

    /// The assignment that a placer reports for a program that has failed, and isn't started again.
    private static let crashed: HostStatus.InstanceAssignment? = {
        var placer = HostPlacer(host: "a", begun: 1)
        placer.updateSpec(SchedulingSpec(workload: .domainStore, version: 0))
        var launch = HostPlacer.LocalInstance(epoch: 0, version: 0, standing: .failing("exit code 7"))
        launch.signs = [.ended, .failed]
        _ = placer.decidePlacement(
            localInstances: [Slot(.domainStore): launch], localState: HostPlacer.LocalHostState(),
            at: MonotonicTime(nanoseconds: 1))
        return placer.hostStatus.assignments[Slot(.domainStore)]
    }()

    func answer(_ question: PlannerQuery, on manager: String) -> PlannerQueryResult {
        switch question {
        case .hasVolume(let title): .flag(volumes[title]?.contains(manager) == true)
        case .formerOrder(let name, _): .order(formerOrders[name])
        case .policy: .policy(nil)
        case .marks: .marks([])
        case .edits: .edits(BindMountWithDataElsewhere.LocalEdits())
        case .runs: .runs(OneOffRunList())
        default: preconditionFailure("the generated projects don't lead to the question \(question)")
        }
    }
}
