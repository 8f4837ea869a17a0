// Collects what `mesh eject` hands over to docker for a compose project (its services, images and volumes), along with notes on
// what can't be transferred.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

package struct DockerVolumeExport {
    /// The location at which an instance mounts an anonymous volume.
    package struct Mount {
        package let service: String
        /// The instance number, starting at 1.
        package let instance: Int
        package let image: String
        package let target: String
    }

    package let title: String
    package let directory: String
    /// The volume's name in docker.
    package let name: String
    /// The volume's key under `volumes:` in the compose file, if docker compose would have created the volume.
    package var key: String?
    var unnamed: Mount?
    /// If the volume is on another host, the `VolumeGroup` that contains it. That group must first be moved to this host.
    package var move: VolumeGroup?
}

package struct DockerProjectExport {
    package let name: String
    package private(set) var volumes: [DockerVolumeExport] = []
    /// The bind mounts whose data isn't at the path that docker will mount. If the data is on another host, `move` is the volume
    /// group that must first be moved to this host.
    package private(set) var binds: [(volume: ManagedVolume, path: String, move: VolumeGroup?)] = []
    package private(set) var images: [ImageExportToDocker] = []
    /// Whether at least one workload in `services` is running rather than paused.
    package private(set) var isRunning: Bool = false
    /// The workloads that are running, or that an interrupted command has left paused.
    package private(set) var services: [(hosts: DomainHosts, names: [WorkloadName])] = []
    package private(set) var notes: [String] = []
    package private(set) var domain: DomainHosts?

    private let plan: ComposePlan
    private let paths: MeshPaths
    private let isLocal: Bool
    private var groups: [VolumeGroup] = []

    /// - Parameter isLocal: whether to leave volumes of other hosts where they are, instead of moving them here.
    package init(_ compose: LoadedComposeProject, _ directories: MeshDirectories, isLocal: Bool) throws {
        plan = compose.plan
        name = compose.plan.project.dockerName
        paths = directories.paths
        self.isLocal = isLocal
        if let runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories) {
            domain = try DomainHosts(runner)
            try domain?.waitForFirstHostStatuses()
            groups = try domain?.volumeGroups() ?? []
            for hosts in [DomainHosts(own: runner)] + [domain].compactMap({ $0 }) {
                try addWorkloads(hosts, compose)
            }
        }
        for volume in plan.project.namedVolumes {
            try addVolumeToExport(
                volume.meshName, dockerName: volume.dockerName,
                composeKey: volume.isExternal ? nil : volume.key)
        }
        let claims =
            try domain?.allHosts().map(\.hostStatus).filter {
                $0.host != ImageServerWorkload.localHostName(paths)
            } ?? []
        for workload in plan.workloads {
            let id = workload.configuration.workload
            let others = claims.filter { $0.assignments.keys.contains { $0.workload == id } }.map(\.host)
            for service in workload.services {
                addNotesOnWhatDockerWontGet(
                    of: service, runningOn: others,
                    exceptMounts: mountsRedirectedToVolumes(of: service, in: workload).map(\.target))
                try addRedirectedBindMounts(of: service, in: workload)
                try addBindMountsWithStaleDirectories(of: service)
                guard let image = addImageToExport(of: service, in: id) else { continue }
                try addAnonymousVolumes(of: service, in: workload, image, isElsewhere: !others.isEmpty)
            }
        }
    }

    private mutating func addWorkloads(_ hosts: DomainHosts, _ compose: LoadedComposeProject)
        throws(CommandError)
    {
        // Include services of unselected profiles, and services that have been removed from the compose file.
        let known = (plan.project.root["services"]?.entries ?? []).map { ProgramName.sanitized($0.key) }
        let works: [DeployedWorkloadList.PlacedWorkload] = try hosts.placedWorkloads().works.filter {
            $0.workload.namespace == plan.namespace
                && ($0.source == compose.source || known.contains($0.workload.name))
        }
        var names: [WorkloadName] = []
        for work in works {
            let order: PlacementOrder? = try hosts.fetchDeploymentOrderFromRunner(.order(work.workload))
            if work.shouldRun || order?.isPause == true { names.append(work.workload) }
        }
        isRunning = isRunning || works.contains(where: \.shouldRun)
        if let name = names.first(where: { !hosts.mayDeployWorkload($0) }) {
            throw CommandError(
                "this host has no operator key for \(name)",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    paths, keyCommand: "mesh trust operator-key"))
        }
        if !names.isEmpty { services.append((hosts, names)) }
    }

    // MARK: Volumes

    private mutating func addVolumeToExport(
        _ meshName: String, dockerName name: String, composeKey key: String? = nil,
        anonymousMount unnamed: DockerVolumeExport.Mount? = nil
    ) throws {
        let title = "\(plan.namespace)/\(meshName)"
        guard !volumes.contains(where: { $0.name == name }) else { return }
        var volume = DockerVolumeExport(
            title: title, directory: paths.volumeDirectory(meshName, of: plan.namespace), name: name,
            key: key,
            unnamed: unnamed)
        if let group = volumeGroupOnOtherHost(containing: title) {
            guard try shouldMoveVolumeToThisHost(title, group: group) else { return }
            volume.move = group
        } else if FileStatus(volume.directory) == nil {
            if !isLocal,
                let host = try domain?.allHosts().first(where: { $0.hostStatus.volumes.contains(title) })?
                    .hostStatus.host
            {
                throw CommandError(
                    "\(title) is on \(host), and cannot be moved here because no service uses it",
                    fix: "run this command on \(host), or run mesh apply first")
            }
            return notes.append("this host has no data for \(title), so none is copied to docker")
        }
        volumes.append(volume)
    }

    private func volumeGroupOnOtherHost(containing title: String) -> VolumeGroup? {
        groups.first { $0.volumes.contains(title) && $0.home != ImageServerWorkload.localHostName(paths) }
    }

    /// Returns true if the volume should be moved to this host, or false if the volume stays on the host that stores it now.
    /// Throws if a needed move is impossible.
    private mutating func shouldMoveVolumeToThisHost(_ title: String, group: VolumeGroup) throws -> Bool {
        guard let domain, !isLocal else {
            notes.append("\(title) stays on \(group.home)")
            return false
        }
        let own = ImageServerWorkload.localHostName(paths) ?? ""
        _ = try VolumeGroupMover(group, to: own, domain)
        let hostStatus = try HostStatusLookup.hostStatus(of: own, domain)
        guard group.copyCandidateHosts(in: try domain.allHosts()).contains(own) else {
            throw CommandError(
                "\(title) is on \(group.home) and cannot move to this host: "
                    + (try group.ineligibilityReason(for: hostStatus, domain)),
                fix: "run this command on \(group.home), or on both hosts with --local")
        }
        return true
    }

    /// Returns the service's mounts whose data the current deployment stores in a volume, although the config names no volume for them.
    private func mountsRedirectedToVolumes(of service: ComposeWorkload, in workload: ComposeWorkload)
        -> [Mount]
    {
        let name: WorkloadName = workload.configuration.workload
        let program: String =
            service.configuration.workload == name ? "" : service.configuration.workload.name
        return DeploymentOrderDiskReader.readWorkloadSpec(of: name, in: paths)?.mounts.filter {
            $0.isBackedByImplicitVolume && $0.program == program
        } ?? []
    }

    /// Adds the bind mounts whose directory on this host is outdated, because the data has moved and changed elsewhere. After
    /// `mesh down` no deployment order records where the data is, so the directory's marker (an extended attribute) is read
    /// instead.
    private mutating func addBindMountsWithStaleDirectories(of service: ComposeWorkload) throws {
        guard let view = try domain?.fetchDomainVolumeView() else { return }
        for case .path(let path) in service.configuration.image.volumes.map(\.source) {
            guard
                let stale = OutdatedBindSourceDirectory(
                    PastVolumeUseEvidence.volumeMarkers(along: path, paths), view),
                !binds.contains(where: { $0.volume.qualifiedName == stale.volume })
            else { continue }
            let volume = ManagedVolume(stale.volume, in: paths)
            if stale.host == view.list.host, volume.linkTarget == nil, volume.namespace == plan.namespace {
                binds.append((volume, stale.directory, nil))
            } else if isLocal {
                notes.append("\(stale.directory) is outdated: its data stays on \(stale.host)")
            } else {
                throw CommandError(stale.problem.what, fix: stale.problem.fix)
            }
        }
    }

    private mutating func addRedirectedBindMounts(of service: ComposeWorkload, in workload: ComposeWorkload)
        throws
    {
        for mount in mountsRedirectedToVolumes(of: service, in: workload) where mount.path != nil {
            let volume = ManagedVolume("\(plan.namespace)/\(mount.volume)", in: paths)
            guard
                case .path(let path)? = service.configuration.image.volumes.first(where: {
                    $0.target == mount.target
                })?.source,
                path.hasSuffix(mount.subpath),
                !binds.contains(where: { $0.volume.qualifiedName == volume.qualifiedName })
            else { continue }
            let group: VolumeGroup? = volumeGroupOnOtherHost(containing: volume.qualifiedName)
            let root = String(path.dropLast(mount.subpath.count))
            if group == nil, let used = volume.linkTarget, FileStatus(used) != nil,
                FilePath.resolvingSymlinks(used) != FilePath.resolvingSymlinks(root)
            {
                throw CommandError(
                    "\(service.service) has its data in \(used), but docker would mount \(root); nothing was changed",
                    fix:
                        "run this command in the directory that has the data, or stop the service, move the files and run up -d"
                )
            }
            guard
                try group.map({ try shouldMoveVolumeToThisHost(volume.qualifiedName, group: $0) })
                    ?? (FileStatus(volume.directory, followsLink: false)?.isLink == false)
            else { continue }
            binds.append((volume, root, group))
        }
    }

    private mutating func addAnonymousVolumes(
        of service: ComposeWorkload, in workload: ComposeWorkload, _ image: ImageExportToDocker,
        isElsewhere: Bool
    ) throws {
        let owner = service.configuration.workload
        let mounts = service.configuration.image.volumes
        let declared =
            (image.digest.flatMap { ImageStore(paths: paths).image(image.name, digest: $0) }
            ?? ImageStore(paths: paths).image(image.name))?.volumes
        var targets = (declared ?? []).compactMap { try? ConfigurationGrammar.parseMountTarget($0) }
            .filter { target in !mounts.contains { $0.target == target } }
        targets += mounts.filter {
            $0.source == .named(ComposeWorkload.ImageVolume(owner: owner, target: $0.target).name)
        }
        .map(\.target)
        if declared == nil, isElsewhere {
            notes.append("volumes declared only by the image of \(owner) stay on the hosts that run it")
        }
        for target in targets.sorted() {
            let meshName = ComposeWorkload.ImageVolume(owner: owner, target: target).name
            func anonymousVolumeMount(_ instance: Int) -> DockerVolumeExport.Mount {
                .init(service: service.service, instance: instance, image: image.tags[0], target: target)
            }
            guard !service.sharesVolumes, !mounts.contains(where: { $0.target == target }) else {
                try addVolumeToExport(
                    meshName, dockerName: "\(name)_\(meshName)", anonymousMount: anonymousVolumeMount(1))
                continue
            }
            if let named = mountsRedirectedToVolumes(of: service, in: workload).first(where: {
                $0.target == target
            }) {
                try addVolumeToExport(
                    named.volume, dockerName: "\(name)_\(meshName)", anonymousMount: anonymousVolumeMount(1))
                continue
            }
            // Each instance has its own anonymous volume, which is stored in the directory of the instance's writable layer.
            let changes = paths.managedWritableLayersDirectory(of: workload.configuration.workload)
            let program = owner == workload.configuration.workload ? "" : "/programs/\(owner.name)"
            let directories = FileBytes.entryNames(inDirectory: changes).compactMap { Int($0) }.sorted()
                .map {
                    MeshPaths.imageDeclaredVolumeDirectory(
                        forMountPoint: target, inChangesDirectory: "\(changes)/\($0)\(program)")
                }
                .filter { FileStatus($0) != nil }
            for (instance, directory) in zip(1..., directories) {
                let suffix = instance == 1 ? "" : ".\(instance)"
                volumes.append(
                    DockerVolumeExport(
                        title: "\(target) of \(owner)\(suffix)", directory: directory,
                        name: "\(name)_\(meshName)\(suffix)",
                        unnamed: anonymousVolumeMount(instance)))
            }
            if isElsewhere {
                notes.append(
                    "\(target) of \(owner) is not a named volume, "
                        + "so it stays on the hosts that run the service"
                )
            }
        }
    }

    // MARK: Images

    private mutating func addImageToExport(of service: ComposeWorkload, in workload: WorkloadName)
        -> ImageExportToDocker?
    {
        guard let name = try? ContainerImageName(parsing: service.configuration.image.name) else {
            return nil
        }
        let built = plan.project.builtImageNames(of: service.service)
        let image = ImageExportToDocker(
            name: name,
            digest: DeploymentOrderDiskReader.readWorkloadSpec(of: workload, in: paths)?.images[name],
            tags: built.isEmpty ? [name.shortName] : built)
        // Don't export an image that is referenced by digest, because docker can get such an image only from a registry.
        guard name.digest == nil else { return image }
        guard let index = images.firstIndex(where: { $0.name == name }) else {
            images.append(image)
            return image
        }
        guard images[index].digest != image.digest, image.digest != nil else { return image }
        // Of two images with the same name, prefer the most recently stored one. An older version of a program may be unable to
        // read the files that a newer version wrote.
        func timeStoredOnThisHost(_ image: ImageExportToDocker) -> UInt64 {
            image.digest.flatMap { ImageStore(paths: paths).image(name, digest: $0)?.arrived } ?? 0
        }
        let note: String =
            "the services run different images of the name \(name.shortName), and docker gets the latest for all"
        if images[index].digest != nil, !notes.contains(note) { notes.append(note) }
        if timeStoredOnThisHost(image) > timeStoredOnThisHost(images[index]) {
            images[index] = ImageExportToDocker(name: name, digest: image.digest, tags: images[index].tags)
        }
        return image
    }

    // MARK: Notes on what is not transferred

    private mutating func addNotesOnWhatDockerWontGet(
        of service: ComposeWorkload, runningOn others: [String], exceptMounts moved: [String]
    ) {
        let keys = plan.project.root["services"]?[service.service]?["x-mesh"]?.entries.map(\.key) ?? []
        if !keys.isEmpty {
            notes.append("docker ignores the x-mesh of \(service.service): \(keys.joined(separator: ", "))")
        }
        let peers: [String] =
            service.configuration.calls.filter(\.target.isForeign).map(\.target.description)
            + service.configuration.accepts.filter { $0.from.pool != nil }.map(\.from.description)
        if !peers.isEmpty {
            notes.append(
                "docker can't reach other pools, so the calls between \(service.service) and "
                    + "\(peers.joined(separator: ", ")) will fail")
        }
        if service.configuration.hasState {
            notes.append("the keys of \(service.service) stay in mesh's state, where docker can't read them")
        }
        for path in service.hostPaths.map(\.path) {
            let isMoved: Bool = service.configuration.image.volumes.contains {
                $0.source == .path(path) && moved.contains($0.target)
            }
            if !others.isEmpty, !isMoved {
                notes.append(
                    "\(path) of \(others.joined(separator: ", ")) is not a volume, so it isn't copied")
            } else if geteuid() != 0, DockerProjectExport.containsFilesOfSubordinateUIDs(path) {
                notes.append(
                    "files in \(path) belong to your subordinate ids, as rootless docker expects; "
                        + "see docs/guides/leave.md to convert them for rootful docker")
            }
        }
    }

    /// Returns whether any file within three levels of `path` is owned by a subordinate uid. The uid 65534 is excluded, because
    /// the host's other users map to it.
    private static func containsFilesOfSubordinateUIDs(_ path: String) -> Bool {
        let words = [
            "find", path, "-xdev", "-maxdepth", "3", "!", "-uid", "0", "!", "-uid", "65534", "-print",
            "-quit",
        ]
        return (try? UserNamespaceRunner.runInUserNamespace(words))?.output.isEmpty == false
    }
}
