// Translates the most common Traefik labels into an equivalent Caddyfile that proxies to services by their mesh names.

import Identity
import Workloads

struct TraefikLabels {
    /// A Traefik router, with the service that it forwards to.
    struct Route: Hashable {
        var hosts: [String]
        var path: String?
        /// Whether the path prefix is stripped before the request is forwarded.
        var isStripped = false
        /// The upstream's name and port, such as `web:8080`.
        var target: String
        /// The middlewares or annotations that may restrict access, and that have no equivalent in the generated Caddyfile.
        var guards: [String] = []

        /// Whether the hosts, path and target are each a single Caddyfile token, without whitespace, braces or other special
        /// characters.
        fileprivate var isSafeForCaddyfile: Bool {
            (hosts + [path ?? "", target]).allSatisfy { text in
                text.unicodeScalars.allSatisfy {
                    $0.value > 0x20 && !(0x7F...0xA0).contains($0.value)
                        && !"{}\"`#\\".unicodeScalars.contains($0)
                        && !$0.properties.isWhitespace && $0.properties.generalCategory != .format
                }
            }
        }
    }

    private var routes: [Route] = []
    private var isPartial = false

    mutating func addRoutes(_ more: [Route]) {
        routes += more.filter(\.isSafeForCaddyfile)
        if !more.allSatisfy(\.isSafeForCaddyfile) { isPartial = true }
    }

    /// The Caddyfile, with one block per host name. Longer paths come first, as in Traefik.
    var caddyfile: String {
        var hosts: [String] = []
        for host in routes.flatMap(\.hosts) where !hosts.contains(host) { hosts.append(host) }
        let note =
            isPartial
            ? "# Rules are left out whose host, path or port has a blank, a brace or a quote.\n" : ""
        let blocks = hosts.map { host -> String in
            let own = routes.filter { $0.hosts.contains(host) }.sorted {
                ($0.path?.utf8.count ?? 0) > ($1.path?.utf8.count ?? 0)
            }
            let lines = own.map { route -> String in
                let proxy = "reverse_proxy \(route.target)"
                let action =
                    route.guards.isEmpty
                    ? proxy : "respond 403 # It was guarded: write basicauth or another guard, and \(proxy)"
                guard let path = route.path else { return "\t\(action)\n" }
                return "\t\(route.isStripped ? "handle_path" : "handle") \(path)* {\n\t\t\(action)\n\t}\n"
            }
            return "\(host) {\n\(lines.joined())}\n"
        }
        return note + blocks.joined()
    }

    // MARK: Parsing labels

    /// The kinds of middleware that don't restrict access.
    private static let openKinds: Set<Substring> = [
        "stripprefix", "stripprefixregex", "addprefix", "replacepath", "replacepathregex", "redirectscheme",
        "redirectregex", "headers", "compress", "retry", "buffering", "errors", "contenttype",
        "circuitbreaker",
        "ratelimit", "inflightreq",
    ]

    /// Returns the lowercased names of the middlewares that the services' labels define and that don't restrict access.
    static func middlewaresNotRestrictingAccess(of services: [ComposeValue.Entry]) -> Set<String> {
        let keys = services.flatMap { (try? $0.value["labels"]?.keyValueEntries()) ?? [] }.map {
            $0.key.lowercased()
        }
        let definitions = keys.map { $0.split(separator: ".") }.filter {
            $0.count > 4 && $0.starts(with: ["traefik", "http", "middlewares"])
        }
        let guarding = definitions.filter { !openKinds.contains($0[4]) }
        return Set(definitions.map { String($0[3]) }).subtracting(guarding.map { String($0[3]) })
    }

    /// Returns the routes that one service's labels define.
    ///
    /// - Parameter open: the result of `middlewaresNotRestrictingAccess`. Any other middleware is assumed to restrict access.
    static func parseRoutes(
        from labels: [(key: String, value: String)], service: String, ports: [String],
        unrestrictedMiddlewares open: Set<String>
    ) -> [Route] {
        let prefix = "traefik.http."
        let own = labels.filter { $0.key.lowercased().hasPrefix(prefix) }.map {
            (key: String($0.key.dropFirst(prefix.count)), value: $0.value)
        }
        let port =
            own.first { $0.key.lowercased().hasSuffix(".loadbalancer.server.port") }?.value ?? ports.first
            ?? "80"
        let stripped = Set(
            own.filter { $0.key.lowercased().contains(".stripprefix.prefixes") }.flatMap {
                $0.value.split(separator: ",").map { $0.filter { $0 != " " } }
            })
        let routes = own.compactMap { label -> Route? in
            let parts = label.key.split(separator: ".")
            guard parts.count == 3, parts[0].lowercased() == "routers", parts[2].lowercased() == "rule" else {
                return nil
            }
            let hosts = arguments(of: "Host", in: label.value)
            guard !hosts.isEmpty else { return nil }
            let path = (arguments(of: "PathPrefix", in: label.value) + arguments(of: "Path", in: label.value))
                .first
            let middlewares = own.filter {
                $0.key.lowercased().hasPrefix("routers.\(parts[1].lowercased()).middlewares")
            }
            .flatMap { $0.value.split { $0 == "," || $0 == " " } }.map(String.init)
            let guards = middlewares.filter { !open.contains($0.lowercased().replacing("@docker", with: "")) }
            return Route(
                hosts: hosts, path: path == "/" ? nil : path,
                isStripped: path.map(stripped.contains) ?? false,
                target: "\(service):\(port)", guards: guards)
        }
        // Apply a protected router's restrictions to other routers for the same host and path, because a plain HTTP router often
        // only redirects to the protected router.
        let guarded = routes.filter { !$0.guards.isEmpty }
        return routes.map { route in
            var route = route
            let twin = guarded.first {
                $0.path == route.path && $0.hosts.contains(where: route.hosts.contains)
            }
            route.guards = twin?.guards ?? []
            return route
        }
    }

    /// Returns the arguments of each call to `function` in a Traefik rule, such as `a` and `b` for ``Host(`a`, `b`)``. Skips
    /// negated calls, and arguments that contain `{`.
    private static func arguments(of function: String, in rule: String) -> [String] {
        var found: [String] = []
        var rest = rule[...]
        while let open = rest.firstIndex(of: "(") {
            let name = rest[..<open].reversed().prefix { $0.isLetter }.reversed()
            let isNegated = rest[..<open].dropLast(name.count).last == "!"
            rest = rest[rest.index(after: open)...]
            let inside = rest.prefix { $0 != ")" }
            guard String(name) == function, !isNegated else { continue }
            found += inside.split(separator: ",").map { word in
                String(word.filter { !" `\"'".contains($0) })
            }.filter { !$0.isEmpty && !$0.contains("{") }
        }
        return found
    }
}

extension ComposeServiceParser {
    mutating func readLabels(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let labels = try value.keyValueEntries().map { (key: $0.key, value: $0.value.text ?? "") }
        guard labels.contains(where: { $0.key.lowercased().hasPrefix("traefik.") }) else { return }
        routes = TraefikLabels.parseRoutes(
            from: labels, service: configuration.workload.name, ports: exposedPorts,
            unrestrictedMiddlewares: openMiddlewares)
        if let name = routes.flatMap(\.guards).first {
            return addFinding(
                .otherwise(
                    "only a Traefik in this project reads these labels; the middleware \(name.prefix(80)) "
                        + "may require a login, so"
                        + " the replacement that mesh plan suggests denies access until you add a password"))
        }
        addFinding(
            .otherwise(
                routes.isEmpty
                    ? "only a Traefik in this project reads these labels; use Caddy to route to "
                        + "\(entry.key) by name"
                    : "only a Traefik in this project reads these labels; mesh plan shows an "
                        + "equivalent Caddyfile"
            ))
    }
}
