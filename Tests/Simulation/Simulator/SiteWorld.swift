// Sites and published ports of several projects, whose orders spread by the domain's store. Follows `SiteAgent`, `CaddySupervisor` and
// `GatewayReconciler.reconcile`. The server refuses a config that has a site with the user `bad`.

import AgentLogic
import Identity
import Orders
import Placement
import Primitives
import Workloads

/// A host's server of sites, and its gateway.
struct DomainFront {
    var controller = SiteController()
    var served = SiteServingPlan([])
    var ports: [ServicePort] = []
    var gateway: WorkloadConfiguration?
    /// The programs whose connections were cut.
    var cut: [WorkloadName] = []
}

/// Three hosts that exchange orders while they are on the same side of a partition. The later order of a workload holds.
struct SiteWorld {
    var sides: [Int] = [0, 0, 0]
    private var orders: [[WorkloadName: (time: UInt64, spec: WorkloadSpec?)]] = [[:], [:], [:]]
    private var clock: UInt64 = 1_000

    func specs(on host: Int) -> [WorkloadSpec] {
        orders[host].sorted { $0.key < $1.key }.compactMap(\.value.spec)
    }

    /// As `mesh apply` on a host that knows of no rival, as during a partition.
    mutating func apply(
        _ name: WorkloadName, sites: [WebsiteConfiguration], published: [PortPublication], on host: Int
    ) {
        var spec = WorkloadSpec(workload: name, configuration: [], source: "", directory: "/")
        (spec.placement.sites, spec.published) = (sites, published)
        spec.updateIngressClaimTimes(after: orders[host][name]?.spec, wasStopped: false, at: clock)
        order(spec, of: name, on: host)
    }

    /// - Parameter spec: nil removes the workload.
    mutating func order(_ spec: WorkloadSpec?, of name: WorkloadName, on host: Int) {
        orders[host][name] = (clock, spec)
        clock += 1
    }

    mutating func exchangeOrders() {
        for host in sides.indices {
            for other in sides.indices where sides[other] == sides[host] {
                let theirs: [WorkloadName: (time: UInt64, spec: WorkloadSpec?)] = orders[other]
                orders[host].merge(theirs) { $0.time < $1.time ? $1 : $0 }
            }
        }
    }

    func tend(_ front: inout DomainFront, on host: Int) {
        let specs: [WorkloadSpec] = specs(on: host)
        front.gateway = GatewayConfigBuilder.gatewayConfiguration(
            for: specs, sites: specs.map(\.placement), current: front.gateway)
        var plan = SiteServingPlan(
            specs.flatMap { SiteServingPlan.Route.routes(of: $0.workload, $0.placement, in: .domain) })
        plan.isWanted = true
        func refusal(_ plan: SiteServingPlan) -> String? {
            plan.routes.contains { $0.site.passwords.contains("bad:x") } ? "a bad user" : nil
        }
        let admitted: SiteServingPlan = front.controller.removingRejectedRoutes(plan, refusal: refusal)
        front.ports =
            SiteController.splitIntoOpenAndBlockedPorts(
                of: admitted, alreadyOpen: front.ports, gateway: front.gateway?.publish ?? []
            ) {
                _ in nil
            }.open
        guard refusal(admitted) == nil else { return }
        front.served = admitted
        front.cut += front.controller.recordPlanAndFindRevokedBackends(admitted).compactMap(\.target.local)
    }
}
