// Generates Caddy's JSON config for a `SiteServingPlan`. All certificates are embedded, so Caddy never contacts a certificate authority.

import AgentLogic
import HostSupport
import Primitives
import Workloads

struct CaddyConfiguration {
    /// The name of Caddy's admin socket, relative to its working directory.
    static let socket = "admin.sock"
    /// The name of a marker file. While it exists, Caddy adds `Connection: close` to its responses on plain HTTP ports, and on
    /// the HTTPS ports that also offer HTTP/3.
    static let closingFile = "closing"

    let plan: SiteServingPlan
    private let thumbprint: String?
    private let pairs: [JSON]
    private let digest: UInt64
    private let keepsStreams: Bool

    /// - Parameters:
    ///   - certificates: the certificates to load, in addition to those that the sites supply in their own files.
    ///   - thumbprint: the thumbprint of the domain's ACME account key.
    init(
        plan: SiteServingPlan, certificates: [SharedSiteCredentialRecord], thumbprint: String?,
        keepsStreams: Bool = false
    ) {
        self.keepsStreams = keepsStreams
        self.plan = plan
        self.thumbprint = thumbprint
        var (all, seen) = (certificates.map { ($0.certificate, $0.key) }, Set<String>())
        for site in plan.routes.map(\.site) {
            guard let certificate = site.contents["certificate"], let key = site.contents["key"],
                seen.insert(certificate).inserted
            else { continue }
            all.append((certificate, key))
        }
        pairs = all.map { .object(["certificate": .text($0), "key": .text($1)]) }
        digest = CBOR.texts(all.map(\.0)).shortHash
    }

    /// Returns the UDP port inside the workload to which the host's `port` is forwarded.
    ///
    /// The port is derived from the certificates, so that new certificates get a new listener. Caddy 2.6 retains the certificates
    /// that an HTTP/3 listener started with, and a listener reopened on the same port sometimes receives nothing. HTTP/3 also
    /// uses separate servers, because Caddy 2.6 replies to a datagram from the right address only if it listens on that address
    /// alone.
    func internalUDPPort(for port: UInt16) -> UInt16 {
        61_000 + UInt16((digest &+ UInt64(plan.securePorts.firstIndex(of: port) ?? 0)) % 4_500)
    }

    /// - Parameter datagrams: the addresses at which HTTP/3 is served, for each port of the host.
    func makeConfigJSON(http3Addresses datagrams: [UInt16: [String]] = [:]) -> JSON {
        var servers = Set(plan.routes.map(\.site.httpPort)).sorted().map {
            ("http-\($0)", httpServer(at: $0))
        }
        for port in plan.securePorts {
            servers += httpsServers(at: port, http3Addresses: datagrams[port] ?? [])
        }
        return .object([
            "admin": .object([
                "listen": .text("unix/" + CaddyConfiguration.socket), "origins": .stringList(["mesh"]),
                "config": .object(["persist": .bool(false)]),
            ]),
            "logging": .object([
                "logs": .object([
                    "default": .object(["level": .text("ERROR"), "exclude": .stringList(["http.log.access"])]
                    ),
                    "access": .object(["include": .stringList(["http.log.access"])]),
                ])
            ]),
            "apps": .object([
                "tls": .object([
                    "certificates": .object(["load_pem": .list(pairs)]),
                    "disable_ocsp_stapling": .bool(true),
                ]),
                "http": .object([
                    // Name the plain HTTP port, because Caddy serves no TLS on it and assumes port 80 by default.
                    "http_port": .number(Int(plan.routes.first?.site.httpPort ?? 80)),
                    "servers": .object(servers.map { JSON.Member(key: $0, value: $1) }),
                ]),
            ]),
        ])
    }

    // MARK: Servers

    private static var connectionCloseRoute: JSON {
        let file = JSON.object(["root": .text("."), "try_files": .stringList(["/" + closingFile])])
        let header = JSON.object(["set": .object(["Connection": .stringList(["close"])])])
        return .caddyRoute(.object(["file": file]), [.caddyHandler("headers", ["response": header])])
    }

    private func httpServer(at port: UInt16) -> JSON {
        let own = plan.routes.filter { $0.site.httpPort == port }
        var routes = [CaddyConfiguration.connectionCloseRoute]
        if let thumbprint {
            let pattern = JSON.object([
                "name": .text("acme"), "pattern": .text("^/\\.well-known/acme-challenge/([A-Za-z0-9_-]+)$"),
            ])
            routes.append(
                .caddyRoute(
                    .object(["host": .stringList(plan.acmeNames), "path_regexp": pattern]),
                    [.caddyStaticResponse(200, body: "{http.regexp.acme.1}.\(thumbprint)")]))
        }
        routes += CaddyConfiguration.sortedByPrecedence(plan.closures + own).map { route, names in
            guard !route.isPlainHTTP else {
                return CaddySiteRouteBuilder(route, keepsStreams: keepsStreams).makeRouteJSON(
                    forHostNames: names)
            }
            let port = route.site.httpsPort == 443 ? "" : ":\(route.site.httpsPort)"
            let location = JSON.object([
                "Location": .stringList(["https://{http.request.host}\(port){http.request.uri}"])
            ])
            return .caddyRoute(
                .object(["host": .stringList(names)]),
                [JSON.caddyStaticResponse(308).addingMembers(["headers": location])])
        }
        return serverJSON(at: port, routes, own.filter(\.isPlainHTTP)).addingMembers([
            "protocols": .stringList(["h1"])
        ]
        )
    }

    private func httpsServers(at port: UInt16, http3Addresses datagrams: [String]) -> [(String, JSON)] {
        let own = plan.routes.filter { !$0.isPlainHTTP && $0.site.httpsPort == port }
        let routes = CaddyConfiguration.sortedByPrecedence(plan.closures + own).map {
            CaddySiteRouteBuilder($0, keepsStreams: keepsStreams).makeRouteJSON(forHostNames: $1)
        }
        func httpsServerJSON(first: [JSON], _ protocols: [String]) -> JSON {
            serverJSON(at: port, first + routes, own).addingMembers([
                "tls_connection_policies": .list([.object([:])]), "protocols": .stringList(protocols),
            ])
        }
        guard !datagrams.isEmpty else {
            return [("https-\(port)", httpsServerJSON(first: [], ["h1", "h2"]))]
        }
        // Don't serve address-restricted sites over HTTP/3, because QUIC's first flight can carry a request from a forged address.
        let limited = JSON.object([
            "host": .stringList(Set(own.filter { !$0.site.from.isEmpty }.flatMap(\.site.names)).sorted())
        ])
        let header = JSON.object(["set": .object(["Alt-Svc": .stringList(["h3=\":\(port)\"; ma=86400"])])])
        let offer = JSON.caddyRoute(
            .object(["not": .list([limited])]), [.caddyHandler("headers", ["response": header])])
        let inner = internalUDPPort(for: port)
        let quic = httpsServerJSON(first: [.caddyRoute(limited, [.caddyStaticResponse(421)])], ["h1", "h3"])
        // Create one server per address, because on reload Caddy 2.6 closes only the last of a server's addresses.
        return [
            (
                "https-\(port)",
                httpsServerJSON(first: [CaddyConfiguration.connectionCloseRoute, offer], ["h1", "h2"])
            )
        ]
            + datagrams.map {
                ("quic-\(port)-\($0)", quic.addingMembers(["listen": .stringList(["\($0):\(inner)"])]))
            }
    }

    /// - Parameter served: the routes that the server serves. Requests for sites that require a password or a login are logged.
    private func serverJSON(at port: UInt16, _ routes: [JSON], _ served: [SiteServingPlan.Route]) -> JSON {
        let server = JSON.object([
            "listen": .stringList([":\(port)"]), "automatic_https": .object(["disable": .bool(true)]),
            "read_header_timeout": .text("60s"),
            "routes": .list(
                routes + [.caddyRoute(nil, [.caddyStaticResponse(404, body: "No site has this address.\n")])]),
        ])
        let guarded = Set(
            served.filter { !$0.site.passwords.isEmpty || !$0.site.login.isEmpty }.flatMap(\.site.names))
        guard !guarded.isEmpty else { return server }
        // Log all hosts if a protected name is a wildcard, because `skip_hosts` doesn't support wildcards.
        let open =
            guarded.contains { $0.hasPrefix("*") }
            ? [] : Set(served.flatMap(\.site.names)).subtracting(guarded)
        return server.addingMembers(["logs": .object(["skip_hosts": .stringList(open.sorted())])])
    }

    /// Sorts routes for first-match routing: exact names before wildcards, and longer paths before shorter ones. The sort is stable.
    static func sortedByPrecedence(_ routes: [SiteServingPlan.Route]) -> [(SiteServingPlan.Route, [String])] {
        let sorted = routes.sorted {
            ($0.site.path.count, $0.site.isExact ? 1 : 0) > ($1.site.path.count, $1.site.isExact ? 1 : 0)
        }
        return (0...2).flatMap { breadth in
            sorted.map {
                ($0, $0.site.names.filter { ($0 == "*" ? 2 : $0.hasPrefix("*") ? 1 : 0) == breadth })
            }
        }.filter { !$0.1.isEmpty }
    }
}

extension JSON {
    static func stringList(_ texts: [String]) -> JSON { .list(texts.map { .text($0) }) }

    /// Builds a Caddy route.
    static func caddyRoute(_ match: JSON?, _ handlers: [JSON]) -> JSON {
        let route = JSON.object(["handle": .list(handlers)])
        return match.map { route.addingMembers(["match": .list([$0])]) } ?? route
    }

    static func caddyHandler(_ name: String, _ members: KeyValuePairs<String, JSON>) -> JSON {
        JSON.object(members).addingMembers(["handler": .text(name)])
    }

    static func caddyStaticResponse(_ status: Int, body: String = "") -> JSON {
        .caddyHandler("static_response", ["status_code": .number(status), "body": .text(body)])
    }
}
