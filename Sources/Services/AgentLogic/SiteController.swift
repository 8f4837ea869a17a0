// Decides the configuration of a host's web server: which sites it serves, at which ports, and whose open requests are terminated.
//
// All sites share one server, which accepts a config entirely or not at all. So a config is checked before use, and only a site
// that the server rejects is omitted. The config check and the port probe are passed as closures, because they need I/O.

import Identity
import Primitives
import Workloads

package struct SiteController {
    /// Maps the ID of each route that the web server rejects to the server's reason.
    package private(set) var refusals: [String: String] = [:]
    private var accepted: Set<String> = []
    /// The routes that the server loaded last.
    private var loaded: [SiteServingPlan.Route] = []

    package init() {}

    /// Discards the cached results of config checks, because another build of the web server may accept or reject different routes.
    package mutating func clearCheckCache() { (refusals, accepted) = ([:], []) }

    /// Returns the plan without the routes that the server rejects.
    ///
    /// - Parameter refusal: returns the server's reason for rejecting a plan, or nil if it would accept it.
    package mutating func removingRejectedRoutes(
        _ plan: SiteServingPlan, refusal: (SiteServingPlan) -> String?
    ) -> SiteServingPlan {
        let ids = Set(plan.routes.map(\.id))
        accepted.formIntersection(ids)
        refusals = refusals.filter { ids.contains($0.key) }
        let new: [SiteServingPlan.Route] = plan.routes.filter {
            !accepted.contains($0.id) && refusals[$0.id] == nil
        }
        if !new.isEmpty, let reason = refusal(SiteServingPlan(new)) {
            // Search for the rejected routes only if the web server accepts a config without routes. If every config check fails,
            // as on a full disk, the failure says nothing about the routes.
            if refusal(SiteServingPlan([])) == nil {
                findRejectedRoutesByBisection(new[...], for: reason, refusal)
            }
        } else {
            accepted.formUnion(new.map(\.id))
        }
        return plan.removingRoutes(Set(refusals.keys))
    }

    private mutating func findRejectedRoutesByBisection(
        _ routes: ArraySlice<SiteServingPlan.Route>, for reason: String,
        _ refusal: (SiteServingPlan) -> String?
    ) {
        guard routes.count > 1 else {
            refusals[routes[routes.startIndex].id] = reason
            return
        }
        for half in [routes.prefix(routes.count / 2), routes.dropFirst(routes.count / 2)] {
            if let reason = refusal(SiteServingPlan(Array(half))) {
                findRejectedRoutesByBisection(half, for: reason, refusal)
            } else {
                accepted.formUnion(half.map(\.id))
            }
        }
    }

    /// Returns the ports that the web server should open, and the reason why each remaining port is blocked. A blocked port
    /// doesn't affect sites on other ports.
    ///
    /// - Parameters:
    ///   - held: the ports that the web server has open.
    ///   - gateway: the ports that this host publishes for workloads, except those that a website requested first.
    ///   - obstacle: returns why the host refuses a port.
    package static func splitIntoOpenAndBlockedPorts(
        of plan: SiteServingPlan, alreadyOpen held: [ServicePort], gateway: [PortPublication],
        obstacle: (ServicePort) -> ConfigurationError?
    ) -> (open: [ServicePort], blocked: [ServicePort: ConfigurationError]) {
        let wanted: [ServicePort] = plan.isWanted ? Set(plan.routes.flatMap(\.ports)).sorted() : []
        var blocked: [ServicePort: ConfigurationError] = [:]
        for port in wanted {
            // An earlier release didn't record when a website requested its port. Such a website keeps the port even if a
            // workload publishes it, provided that the web server already has the port open.
            let isEarlier: Bool = plan.routes.contains {
                $0.ports.contains(port) && $0.timeClaimed(.sitePort(port)) == 0
            }
            if let holder = gateway.first(where: { $0.port == port })?.callee,
                !(isEarlier && held.contains(port))
            {
                blocked[port] = ConfigurationError(
                    "cannot open port \(port): \(holder) publishes it",
                    fix: "give that workload a site instead of the port, or remove it")
            } else if !held.contains(port) {
                blocked[port] = obstacle(port)
            }
        }
        return (wanted.filter { blocked[$0] == nil }, blocked)
    }

    /// Records that the web server has loaded the routes in `plan`. Requests that are already open finish under the previous routes.
    ///
    /// - Returns: the backend ports whose connections must be closed, because the new routes may no longer allow some of the clients.
    package mutating func recordPlanAndFindRevokedBackends(_ plan: SiteServingPlan)
        -> [WorkloadConfiguration.OutboundAccessRule]
    {
        defer { loaded = plan.routes + plan.closures }
        let known = Set(loaded.map(\.id))
        let fresh: [SiteServingPlan.Route] = (plan.routes + plan.closures).filter { !known.contains($0.id) }
        let withdrawn: [SiteServingPlan.Route] = loaded.filter { former in
            !former.site.deniesAllClients
                && former.site.names.contains { name in
                    let stays: Bool = plan.byName[name, default: []].contains {
                        $0.call == former.call
                            && $0.site.claimOnSiteAddress(name: name)
                                == former.site.claimOnSiteAddress(name: name)
                            && $0.site.admitsAllClients(of: former.site)
                    }
                    // Consider only new routes from the same project as the old route (`former`). Another project's access
                    // restriction is no reason to terminate this project's requests.
                    return !stays
                        || fresh.contains {
                            $0.workload.namespace == former.workload.namespace && $0.site.names.contains(name)
                                && $0.site.path.lowercased().hasPrefix(former.site.path.lowercased())
                                && !$0.site.admitsAllClients(of: former.site)
                                && !loadedPlanHasExactRoute($0, forName: name)
                        }
                }
        }
        return Set(withdrawn.map(\.call)).sorted { $0.spelling < $1.spelling }
    }

    /// Returns whether the web server's previous config had a route for exactly this name and `route`'s path. A route that covers
    /// a wider range of paths doesn't count.
    private func loadedPlanHasExactRoute(_ route: SiteServingPlan.Route, forName name: String) -> Bool {
        loaded.contains {
            $0.site.names.contains(name)
                && $0.site.claimOnSiteAddress(name: name) == route.site.claimOnSiteAddress(name: name)
        }
    }
}

extension WebsiteConfiguration {
    /// Returns whether this site is known to admit every client that `other` admits. The entries of the allow lists are compared
    /// for equality, so a wider address range doesn't count as covering a narrower one.
    fileprivate func admitsAllClients(of other: WebsiteConfiguration) -> Bool {
        func allowListCovers<Entry: Hashable>(_ own: [Entry], _ others: [Entry]) -> Bool {
            own.isEmpty || !others.isEmpty && Set(own).isSuperset(of: others)
        }
        return allowListCovers(from, other.from) && allowListCovers(passwords, other.passwords)
            && (login.isEmpty || login == other.login && allowListCovers(allowed, other.allowed))
    }
}
