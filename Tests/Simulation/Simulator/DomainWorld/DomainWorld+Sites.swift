// Sites and published ports of several projects, whose orders spread by the domain's store. Follows `SiteAgent`, `SiteServer` and
// `Runner.keepGateway`. The server refuses a config that has a site with the user `bad`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

/// A host's server of sites, and its gateway.
struct DomainFront {
    var controller = SiteController()
    var served = SitePlan([])
    var ports: [ServicePort] = []
    var gateway: WorkloadConfiguration?
    /// The programs whose connections were cut.
    var cut: [WorkloadName] = []
}

extension DomainWorld {
    /// As `mesh apply` on a host that knows of no rival, as during a partition.
    func apply(_ name: WorkloadName, sites: [Site], published: [Publication], on host: DomainMachine) {
        var spec = WorkloadSpec(workload: name, configuration: [], source: "", directory: "/")
        (spec.placement.sites, spec.published) = (sites, published)
        spec.noteClaims(after: host.order(of: name)?.spec, wasStopped: false, at: readWallClock())
        try? send(.run(spec, isStopped: false, turn: 0), from: host)
    }

    func tend(_ front: inout DomainFront, on host: DomainMachine) {
        let specs: [WorkloadSpec] = host.memory.store.orders.sorted { $0.key < $1.key }.compactMap(
            \.value.spec)
        front.gateway = GatewayPlan.configuration(
            for: specs, beside: specs.map(\.placement), after: front.gateway)
        var plan = SitePlan(specs.flatMap { SitePlan.Route.all(of: $0.workload, $0.placement, in: .domain) })
        plan.isWanted = true
        func refusal(_ plan: SitePlan) -> String? {
            plan.routes.contains { $0.site.passwords.contains("bad:x") } ? "a bad user" : nil
        }
        let admitted: SitePlan = front.controller.admitted(plan, refusal: refusal)
        front.ports =
            SiteController.ports(of: admitted, held: front.ports, gateway: front.gateway?.publish ?? []) {
                _ in nil
            }.open
        guard refusal(admitted) == nil else { return }
        front.served = admitted
        front.cut += front.controller.noteLoaded(admitted).map(\.target)
    }
}
