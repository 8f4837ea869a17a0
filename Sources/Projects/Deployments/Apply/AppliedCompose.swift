// From compose files to workloads: a project, and what its services need before they can start.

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

package struct AppliedCompose {
    package let plan: ComposePlan
    /// The first of its files.
    package let source: String
    package private(set) var workloads: [AppliedWorkload] = []
    /// Files that volumes name, and that aren't there.
    package private(set) var missing: [ComposeFinding] = []
    package let networks: SharedNetworks
    @Boxed package private(set) var known: KnownProject
    let inputs: ComposeInputs
    private let typedDirectory: String
    package let hasExplicitName: Bool
    private let received: ReceivedProject?

    /// - Parameters:
    ///   - files: whole paths; a later file overrides those before it.
    ///   - isSearched: whether the command named no file.
    ///   - directories: where kept specs lie.
    ///   - runsCommands: whether the commands of secrets run now, so that a new value is a change.
    package init(
        _ files: [String], _ options: ComposeSelection, isSearched: Bool, trustDomain: String?,
        directories: MeshPaths, runsCommands: Bool = false
    ) throws {
        let typed = ComposeDirectory(files, options, isSearched: isSearched)
        let directory: ComposeDirectory
        received = options.received
        typedDirectory = typed.directory
        do {
            let found = try typed.identified(options, directories) { files, followsVariables in
                try ComposeProject.name(
                    of: files.files, directory: files.directory,
                    try files.readerContext(options, followsVariables: followsVariables))
            }
            (directory, known, hasExplicitName) = (found.files, found.project, found.hasExplicitName)
            var surroundings = try directory.readerContext(options)
            surroundings.identity = found.project.identity
            let project = try ComposeProject(directory.files, directory: directory.directory, surroundings)
            let ports = ComposePorts(directories, trustDomain: trustDomain)
            plan = ComposePlan(
                project, surroundings,
                host: ComposeHost(
                    freePort: ports.free, stateRelay: StateRelayProgram.command,
                    trustDomain: trustDomain))
        } catch let note as FileNote {
            throw ConfigurationFailure(
                file: note.file ?? files[0], problems: [ConfigurationProblem(line: note.line, note.error)])
        }
        (source, inputs) = (directory.files[0], directory.inputs)
        networks = try SharedNetworks(plan, in: directories)
        for workload in networks.workloads {
            missing += AppliedCompose.missingFiles(of: workload, in: source, directories)
            workloads.append(
                try AppliedWorkload(
                    workload, called: "the service \(workload.service)", source: directory.files[0],
                    directory: plan.project.directory, way: " by moving some to a file in a volume"))
        }
        for index in workloads.indices { workloads[index].noteOrigin(in: plan.project.identity) }
        SharedVolumes.complete(&workloads, in: directories)
        if runsCommands, refusals.isEmpty {
            for case .output(let command) in networks.workloads.flatMap(\.files).map(\.content) {
                _ = try SecretSources.output(of: command)
            }
        }
        GrantedFiles.mark(&workloads, in: directories)
    }

    /// A device is never made, and in a domain it may be another host's.
    private static func missingFiles(of workload: ComposeWorkload, in file: String, _ paths: MeshPaths)
        -> [ComposeFinding]
    {
        workload.hostPaths.compactMap { place in
            let isDevice = Device.isHardware(place.path)
            guard FileStatus(place.path) == nil, isDevice || !place.isMade,
                !isDevice || DomainHosts.running(paths) == nil,
                !isInDomain(place.path, of: workload, in: file, paths)
            else { return nil }
            return ComposeFinding(
                file: place.file, line: place.line, key: "services.\(workload.service)",
                fate: .refused(
                    "\(place.path) does not exist",
                    fix: isDevice
                        ? "attach the device, or remove it from the file" : "create it, or correct the path"))
        }
    }

    /// Whether the domain has that file as data already, so that this checkout needs none.
    private static func isInDomain(
        _ path: String, of workload: ComposeWorkload, in file: String, _ paths: MeshPaths
    ) -> Bool {
        let standing = StoredOrders.order(
            PlacementOrder.key(of: workload.configuration.workload), .domain, in: paths)?.spec
        let targets: [String] = workload.configuration.images.flatMap(\.volumes).filter {
            $0.source == .path(path)
        }.map(\.target)
        return standing?.mounts.contains {
            $0.isRedirected && targets.contains($0.target)
                && $0.path.map {
                    standing?.isSameBind($0, as: path, in: FilePath.directory(of: file)) == true
                } == true
        } == true
    }

    /// The paths with which another machine reads the same project.
    package func sentPath(_ path: String) -> String {
        known.identity.followsLinks ? FilePath.resolved(TypedPath.whole(path)) : TypedPath.whole(path)
    }

    /// The files of `--env-file` or `COMPOSE_ENV_FILES`.
    package var envFiles: [String] { inputs.envFiles }

    /// Whether `mesh config export` has written these files, of a project of this name.
    package var isExport: Bool { inputs.shell[ComposeInputs.exportVariable] == plan.namespace }

    /// The findings that keep the project from being applied.
    package var refusals: [ComposeFinding] { plan.findings.filter(\.isRefusal) + missing }

    /// Throws all refusals at once.
    ///
    /// - Parameter isForOtherHost: whether paths that are missing here may exist on the host that runs the project.
    package func refuse(isForOtherHost: Bool = false) throws(ConfigurationFailure) {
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

    /// Records the project's identity. Call this before the project gets orders or volumes.
    package func record(in paths: MeshPaths, isEjected: Bool = false) throws(CommandError) {
        let projects = KnownProjects(paths)
        var notes: KnownProjects.LocalNotes = projects.notes(on: plan.namespace)
        (notes.typedDirectory, notes.isEjected) = (typedDirectory, isEjected)
        for volume in plan.project.namedVolumes { notes.volumeNames[volume.meshName] = volume.dockerName }
        let names: [String] = workloads.map(\.spec.workload.name)
        // A service that has left the file doesn't keep the former checkout's data for itself.
        let former = Set(names.compactMap { notes.serviceDirectories[$0] })
        for name in names + notes.serviceDirectories.filter({ former.contains($0.value) }).keys {
            notes.serviceDirectories[name] = received?.origin ?? plan.project.directory
        }
        try projects.record(known.identity, notes)
    }

    /// Two directories may have the same name by chance, and the project in one would lose its workloads or data to the other.
    package func refuseOutsiders(in paths: MeshPaths) throws(CommandError) {
        guard !hasExplicitName, !known.identity.isAlias, known.typedDirectory != typedDirectory else {
            return
        }
        for (name, spec) in kept(in: paths) where spec.source != source {
            let directory: String = FilePath.directory(of: spec.source)
            let ownName: String = directory.split(separator: "/").last.map(String.init) ?? ""
            // The other project has an explicit name, or its directory has been renamed or is another host's.
            guard spec.isOfCompose, ProgramName.label(ownName) == ProgramName.label(plan.project.name),
                FileStatus(spec.source) != nil,
                FilePath.resolved(directory) != FilePath.resolved(plan.project.directory)
            else { continue }
            // The domain's project may have been applied on another host, from another directory.
            let isOwn = StoredOrders.order(PlacementOrder.key(of: name), .domain, in: paths)?.spec == nil
            // A project that was sent here has another directory than the one that it was first applied from.
            if let received, !isOwn || !hasOwnBinds(spec) || directory == received.directory { continue }
            guard isOwn || !isExport && StoredOrders.isSignedHere(name, in: paths) else { continue }
            throw CommandError(
                "\(spec.source) already uses the project name \(known.identity.name), and owns the workload "
                    + "\(name); nothing was changed",
                fix: "use -p \(known.identity.name) if this is the same project, and otherwise another name",
                exitCode: 2)
        }
    }

    private func kept(in paths: MeshPaths) -> [(WorkloadName, WorkloadSpec)] {
        StoredOrders.specs(in: paths).filter { $0.key.namespace == plan.namespace }.sorted { $0.key < $1.key }
            .map { ($0.key, $0.value) }
    }

    /// Services that were applied of the same file, and that it doesn't name any more.
    ///
    /// - Parameter includesProfiles: whether the services count whose profiles aren't chosen.
    package func leftovers(in paths: MeshPaths, includesProfiles: Bool) -> [String] {
        let inactive: [WorkloadName] = includesProfiles ? [] : ProjectOutline(self).services.workloads
        let names = Set(workloads.map(\.configuration.workload) + inactive)
        return kept(in: paths).filter { isOfSameFile($0.1) && !names.contains($0.0) }.map {
            "\(source): note: \($0.0) is no longer in the file but is still deployed; "
                + "remove it with mesh rm \($0.0)"
        }
    }

    /// Those of them that no profile would bring back.
    ///
    /// - Parameter ofAllFiles: whether the services count that were applied from another file of this project, as with docker.
    package func departed(in paths: MeshPaths, ofAllFiles: Bool = false) -> [WorkloadName] {
        let known: [String] = (plan.project.root["services"]?.entries ?? []).map { ProgramName.label($0.key) }
        let names = Set(workloads.map(\.configuration.workload))
        return kept(in: paths).filter { name, spec in
            (isOfSameFile(spec) || received != nil || ofAllFiles && spec.isOfCompose) && !names.contains(name)
                && !known.contains(name.name)
        }.map(\.0)
    }

    /// The project's services that another file may still define.
    package func servicesOfOtherFiles(in paths: MeshPaths) -> Set<WorkloadName> {
        let senders: [String: String] = KnownProjects(paths).notes(on: plan.namespace).serviceDirectories
        let others: [(WorkloadName, WorkloadSpec)] = kept(in: paths).filter { name, spec in
            guard let received else {
                return FileStatus(spec.source) != nil
                    && FilePath.resolved(spec.source) != FilePath.resolved(source)
            }
            // All directories of the sender become one directory here, so their binds would be mixed.
            let sender: String = senders[name.name] ?? received.origin
            return !isOfSameFile(spec) || sender != received.origin && !hasOwnBinds(spec)
        }
        return Set(others.map(\.0))
    }

    private func hasOwnBinds(_ spec: WorkloadSpec) -> Bool {
        spec.mounts.contains { !$0.isReadOnly && $0.path?.isWithin(path: spec.directory) == true }
    }

    /// The file may have moved to another directory, or have got another of compose's default names.
    private func isOfSameFile(_ spec: WorkloadSpec) -> Bool {
        let names: [String] = [source, spec.source].map { String($0.split(separator: "/").last ?? "") }
        return spec.source == source
            || spec.isOfCompose && (names[0] == names[1] || names.allSatisfy(ComposeDirectory.names.contains))
    }

    /// mesh's own settings that have no effect where or as they are written.
    package var ignoredSettings: [FileNote] {
        plan.findings.compactMap { finding in
            guard case .ignored(let what, let fix) = finding.fate else { return nil }
            let error = ConfigurationError("\(finding.key.prefix(200)) has no effect: \(what)", fix: fix)
            return FileNote(finding.line, error, file: finding.file)
        }
    }

    /// The settings that are applied differently than written, a line each.
    package var notes: [String] {
        let others = plan.findings.compactMap { finding -> String? in
            // A service whose profile isn't chosen is no surprise.
            guard case .otherwise(let how) = finding.fate, finding.key.count(where: { $0 == "." }) > 1 else {
                return nil
            }
            return "\(finding.file):\(finding.line): note: \(finding.key): \(how)"
        }
        let unset = plan.project.missing.map { "\($0.file ?? ""):\($0.line): note: \($0.error)" }
        let identity: ProjectIdentity = plan.project.identity
        let isSeparate: Bool = identity.namespace != ProgramName.label(identity.writtenName)
        let note: String =
            "note: \(identity.name) has the namespace \(identity.namespace), because another project had "
            + ProgramName.label(identity.writtenName)
        return others + unset + (isSeparate ? [note] : [])
    }
}

/// Free ports of the host, which a workload keeps once it has them.
final class ComposePorts {
    private let directories: MeshPaths
    private let trustDomain: String?
    private var taken: Set<ServicePort> = []

    init(_ directories: MeshPaths, trustDomain: String?) {
        self.directories = directories
        self.trustDomain = trustDomain
    }

    func free(_ workload: WorkloadName, _ wanted: Publication, _ range: ClosedRange<UInt16>) -> UInt16? {
        if let kept = kept(workload, wanted, range) { return kept }
        let isAny = range == 1...UInt16.max
        // Zero has the kernel choose.
        for port in isAny ? Array(repeating: 0, count: 16) : Array(range) {
            guard let port = ComposePorts.bound(port, wanted),
                taken.insert(ServicePort(port, wanted.port.protocol)).inserted
            else { continue }
            return port
        }
        return nil
    }

    private func kept(
        _ workload: WorkloadName, _ wanted: Publication, _ range: ClosedRange<UInt16>
    ) -> UInt16? {
        guard let spec = StoredOrders.spec(of: workload, in: directories),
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

    /// The port that could be taken just now; nil where somebody has it.
    private static func bound(_ port: UInt16, _ wanted: Publication) -> UInt16? {
        let kind: Socket.Kind = wanted.port.protocol == .udp ? .datagrams : .stream
        let endpoint = Endpoint(IPAddress(v4: wanted.address?.v4 ?? 0), port)
        guard let socket = Socket.bound(to: endpoint, kind, isBlocking: true) else { return nil }
        defer { close(socket) }
        return Socket.localEndpoint(of: socket)?.port
    }
}
