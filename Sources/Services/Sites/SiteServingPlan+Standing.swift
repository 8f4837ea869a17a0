// Builds a `SiteServingPlan`, which lists the HTTPS sites that this host serves, from the deployments that the runner currently knows.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

extension SiteServingPlan {
    init(_ runner: RunnerClient) throws {
        let (routes, isWanted) = try SiteServingPlan.routesOfDeployedWorkloads(from: runner)
        let own = AuthenticatedHost.localHost(runner.paths)
        self.init(routes) { own?.mayRunAll([$0.description]) ?? true }
        self.isWanted = isWanted
    }

    /// Returns the routes of all deployed workloads that have HTTPS sites. Domain deployments come before this host's local
    /// deployments. `isWanted` is true if any of these workloads should run or is only paused.
    package static func routesOfDeployedWorkloads(from runner: RunnerClient) throws -> (
        routes: [Route], isWanted: Bool
    ) {
        var routes = [Route]()
        var isWanted = false
        for hosts in [try DomainHosts(runner), DomainHosts(own: runner)].compactMap({ $0 }) {
            for work in try hosts.placedWorkloads().works where !work.placement.sites.isEmpty {
                routes += Route.routes(of: work.workload, work.placement, in: hosts.scope)
                if try !isWanted
                    && (work.shouldRun || hosts.deploymentOrder(of: work.workload)?.isPause == true)
                {
                    isWanted = true
                }
            }
        }
        return (routes, isWanted)
    }
}

extension MeshPaths {
    var sitesDirectory: String { state + "/sites" }
}

extension AuthenticatedHost {
    /// Whether the host may run all workloads. Such a host may also hold the keys that apply to all HTTPS sites, whatever their names.
    package var mayRunEverything: Bool { runs.contains(.everything) }
}
