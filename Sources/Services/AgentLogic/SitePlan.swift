// The sites that a host serves, from all standing orders, and the certificates that they need.

import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct SitePlan {
    package struct Route {
        package let workload: WorkloadName
        package let scope: OrderScope
        package var site: Site

        /// The order's `claims`; nil for a route that isn't applied yet, and so is the youngest.
        package var claims: [UInt64: UInt64]?

        package init(workload: WorkloadName, scope: OrderScope, site: Site, claims: [UInt64: UInt64]? = nil) {
            self.workload = workload
            self.scope = scope
            self.site = site
            self.claims = claims
        }

        package static func all(
            of workload: WorkloadName, _ placement: PlacementSettings, in scope: OrderScope
        ) -> [Route] {
            placement.sites.map {
                Route(workload: workload, scope: scope, site: $0, claims: placement.claims)
            }
        }

        /// Changes with all that the server is told of it.
        package var id: String {
            String(CBOR.array([.text(workload.description), site.item]).shortHash, radix: 16)
        }

        func time(of claim: Claim) -> UInt64 { claims.map { $0[claim.key] ?? 0 } ?? .max }

        /// A route for each age among its names. A name is as old as its youngest claim, since a change of ports is a new one.
        fileprivate var byAge: [(time: UInt64, route: Route)] {
            let ports: UInt64 = site.ports.map { time(of: .sitePort($0)) }.max() ?? 0
            return Dictionary(grouping: site.names) { max(ports, time(of: site.claim(as: $0))) }.map {
                time, names in
                var part: Route = self
                part.site.names = names
                return (time, part)
            }
        }

        package var call: WorkloadConfiguration.Call { .init(target: workload, port: site.port ?? 80) }
        package var login: WorkloadConfiguration.Call? { site.loginCall(in: workload.namespace) }
        package var isPlain: Bool { site.authority == "none" }

        /// The ports of the host that it is served at.
        package var ports: [ServicePort] { site.ports }

        package func address(of name: String) -> String {
            let port = isPlain ? site.httpPort : site.httpsPort
            return (isPlain ? "http://" : "https://") + name
                + (port == (isPlain ? 80 : 443) ? "" : ":\(port)") + site.path
        }
    }

    /// A route that is left out, since an earlier one contradicts it.
    package struct Conflict {
        package let workload: WorkloadName
        package let site: Site
        package let other: WorkloadName
        package let failure: ConfigurationError
    }

    package private(set) var routes: [Route] = []
    package private(set) var conflicts: [Conflict] = []
    /// Closed sites, and guarded ones that are left out. They answer 403 at every port that other routes have opened.
    package private(set) var closures: [Route] = []
    /// The routes of each name. The first one says where its certificate comes from.
    package private(set) var byName: [String: [Route]] = [:]
    /// Whether any of their workloads is to run.
    package var isWanted = false
    /// Hashes of the sites of each scope, those of other hosts included. They tell whether an agent has heard of a change.
    package private(set) var digests: [OrderScope: UInt64] = [:]

    /// - Parameter mayServe: whether this host may run a workload.
    package init(_ all: [Route], mayServe: (WorkloadName) -> Bool = { _ in true }) {
        for (scope, routes) in Dictionary(grouping: all, by: \.scope) {
            digests[scope] =
                CBOR.array(routes.flatMap { [.text($0.workload.description), $0.site.item] }).shortHash
        }
        var uses: [UInt16: (isSecure: Bool, workload: WorkloadName)] = [:]
        var calls: Set<WorkloadConfiguration.Call> = []
        // The older claim holds. Equally old ones keep their order.
        let aged = all.filter { mayServe($0.workload) && !$0.site.isClosed }.flatMap(\.byAge)
        for var route in aged.sorted(by: { $0.time < $1.time }).map(\.route) {
            let wanted =
                [(route.site.httpPort, false)] + (route.isPlain ? [] : [(route.site.httpsPort, true)])
            if let (port, _) = wanted.first(where: { uses[$0]?.isSecure == !$1 }),
                let other = uses[port]?.workload
            {
                refuse(
                    route, other, "port \(port) would serve both HTTP and HTTPS",
                    fix: "change http: or https:")
                continue
            }
            let own = [route.call, route.login].compactMap { $0 }
            guard calls.count + own.count(where: { !calls.contains($0) }) <= Limits.configurationListMaximum
            else {
                refuse(
                    route, route.workload, "too many site backends: \(calls.count) ports",
                    fix: "remove some sites")
                continue
            }
            calls.formUnion(own)
            for (port, isSecure) in wanted where uses[port] == nil { uses[port] = (isSecure, route.workload) }
            var seen: Set<String> = []
            route.site.names = route.site.names.filter { seen.insert($0).inserted && admits(route, as: $0) }
            for name in route.site.names { byName[name, default: []].append(route) }
            if !route.site.names.isEmpty { routes.append(route) }
        }
        closures = all.filter(\.site.isGuarded).compactMap(closure)
    }

    /// The plan without the routes of these ids. They keep their addresses, and those with a guard are closed.
    package func without(_ ids: Set<String>) -> SitePlan {
        guard !ids.isEmpty else { return self }
        var plan: SitePlan = self
        plan.routes.removeAll { ids.contains($0.id) }
        plan.byName = [:]
        for route in plan.routes {
            for name in route.site.names { plan.byName[name, default: []].append(route) }
        }
        plan.closures += routes.filter { ids.contains($0.id) && $0.site.isGuarded }.compactMap(plan.closure)
        return plan
    }

    /// The closed route for those names of a route that it doesn't serve. Another workload that has the very same address keeps
    /// it.
    private func closure(of route: Route) -> Route? {
        var closure = Route(workload: route.workload, scope: route.scope, site: route.site.closed)
        closure.site.names.removeAll { name in
            (byName[name] ?? []).contains { other in
                other.site.claim(as: name) == route.site.claim(as: name)
                    && (other.workload != route.workload || other.site.isGuarded && !route.site.isClosed)
            }
        }
        return closure.site.names.isEmpty ? nil : closure
    }

    private mutating func admits(_ route: Route, as name: String) -> Bool {
        for other in byName[name] ?? [] {
            if other.site.claim(as: name) == route.site.claim(as: name) {
                refuse(
                    route, other.workload, "\(name)\(route.site.path) is already a site of \(other.workload)",
                    fix: "choose another name or path, or remove the site from that workload")
                return false
            }
            if other.ports != route.ports || other.site.issuer(of: name) != route.site.issuer(of: name) {
                refuse(
                    route, other.workload,
                    "\(other.workload) serves \(name) with different ports or a different authority",
                    fix: "use the same http, https, authority and certificate for all paths of a name")
                return false
            }
        }
        return true
    }

    private mutating func refuse(_ route: Route, _ other: WorkloadName, _ what: String, fix: String) {
        conflicts.append(
            Conflict(
                workload: route.workload, site: route.site, other: other,
                failure: ConfigurationError(what, fix: fix)
            ))
    }

    package func issuer(of name: String) -> Site.Issuer {
        byName[name]?.first?.site.issuer(of: name) ?? .none
    }

    /// The name whose certificate serves this one: a wildcard of the same authority, or itself.
    package func subject(of name: String) -> String {
        let wildcard = "*" + name.drop { $0 != "." }
        return byName[wildcard] != nil && issuer(of: wildcard) == issuer(of: name) ? wildcard : name
    }

    /// The names that need a certificate of an ACME authority.
    package var acmeNames: [String] {
        byName.keys.filter { name in
            if case .acme = issuer(of: name) { subject(of: name) == name } else { false }
        }.sorted()
    }

    package var securePorts: [UInt16] { Set(routes.filter { !$0.isPlain }.map(\.site.httpsPort)).sorted() }

    package var ownAuthorityNames: [String] { byName.keys.filter { issuer(of: $0) == .own }.sorted() }

    package func digest(_ scope: OrderScope) -> String { digests[scope].map { String($0, radix: 16) } ?? "" }
}
