// The names and ids by which docker would know mesh's containers and volumes.

import Applications
import Deployments
import HostClient
import HostSupport
import Identity
import Planning
import Primitives
import Workloads

struct DockerNameIndex {
    struct Container: Equatable {
        let project: String
        let service: String
        /// The instance's name, in the form that `mesh exec` accepts.
        let instance: String
        let program: String?
        let id: String
        let names: [String]
        /// The service's alias that may be the container's name, if any. Deployment orders from earlier releases don't record
        /// which alias is the `container_name`.
        let doubtfulNames: [String]

        func matches(_ text: String) -> Bool { DockerNameIndex.matchesAny(of: names + [id], text) }
    }

    struct Volume: Equatable {
        let project: String
        /// The volume's name in mesh, as `NAMESPACE/NAME`.
        let title: String
        let names: [String]
    }

    /// The number of containers assumed for a service that runs on every host.
    private static let hostsMaximum: UInt32 = 64

    var containers: [Container] = []
    var volumes: [Volume] = []
    /// The ids and names of the containers that remain in docker after their project was imported into mesh.
    var leftovers: [(project: String, name: String)] = []

    init() {}

    /// Collects the names for all known projects, except those that were ejected to docker.
    init(_ paths: MeshPaths) throws(CommandError) {
        let known = KnownProjects(paths)
        let (specs, titles): ([WorkloadName: WorkloadSpec], Set<String>) = (
            DeploymentOrderDiskReader.specs(in: paths), try known.fetchVolumeNamesOfAllHosts()
        )
        for project in try known.all() where !project.isEjected {
            let identity: ComposeProjectIdentity = project.identity
            let record = try DockerImportRecord(of: identity.namespace, paths, locks: false)
            var outline = ComposeProjectSummary(identity)
            outline.addDeployedServices(specs)
            for service in outline.services {
                if let spec = specs[service.workload] {
                    addContainers(for: service, spec: spec, outline, identity)
                }
            }
            let ids: [String] = (record.runs ?? []).map { String($0.prefix { $0 != " " }) }
            leftovers += (ids + record.containerNames).map { (identity.name, $0) }
            let dockerNames: [String: String] = known.localMetadata(ofNamespace: identity.namespace)
                .volumeNames
            for title in titles.sorted() where title.hasPrefix(identity.namespace + "/") {
                let name = String(title.dropFirst(identity.namespace.count + 1))
                let imported: [String] = record.imports.filter { $0.title == title }.map(\.name)
                volumes.append(
                    Volume(
                        project: identity.name, title: title,
                        names: [dockerNames[name] ?? "\(identity.name)_\(name)"] + imported))
            }
        }
    }

    private mutating func addContainers(
        for service: ComposeProjectSummary.Service, spec: WorkloadSpec, _ outline: ComposeProjectSummary,
        _ identity: ComposeProjectIdentity
    ) {
        var count: UInt32 = DockerNameIndex.hostsMaximum
        if case .number(let number) = spec.placement.count {
            count = UInt32(clamping: spec.placement.range?.most ?? number)
        }
        let aliases: [String] =
            spec.composeOrigin == nil ? Array((spec.networks.first?.aliases ?? []).dropFirst().prefix(1)) : []
        for number in 0..<count {
            // Also accept the name that Compose 1 used, which joined the parts with underscores.
            let earlier: [String] =
                service.containerName == nil ? ["\(outline.name)_\(service.name)_\(number + 1)"] : []
            // Also accept the name from an earlier release, which named the project after a symbolic link's target.
            let former: String =
                "\(ComposeProjectIdentity.effectiveName(forWrittenName: identity.writtenName))-\(service.name)-\(number + 1)"
            containers.append(
                Container(
                    project: outline.name, service: service.name, instance: "\(spec.workload).\(number + 1)",
                    program: service.program,
                    id: ServiceContainer.id(
                        of: Slot(spec.workload, number), service: service.name,
                        launchVersion: spec.launchVersion),
                    names: [outline.containerName(of: service, number: number)] + earlier
                        + (identity.isAlias && !earlier.isEmpty ? [former] : []),
                    doubtfulNames: aliases))
        }
    }

    /// Returns the container with this name or id, if any. Throws if the containers of several instances match.
    func container(called text: String) throws(CommandError) -> Container? {
        let found: [Container] = containers.filter { $0.matches(text) }
        guard Set(found.map(\.instance)).count > 1 else { return found.first }
        throw CommandError(
            "\(text) may mean any of \(found.map(\.instance).joined(separator: ", ")); nothing was changed",
            fix: "use the id that docker compose ps -q prints in the project's directory")
    }

    /// Returns whether `text` matches one of `names`. An id also matches by a prefix of at least twelve digits, the length that
    /// docker prints.
    static func matchesAny(of names: [String], _ text: String) -> Bool {
        let name: Substring = text.dropFirst(text.hasPrefix("/") ? 1 : 0)
        return names.contains {
            $0 == name || $0.utf8.count == 64 && name.utf8.count >= 12 && $0.hasPrefix(name)
        }
    }
}

extension DockerNameIndex {
    var json: JSON {
        func jsonList(_ values: [String]) -> JSON { .list(values.map(JSON.text)) }
        let containers: [JSON] = containers.map {
            .object([
                "project": .text($0.project), "service": .text($0.service), "instance": .text($0.instance),
                "program": $0.program.map(JSON.text) ?? .null, "id": .text($0.id),
                "names": jsonList($0.names),
                "doubtful": jsonList($0.doubtfulNames),
            ])
        }
        let volumes: [JSON] = volumes.map {
            .object(["project": .text($0.project), "title": .text($0.title), "names": jsonList($0.names)])
        }
        return .object([
            "containers": .list(containers), "volumes": .list(volumes),
            "leftovers": .list(leftovers.map { jsonList([$0.project, $0.name]) }),
        ])
    }

    init(_ json: JSON) {
        func texts(_ value: JSON) -> [String] { value.list.compactMap(\.text) }
        containers = json["containers"].list.map {
            Container(
                project: $0["project"].text ?? "", service: $0["service"].text ?? "",
                instance: $0["instance"].text ?? "",
                program: $0["program"].text, id: $0["id"].text ?? "", names: texts($0["names"]),
                doubtfulNames: texts($0["doubtful"]))
        }
        volumes = json["volumes"].list.map {
            Volume(
                project: $0["project"].text ?? "", title: $0["title"].text ?? "", names: texts($0["names"]))
        }
        leftovers = json["leftovers"].list.map(texts).filter { $0.count == 2 }.map { ($0[0], $0[1]) }
    }
}
