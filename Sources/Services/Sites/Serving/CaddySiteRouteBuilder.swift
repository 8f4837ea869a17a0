// A site in Caddy's config: its access checks, and the proxy to the program.

import AgentLogic
import HostSupport
import Identity
import Primitives
import Workloads

struct CaddySiteRouteBuilder {
    /// The header that tells the program which user passed the password check or login. The header is removed from clients' requests.
    private static let userHeader = "X-Forwarded-User"

    private let route: SiteServingPlan.Route
    private var site: WebsiteConfiguration { route.site }

    private let keepsStreams: Bool

    init(_ route: SiteServingPlan.Route, keepsStreams: Bool = false) {
        self.route = route
        self.keepsStreams = keepsStreams
    }

    func makeRouteJSON(forHostNames names: [String]) -> JSON {
        let host = JSON.object(names == ["*"] ? [:] : ["host": .stringList(names)])
        var matches: [JSON] = [host]
        if !site.path.isEmpty || site.isExact {
            let own = site.isExact ? [site.path.isEmpty ? "/" : site.path] : [site.path, site.path + "/*"]
            matches = [
                host.addingMembers(["path": .stringList(own + (route.login == nil ? [] : ["/oauth2/*"]))])
            ]
            if site.hasAccessControl {
                matches.append(
                    host.addingMembers(["path_regexp": .object(["pattern": .text(servletPattern)])]))
            }
        }
        let steps: [JSON] =
            [.caddyRoute(nil, [CaddySiteRouteBuilder.identityHeaderRemoval])] + addressFilterRoutes
            + basicAuthRoutes
            + loginRoutes + prefixStrippingRoutes + proxyRoutes
        let handler: JSON =
            site.deniesAllClients
            ? .caddyStaticResponse(403, body: "This address is closed, since its guard can't be followed.\n")
            : .caddyHandler("subroute", ["routes": .list(steps)])
        return JSON.caddyRoute(nil, [handler]).addingMembers(["match": .list(matches)])
    }

    /// A regular expression for the paths that a servlet container would treat as this site's. Such a container drops `;a=b` from
    /// each path segment, and so reads `..;` as `..`.
    private var servletPattern: String {
        let between = "(/+\\.?;[^/]*)*/+"
        let parts: [String] = site.path.split(separator: "/").map {
            between + $0.replacing(".", with: "\\.").replacing("+", with: "\\+") + "(;[^/]*)?"
        }
        return "(?i)/\\.\\.;|^" + (parts.isEmpty ? "/;[^/]*" : parts.joined())
            + (site.isExact ? "$" : "(/|$)")
    }

    /// The routes that proxy to the program. gRPC uses HTTP/2 end to end, whereas gRPC-Web has another content type and uses HTTP/1.1.
    private var proxyRoutes: [JSON] {
        let types = JSON.object([
            "Content-Type": .stringList(["application/grpc", "application/grpc+*", "application/grpc;*"])
        ])
        return [
            .caddyRoute(
                .object(["header": types]),
                [reverseProxyHandler(to: route.call, keepsAlive: true, httpVersions: ["h2c", "2"])]),
            .caddyRoute(nil, [reverseProxyHandler(to: route.call)]),
        ]
    }

    /// Returns a reverse proxy handler. Without keep-alive, each request uses a new connection. This avoids losing a request on a
    /// reused connection that closes while a new version of the workload is rolled out.
    private func reverseProxyHandler(
        to call: WorkloadConfiguration.OutboundAccessRule, keepsAlive: Bool? = nil,
        httpVersions versions: [String] = []
    )
        -> JSON
    {
        let keepAlive = JSON.object([
            "enabled": .bool(keepsAlive ?? site.keepsAlive), "idle_timeout": .text("4s"),
        ])
        let transport = JSON.object([
            "protocol": .text("http"), "compression": .bool(false), "keep_alive": keepAlive,
        ])
        let proxy = JSON.caddyHandler(
            "reverse_proxy",
            [
                "upstreams": .list([
                    .object([
                        "dial": .text(
                            "\(MeshDNSNames.dnsName(call.target, namespace: "")).:\(call.port ?? 80)")
                    ])
                ]),
                "transport": versions.isEmpty
                    ? transport : transport.addingMembers(["versions": .stringList(versions)]),
                // Caddy retries a request that has already reached the program only if it is a GET.
                "load_balancing": .object([
                    "retries": .number(2), "try_duration": .text("10s"), "try_interval": .text("250ms"),
                ]),
            ])
        // Keeping streams open across Caddy's config reloads is safe. After a reload, `CaddySupervisor` has the sidecar close the
        // connections to backends whose clients may have lost their permission.
        return keepsStreams ? proxy.addingMembers(["stream_close_delay": .text("720h")]) : proxy
    }

    private var prefixStrippingRoutes: [JSON] {
        site.strips && !site.path.isEmpty
            ? [.caddyRoute(nil, [.caddyHandler("rewrite", ["strip_path_prefix": .text(site.path)])])] : []
    }

    // MARK: Access

    private var addressFilterRoutes: [JSON] {
        guard !site.from.isEmpty else { return [] }
        let inside = JSON.object(["remote_ip": .object(["ranges": .stringList(site.from.map(\.description))])]
        )
        return [
            .caddyRoute(
                .object(["not": .list([inside])]),
                [.caddyStaticResponse(403, body: "This site isn't open to your address.\n")])
        ]
    }

    /// A handler that removes the identity headers that a client could forge, including spellings with `_`, which many servers
    /// read as `-`.
    private static var identityHeaderRemoval: JSON {
        let claims: [String] = ["User", "Email", "Groups", "Preferred-Username"].flatMap { claim in
            ["X-Forwarded-", "X-Forwarded_", "X_Forwarded-", "X_Forwarded_"].flatMap { prefix in
                Set([claim, claim.replacing("-", with: "_")]).sorted().map { prefix + $0 }
            }
        }
        return .caddyHandler("headers", ["request": .object(["delete": .stringList(claims)])])
    }

    private static func handlerSettingUserHeader(to user: String) -> JSON {
        let header = JSON.object([JSON.Member(key: userHeader, value: .stringList([user]))])
        return .caddyHandler("headers", ["request": .object(["set": header])])
    }

    private var basicAuthRoutes: [JSON] {
        guard !site.passwords.isEmpty else { return [] }
        let accounts = site.passwords.map { entry in
            let user = entry.prefix { $0 != ":" }
            return JSON.object([
                "username": .text(String(user)),
                "password": .text(Base64.encode(Array(entry.utf8.dropFirst(user.utf8.count + 1)))),
            ])
        }
        let basic = JSON.object([
            "accounts": .list(accounts), "hash": .object(["algorithm": .text("bcrypt")]),
            "hash_cache": .object([:]),
        ])
        let check = JSON.caddyHandler("authentication", ["providers": .object(["http_basic": basic])])
        let removal = JSON.caddyHandler(
            "headers", ["request": .object(["delete": .stringList(["Authorization"])])])
        return [
            .caddyRoute(
                nil,
                [check, removal, CaddySiteRouteBuilder.handlerSettingUserHeader(to: "{http.auth.user.id}")])
        ]
    }

    /// The login routes: oauth2-proxy authorizes each request, and serves the paths below `/oauth2/` itself.
    private var loginRoutes: [JSON] {
        guard let call = route.login else { return [] }
        let addresses = site.allowed.joined(separator: ",").replacing("+", with: "%2B")
        let person = "{http.reverse_proxy.header.X-Auth-Request-Email}"
        // Copy the user to the placeholder from which Caddy's access log reads it.
        let record = JSON.caddyHandler(
            "map",
            [
                "source": .text("{http.request.header.\(CaddySiteRouteBuilder.userHeader)}"),
                "destinations": .stringList(["{http.auth.user.id}"]),
                "mappings": .list([
                    .object(["input_regexp": .text("^(.*)$"), "outputs": .stringList(["${1}"])])
                ]),
            ])
        let back = JSON.object([
            "X-Auth-Request-Redirect": .stringList([
                "{http.request.scheme}://{http.request.hostport}{http.request.orig_uri}"
            ])
        ])
        let start = reverseProxyHandler(to: call, keepsAlive: false).addingMembers([
            "rewrite": .object(["method": .text("GET"), "uri": .text("/oauth2/start?")]),
            "headers": .object(["request": .object(["set": back])]),
        ])
        func responseHandler(_ status: Int, _ handlers: [JSON]) -> JSON {
            .object([
                "match": .object(["status_code": .list([.number(status)])]),
                "routes": .list([.caddyRoute(nil, handlers)]),
            ])
        }
        let question = reverseProxyHandler(to: call, keepsAlive: true).addingMembers([
            "rewrite": .object([
                "method": .text("GET"),
                "uri": .text("/oauth2/auth?" + (addresses.isEmpty ? "" : "allowed_emails=\(addresses)")),
            ]),
            "handle_response": .list([
                responseHandler(2, [CaddySiteRouteBuilder.handlerSettingUserHeader(to: person), record]),
                responseHandler(401, [start]),
            ]),
        ])
        return [
            .caddyRoute(
                .object(["path": .stringList(["/oauth2/*"])]),
                [reverseProxyHandler(to: call, keepsAlive: false)]),
            .caddyRoute(nil, [question]),
        ]
    }
}
