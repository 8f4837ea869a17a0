// Decides what a host's web server is given: which sites, at which ports, and whose open requests end.
//
// All sites share one server, which takes a config whole or not at all. So a config is checked before it is used, and a site that
// the server refuses is left out alone. The check and the trial of a port are arguments, since only the shell can make them.

import Identity
import Primitives
import Workloads

package struct SiteController {
    /// The server's reasons for the routes that it refuses, by their ids.
    package private(set) var refusals: [String: String] = [:]
    private var accepted: Set<String> = []
    /// The routes that the server has loaded last.
    private var loaded: [SitePlan.Route] = []

    package init() {}

    /// Another build of the server may judge otherwise.
    package mutating func forgetChecks() { (refusals, accepted) = ([:], []) }

    /// The plan without the routes that the server refuses.
    ///
    /// - Parameter refusal: the server's reason against a plan; nil where it would take that.
    package mutating func admitted(_ plan: SitePlan, refusal: (SitePlan) -> String?) -> SitePlan {
        let ids = Set(plan.routes.map(\.id))
        accepted.formIntersection(ids)
        refusals = refusals.filter { ids.contains($0.key) }
        let new: [SitePlan.Route] = plan.routes.filter { !accepted.contains($0.id) && refusals[$0.id] == nil }
        if !new.isEmpty, let reason = refusal(SitePlan(new)) {
            // A check that fails without any site, as on a full disk, says nothing about these.
            if refusal(SitePlan([])) == nil { blame(new[...], for: reason, refusal) }
        } else {
            accepted.formUnion(new.map(\.id))
        }
        return plan.without(Set(refusals.keys))
    }

    private mutating func blame(
        _ routes: ArraySlice<SitePlan.Route>, for reason: String, _ refusal: (SitePlan) -> String?
    ) {
        guard routes.count > 1 else {
            refusals[routes[routes.startIndex].id] = reason
            return
        }
        for half in [routes.prefix(routes.count / 2), routes.dropFirst(routes.count / 2)] {
            if let reason = refusal(SitePlan(Array(half))) {
                blame(half, for: reason, refusal)
            } else {
                accepted.formUnion(half.map(\.id))
            }
        }
    }

    /// The ports to open, and the reasons for the others. A port that can't be opened holds no other site up.
    ///
    /// - Parameters:
    ///   - held: the ports that the server has open.
    ///   - gateway: the lines of the host's gateway, none of which is younger than a site's claim to its port.
    ///   - obstacle: why the host refuses a port.
    package static func ports(
        of plan: SitePlan, held: [ServicePort], gateway: [Publication],
        obstacle: (ServicePort) -> ConfigurationError?
    ) -> (open: [ServicePort], blocked: [ServicePort: ConfigurationError]) {
        let wanted: [ServicePort] = plan.isWanted ? Set(plan.routes.flatMap(\.ports)).sorted() : []
        var blocked: [ServicePort: ConfigurationError] = [:]
        for port in wanted {
            // Between two claims of an earlier release, the one that has the port keeps it.
            let isEarlier: Bool = plan.routes.contains {
                $0.ports.contains(port) && $0.time(of: .sitePort(port)) == 0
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

    /// The server has loaded this plan, and serves open requests by the former one to their end.
    ///
    /// - Returns: the programs' ports whose connections are to be cut, since some of their clients may no longer be there.
    package mutating func noteLoaded(_ plan: SitePlan) -> [WorkloadConfiguration.Call] {
        defer { loaded = plan.routes + plan.closures }
        let known = Set(loaded.map(\.id))
        let fresh: [SitePlan.Route] = (plan.routes + plan.closures).filter { !known.contains($0.id) }
        let withdrawn: [SitePlan.Route] = loaded.filter { former in
            !former.site.isClosed
                && former.site.names.contains { name in
                    let stays: Bool = plan.byName[name, default: []].contains {
                        $0.call == former.call && $0.site.claim(as: name) == former.site.claim(as: name)
                            && $0.site.admitsAll(of: former.site)
                    }
                    // Another project's guard is no reason to end this one's requests.
                    return !stays
                        || fresh.contains {
                            $0.workload.namespace == former.workload.namespace && $0.site.names.contains(name)
                                && $0.site.path.lowercased().hasPrefix(former.site.path.lowercased())
                                && !$0.site.admitsAll(of: former.site) && !isGuardedAlready($0, as: name)
                        }
                }
        }
        return Set(withdrawn.map(\.call)).sorted { $0.spelling < $1.spelling }
    }

    /// Whether the route's requests went to a route of their own before, and not to a wider one.
    private func isGuardedAlready(_ route: SitePlan.Route, as name: String) -> Bool {
        loaded.contains {
            $0.site.names.contains(name) && $0.site.claim(as: name) == route.site.claim(as: name)
        }
    }
}

extension Site {
    /// Whether every client that the other site lets in may come in here.
    fileprivate func admitsAll(of other: Site) -> Bool {
        func covers<Entry: Hashable>(_ own: [Entry], _ others: [Entry]) -> Bool {
            own.isEmpty || !others.isEmpty && Set(own).isSuperset(of: others)
        }
        return covers(from, other.from) && covers(passwords, other.passwords)
            && (login.isEmpty || login == other.login && covers(allowed, other.allowed))
    }
}
