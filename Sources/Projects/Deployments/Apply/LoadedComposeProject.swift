// A compose project as `mesh apply` loads it: its workloads, and the prerequisites for starting its services.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Primitives
import SystemIO
import Workloads

package struct LoadedComposeProject {
    package let plan: ComposePlan
    /// The path of the project's first compose file.
    package let source: String
    package private(set) var workloads: [WorkloadToApply] = []
    /// The findings about mounted host paths that don't exist.
    package private(set) var missing: [ComposeFinding] = []
    package let networks: CrossProjectNetworkAccess
    @Boxed package private(set) var known: KnownProject
    let inputs: ComposeReaderInputs
    private let typedDirectory: String
    package let hasExplicitName: Bool
    private let received: ReceivedProjectContext?

    /// - Parameters:
    ///   - files: the absolute paths of the compose files. Later files override earlier ones.
    ///   - isSearched: whether the files were found by the default search, because the command named none.
    ///   - directories: the locations of mesh's state, including the specs of managed workloads.
    ///   - runsCommands: whether to run the secrets' commands now, so that a new value is detected as a change.
    package init(
        _ files: [String], _ options: ComposeCommandLineOptions, isSearched: Bool, trustDomain: String?,
        directories: MeshPaths, runsCommands: Bool = false
    ) throws {
        let typed = ComposeProjectFiles(files, options, isSearched: isSearched)
        let directory: ComposeProjectFiles
        received = options.received
        typedDirectory = typed.directory
        do {
            let found = try typed.identifyProject(options, directories) { files, followsVariables in
                try ComposeProject.projectName(
                    ofFiles: files.files, directory: files.directory,
                    try files.readerContext(options, usesCurrentEnvRules: followsVariables))
            }
            (directory, known, hasExplicitName) = (found.files, found.project, found.hasExplicitName)
            var surroundings = try directory.readerContext(options)
            surroundings.identity = found.project.identity
            let project = try ComposeProject(directory.files, directory: directory.directory, surroundings)
            let ports = HostPortAllocator(directories, trustDomain: trustDomain)
            plan = ComposePlan(
                project, surroundings,
                host: ComposeConversionContext(
                    freePort: ports.allocatePort, stateRelay: StateRelayCommandLine.command,
                    trustDomain: trustDomain))
        } catch let note as FileLineDiagnostic {
            throw ConfigurationFailure(
                file: note.file ?? files[0], problems: [ConfigurationProblem(line: note.line, note.error)])
        }
        (source, inputs) = (directory.files[0], directory.inputs)
        networks = try CrossProjectNetworkAccess(plan, in: directories)
        for workload in networks.workloads {
            missing += LoadedComposeProject.missingPathFindings(of: workload, in: source, directories)
            workloads.append(
                try WorkloadToApply(
                    workload, called: "the service \(workload.service)", source: directory.files[0],
                    directory: plan.project.directory, way: " by moving some to a file in a volume"))
        }
        for index in workloads.indices { workloads[index].setComposeOrigin(in: plan.project.identity) }
        VolumesFromImageSharing.addInheritedImageVolumes(to: &workloads, in: directories)
        if runsCommands, refusals.isEmpty {
            for case .output(let command) in networks.workloads.flatMap(\.files).map(\.content) {
                _ = try SecretCommandExecutor.output(of: command)
            }
        }
        SecretAndConfigChangeTracker.addSecretAndConfigHashes(to: &workloads, in: directories)
    }

    /// Returns an error for each host path that the workload needs, that is missing, and that mesh won't create, such as a
    /// device. Devices aren't checked if this host is in a domain, because they may be on another host.
    private static func missingPathFindings(of workload: ComposeWorkload, in file: String, _ paths: MeshPaths)
        -> [ComposeFinding]
    {
        workload.hostPaths.compactMap { place in
            let isDevice = HostDevice.isHardwareDevicePath(place.path)
            guard FileStatus(place.path) == nil, isDevice || !place.isMade,
                !isDevice || DomainHosts.connectIfRunning(paths) == nil,
                !domainAlreadyStoresMountData(place.path, of: workload, in: file, paths)
            else { return nil }
            return ComposeFinding(
                file: place.file, line: place.line, key: "services.\(workload.service)",
                fate: .refused(
                    "\(place.path) does not exist",
                    fix: isDevice
                        ? "attach the device, or remove it from the file" : "create it, or correct the path"))
        }
    }

    /// Returns whether an earlier deployment already keeps the data of the bind mount `path` in a volume on some host. If so,
    /// `path` needn't exist in the local project directory.
    private static func domainAlreadyStoresMountData(
        _ path: String, of workload: ComposeWorkload, in file: String, _ paths: MeshPaths
    ) -> Bool {
        let standing = DeploymentOrderDiskReader.readDeploymentOrder(
            forKey: PlacementOrder.storeKey(of: workload.configuration.workload), scope: .domain, in: paths)?
            .spec
        let targets: [String] = workload.configuration.images.flatMap(\.volumes).filter {
            $0.source == .path(path)
        }.map(\.target)
        return standing?.mounts.contains {
            $0.isBackedByImplicitVolume && targets.contains($0.target)
                && $0.path.map {
                    standing?.bindMount(
                        at: $0, correspondsTo: path, inProjectDirectory: FilePath.directory(of: file)) == true
                } == true
        } == true
    }

    /// Returns the absolute form of `path` for use by another machine that reads the same project. Symbolic links are resolved
    /// only if the project was created by a release that resolved them (`followsLinks`).
    package func absolutePathForOtherMachines(_ path: String) -> String {
        known.identity.followsLinks
            ? FilePath.resolvingSymlinks(SymlinkPreservingPath.absolute(path))
            : SymlinkPreservingPath.absolute(path)
    }

    /// The files of `--env-file` or `COMPOSE_ENV_FILES`.
    package var envFiles: [String] { inputs.envFiles }

    /// Whether these files were written by `mesh config export` for a project of this name.
    package var isExport: Bool { inputs.shell[ComposeReaderInputs.exportVariable] == plan.namespace }

    /// The findings that keep the project from being applied.
    package var refusals: [ComposeFinding] { plan.findings.filter(\.isRefusal) + missing }

    /// Throws a single error that lists all problems that prevent the project from being applied.
    ///
    /// - Parameter isForOtherHost: whether to ignore missing paths, because they may exist on the host that runs the project.
    package func validate(isForOtherHost: Bool = false) throws(ConfigurationFailure) {
        let problems = (isForOtherHost ? plan.findings : refusals).compactMap {
            finding -> ConfigurationProblem? in
            guard case .refused(let what, let fix) = finding.fate else { return nil }
            return ConfigurationProblem(
                file: finding.file, line: finding.line,
                ConfigurationError("\(finding.key): \(what)", fix: fix))
        }
        guard problems.isEmpty else {
            throw ConfigurationFailure(file: plan.project.root.source.path, problems: problems)
        }
    }

    /// Saves the project's identity in this host's list of known projects. Call this before deploying the project or creating its
    /// volumes.
    package func saveToKnownProjects(in paths: MeshPaths, isEjected: Bool = false) throws(CommandError) {
        let projects = KnownProjects(paths)
        var notes: KnownProjects.LocalMetadata = projects.localMetadata(ofNamespace: plan.namespace)
        (notes.typedDirectory, notes.isEjected) = (typedDirectory, isEjected)
        for volume in plan.project.namedVolumes { notes.volumeNames[volume.meshName] = volume.dockerName }
        let names: [String] = workloads.map(\.spec.workload.name)
        // Update the recorded project directory for services that were removed from the compose file too. Otherwise such a
        // service would still claim the data in the project's previous directory.
        let former = Set(names.compactMap { notes.serviceDirectories[$0] })
        for name in names + notes.serviceDirectories.filter({ former.contains($0.value) }).keys {
            notes.serviceDirectories[name] = received?.origin ?? plan.project.directory
        }
        try projects.saveProject(known.identity, metadata: notes)
    }

    /// Throws if a different directory already uses the project's name, unless the user gave the name explicitly. Directory names
    /// may collide by chance, and one project would then lose its workloads or data to the other.
    package func checkProjectNameCollision(in paths: MeshPaths) throws(CommandError) {
        guard !hasExplicitName, !known.identity.isAlias, known.typedDirectory != typedDirectory else {
            return
        }
        for (name, spec) in deployedSpecs(in: paths) where spec.source != source {
            let directory: String = FilePath.directory(of: spec.source)
            let ownName: String = directory.split(separator: "/").last.map(String.init) ?? ""
            // Skip a deployed workload whose project name can't collide with this one. For example, its project was named
            // explicitly, or its project directory was renamed or is on another host.
            guard spec.isFromCompose,
                ProgramName.sanitized(ownName) == ProgramName.sanitized(plan.project.name),
                FileStatus(spec.source) != nil,
                FilePath.resolvingSymlinks(directory) != FilePath.resolvingSymlinks(plan.project.directory)
            else { continue }
            // Determine whether the workload is deployed only on this host. If it is deployed domain-wide instead, its project
            // may have been applied from a directory on another host.
            let isOwn =
                DeploymentOrderDiskReader.readDeploymentOrder(
                    forKey: PlacementOrder.storeKey(of: name), scope: .domain, in: paths)?.spec == nil
            // If another machine sent this project, its files are stored in a different directory here than where it was first
            // applied. So a different directory alone isn't a name collision.
            if let received, !isOwn || !hasWritableProjectBindMounts(spec) || directory == received.directory
            {
                continue
            }
            guard
                isOwn || !isExport && DeploymentOrderDiskReader.isDeploymentSignedByThisHost(name, in: paths)
            else {
                continue
            }
            throw CommandError(
                "\(spec.source) already uses the project name \(known.identity.name), and owns the workload "
                    + "\(name); nothing was changed",
                fix: "use -p \(known.identity.name) if this is the same project, and otherwise another name",
                exitCode: 2)
        }
    }

    private func deployedSpecs(in paths: MeshPaths) -> [(WorkloadName, WorkloadSpec)] {
        DeploymentOrderDiskReader.specs(in: paths).filter { $0.key.namespace == plan.namespace }.sorted {
            $0.key < $1.key
        }
        .map { ($0.key, $0.value) }
    }

    /// Returns a note for each deployed service that came from this file but is no longer in it.
    ///
    /// - Parameter includesProfiles: whether to also report services whose profiles aren't enabled.
    package func notesOnServicesRemovedFromFile(in paths: MeshPaths, includesProfiles: Bool) -> [String] {
        let inactive: [WorkloadName] = includesProfiles ? [] : ComposeProjectSummary(self).services.workloads
        let names = Set(workloads.map(\.configuration.workload) + inactive)
        return deployedSpecs(in: paths).filter { isFromThisComposeFile($0.1) && !names.contains($0.0) }.map {
            "\(source): note: \($0.0) is no longer in the file but is still deployed; "
                + "remove it with mesh rm \($0.0)"
        }
    }

    /// Returns the deployed services that are no longer in the file under any profile.
    ///
    /// - Parameter ofAllFiles: whether to include services applied from the project's other files, as Docker does. They are
    ///   always included if another machine sent the project.
    package func deployedServicesMissingFromFile(
        in paths: MeshPaths, includingOtherFiles ofAllFiles: Bool = false
    ) -> [WorkloadName] {
        let known: [String] = (plan.project.root["services"]?.entries ?? []).map {
            ProgramName.sanitized($0.key)
        }
        let names = Set(workloads.map(\.configuration.workload))
        return deployedSpecs(in: paths).filter { name, spec in
            (isFromThisComposeFile(spec) || received != nil || ofAllFiles && spec.isFromCompose)
                && !names.contains(name)
                && !known.contains(name.name)
        }.map(\.0)
    }

    /// Returns the project's deployed services that another compose file may still define.
    package func servicesFromOtherComposeFiles(in paths: MeshPaths) -> Set<WorkloadName> {
        let senders: [String: String] = KnownProjects(paths).localMetadata(ofNamespace: plan.namespace)
            .serviceDirectories
        let others: [(WorkloadName, WorkloadSpec)] = deployedSpecs(in: paths).filter { name, spec in
            guard let received else {
                return FileStatus(spec.source) != nil
                    && FilePath.resolvingSymlinks(spec.source) != FilePath.resolvingSymlinks(source)
            }
            // The machine that sent this project may have applied the service from another directory. That counts as another
            // compose file only if the service has no writable bind mounts in that directory. All of the sender's directories map
            // to one directory on this host, so such mounts would be mixed up.
            let sender: String = senders[name.name] ?? received.origin
            return !isFromThisComposeFile(spec)
                || sender != received.origin && !hasWritableProjectBindMounts(spec)
        }
        return Set(others.map(\.0))
    }

    private func hasWritableProjectBindMounts(_ spec: WorkloadSpec) -> Bool {
        spec.mounts.contains { !$0.isReadOnly && $0.path?.isWithin(path: spec.directory) == true }
    }

    /// Returns whether `spec` came from this compose file, which may have moved to another directory or been renamed to another
    /// default name.
    private func isFromThisComposeFile(_ spec: WorkloadSpec) -> Bool {
        let names: [String] = [source, spec.source].map { String($0.split(separator: "/").last ?? "") }
        return spec.source == source
            || spec.isFromCompose
                && (names[0] == names[1] || names.allSatisfy(ComposeProjectFiles.names.contains))
    }

    /// Notes about mesh-specific settings that have no effect because they are misplaced or malformed.
    package var ignoredSettings: [FileLineDiagnostic] {
        plan.findings.compactMap { finding in
            guard case .ignored(let what, let fix) = finding.fate else { return nil }
            let error = ConfigurationError("\(finding.key.prefix(200)) has no effect: \(what)", fix: fix)
            return FileLineDiagnostic(finding.line, error, file: finding.file)
        }
    }

    /// A note line for each setting that mesh applies differently from how the compose file specifies it. There are also notes
    /// about unset variables, and about a namespace that was chosen because another project had the usual one.
    package var notes: [String] {
        let others = plan.findings.compactMap { finding -> String? in
            // Write notes only about individual settings, not about a whole service. For example, a service with a disabled
            // profile isn't expected to run, and so needs no note.
            guard case .otherwise(let how) = finding.fate, finding.key.count(where: { $0 == "." }) > 1 else {
                return nil
            }
            return "\(finding.file):\(finding.line): note: \(finding.key): \(how)"
        }
        let unset = plan.project.missing.map { "\($0.file ?? ""):\($0.line): note: \($0.error)" }
        let identity: ComposeProjectIdentity = plan.project.identity
        let isSeparate: Bool = identity.namespace != ProgramName.sanitized(identity.writtenName)
        let note: String =
            "note: \(identity.name) has the namespace \(identity.namespace), because another project had "
            + ProgramName.sanitized(identity.writtenName)
        return others + unset + (isSeparate ? [note] : [])
    }
}

/// Allocates free host ports for published ports. A workload keeps its port on later applies.
final class HostPortAllocator {
    private let directories: MeshPaths
    private let trustDomain: String?
    private var taken: Set<ServicePort> = []

    init(_ directories: MeshPaths, trustDomain: String?) {
        self.directories = directories
        self.trustDomain = trustDomain
    }

    func allocatePort(
        for workload: WorkloadName, publication wanted: PortPublication, in range: ClosedRange<UInt16>
    )
        -> UInt16?
    {
        if let kept = previouslyAssignedPort(workload, wanted, range) { return kept }
        let isAny = range == 1...UInt16.max
        // If any port will do, bind to port 0 so that the kernel chooses one, trying up to 16 times.
        for port in isAny ? Array(repeating: 0, count: 16) : Array(range) {
            guard let port = HostPortAllocator.tryBind(port, wanted),
                taken.insert(ServicePort(port, wanted.port.protocol)).inserted
            else { continue }
            return port
        }
        return nil
    }

    private func previouslyAssignedPort(
        _ workload: WorkloadName, _ wanted: PortPublication, _ range: ClosedRange<UInt16>
    ) -> UInt16? {
        guard let spec = DeploymentOrderDiskReader.readWorkloadSpec(of: workload, in: directories),
            let before = spec.readConfiguration(trustDomain: trustDomain)
        else { return nil }
        let same = (before.publish + spec.published).first {
            $0.target == wanted.target && $0.port.protocol == wanted.port.protocol
                && $0.address == wanted.address
                && range.contains($0.port.port) && !taken.contains($0.port)
        }
        if let same { taken.insert(same.port) }
        return same?.port.port
    }

    /// Binds `port` briefly to test it. Returns the bound port, or nil if it is unavailable.
    private static func tryBind(_ port: UInt16, _ wanted: PortPublication) -> UInt16? {
        let kind: Socket.Kind = wanted.port.protocol == .udp ? .datagrams : .stream
        let endpoint = Endpoint(IPAddress(v4: wanted.address?.v4 ?? 0), port)
        guard let socket = Socket.makeBound(to: endpoint, kind, isBlocking: true) else { return nil }
        defer { close(socket) }
        return Socket.localEndpoint(of: socket)?.port
    }
}
