// The names of a project's services, and which services may call each other: those that share a network.

import Identity
import Primitives
import Workloads

struct ComposeServiceNames {
    /// A service as seen by the other services in its networks. Computed once and shared, because each of those services needs it.
    final class NetworkMember {
        let call: WorkloadConfiguration.OutboundAccessRule
        let accept: WorkloadConfiguration.InboundAccessRule
        /// The service's name in the file, in lower case.
        let key: String
        /// The service's name in the compose file, as a DNS alias for its workload. Nil if the name is invalid, or needs no alias
        /// because it matches the workload's name. A workload's name resolves in any letter case, and with `_` in place of `-`.
        let ownName: NameAlias?
        /// The service's other names: its `container_name` and `hostname`, which apply in every network, and its per-network aliases.
        let others: [(name: NameAlias, network: String?)]

        init(_ service: ComposeValue.Entry, _ workload: WorkloadName) {
            // Parses `name` as an alias of the workload. Returns nil for an invalid name, which couldn't be looked up anyway.
            func known(_ name: String) -> NameAlias? {
                try? ConfigurationGrammar.parseNameAlias("\(name)=\(workload)", namespace: workload.namespace)
            }
            call = .init(target: workload, port: nil)
            accept = .init(
                from: IdentityPattern(namespace: .exactly(workload.namespace), name: .exactly(workload.name)),
                ports: [])
            key = service.key.lowercased()
            ownName = MeshDNSNames.replacingUnderscores(key) == workload.name ? nil : known(service.key)
            var names: [(String?, String?)] = ["container_name", "hostname"].map {
                (service.value[$0]?.text, nil)
            }
            for network in service.value["networks"]?.entries ?? [] {
                names += network.value["aliases"]?.items.map { ($0.text, network.key) } ?? []
            }
            others = names.compactMap { name, network in name.flatMap(known).map { ($0, network) } }
        }
    }

    /// The workload name of each enabled service. A service has no entry if its name is invalid or collides with an earlier service's.
    private(set) var workloads: [String: WorkloadName] = [:]
    /// The services, in file order.
    private var members: [NetworkMember] = []
    /// Each service's index in `members`. `inNetwork` lists the indexes of the services in each network.
    private var positions: [String: Int] = [:]
    private var inNetwork: [String: [Int]] = [:]
    private var networks: [String: [String]] = [:]
    private var closed: Set<String> = []
    /// The networks that the file names, and `default`.
    let known: Set<String>

    init(_ project: ComposeProject, namespace: String) {
        let named = project.root["networks"]?.entries ?? []
        known = Set(named.map(\.key)).union(["default"])
        for network in named where (try? network.value["internal"]?.requireBoolean("internal")) == true {
            closed.insert(network.key)
        }
        var taken: Set<WorkloadName> = []
        for service in project.services {
            var label = ProgramName.sanitized(service.key)
            // Rename a service called `state`, because that name is reserved for the state store at `state.mesh`.
            if label == "state" { label = "state-service" }
            guard let name = try? WorkloadName(namespace: namespace, name: label),
                taken.insert(name).inserted
            else { continue }
            workloads[service.key] = name
            // Ignore an invalid network list here. The error is reported when the service itself is parsed.
            networks[service.key] = (try? ComposeServiceNames.networks(of: service.value)) ?? []
            for network in Set(networks[service.key] ?? []) {
                inNetwork[network, default: []].append(members.count)
            }
            positions[service.key] = members.count
            members.append(NetworkMember(service, name))
        }
    }

    static func networks(of service: ComposeValue) throws(FileLineDiagnostic) -> [String] {
        if service["network_mode"]?.text == "none"
            || ComposePlan.serviceNamedInNetworkMode(of: service) != nil
        {
            return []
        }
        let named = try service["networks"]?.keyValueEntries(separators: "").map(\.key) ?? []
        return named.isEmpty ? ["default"] : named
    }

    /// Returns whether the service is in a network that isn't `internal`, and so may connect outside the mesh.
    func hasExternalNetwork(_ service: String) -> Bool {
        networks[service]?.contains { !closed.contains($0) } ?? false
    }

    /// Returns the number of services in the largest network that `service` belongs to.
    func largestNetworkSize(of service: String) -> Int {
        networks[service]?.map { inNetwork[$0]?.count ?? 0 }.max() ?? 0
    }

    /// The services that share a network with this one, in the order of the file.
    func neighbours(of service: String) -> [NetworkMember] {
        let lists = (networks[service] ?? []).compactMap { inNetwork[$0] }
        let own = positions[service]
        var found: [NetworkMember] = []
        for position in lists.count == 1 ? lists[0] : Set(lists.joined()).sorted() where position != own {
            found.append(members[position])
        }
        return found
    }

    /// Returns the aliases under which `service` can reach itself and the services that share a network with it.
    func resolvableAliases(for service: String, neighbours: [NetworkMember]) -> [NameAlias] {
        let all = neighbours + (positions[service].map { [members[$0]] } ?? [])
        guard all.contains(where: { $0.ownName != nil || !$0.others.isEmpty }) else { return [] }
        let own = Set(networks[service] ?? [])
        var names: [NameAlias] = []
        var taken = Set(own.isEmpty ? [] : all.map(\.key))
        for member in all {
            if let name = member.ownName {
                taken.insert(name.name)
                names.append(name)
            }
            for (name, network) in member.others where network.map(own.contains) ?? true {
                if taken.insert(name.name).inserted { names.append(name) }
            }
        }
        return names
    }
}
