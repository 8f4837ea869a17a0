// Reads `site:` under `x-mesh`, and suggests a `site:` for services whose labels or variables configure another reverse proxy.

import Workloads

extension ComposeServiceParser {
    /// Converts each `site:` entry to the string form that `ConfigurationKey` parses.
    static func siteEntryStrings(_ value: ComposeValue) throws(FileLineDiagnostic) -> [String] {
        var texts: [String] = []
        for item in value.items {
            guard case .mapping(let entries) = item.content else {
                texts.append(try item.requireString("site"))
                continue
            }
            var fields: [(key: String, text: String)] = []
            for entry in entries {
                guard !entry.value.items.isEmpty else {
                    throw entry.value.errorAtLocation(
                        "a site's \(entry.key) is empty", fix: "add a value, or remove it")
                }
                for one in entry.value.items { fields.append((entry.key, try one.requireString(entry.key))) }
            }
            texts.append(WebsiteConfiguration.joinFieldsWithNUL(fields))
        }
        return texts
    }

    /// The ports listed in `expose`, without their protocols.
    var exposedPorts: [String] {
        (value["expose"]?.items ?? []).compactMap { $0.text?.prefix { $0 != "/" } }.map(String.init)
    }

    /// Sets the port of each site that has none, if the service exposes exactly one port.
    mutating func assignDefaultSitePorts() {
        guard exposedPorts.count == 1 else { return }
        for index in configuration.placement.sites.indices
        where configuration.placement.sites[index].port == nil {
            configuration.placement.sites[index].port = UInt16(exposedPorts[0])
        }
    }

    /// A suggested `site:` setting equivalent to the service's proxy labels or `VIRTUAL_HOST`. Nil if these yield no valid site,
    /// or the service already has a site.
    var siteSuggestion: FileLineDiagnostic? {
        guard configuration.placement.sites.isEmpty else { return nil }
        let variables = (try? value["environment"]?.keyValueEntries()) ?? []
        func environmentValue(_ name: String) -> String? { variables.last { $0.key == name }?.value.text }
        var all = routes
        if let hosts = environmentValue("VIRTUAL_HOST") {
            let port = environmentValue("VIRTUAL_PORT") ?? exposedPorts.first ?? "80"
            let names = hosts.split { $0 == "," || $0 == " " }.map(String.init)
            all.append(
                TraefikLabels.Route(hosts: names, path: environmentValue("VIRTUAL_PATH"), target: ":\(port)"))
        }
        var entries: [String] = []
        for route in all {
            var fields = [("port", String(route.target.split(separator: ":").last ?? ""))]
            if let path = route.path { fields.append(("path", path)) }
            if route.isStripped { fields.append(("strip", "true")) }
            guard let site = try? WebsiteConfiguration(fields: route.hosts.map { ("name", $0) } + fields)
            else { continue }
            let names = site.names.map { $0.hasPrefix("*") ? "\"\($0)\"" : $0 }.joined(separator: ", ")
            let rest = fields.map { ", \($0): \($1.contains(",") ? "\"\($1)\"" : $1)" }.joined()
            // Suggest a dummy password that mesh rejects, so that pasting the suggestion unchanged can't expose a protected site.
            let password = route.guards.isEmpty ? "" : ", password: USER-AND-PASSWORD"
            let text = "{name: \(site.names.count == 1 ? names : "[\(names)]")\(rest)\(password)}"
            if !entries.contains(text) { entries.append(text) }
        }
        guard let first = entries.first else { return nil }
        let line = entries.count == 1 ? first : "[\(entries.joined(separator: ", "))]"
        return FileLineDiagnostic(
            entry.line,
            ConfigurationError(
                "mesh itself can serve \(entry.key) over HTTPS on every host (docs/guides/https.md)",
                fix: "add x-mesh: {site: \(line)}"
                    + (all.allSatisfy(\.guards.isEmpty)
                        ? "" : ", with a password such as ann:secret, or login: or from:")),
            file: value.source.path)
    }
}
