// Computes the services' network memberships, which other projects and `mesh run` use to connect to them.

import Identity
import Primitives
import Workloads

extension ComposePlan {
    /// Returns the profiles that would enable `service`, or an empty array if it is already enabled.
    package func missingProfiles(of service: String) -> [String] {
        let entry = project.root["services"]?.entries.first {
            $0.key == service || "\(namespace)/\(ProgramName.sanitized($0.key))" == service
        }
        guard let entry, !project.isEnabled(entry) else { return [] }
        return entry.value["profiles"]?.items.compactMap(\.text) ?? []
    }

    /// For each network, the member services whose profiles aren't enabled. `mesh run` may still start those services there.
    package var disabledServicesByNetwork: [String: [WorkloadName]] {
        var found: [String: [WorkloadName]] = [:]
        let declared = declaredNetworks
        for entry in project.root["services"]?.entries ?? [] where !project.isEnabled(entry) {
            guard let name = try? WorkloadName(namespace: namespace, name: ProgramName.sanitized(entry.key))
            else { continue }
            for membership in networkMemberships(of: entry, declared) {
                found[membership.network, default: []].append(name)
            }
        }
        return found
    }

    mutating func assignNetworkMemberships() {
        let services = Dictionary(project.services.map { ($0.key, $0) }) { $1 }
        let declared = declaredNetworks
        for index in workloads.indices {
            workloads[index].networks =
                services[workloads[index].service].map { networkMemberships(of: $0, declared) } ?? []
        }
    }

    private var declaredNetworks: [String: ComposeValue] {
        Dictionary((project.root["networks"]?.entries ?? []).map { ($0.key, $0.value) }) { $1 }
    }

    private func networkMemberships(of service: ComposeValue.Entry, _ declared: [String: ComposeValue])
        -> [ComposeNetworkMembership]
    {
        let value = service.value
        return ((try? ComposeServiceNames.networks(of: value)) ?? []).map { key in
            let external = declared[key]?["external"]
            let isExternal =
                external?.entries.isEmpty == false || (try? external?.requireBoolean("external")) == true
            let name = declared[key]?["name"]?.text ?? external?["name"]?.text ?? (isExternal ? key : nil)
            var membership = ComposeNetworkMembership(
                network: name ?? "\(project.name.lowercased())_\(key)", isNamed: name != nil,
                aliases: [service.key] + ["container_name", "hostname"].compactMap { value[$0]?.text }
                    + (value["networks"]?[key]?["aliases"]?.items.compactMap(\.text) ?? []))
            membership.calls = value["x-mesh"]?["calls"] == nil
            membership.accepts = value["x-mesh"]?["accepts"] == nil
            return membership
        }
    }
}
