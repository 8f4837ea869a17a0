// The websites that a host serves for all currently deployed workloads, and the certificates that these websites need.

import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct SiteServingPlan {
    package struct Route {
        package let workload: WorkloadName
        package let scope: DeploymentOrderScope
        package var site: WebsiteConfiguration

        /// The time at which the workload first claimed each of its host names and ports. Nil if the route isn't deployed yet;
        /// such a route counts as the newest in a conflict.
        package var claims: [UInt64: UInt64]?

        package init(
            workload: WorkloadName, scope: DeploymentOrderScope, site: WebsiteConfiguration,
            claims: [UInt64: UInt64]? = nil
        ) {
            self.workload = workload
            self.scope = scope
            self.site = site
            self.claims = claims
        }

        package static func routes(
            of workload: WorkloadName, _ placement: PlacementSettings, in scope: DeploymentOrderScope
        ) -> [Route] {
            placement.sites.map {
                Route(workload: workload, scope: scope, site: $0, claims: placement.claims)
            }
        }

        /// A hash of the route's workload and site, which changes whenever the route's server configuration does.
        package var id: String {
            String(CBOR.array([.text(workload.description), site.item]).shortHash, radix: 16)
        }

        func timeClaimed(_ claim: PortOrSiteClaim) -> UInt64 { claims.map { $0[claim.key] ?? 0 } ?? .max }

        /// This route, split by the time at which the workload claimed each host name. Changing the site's ports counts as
        /// claiming its names again. So each name gets the later of its own claim time and the newest port's.
        fileprivate var splitByClaimTime: [(time: UInt64, route: Route)] {
            let ports: UInt64 = site.ports.map { timeClaimed(.sitePort($0)) }.max() ?? 0
            return Dictionary(grouping: site.names) {
                max(ports, timeClaimed(site.claimOnSiteAddress(name: $0)))
            }
            .map {
                time, names in
                var part: Route = self
                part.site.names = names
                return (time, part)
            }
        }

        package var call: WorkloadConfiguration.OutboundAccessRule {
            .init(target: workload, port: site.port ?? 80)
        }
        package var login: WorkloadConfiguration.OutboundAccessRule? {
            site.callRuleForLoginProxy(defaultNamespace: workload.namespace)
        }
        package var isPlainHTTP: Bool { site.authority == "none" }

        /// The host ports at which the route is served.
        package var ports: [ServicePort] { site.ports }

        package func url(forName name: String) -> String {
            let port = isPlainHTTP ? site.httpPort : site.httpsPort
            return (isPlainHTTP ? "http://" : "https://") + name
                + (port == (isPlainHTTP ? 80 : 443) ? "" : ":\(port)") + site.path
        }
    }

    /// A website's route that isn't served, for example because it conflicts with a route that was added earlier.
    package struct Conflict {
        package let workload: WorkloadName
        package let site: WebsiteConfiguration
        package let other: WorkloadName
        package let failure: ConfigurationError
    }

    package private(set) var routes: [Route] = []
    package private(set) var conflicts: [Conflict] = []
    /// The routes that only respond with 403. They apply on every port that other routes have opened. There is such a route for
    /// websites that deny all clients, and for websites that have access restrictions but were left out of this plan.
    package private(set) var closures: [Route] = []
    /// The routes of each host name. The first route determines where the name's certificate comes from.
    package private(set) var byName: [String: [Route]] = [:]
    /// Whether any workload with a website should be running, or is only paused.
    package var isWanted = false
    /// A hash of the websites deployed to this host alone, and one of those deployed to the domain, including websites that only
    /// other hosts serve. The hashes show whether a host's agent process has seen a change.
    package private(set) var digests: [DeploymentOrderScope: UInt64] = [:]

    /// - Parameter mayServe: returns whether this host may run a workload.
    package init(_ all: [Route], mayServe: (WorkloadName) -> Bool = { _ in true }) {
        for (scope, routes) in Dictionary(grouping: all, by: \.scope) {
            digests[scope] =
                CBOR.array(routes.flatMap { [.text($0.workload.description), $0.site.item] }).shortHash
        }
        var uses: [UInt16: (isSecure: Bool, workload: WorkloadName)] = [:]
        var calls: Set<WorkloadConfiguration.OutboundAccessRule> = []
        // Sort by claim time, because in a conflict the website that first claimed the host name or port wins. Routes with equal
        // times keep their original order.
        let aged = all.filter { mayServe($0.workload) && !$0.site.deniesAllClients }.flatMap(
            \.splitByClaimTime)
        for var route in aged.sorted(by: { $0.time < $1.time }).map(\.route) {
            let wanted =
                [(route.site.httpPort, false)] + (route.isPlainHTTP ? [] : [(route.site.httpsPort, true)])
            if let (port, _) = wanted.first(where: { uses[$0]?.isSecure == !$1 }),
                let other = uses[port]?.workload
            {
                recordConflict(
                    route, other, "port \(port) would serve both HTTP and HTTPS",
                    fix: "change http: or https:")
                continue
            }
            let own = [route.call, route.login].compactMap { $0 }
            guard calls.count + own.count(where: { !calls.contains($0) }) <= Limits.configurationListMaximum
            else {
                recordConflict(
                    route, route.workload, "too many site backends: \(calls.count) ports",
                    fix: "remove some sites")
                continue
            }
            calls.formUnion(own)
            for (port, isSecure) in wanted where uses[port] == nil { uses[port] = (isSecure, route.workload) }
            var seen: Set<String> = []
            route.site.names = route.site.names.filter {
                seen.insert($0).inserted && verifyNoConflictOrRecordIt(route, hostName: $0)
            }
            for name in route.site.names { byName[name, default: []].append(route) }
            if !route.site.names.isEmpty { routes.append(route) }
        }
        closures = all.filter(\.site.hasAccessControl).compactMap(makeDenyAllRoute)
    }

    /// Returns the plan without the routes that have these IDs. The addresses of the removed routes stay reserved. If a removed
    /// route had access restrictions, its addresses respond with 403.
    package func removingRoutes(_ ids: Set<String>) -> SiteServingPlan {
        guard !ids.isEmpty else { return self }
        var plan: SiteServingPlan = self
        plan.routes.removeAll { ids.contains($0.id) }
        plan.byName = [:]
        for route in plan.routes {
            for name in route.site.names { plan.byName[name, default: []].append(route) }
        }
        plan.closures += routes.filter { ids.contains($0.id) && $0.site.hasAccessControl }.compactMap(
            plan.makeDenyAllRoute)
        return plan
    }

    /// Returns a route that responds with 403 for the host names of `route`, or nil if no name remains. A name is left out if
    /// another workload serves exactly the same address. Unless `route` denies all clients, a name is also left out if a route
    /// with its own access restrictions serves that address.
    private func makeDenyAllRoute(for route: Route) -> Route? {
        var closure = Route(workload: route.workload, scope: route.scope, site: route.site.denyingAllClients)
        closure.site.names.removeAll { name in
            (byName[name] ?? []).contains { other in
                other.site.claimOnSiteAddress(name: name) == route.site.claimOnSiteAddress(name: name)
                    && (other.workload != route.workload
                        || other.site.hasAccessControl && !route.site.deniesAllClients)
            }
        }
        return closure.site.names.isEmpty ? nil : closure
    }

    private mutating func verifyNoConflictOrRecordIt(_ route: Route, hostName name: String) -> Bool {
        for other in byName[name] ?? [] {
            if other.site.claimOnSiteAddress(name: name) == route.site.claimOnSiteAddress(name: name) {
                recordConflict(
                    route, other.workload, "\(name)\(route.site.path) is already a site of \(other.workload)",
                    fix: "choose another name or path, or remove the site from that workload")
                return false
            }
            if other.ports != route.ports
                || other.site.tlsCertificateSource(forHostName: name)
                    != route.site.tlsCertificateSource(forHostName: name)
            {
                recordConflict(
                    route, other.workload,
                    "\(other.workload) serves \(name) with different ports or a different authority",
                    fix: "use the same http, https, authority and certificate for all paths of a name")
                return false
            }
        }
        return true
    }

    private mutating func recordConflict(_ route: Route, _ other: WorkloadName, _ what: String, fix: String) {
        conflicts.append(
            Conflict(
                workload: route.workload, site: route.site, other: other,
                failure: ConfigurationError(what, fix: fix)
            ))
    }

    package func certificateSource(forHostName name: String) -> WebsiteConfiguration.CertificateSource {
        byName[name]?.first?.site.tlsCertificateSource(forHostName: name) ?? .none
    }

    /// Returns the host name whose certificate covers `name`. That is the matching wildcard name, if the wildcard is served and
    /// gets its certificate from the same source. Otherwise it is `name` itself.
    package func certificateName(covering name: String) -> String {
        let wildcard = "*" + name.drop { $0 != "." }
        return byName[wildcard] != nil
            && certificateSource(forHostName: wildcard) == certificateSource(forHostName: name)
            ? wildcard : name
    }

    /// The names that need a certificate from an ACME authority.
    package var acmeNames: [String] {
        byName.keys.filter { name in
            if case .acme = certificateSource(forHostName: name) {
                certificateName(covering: name) == name
            } else {
                false
            }
        }.sorted()
    }

    package var securePorts: [UInt16] {
        Set(routes.filter { !$0.isPlainHTTP }.map(\.site.httpsPort)).sorted()
    }

    package var ownAuthorityNames: [String] {
        byName.keys.filter { certificateSource(forHostName: $0) == .own }.sorted()
    }

    package func sitesDigest(in scope: DeploymentOrderScope) -> String {
        digests[scope].map { String($0, radix: 16) } ?? ""
    }
}
