// A summary of a compose project, with the data that commands on its existing services need. The summary is sent over ssh instead
// of the files.

import Applications
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

package struct ComposeProjectSummary {
    package struct Service {
        /// The service's name as spelled in the compose file.
        package let name: String
        package let workload: WorkloadName
        /// The service's program name, if it shares another service's network and therefore runs in that service's workload.
        package var program: String?
        /// Whether a command that names no services applies to this service. Normally false if none of the service's profiles is
        /// selected, or if the service is no longer in the compose file.
        package var isActive: Bool = true
        package var isOrphan: Bool = false
        package var containerName: String?
        package var needs: [WorkloadName] = []
        /// The services in `depends_on` that have `restart: true`. This service restarts along with them.
        package var follows: [WorkloadName] = []
        /// The named volumes that aren't external, as `NAMESPACE/NAME`.
        package var volumes: [String] = []
        package var anonymousVolumes: [String] = []
        package var hasState: Bool = false
        /// False if the compose file requests zero replicas.
        package var hasReplicas: Bool = true
        package var image: String = ""
        /// Whether the service has `build` but no `image`, so that its image is named after the service.
        package var hasUnnamedImage: Bool = false
        package var isAttached: Bool = true
        /// The labels in the file, as `NAME=value`.
        package var labels: [String] = []
    }

    /// The project's name as docker compose spells it.
    package let name: String
    package let namespace: String
    /// The path of the compose file, or nil if no file was read.
    package private(set) var source: String?
    /// Whether a command applies to all existing services of the project, including those that the compose file doesn't list or
    /// whose profiles aren't selected.
    package private(set) var isChosenByName: Bool = false
    package private(set) var services: [Service] = []
    /// Maps each volume's `NAMESPACE/NAME` to its name in docker.
    private var volumeNames: [String: String] = [:]

    package init(_ identity: ComposeProjectIdentity) {
        (name, namespace) = (identity.name, identity.namespace)
        isChosenByName = true
    }

    package init(_ compose: LoadedComposeProject) {
        let project: ComposeProject = compose.plan.project
        (name, namespace, source) = (project.dockerName, compose.plan.namespace, compose.source)
        for volume in project.namedVolumes where !volume.isExternal {
            volumeNames["\(namespace)/\(volume.meshName)"] = volume.dockerName
        }
        var applied: [String: WorkloadToApply] = [:]
        for workload in compose.workloads {
            for member in workload.compose?.services ?? [] { applied[member.service] = workload }
        }
        let declared = Set(project.namedVolumes.map(\.meshName))
        for entry in project.root["services"]?.entries ?? [] {
            let label: String = ProgramName.sanitized(entry.key)
            guard
                let workload = applied[entry.key]?.spec.workload
                    ?? (try? WorkloadName(namespace: namespace, name: label))
            else { continue }
            var service = Service(
                name: entry.key, workload: workload, program: workload.name == label ? nil : label)
            (service.isActive, service.containerName) = (
                project.isEnabled(entry), entry.value["container_name"]?.text
            )
            service.isAttached = entry.value["attach"]?.text != "false"
            if let labels = entry.value["labels"] {
                service.labels = labels.entries.map { "\($0.key)=\($0.value.text ?? "")" }
                if case .list(let items) = labels.content { service.labels = items.compactMap(\.text) }
            }
            service.follows = (entry.value["depends_on"]?.entries ?? []).filter {
                $0.value["restart"]?.text == "true"
            }
            .compactMap { applied[$0.key]?.spec.workload }
            if let whole = applied[entry.key],
                let own = whole.compose?.services.first(where: { $0.service == entry.key })
            {
                service.needs = whole.configuration.needs.map(\.workload)
                service.volumes = own.configuration.namedVolumes().filter { volumeNames[$0] != nil }
                service.anonymousVolumes = ComposeProjectSummary.anonymousVolumes(
                    of: own, in: whole, excluding: declared)
                service.hasState = whole.configuration.consistency != .none
                service.hasReplicas = whole.configuration.placement.count != .number(0)
                service.image = own.configuration.image.name
                service.hasUnnamedImage = own.build != nil && entry.value["image"] == nil
            }
            services.append(service)
        }
    }

    /// Returns the service's anonymous volumes. Names in `declared` are excluded, because a declared volume can look anonymous:
    /// for example, `web_data` is also the name generated for an anonymous volume at `/data` in the service `web`.
    private static func anonymousVolumes(
        of service: ComposeWorkload, in whole: WorkloadToApply, excluding declared: Set<String>
    ) -> [String] {
        let owner: WorkloadName = service.configuration.workload
        return whole.configuration.images.flatMap(\.volumes).compactMap { volume in
            let name: String = ComposeWorkload.ImageVolume(owner: owner, target: volume.target).name
            return volume.source == .named(name) && !declared.contains(name)
                ? "\(owner.namespace)/\(name)" : nil
        }
    }

    package mutating func activateAllServicesIgnoringProfiles() {
        isChosenByName = true
        for index in services.indices { services[index].isActive = true }
    }

    /// Adds the workloads that were applied as services of this project but aren't in its compose files.
    package mutating func addDeployedServices(_ specs: [WorkloadName: WorkloadSpec]) {
        let known = Set(services.map(\.workload))
        for (name, spec) in specs.sorted(by: { $0.key < $1.key })
        where name.namespace == namespace && !known.contains(name)
            && (spec.isFromCompose || spec.source == source)
        {
            // Recover the service's original spelling from its network aliases, because workload names have no capitals or underscores.
            let written: String? = spec.networks.first?.aliases.first {
                ProgramName.sanitized($0) == name.name
            }
            let earlier = ComposeOrigin.Service(name: written ?? name.name, containerName: nil)
            for applied in spec.composeOrigin?.services ?? [earlier] {
                let label: String = ProgramName.sanitized(applied.name)
                var service = Service(
                    name: applied.name, workload: name, program: label == name.name ? nil : label)
                (service.isActive, service.isOrphan) = (isChosenByName, source != nil)
                (service.needs, service.image) = (
                    spec.needs.map(\.workload), spec.decodedConfiguration?.image.name ?? ""
                )
                (service.hasReplicas, service.containerName) = (
                    spec.placement.count != .number(0), applied.containerName
                )
                services.append(service)
            }
        }
    }

    // MARK: Selecting services

    /// The named services, or the active ones if no name is given. A name may be `NAMESPACE/NAME`.
    package func selectedServices(_ names: [String]) throws(CommandError) -> [Service] {
        guard !names.isEmpty else { return services.filter(\.isActive) }
        return try names.map { (name) throws(CommandError) in
            guard let service = service(called: name) else {
                let known: String = services.filter { !$0.isOrphan }.map(\.name).joined(separator: ", ")
                throw CommandError(
                    "no such service: \(name)",
                    fix: known.isEmpty ? "\(self.name) has no services" : "use one of: \(known)")
            }
            return service
        }
    }

    /// Returns the service with this name. If the user selected the project by its name, any valid service name is accepted,
    /// because only the project's host knows which services exist.
    package func service(called name: String) -> Service? {
        let found: Service? = services.first {
            !$0.isOrphan && [$0.name, "\(namespace)/\(ProgramName.sanitized($0.name))"].contains(name)
        }
        guard found == nil, isChosenByName else { return found }
        return (try? WorkloadName(namespace: namespace, name: ProgramName.sanitized(name))).map {
            Service(name: name, workload: $0)
        }
    }

    package func withDependencies(_ chosen: [Service]) -> [Service] {
        addingRelatedServices(to: chosen) { found, other in found.needs.contains(other.workload) }
    }

    /// Returns `chosen` plus the active services that must restart along with them.
    package func includingRestartDependents(of chosen: [Service]) -> [Service] {
        addingRelatedServices(to: chosen) { found, other in
            other.isActive && other.follows.contains(found.workload)
        }
    }

    private func addingRelatedServices(
        to chosen: [Service], isRelated includes: (_ found: Service, _ other: Service) -> Bool
    )
        -> [Service]
    {
        var (all, names, index): ([Service], Set<String>, Int) = (chosen, Set(chosen.map(\.name)), 0)
        while index < all.count {
            all += services.filter { includes(all[index], $0) && names.insert($0.name).inserted }
            index += 1
        }
        return all
    }

    package func dockerVolumeName(forQualifiedName title: String) -> String {
        volumeNames[title] ?? title.replacing("/", with: "_")
    }

    package func containerName(of service: Service, number: UInt32) -> String {
        service.containerName ?? "\(name)-\(service.name)-\(UInt64(number) + 1)"
    }
}

extension [ComposeProjectSummary.Service] {
    package var workloads: [WorkloadName] {
        var seen: Set<WorkloadName> = []
        return map(\.workload).filter { seen.insert($0).inserted }
    }
}

extension WorkloadSpec {
    /// Whether the spec came from a compose file. The source file's name is checked too, because earlier releases recorded no networks.
    package var isFromCompose: Bool {
        composeOrigin != nil || !networks.isEmpty
            || ComposeProjectFiles.isDefaultFileName(String(source.split(separator: "/").last ?? ""))
    }
}

// MARK: - Encoding

extension ComposeProjectSummary {
    package var item: CBOR {
        func textOrNull(_ text: String?) -> CBOR { text.map(CBOR.text) ?? .null }
        let rows: [CBOR] = services.map {
            .array([
                .text($0.name), .text($0.workload.name), textOrNull($0.program), .bool($0.isActive),
                textOrNull($0.containerName),
                .texts($0.needs.map(\.name)), .texts($0.follows.map(\.name)), .texts($0.volumes),
                .texts($0.anonymousVolumes),
                .bool($0.hasState), .text($0.image), .bool($0.hasUnnamedImage), .bool($0.hasReplicas),
                .texts($0.labels),
            ])
        }
        return .array([
            .text(name), .text(namespace), textOrNull(source), .array(rows),
            .textKeyedMap(volumeNames, as: CBOR.text), .bool(isChosenByName),
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "outline", atLeast: 6)
        let namespace: String = try fields.text(1)
        func workload(_ name: String) throws(CBORError) -> WorkloadName {
            guard let found = try? WorkloadName(namespace: namespace, name: name) else {
                throw .unexpected(field: "service")
            }
            return found
        }
        (name, self.namespace, source) = (try fields.text(0), namespace, fields[2]?.asText)
        volumeNames = try fields.textKeyedMap(4, "volumes", as: \.asText)
        isChosenByName = fields.isTrue(5)
        for item in try fields.array(3) {
            let row = try CBORFields(array: item, of: "service", atLeast: 14)
            var service = try Service(
                name: row.text(0), workload: workload(row.text(1)), program: row[2]?.asText)
            (service.isActive, service.containerName) = (row.isTrue(3), row[4]?.asText)
            (service.needs, service.follows) = try (row.texts(5).map(workload), row.texts(6).map(workload))
            (service.volumes, service.anonymousVolumes) = try (row.texts(7), row.texts(8))
            (service.hasState, service.image, service.hasUnnamedImage) = (
                row.isTrue(9), try row.text(10), row.isTrue(11)
            )
            (service.hasReplicas, service.labels) = (row.isTrue(12), try row.texts(13))
            services.append(service)
        }
    }
}
