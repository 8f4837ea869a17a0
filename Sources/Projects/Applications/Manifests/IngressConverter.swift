// Converts the rules of each Kubernetes Ingress to sites of the workloads behind its Services.

import Identity
import Workloads

struct IngressConverter {
    /// The prefix of the annotations that set keys of `site:`.
    private static let prefix = "mesh/site-"
    private static let networks = ["whitelist-source-range", "allowlist-source-range"]
    /// Substrings of the annotations with which other Ingress controllers restrict access.
    private static let guards = [
        "auth", "middlewares", "snippet", "plugins", "password", "denylist", "deny-list", "blacklist",
        "blocklist",
        "allowlist", "allow-list", "whitelist", "inbound-cidrs",
    ]

    private(set) var sites: [WorkloadName: [WebsiteConfiguration]] = [:]
    private(set) var findings: [ComposeFinding] = []
    private let routes: [KubernetesServiceConverter.Route]
    private let objects: ManifestObjects

    init(_ routes: [KubernetesServiceConverter.Route], _ objects: ManifestObjects) {
        self.routes = routes
        self.objects = objects
        for ingress in objects.objects(ofKind: .ingress) {
            for rule in ingress.spec?["rules"]?.items ?? [] {
                for path in rule["http"]?["paths"]?.items ?? [] {
                    addSite(path["backend"] ?? path, host: rule["host"]?.text, path: path, of: ingress)
                }
            }
            if let backend = ingress.spec?["defaultBackend"] {
                addSite(backend, host: nil, path: nil, of: ingress)
            }
        }
    }

    /// Adds a site for one Ingress rule. A rule that can't be served is skipped, and the workloads still run. If the Ingress
    /// restricts access, such a rule returns 403 instead, where possible.
    private mutating func addSite(
        _ backend: ComposeValue, host: String?, path: ComposeValue?, of ingress: ManifestObject
    ) {
        do throws(FileLineDiagnostic) {
            let (workload, port) = try resolveBackend(backend, in: ingress.namespace)
            var fields = [("name", host ?? "*"), ("port", "\(port)"), ("path", path?["path"]?.text ?? "")]
            if path?["pathType"]?.text == "Exact" { fields.append(("exact", "true")) }
            fields += try siteFields(fromAnnotationsOf: ingress)
            let tls = ingress.spec?["tls"]?.items.first { entry in
                let hosts = entry["hosts"]?.items.compactMap(\.text) ?? []
                let wildcard = "*" + (host ?? "").drop { $0 != "." }
                return host.map { hosts.isEmpty || hosts.contains($0) || hosts.contains(wildcard) } ?? false
            }
            let contents = try tlsSecretContents(tls?["secretName"]?.text, in: ingress.namespace)
            if tls == nil || !contents.isEmpty { fields.removeAll { $0.0 == "authority" } }
            if tls == nil { fields.append(("authority", "none")) }
            fields += contents.keys.sorted().map { ($0, "Secret/\(tls?["secretName"]?.text ?? "")") }
            var site = try backend.withSourceLocation { () throws(ConfigurationError) in
                try WebsiteConfiguration(fields: fields)
            }
            site.contents = contents
            sites[workload, default: []].append(site)
        } catch {
            let isClosed =
                IngressConverter.restrictsAccess(ingress)
                && addDenyAllSite(backend, host: host, path: path, of: ingress)
            findings.append(
                ComposeFinding(
                    file: ingress.value.source.path, line: backend.line, key: ingress.title + ".rules",
                    fate: .otherwise(
                        "this rule isn't served\(isClosed ? ", and returns 403" : ""): \(error.error)")))
        }
    }

    /// Returns whether the Ingress has annotations that may restrict access.
    static func restrictsAccess(_ ingress: ManifestObject) -> Bool {
        (ingress.value["metadata"]?["annotations"]?.entries ?? []).contains { entry in
            guard entry.key.hasPrefix(prefix) else { return isAccessAnnotation(entry.key) }
            // Treat any key that isn't known to be harmless as a restriction, because it may be a misspelled access control key.
            return ![
                "path", "exact", "strip", "keep-alive", "http", "https", "authority", "email", "dns",
                "resolver",
            ]
            .contains(String(entry.key.dropFirst(prefix.count)))
        }
    }

    private static func isAccessAnnotation(_ annotation: String) -> Bool {
        let name = annotation.split(separator: "/").last ?? ""
        // Also match misspelled mesh annotations, which may have been meant to restrict access.
        return guards.contains { name.firstRange(of: $0) != nil }
            || ["mesh/", "x-mesh"].contains(where: annotation.lowercased().hasPrefix)
    }

    /// Adds a site (a name that mesh serves over HTTP or HTTPS) that denies all requests matching the Ingress rule. Returns false
    /// if the rule has no valid name, or if there is no workload to attach the site to.
    private mutating func addDenyAllSite(
        _ backend: ComposeValue, host: String?, path: ComposeValue?, of ingress: ManifestObject
    ) -> Bool {
        let whole = path?["path"]?.text ?? ""
        let stem = IngressConverter.literalPrefix(of: whole)
        let isExact = stem == whole && path?["pathType"]?.text == "Exact"
        let fields = [("name", host ?? "*"), ("path", stem), ("exact", "\(isExact)"), ("authority", "none")]
        let named = routes.first {
            $0.service.name == backend["service"]?["name"]?.text && !$0.callees.isEmpty
        }
        let owner =
            (try? resolveBackend(backend, in: ingress.namespace))?.0
            ?? (named?.callees.first ?? routes.lazy.compactMap(\.callees.first).first)?.member.name
        guard let owner, let site = try? WebsiteConfiguration(fields: fields) else { return false }
        sites[owner, default: []].append(site.denyingAllClients)
        return true
    }

    /// Returns the leading path segments that contain no regular expression: `/admin` for both `/admin(/|$)(.*)` and `/admin/v[12]`.
    private static func literalPrefix(of path: String) -> String {
        let plain = path.firstRange(of: "(/|$)").map { path[..<$0.lowerBound] } ?? path[...]
        let parts = plain.drop { $0 == "^" }.split(separator: "/").prefix { part in
            (try? WebsiteConfiguration(fields: [("name", "a"), ("path", "/" + part)])) != nil
                && !part.contains("+")
        }
        return parts.map { "/" + $0 }.joined()
    }

    private func resolveBackend(_ backend: ComposeValue, in namespace: String) throws(FileLineDiagnostic) -> (
        WorkloadName, UInt16
    ) {
        let name = backend["service"]?["name"]?.text ?? ""
        guard
            let route = routes.first(where: { $0.service.name == name && $0.service.namespace == namespace }),
            let member = route.callees.first?.member
        else {
            throw backend.errorAtLocation(
                "no Service \(name) in these files selects a workload", fix: "apply its file too")
        }
        let wanted = backend["service"]?["port"]
        let port = route.service.spec?["ports"]?.items.first { port in
            wanted?["number"].map { $0.text == port["port"]?.text }
                ?? (wanted?["name"]?.text == port["name"]?.text)
        }
        guard let number = port?["port"]?.text.flatMap({ UInt16($0) }) else {
            throw backend.errorAtLocation(
                "the Service \(name) doesn't have this port", fix: "use one of its ports")
        }
        return (member.name, member.targetPort(ServicePort(number, .tcp)).port)
    }

    private func siteFields(fromAnnotationsOf ingress: ManifestObject) throws(FileLineDiagnostic) -> [(
        String, String
    )] {
        var fields: [(String, String)] = []
        for entry in ingress.value["metadata"]?["annotations"]?.entries ?? [] {
            let text = entry.value.text ?? ""
            let words = text.split { $0 == "," || $0.isWhitespace }.map(String.init)
            let name = entry.key.split(separator: "/").last.map(String.init) ?? ""
            if entry.key.hasPrefix(IngressConverter.prefix) {
                let key = String(entry.key.dropFirst(IngressConverter.prefix.count))
                fields += (["from", "allow"].contains(key) ? words : [text]).map { (key, $0) }
            } else if IngressConverter.networks.contains(name) {
                fields += words.map { ("from", $0) }
            } else if IngressConverter.isAccessAnnotation(entry.key) {
                throw entry.value.errorAtLocation(
                    "\(entry.key) may restrict access, and mesh doesn't implement it",
                    fix:
                        "remove it, and use mesh/site-password, mesh/site-login or mesh/site-from if needed"
                )
            }
        }
        return fields
    }

    /// Returns the certificate and key in a TLS Secret. Empty if the files don't define the Secret, as when cert-manager would
    /// create it.
    private func tlsSecretContents(_ name: String?, in namespace: String) throws(FileLineDiagnostic)
        -> [String: String]
    {
        guard let object = name.flatMap({ objects.object(.secret, $0, in: namespace) }) else { return [:] }
        var contents: [String: String] = [:]
        for (key, bytes) in try ConfigMapAndSecretData.read(object) where !bytes.isEmpty {
            guard let field = ["tls.crt": "certificate", "tls.key": "key"][key] else { continue }
            contents[field] = String(decoding: bytes, as: UTF8.self)
        }
        return contents
    }
}
