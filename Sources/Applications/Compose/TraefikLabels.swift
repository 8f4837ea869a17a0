// The commonest labels of Traefik, as a Caddyfile that does the same by names of the mesh.

import SidecarProtocol

struct TraefikLabels {
    /// One router, with the service that it leads to.
    struct Route: Hashable {
        var hosts: [String]
        var path: String?
        /// Whether the path is taken away before the service sees it.
        var isStripped = false
        /// `web:8080`
        var target: String

        /// Whether each text is one word of a Caddyfile, where blanks, breaks and braces begin something else.
        fileprivate var isPlain: Bool {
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

    mutating func add(_ more: [Route]) {
        routes += more.filter(\.isPlain)
        if !more.allSatisfy(\.isPlain) { isPartial = true }
    }

    /// A block for each host; longer paths come first, as Traefik has it.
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
                guard let path = route.path else { return "\treverse_proxy \(route.target)\n" }
                return
                    "\t\(route.isStripped ? "handle_path" : "handle") \(path)* {\n\t\treverse_proxy \(route.target)\n\t}\n"
            }
            return "\(host) {\n\(lines.joined())}\n"
        }
        return note + blocks.joined()
    }

    // MARK: Reading

    /// The routes of one service's labels.
    static func read(_ labels: [(key: String, value: String)], service: String, ports: [String]) -> [Route] {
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
        return own.compactMap { label -> Route? in
            let parts = label.key.split(separator: ".")
            guard parts.count == 3, parts[0].lowercased() == "routers", parts[2].lowercased() == "rule" else {
                return nil
            }
            let hosts = arguments(of: "Host", in: label.value)
            guard !hosts.isEmpty else { return nil }
            let path = (arguments(of: "PathPrefix", in: label.value) + arguments(of: "Path", in: label.value))
                .first
            return Route(
                hosts: hosts, path: path == "/" ? nil : path,
                isStripped: path.map(stripped.contains) ?? false,
                target: "\(service):\(port)")
        }
    }

    /// The texts of ``Host(`a`, `b`)``.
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

extension ComposeService {
    mutating func readLabels(_ value: ComposeValue) throws(FileNote) {
        let labels = try value.pairs().map { (key: $0.key, value: $0.value.text ?? "") }
        guard labels.contains(where: { $0.key.lowercased().hasPrefix("traefik.") }) else { return }
        routes = TraefikLabels.read(labels, service: configuration.workload.name, ports: exposedPorts)
        tell(
            .otherwise(
                routes.isEmpty
                    ? "only a Traefik of this project reads them; let Caddy lead to \(entry.key) by its name"
                    : "only a Traefik of this project reads them; mesh plan shows the Caddyfile that does the same"
            ))
    }
}
