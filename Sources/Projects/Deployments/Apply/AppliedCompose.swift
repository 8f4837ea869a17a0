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
    let inputs: ComposeInputs
    private let received: ReceivedProject?

    /// - Parameters:
    ///   - files: whole paths; a later file overrides those before it.
    ///   - directories: where kept specs lie.
    ///   - runsCommands: whether the commands of secrets run now, so that a new value is a change.
    package init(
        _ files: [String], _ options: ComposeSelection, trustDomain: String?, directories: MeshPaths,
        runsCommands: Bool = false
    ) throws {
        let directory = ComposeDirectory(
            files, isExact: !options.file.isEmpty, directory: options.projectDirectory)
        source = directory.files[0]
        inputs = directory.inputs
        received = options.received
        do {
            let surroundings = try directory.readerContext(options)
            let project = try ComposeProject(directory.files, directory: directory.directory, surroundings)
            let ports = ComposePorts(directories, trustDomain: trustDomain)
            plan = ComposePlan(
                project, surroundings,
                host: ComposeHost(
                    freePort: ports.free, stateRelay: StateRelayProgram.command,
                    trustDomain: trustDomain))
        } catch {
            throw ConfigurationFailure(
                file: error.file ?? directory.files[0],
                problems: [ConfigurationProblem(line: error.line, error.error)])
        }
        networks = try SharedNetworks(plan, in: directories)
        for workload in networks.workloads {
            missing += AppliedCompose.missingFiles(of: workload, in: source, directories)
            workloads.append(
                try AppliedWorkload(
                    workload, called: "the service \(workload.service)", source: directory.files[0],
                    directory: plan.project.directory, way: " by moving some to a file in a volume"))
        }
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

    /// Another project of the same name would lose its workloads to this one.
    package func refuseOutsiders(in paths: MeshPaths) throws(CommandError) {
        for (name, spec) in kept(in: paths) where spec.source != source {
            let isOfCompose = ComposeDirectory.isNamed(String(spec.source.split(separator: "/").last ?? ""))
            guard isOfCompose, FilePath.directory(of: spec.source) != plan.project.directory else { continue }
            // The domain's project may have been applied on another host, from another directory.
            let isOwn = StoredOrders.order(PlacementOrder.key(of: name), .domain, in: paths)?.spec == nil
            // A project that was sent here has another directory than the one that it was first applied from.
            let hasBinds: Bool = spec.mounts.contains {
                !$0.isReadOnly && $0.path?.isWithin(path: spec.directory) == true
            }
            if let received,
                !isOwn || !hasBinds || FilePath.directory(of: spec.source) == received.directory
            {
                continue
            }
            // After the loss of that host its orders are signed here, and its file is gone.
            guard
                isOwn
                    || !isExport && StoredOrders.isSignedHere(name, in: paths)
                        && FileStatus(spec.source) != nil
            else {
                continue
            }
            throw CommandError(
                "\(spec.source) already uses the project name \(plan.namespace), "
                    + "and owns the workload \(name)",
                fix: "set a different name: in one of the files, or use -p NAME", exitCode: 2)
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
        return kept(in: paths).filter { $0.1.source == source && !names.contains($0.0) }.map {
            "\(source): note: \($0.0) is no longer in the file but is still deployed; "
                + "remove it with mesh rm \($0.0)"
        }
    }

    /// Those of them that no profile would bring back.
    package func departed(in paths: MeshPaths) -> [WorkloadName] {
        let known: [String] = (plan.project.root["services"]?.entries ?? []).map { ProgramName.label($0.key) }
        let names = Set(workloads.map(\.configuration.workload))
        return kept(in: paths).filter {
            ($0.1.source == source || received != nil) && !names.contains($0.0)
                && !known.contains($0.0.name)
        }.map(\.0)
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
        return others + unset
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
