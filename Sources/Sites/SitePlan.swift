// The sites that a host serves, from all standing orders, and the certificates that they need.

import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct SitePlan {
    package struct Route {
        package let workload: WorkloadName
        package let scope: OrderScope
        package var site: Site

        package init(workload: WorkloadName, scope: OrderScope, site: Site) {
            self.workload = workload
            self.scope = scope
            self.site = site
        }

        package var call: WorkloadConfiguration.Call { .init(target: workload, port: site.port ?? 80) }
        package var login: WorkloadConfiguration.Call? { site.loginCall(in: workload.namespace) }
        var isPlain: Bool { site.authority == "none" }

        /// The ports of the host that it is served at.
        var ports: [ServicePort] {
            let secure = [ServicePort(site.httpsPort, .tcp), ServicePort(site.httpsPort, .udp)]
            return (isPlain ? [] : secure) + [ServicePort(site.httpPort, .tcp)]
        }

        func address(of name: String) -> String {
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
        package let failure: CommandError
    }

    private(set) var routes: [Route] = []
    package private(set) var conflicts: [Conflict] = []
    /// Closed sites, and guarded ones that are left out. They answer 403 at every port that other routes have opened.
    private(set) var closures: [Route] = []
    /// The routes of each name. The first one says where its certificate comes from.
    private(set) var byName: [String: [Route]] = [:]
    /// Whether any of their workloads is to run.
    var isWanted = false
    /// Hashes of the sites of each scope, those of other hosts included. They tell whether an agent has heard of a change.
    private(set) var digests: [OrderScope: UInt64] = [:]

    /// - Parameter mayServe: whether this host may run a workload.
    package init(_ all: [Route], mayServe: (WorkloadName) -> Bool = { _ in true }) {
        for (scope, routes) in Dictionary(grouping: all, by: \.scope) {
            digests[scope] =
                CBOR.array(routes.flatMap { [.text($0.workload.description), $0.site.item] }).shortHash
        }
        var uses: [UInt16: (isSecure: Bool, workload: WorkloadName)] = [:]
        var calls: Set<WorkloadConfiguration.Call> = []
        for var route in all where mayServe(route.workload) && !route.site.isClosed {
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
                    route, route.workload, "sites lead to \(calls.count) ports already", fix: "remove some")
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

    /// The closed route for those names of a route that it doesn't serve. Another workload that has the very same address keeps
    /// it.
    private func closure(of route: Route) -> Route? {
        var closure = Route(workload: route.workload, scope: route.scope, site: route.site.closed)
        closure.site.names.removeAll { name in
            (byName[name] ?? []).contains { other in
                (other.site.path, other.site.isExact) == (route.site.path, route.site.isExact)
                    && (other.workload != route.workload || other.site.isGuarded && !route.site.isClosed)
            }
        }
        return closure.site.names.isEmpty ? nil : closure
    }

    private mutating func admits(_ route: Route, as name: String) -> Bool {
        for other in byName[name] ?? [] {
            if (other.site.path, other.site.isExact) == (route.site.path, route.site.isExact) {
                refuse(
                    route, other.workload, "\(name)\(route.site.path) is a site of \(other.workload) already",
                    fix: "choose another name or path, or take it away there")
                return false
            }
            if other.ports != route.ports || other.site.issuer(of: name) != route.site.issuer(of: name) {
                refuse(
                    route, other.workload,
                    "\(other.workload) has \(name) with other ports or another authority",
                    fix: "write the same http, https, authority and certificate for all paths of a name")
                return false
            }
        }
        return true
    }

    private mutating func refuse(_ route: Route, _ other: WorkloadName, _ what: String, fix: String) {
        conflicts.append(
            Conflict(
                workload: route.workload, site: route.site, other: other,
                failure: CommandError(what, fix: fix)
            ))
    }

    func issuer(of name: String) -> Site.Issuer { byName[name]?.first?.site.issuer(of: name) ?? .none }

    /// The name whose certificate serves this one: a wildcard of the same authority, or itself.
    func subject(of name: String) -> String {
        let wildcard = "*" + name.drop { $0 != "." }
        return byName[wildcard] != nil && issuer(of: wildcard) == issuer(of: name) ? wildcard : name
    }

    /// The names that need a certificate of an ACME authority.
    var acmeNames: [String] {
        byName.keys.filter { name in
            if case .acme = issuer(of: name) { subject(of: name) == name } else { false }
        }.sorted()
    }

    var securePorts: [UInt16] { Set(routes.filter { !$0.isPlain }.map(\.site.httpsPort)).sorted() }

    var ownAuthorityNames: [String] { byName.keys.filter { issuer(of: $0) == .own }.sorted() }

    func digest(_ scope: OrderScope) -> String { digests[scope].map { String($0, radix: 16) } ?? "" }
}

extension SitePlan {
    /// Builds the plan from the runner's orders.
    init(_ runner: RunnerClient) throws {
        let (routes, isWanted) = try SitePlan.standing(runner)
        let own = HostPeer.own(runner.paths)
        self.init(routes) { own?.mayRun([$0.description]) ?? true }
        self.isWanted = isWanted
    }

    /// The domain's routes come first. Each scope is sorted by workload name.
    package static func standing(_ runner: RunnerClient) throws -> (routes: [Route], isWanted: Bool) {
        var routes = [Route]()
        var isWanted = false
        for hosts in [try DomainHosts(runner), DomainHosts(own: runner)].compactMap({ $0 }) {
            for work in try hosts.placed().works where !work.placement.sites.isEmpty {
                routes += work.placement.sites.map {
                    Route(workload: work.workload, scope: hosts.scope, site: $0)
                }
                if try !isWanted && (work.isWanted || hosts.order(of: work.workload)?.isPause == true) {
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

extension HostPeer {
    /// Whether it may have the keys that are valid for every name.
    package var mayRunEverything: Bool { runs.contains(.everything) }
}
