// Collects the input for planning a deployment from this host's runner: the deployed workloads and the hosts' status reports.
// Also answers the planner's follow-up queries.

import AgentLogic
import Applications
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import Placement
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

struct PlannerFactGatherer {
    private let directories: MeshDirectories
    private let source: (any ProjectFileProvider)?
    /// The connection to this host's runner, or nil if no runner is running and this host has no workloads or local deployments.
    private let runner: RunnerClient?
    private let domain: DomainHosts?
    /// The deadline shared by all waits to see whether a newly started program keeps running.
    private let startDeadline: Int = MonotonicTime.millisecondsExcludingSuspend() + 10_000
    /// The archives of directories, by their digests.
    private(set) var archives: [String: [UInt8]] = [:]
    private var paths: MeshPaths { directories.paths }

    init(_ directories: MeshDirectories, source: (any ProjectFileProvider)?) throws {
        self.directories = directories
        self.source = source
        runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories)
        domain = try runner.flatMap { try DomainHosts($0) }
    }

    func gatherPlannerInput(for intent: PlannerRequest) throws -> PlannerInputFacts {
        let trust: StoredTrustState? = try StoredTrustState(paths)
        let issued: [IdentityPattern]? = trust?.issuer?.contents.names
        // A host that joined by invitation may deploy only the workload names that its certificate permits. A host with the
        // domain's root key may deploy anything. `invited` holds the permitted names. The value is nil for a host that has the
        // root key, or whose certificate doesn't cover mesh's own workloads.
        let invited: [IdentityPattern]? =
            trust?.hasRootKey == false && issued?.contains(.meshOwn) == true ? issued : nil
        try waitForDomainDeploymentOrders(for: intent, isInvited: invited != nil)
        var facts = PlannerInputFacts(
            own: try runner.map { try fetchOrdersAndHostStatuses(from: DomainHosts(own: $0)) }
                ?? .empty(forHost: ImageServerWorkload.localHostName(paths) ?? ""),
            domain: try domain.map(fetchOrdersAndHostStatuses), now: WallTime.current(),
            entropy: try KeyFiles.randomKey().withUnsafeBytes { Array($0) })
        facts.couldJoin = domain == nil && DomainHosts.isEligibleForDomainScheduling(paths)
        facts.operatorNames = domain?.key?.certificate.contents.names
        // If this host has an operator key, and could take part in scheduling across hosts but doesn't yet, skip the check of
        // which workload names it may run. The check is made once the host knows the other hosts' workloads.
        facts.invitedNames = facts.couldJoin && (try? OperatorKey.loadOrCreate(paths)) != nil ? nil : invited
        facts.isRoot = geteuid() == 0
        facts.mayRunGateway =
            (facts.isRoot || FileStatus(MeshPaths.systemNodeDirectory) == nil)
            && issued?.contains { $0.matches(.gateway) } != false
        return facts
    }

    /// Waits until this host's runner knows which workloads are deployed across the hosts. A runner that has just started doesn't
    /// know yet. Some commands skip the wait, such as a restart of workloads that are deployed locally on this host.
    private func waitForDomainDeploymentOrders(for intent: PlannerRequest, isInvited: Bool) throws {
        guard let domain else { return }
        switch intent {
        case .apply(let project, _):
            if project.workloads.contains(where: { domain.mayDeployWorkload($0.spec.workload) }) {
                try domain.waitForFirstHostStatuses()
            } else {
                guard isInvited, !project.workloads.isEmpty else { return }
                try? domain.waitForFirstHostStatuses()
            }
            try domain.waitForNewHosts()
        case .change(_, let selection, _):
            let own = Set(try DomainHosts(own: domain.runner).placedWorkloads().works.map(\.workload))
            if selection.scope != .host, !own.isSuperset(of: selection.groups.joined()) {
                try domain.waitForFirstHostStatuses()
            }
        case .run(let run):
            let name: WorkloadName = run.workload.spec.workload
            guard run.mustRunOnDataHost, domain.mayDeployWorkload(name),
                DeploymentOrderDiskReader.readDeploymentOrder(
                    forKey: PlacementOrder.storeKey(of: name), scope: .host, in: paths)?.spec == nil
            else { return }
            try domain.waitForFirstHostStatuses()
            try domain.waitForNewHosts()
        case .update(_, .host), .reset: return
        case .update, .share, .rehome, .start, .down, .discard: try domain.waitForFirstHostStatuses()
        }
    }

    private func fetchOrdersAndHostStatuses(from hosts: DomainHosts) throws -> DeploymentScopeFacts {
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        var orders: [WorkloadName: PlacementOrder] = [:]
        for name in view.list.works.map(\.workload) {
            if let order = try hosts.fetchDeploymentOrderFromRunner(.order(name)), order.spec != nil {
                orders[name] = order
            }
        }
        return DeploymentScopeFacts(hosts.scope, view, orders: orders)
    }

    private func blockedVolumes(of name: WorkloadName, _ hosts: DomainHosts) throws -> [VolumeBlockDetails] {
        guard let group = try hosts.volumeGroup(of: name) else { return [] }
        let own: [String] = group.members.first { $0.spec.workload == name }?.spec.volumes ?? []
        return try group.volumes.compactMap {
            try BlockedVolumeDiagnosis(among: [$0], home: group.home, hosts)
        }.map {
            VolumeBlockDetails(
                $0.hold.reason, location: $0.location, isOnlyInstance: $0.isOnlyVersion,
                isMounted: own.contains($0.volume), description: $0.reason)
        }
    }

    private func domainHosts(inScope scope: DeploymentOrderScope) -> DomainHosts? {
        scope == .domain ? domain : runner.map(DomainHosts.init(own:))
    }

    // MARK: Planner queries

    mutating func answerPlannerQuestion(_ question: PlannerQuery) throws -> PlannerQueryResult {
        switch question {
        case .path(let path): return .path(fileSystemState(at: locallyReadablePath(for: path)))
        case .marks(let path): return .marks(PastVolumeUseEvidence.volumeMarkers(along: path, paths))
        case .edits(let bind): return .edits(BindMountEditSender(bind, paths).previewEditsAndConflicts())
        case .holds(let name, let scope):
            return .holds(try domainHosts(inScope: scope).map { try blockedVolumes(of: name, $0) } ?? [])
        case .pathOwners(let asked):
            return .pathOwners(try domain.map { try HostsByPath(of: asked, $0) } ?? HostsByPath())
        case .file(let path, let confinement):
            // `confinement` keeps symbolic links from leading outside a directory. Skip that check for a file that another
            // machine has sent but that isn't installed yet, because such a file can't escape a bind mount of this host.
            let place: String = locallyReadablePath(for: path)
            let file: EmbeddedFile? = EmbeddedFile(
                at: place, confinement: place == path ? confinement : nil, paths)
            return .files(file.map { [$0] } ?? [])
        case .storedVolume(let title): return .files(EmbeddedFile.readEmbeddableFiles(ofVolume: title, paths))
        case .generatedVolume(let title): return .files(try source?.generatedFiles(of: title) ?? [])
        case .hasVolume(let title): return .flag(FileStatus(ManagedVolume(title, in: paths).directory) != nil)
        case .bindDirectory(let title): return .text(ManagedVolume(title, in: paths).linkTarget)
        case .archive(let path): return .archive(try archiveDirectory(path))
        case .realPath(let path): return .text(FilePath.resolvingSymlinks(path))
        case .backupKey(let id, let volume):
            var settings = BackupSettings()
            settings.keyID = id
            return .text(BackupKey.storedKey(settings, of: volume, paths)?.text)
        case .lastBackupKey(let volumes): return .text(BackupKey.lastSavedKey(of: volumes, paths)?.text)
        case .formerOrder(let name, let scope):
            return .order(try domainHosts(inScope: scope)?.deploymentOrder(of: name, previous: true))
        case .configuration(let text, let source):
            let domain: String? = StoredTrustState.trustDomainName(paths)
            return .configuration(
                (try? ConfigurationCompiler.compile(text, file: source, trustDomain: domain))?.configuration)
        case .hasImage(let name, let digest):
            return .flag(ImageStore(paths: paths).image(name, digest: digest) != nil)
        case .lasts(let name, let scope): return .flag(try waitToSeeIfWorkloadStaysUp(name, in: scope))
        case .knowsDomain: return .flag(try domain?.waitForCompleteDomainView() ?? true)
        case .managerAdvice: return .text((try? DomainManagers(paths))?.takeoverAdvice)
        case .runs(let namespace): return .runs(try OneOffRunList(in: namespace, domain, paths))
        case .addressBook: return .addressBook(VirtualAddressDirectory(paths))
        case .policy: return .policy((try? StoredPolicyReader.compiledPolicy(paths)) ?? nil)
        }
    }

    private func locallyReadablePath(for path: String) -> String {
        source?.currentContentPath(for: path) ?? path
    }

    private func fileSystemState(at path: String) -> PathContentState {
        guard let status = FileStatus(path) else {
            var parent: String = FilePath.directory(of: path)
            while parent != "/", FileStatus(parent, followsLink: false) == nil {
                parent = FilePath.directory(of: parent)
            }
            return .missing(
                isCreatable: FileStatus(path, followsLink: false) == nil
                    && FileStatus(parent)?.isDirectory == true
                    && access(parent, W_OK | X_OK) == 0)
        }
        // Don't treat an unreadable directory as empty. A container that runs as another user may have stored files there.
        let isClosed: Bool = status.permissions & 0o005 == 0 && status.owner != geteuid()
        return status.isDirectory && !isClosed && FileBytes.entryNames(inDirectory: path).isEmpty
            ? .emptyDirectory : .filled
    }

    private mutating func archiveDirectory(_ path: String) throws(CommandError) -> DirectoryArchiveSummary? {
        guard FileStatus(locallyReadablePath(for: path)) != nil else { return nil }
        let archive: FileArchive
        do { archive = try FileArchive(directory: locallyReadablePath(for: path)) } catch {
            throw CommandError(
                "cannot send \(path) to other hosts: \(error.what)", fix: "apply it again", exitCode: 2)
        }
        let bytes: [UInt8] = archive.encoded()
        let digest: String = FileArchive.digest(of: bytes)
        archives[digest] = bytes
        return DirectoryArchiveSummary(digest: digest, isEmpty: archive.entries.isEmpty)
    }

    /// Returns whether a workload keeps running. Waits for a few seconds if an instance has just started or was just adopted by a
    /// new runner. Returns true if the result is still unknown after that.
    private func waitToSeeIfWorkloadStaysUp(_ name: WorkloadName, in scope: DeploymentOrderScope)
        throws(CommandError)
        -> Bool
    {
        guard let hosts = domainHosts(inScope: scope) else { return true }
        var lasts: Bool?
        try hosts.runner.wait(deadline: startDeadline) { () throws(CommandError) in
            lasts = try hosts.schedulerSnapshot().isRunningStablyIfKnown(name, in: scope)
            return lasts != nil
        }
        return lasts ?? true
    }
}
