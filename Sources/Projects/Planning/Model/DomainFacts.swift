// Everything that the planner knows: the orders and statuses of both scopes, and the answers to its questions.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct DomainFacts {
    /// The orders for this host alone, which is a domain of one.
    package var own: ScopeFacts
    /// Nil if this host takes no part in a domain.
    package var domain: ScopeFacts?
    /// Whether this host takes no part yet, but has invited others or was invited.
    package var couldJoin: Bool = false
    /// The names that this host's operator's key may place; nil without a key.
    package var operatorNames: [IdentityPattern]?
    /// The names that this host was invited to run; nil if it has the root's key or knows of no other host's work.
    package var invitedNames: [IdentityPattern]?
    package var isRoot: Bool = false
    /// False for a user of root's node, and on a host whose issuer may not name mesh's own workloads.
    package var mayRunGateway: Bool = true
    package var answers: [PlanQuestion: PlanAnswer] = [:]
    package var now: WallTime
    /// At least 32 unpredictable bytes, from which salts and keys are derived.
    package var entropy: [UInt8]

    package init(own: ScopeFacts, domain: ScopeFacts?, now: WallTime, entropy: [UInt8]) {
        self.own = own
        self.domain = domain
        self.now = now
        self.entropy = entropy
    }

    package subscript(scope: OrderScope) -> ScopeFacts? { scope == .host ? own : domain }

    /// Whether this host may give the domain orders about the workload.
    package func mayOperate(_ name: WorkloadName) -> Bool {
        domain != nil && operatorNames?.contains { $0.matches(name) } == true
    }

    /// The specs of all orders. If both scopes have a name, this host's own order counts.
    var specs: [WorkloadSpec] {
        (domain?.orders ?? [:]).merging(own.orders) { $1 }.sorted { $0.key < $1.key }.compactMap(\.value.spec)
    }
}

package struct ScopeFacts {
    package let scope: OrderScope
    package let view: VolumeView
    /// The orders that name a spec.
    package let orders: [WorkloadName: PlacementOrder]
    @Boxed private(set) var placer: HostPlacer
    /// The assignments of each workload on living hosts.
    let assignments: [WorkloadName: [HostStatus.Assignment]]
    /// Workloads that some hosts run by an order of a removed host.
    package let orphans: Set<WorkloadName>

    package init(_ scope: OrderScope, _ view: VolumeView, orders: [WorkloadName: PlacementOrder]) {
        self.scope = scope
        self.view = view
        self.orders = orders
        placer = HostPlacer(viewing: view.list, view.hosts.map { ($0.hostStatus, $0.isAlive) })
        let living: [HostStatus] = view.hosts.filter(\.isAlive).map(\.hostStatus)
        var assignments: [WorkloadName: [HostStatus.Assignment]] = [:]
        for (slot, assignment) in living.flatMap(\.assignments) {
            assignments[slot.workload, default: []].append(assignment)
        }
        self.assignments = assignments
        orphans = Set(living.flatMap(\.setbacks).filter { $0.cause == .orphaned }.map(\.workload))
    }

    /// A host on which no runner has run yet.
    package static func empty(on host: String) -> ScopeFacts {
        var list = PlacedList()
        list.host = host
        return ScopeFacts(.host, VolumeView(list, hosts: [], seen: [:], now: 0), orders: [:])
    }

    var here: String { view.list.host }

    /// Whether an instance has ended and won't start again by itself, although its workload is meant to keep running.
    ///
    /// - Parameter includesJobs: whether a job counts too, which otherwise runs once for each change of its spec.
    func hasEndedInstance(of spec: WorkloadSpec, includesJobs: Bool = false) -> Bool {
        guard !spec.schedule.isSet, let found = assignments[spec.workload] else { return false }
        let hasFailed: Bool = found.contains {
            $0.signs.contains(.failed) || $0.signs.contains(.ended) && spec.restart == .never
        }
        guard hasFailed || found.contains(where: { $0.standing == .completed }) else { return false }
        if includesJobs { return true }
        guard !spec.job.isDeclared else { return false }
        return hasFailed || !spec.published.isEmpty || spec.typed?.isServer(spec.placement) == true
    }
}
