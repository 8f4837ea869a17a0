// Finds the compose projects on the machine that a command acts on, and stores two files about each project on this host.
//
//   STATE/compose/NAMESPACE        the `ComposeProjectIdentity`
//   STATE/compose/NAMESPACE.json   the `LocalMetadata`

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

package struct KnownProjects {
    /// The project's metadata that is stored only on the host that applied it.
    package struct LocalMetadata: Equatable {
        package var typedDirectory: String?
        package var isEjected: Bool = false
        /// Maps mesh's volume names to docker's.
        package var volumeNames: [String: String] = [:]
        /// The directory from which each service was last applied. Over ssh it is a directory of the sending machine.
        package var serviceDirectories: [String: String] = [:]
    }

    /// Lists the projects of the remote machine, if the command acts on one. The closure returns nil if that machine's release
    /// can't list its projects. Only the main thread uses this value.
    nonisolated(unsafe) package static var ofOtherMachine: (() throws -> [KnownProject]?)?

    private let paths: MeshPaths

    package init(_ paths: MeshPaths) { self.paths = paths }

    package func resolveProject(using choice: ProjectIdentityResolver, refusesEjected: Bool = false) throws
        -> KnownProject
    {
        var known: [KnownProject]
        if let ask = KnownProjects.ofOtherMachine {
            guard let remote = try ask() else { return KnownProject(choice.earlierIdentity, .namespace) }
            known = remote
        } else if case let settled = loadProjectIdentities().values.filter(choice.canResolveProjectSolely),
            settled.count == 1
        {
            // Fast path: exactly one project's saved identity file matches. So there is no need to read all deployments or query
            // the runner.
            known = [addingLocalMetadata(to: KnownProject(settled[0], .recorded))]
        } else {
            known = try all()
        }
        let identity: ComposeProjectIdentity
        do throws(PlanRefusal) { identity = try choice.resolveProjectIdentity(among: known) } catch {
            throw error.commandError(paths)
        }
        known.removeAll { $0.identity.namespace != identity.namespace }
        var project: KnownProject = known.first ?? KnownProject(identity, .recorded)
        project.identity = identity
        // The user named the directory through a symbolic link, so record the path as typed. If the link is later retargeted,
        // this record may be the only way to tell which project the link referred to.
        if identity.isAlias, KnownProjects.ofOtherMachine == nil, project.typedDirectory == nil,
            choice.linkTarget != nil
        {
            var notes: LocalMetadata = localMetadata(ofNamespace: identity.namespace)
            notes.typedDirectory = choice.typedDirectory
            try? saveProject(identity, metadata: notes)
        }
        guard !refusesEjected || !project.isEjected else {
            throw CommandError(
                "\(identity.name) is in docker, after an eject or a failed import, but this command leads to mesh; nothing was changed",
                fix:
                    "use \(RealDockerLocator.compose) for docker's project, or mesh apply to resume with mesh's older data"
            )
        }
        return project
    }

    package func all() throws(CommandError) -> [KnownProject] {
        let specs: [String: [WorkloadSpec]] = Dictionary(
            grouping: DeploymentOrderDiskReader.specs(in: paths).values.filter {
                $0.isFromCompose && !IdentityPattern.meshOwn.matches($0.workload)
            }, by: \.workload.namespace)
        let stateDirectory: String = paths.state + "/data"
        let states: [String] = FileBytes.entryNames(inDirectory: stateDirectory).filter {
            !FileBytes.entryNames(inDirectory: "\(stateDirectory)/\($0)").isEmpty
        }
        let used = Set(specs.keys).union(states).union(
            try fetchVolumeNamesOfAllHosts().map { String($0.prefix { $0 != "/" }) })
        let recorded: [String: ComposeProjectIdentity] = loadProjectIdentities()
        return used.union(recorded.keys).filter(WorkloadName.isDNSLabel).sorted().map { namespace in
            var project = KnownProject(
                namespace: namespace, specs: specs[namespace] ?? [], recorded: recorded[namespace])
            project.isInUse = used.contains(namespace)
            return addingLocalMetadata(to: project)
        }
    }

    /// The volumes of all hosts, as `NAMESPACE/NAME`.
    package func fetchVolumeNamesOfAllHosts() throws(CommandError) -> Set<String> {
        let hosts: [DomainHosts.Host] = try DomainHosts.connectIfDomainStateReceived(paths)?.allHosts() ?? []
        return Set(hosts.flatMap(\.hostStatus.volumes) + ManagedVolume.all(in: paths).map(\.qualifiedName))
    }

    // MARK: The files stored for each project

    private func loadProjectIdentities() -> [String: ComposeProjectIdentity] {
        var found: [String: ComposeProjectIdentity] = [:]
        for namespace in FileBytes.entryNames(inDirectory: paths.composeDirectory)
        where WorkloadName.isDNSLabel(namespace) {
            found[namespace] = FileBytes.read(paths.projectIdentityFile(namespace)).flatMap {
                try? ComposeProjectIdentity(CBOR(canonical: $0))
            }
        }
        return found
    }

    private func addingLocalMetadata(to given: KnownProject) -> KnownProject {
        var project: KnownProject = given
        let notes: LocalMetadata = localMetadata(ofNamespace: project.identity.namespace)
        (project.typedDirectory, project.isEjected) = (notes.typedDirectory, notes.isEjected)
        return project
    }

    private func localMetadataPath(_ namespace: String) -> String {
        paths.projectIdentityFile(namespace) + ".json"
    }

    package func localMetadata(ofNamespace namespace: String) -> LocalMetadata {
        let json: JSON = FileBytes.read(localMetadataPath(namespace)).flatMap { JSON(parsing: $0) } ?? .null
        var notes = LocalMetadata(
            typedDirectory: json["directory"].text, isEjected: json["ejected"].bool == true)
        for volume in json["volumes"].list {
            notes.volumeNames[volume["mesh"].text ?? ""] = volume["docker"].text
        }
        for entry in json["services"].list {
            notes.serviceDirectories[entry["service"].text ?? ""] = entry["directory"].text
        }
        return notes
    }

    /// Stores the project's identity and local metadata. Unchanged files aren't rewritten, so that a command gets as far as
    /// possible on a full disk.
    package func saveProject(_ identity: ComposeProjectIdentity, metadata notes: LocalMetadata)
        throws(CommandError)
    {
        let volumes: [JSON] = notes.volumeNames.sorted { $0.key < $1.key }.map {
            .object(["mesh": .text($0.key), "docker": .text($0.value)])
        }
        let services: [JSON] = notes.serviceDirectories.sorted { $0.key < $1.key }.map {
            .object(["service": .text($0.key), "directory": .text($0.value)])
        }
        let json: JSON = .object([
            "directory": notes.typedDirectory.map(JSON.text) ?? .null, "ejected": .bool(notes.isEjected),
            "volumes": .list(volumes), "services": .list(services),
        ])
        let files: [(path: String, content: [UInt8])] = [
            (paths.projectIdentityFile(identity.namespace), identity.item.encoded()),
            (localMetadataPath(identity.namespace), json.bytes),
        ]
        for (path, content) in files where FileBytes.read(path) != content {
            try PrivateDirectory.createWithParents(paths.composeDirectory, inStateDirectoryOf: paths)
            try KeyFiles.writeAtomically(path, content)
        }
    }
}

extension KnownProject {
    /// The encoding sent to a client on another machine. Local paths are omitted, because they are meaningless there.
    package var item: CBOR {
        .array([identity.item, .text(evidence.rawValue), .bool(isInUse), .bool(isEjected)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "known project", atLeast: 4)
        try self.init(ComposeProjectIdentity(fields.item(0)), fields.enumCase(1))
        (isInUse, isEjected) = (fields.isTrue(2), fields.isTrue(3))
    }
}
