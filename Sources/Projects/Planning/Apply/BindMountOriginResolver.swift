// Determines each bind mount's origin: the host that has its initial data. The aim is that the same path on another host isn't
// mistaken for that data.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

struct BindMountOriginResolver {
    private let view: VolumePlacementView
    private let standing: [WorkloadName: WorkloadSpec]

    /// Maps a volume's name to one deployed mount of that volume. Includes only the volumes that mesh creates implicitly, for
    /// bind mounts and for volumes that images declare.
    private var dataMounts: [String: Mount] = [:]
    private let draft: ChangePlanBuilder
    /// The bind mounts' source paths that don't exist on this host. A single query asks the other hosts about all of these paths.
    private var absent: [String] = []
    /// For the paths that this host lacks (`absent`), the other hosts that have them. Nil until the other hosts have been queried.
    private var owners: HostsByPath?

    private var here: String { view.list.host }

    init(_ domain: DeploymentScopeFacts, applied: [WorkloadName], _ draft: ChangePlanBuilder) {
        self.draft = draft
        view = domain.view
        var standing: [WorkloadName: WorkloadSpec] = [:]
        for name in view.list.works.map(\.workload) + applied {
            standing[name] = draft.spec(of: name, in: .domain)
        }
        self.standing = standing
        for (_, spec) in standing.sorted(by: { $0.key > $1.key }) {
            for mount in spec.mounts.reversed() where mount.isBackedByImplicitVolume {
                dataMounts[spec.qualifiedName(ofVolume: mount.volume)] = mount
            }
        }
    }

    /// Throws if a new bind mount of a parent directory would start without the data of an existing bind mount inside that
    /// directory. The new mount takes its initial data from the user's directory, so the existing mount's data must be stored
    /// there.
    func validateEnclosingBindsKeepData(_ absorbed: [String: String]) throws(PlanRefusal) {
        for (volume, path) in absorbed.sorted(by: { $0.key < $1.key }) {
            guard let spec = standing.values.first(where: { $0.volumes.contains(volume) }) else { continue }
            let home: String = spec.placement.home
            guard home != here || view.status(of: home)?.details.lineages?[volume]?.location.isEmpty == true
            else { continue }
            let origin: String =
                spec.mounts.first { spec.qualifiedName(ofVolume: $0.volume) == volume }?.origin?.host ?? here
            throw .invalid(
                "\(path) would start without the data of \(volume), which is on \(home); nothing was changed",
                fix: "run mesh volume move \(volume) \(origin), then apply the file on \(origin)")
        }
    }

    /// Fills in which host has each bind mount's initial data, where that is already known, and pins the mount's volume to that
    /// host. Runs before hosts are chosen for the remaining volumes.
    mutating func resolveOrigins(_ workloads: inout [WorkloadToApply], _ homes: inout VolumeHomeAssignments) {
        absent = Set(workloads.flatMap(\.spec.mounts).compactMap(\.origin?.path)).sorted().filter {
            !$0.isEmpty && !draft.exists($0)
        }
        guard draft.openQuestions.isEmpty else { return }
        var found: [String: Mount.OriginalDataLocation?] = [:]
        // Process writable mounts before read-only ones. A reading service may have run on a different host than the writing
        // service, and seen a stale directory there. Within each kind, process non-empty directories first, so that they decide
        // which host stores the volumes that must stay together.
        for (isReadOnly, isFilled) in [(false, true), (false, false), (true, true), (true, false)] {
            for (index, workload) in workloads.enumerated() {
                for (number, mount) in workload.spec.mounts.enumerated()
                where mount.isBackedByImplicitVolume || mount.pinsWorkloadToHost {
                    guard mount.isReadOnly == isReadOnly,
                        wasUsedOrHasLocalFiles(mount, of: workload.spec) == isFilled
                    else { continue }
                    let key: String =
                        mount.pinsWorkloadToHost
                        ? "\(workload.spec.workload) \(number)"
                        : workload.spec.qualifiedName(ofVolume: mount.volume)
                    if found[key] == nil {
                        found[key] = .some(resolveMountOrigin(of: mount, in: workload, &homes))
                    }
                    workloads[index].spec.mounts[number].origin = found[key] ?? nil
                }
            }
        }
    }

    /// Replaces `former` with the host that stores the workload's volumes, in each mount that names `former` as the host with its
    /// initial data. The default, an empty string, selects the mounts for which that host is undecided.
    static func setOriginHostsToHomeHost(in spec: inout WorkloadSpec, replacing former: String = "") {
        let home = spec.placement.home
        for index in spec.mounts.indices where spec.mounts[index].origin?.host == former {
            spec.mounts[index].origin?.host = home
        }
    }

    private func wasUsedOrHasLocalFiles(_ mount: Mount, of spec: WorkloadSpec) -> Bool {
        hostThatUsedDataBeforeRoleChange(mount, in: spec) != nil || originPathHasLocalFiles(mount)
    }

    private func originPathHasLocalFiles(_ mount: Mount) -> Bool {
        mount.origin.map { !$0.path.isEmpty && draft.plannedPathState(of: $0.path) == .filled } == true
    }

    /// Returns the other hosts on which `path` exists. Returns nil if no responding host has it and some host didn't respond.
    private mutating func queryOtherHosts(havingPath path: String) -> [String]? {
        if owners == nil, case .pathOwners(let found)? = draft.answerOrRecordQuery(.pathOwners(absent)) {
            owners = found
        }
        return owners?.hosts[path] ?? (owners?.hasUnknown == false ? [] : nil)
    }

    /// Returns whether all other hosts answered the query for `path`, and none has it.
    private func isMissingOnAllHosts(_ path: String) -> Bool {
        owners?.hasUnknown == false && owners?.hosts[path] == nil
    }

    private mutating func resolveMountOrigin(
        of mount: Mount, in workload: WorkloadToApply, _ homes: inout VolumeHomeAssignments
    )
        -> Mount.OriginalDataLocation?
    {
        let spec: WorkloadSpec = workload.spec
        let volume: String = spec.qualifiedName(ofVolume: mount.volume)
        var origin: Mount.OriginalDataLocation? = mount.origin
        if let former = deployedMount(matching: mount, in: spec) {
            return former.origin?.host == here
                ? former.origin.map { known in
                    var moved: Mount.OriginalDataLocation = known
                    // Change the mount's source to the newly applied path only if that path has files, or if the old path no
                    // longer exists. The new path may be in a second checkout of the project, which has none of the first
                    // checkout's data.
                    if originPathHasLocalFiles(mount) || !draft.exists(known.path) {
                        moved.path = mount.origin?.path ?? known.path
                    }
                    return moved
                } : former.origin
        }
        // The volume's workloads are no longer deployed, but the volume still exists. Take the initial data from the host that
        // reports a user's directory for the volume, or else from this host.
        if mount.isBackedByImplicitVolume, anyHostHasVolumeOrCopy(of: [volume]) {
            let holder = view.hosts.map(\.hostStatus).first {
                $0.details.lineages?[volume]?.location.isEmpty == false
            }
            origin?.host = holder?.host ?? here
            if let holder, holder.host != here, let path = holder.details.lineages?[volume]?.location {
                origin?.path = path
            }
            return origin
        }
        let group: SharedHomeHostGroup = homes.homeGroup(of: workload.specWithDataVolumes)
        var host: String? = hostThatUsedDataBeforeRoleChange(mount, in: spec)
        if host == nil { host = chooseOriginHostForNewMount(of: mount, in: spec, group, homes) }
        guard let host else {
            // If the source directory is empty, mark it as optional, so that the host that stores the volume needn't have the
            // directory. A path outside the project stays required in two cases: the placement conditions exclude this host, or
            // the path is missing here and another host may have it.
            let isNamed: Bool =
                view.status(of: here).map {
                    !spec.placement.conditions.allSatisfy($0.meetsPlacementConstraint)
                } ?? true
            let isKnown: Bool =
                mount.path.map {
                    $0.isWithin(path: spec.directory)
                        || !isNamed && (draft.exists($0) || isMissingOnAllHosts($0))
                } ?? false
            origin?.isOptional =
                mount.isBackedByImplicitVolume && isKnown && !wasUsedOrHasLocalFiles(mount, of: spec)
            return origin
        }
        origin?.host = host
        let free: Bool =
            homes.commonHomeHosts(of: group.volumes) == nil && !anyHostHasVolumeOrCopy(of: group.volumes)
        homes.recordHome(mount.isBackedByImplicitVolume ? [volume] : free ? group.volumes : [], on: host)
        return origin
    }

    /// Returns a currently deployed mount of the same data, if any.
    private func deployedMount(matching mount: Mount, in spec: WorkloadSpec) -> Mount? {
        guard mount.isBackedByImplicitVolume else {
            return standing[spec.workload]?.mounts.first {
                $0.pinsWorkloadToHost && $0.target == mount.target && $0.program == mount.program
            }
        }
        return dataMounts[spec.qualifiedName(ofVolume: mount.volume)]
    }

    private func anyHostHasVolumeOrCopy(of volumes: [String]) -> Bool {
        (view.hosts.map(\.hostStatus) + view.list.formerStatuses).contains { status in
            volumes.contains(where: status.volumes.contains)
                || !status.details.volumeCopies(containingAnyOf: volumes).isEmpty
        }
    }

    /// Handles a mount that mesh now classifies differently than in the deployed workload. Returns the host on which the deployed
    /// workload used the mount's data, or nil if no such host is known.
    private func hostThatUsedDataBeforeRoleChange(_ mount: Mount, in spec: WorkloadSpec) -> String? {
        guard let former = standing[spec.workload],
            !former.mounts.contains(where: {
                $0.isBackedByImplicitVolume && $0.target == mount.target && $0.source == mount.source
                    && !mount.pinsWorkloadToHost
            }),
            let image = former.configurationWithoutPeers?.programImages.first(where: {
                $0.program == mount.program
            })?
            .image
        else { return nil }
        switch (mount.source, image.volumes.first { $0.target == mount.target }?.source) {
        case (.image, nil), (.named, .named?): break
        case (.path(let path), .path(let before)?):
            guard former.bindMount(at: before, correspondsTo: path, inProjectDirectory: spec.sourceDirectory)
            else {
                return nil
            }
        default: return nil
        }
        guard former.placement.home.isEmpty else { return former.placement.home }
        let statuses: [HostStatus] = view.hosts.sorted { $0.isAlive && !$1.isAlive }.map(\.hostStatus)
        let running: HostStatus? = statuses.first {
            $0.assignments.keys.contains { $0.workload == spec.workload }
        }
        // If no host runs the workload, search the hosts' instance lists. A stopped instance stays listed on the host that last ran it.
        return
            (running
            ?? statuses.first { $0.details.instances?.contains { $0.slot.workload == spec.workload } == true })?
            .host
    }

    /// Chooses the origin host of a new bind mount. This is normally the applying host, or another host if only that one has the
    /// path. Returns nil to leave the origin undecided, for example if the placement conditions exclude the applying host.
    private mutating func chooseOriginHostForNewMount(
        of mount: Mount, in spec: WorkloadSpec, _ group: SharedHomeHostGroup, _ homes: VolumeHomeAssignments
    ) -> String? {
        guard let path = mount.origin?.path, !path.isEmpty, let status = view.status(of: here),
            spec.placement.conditions.allSatisfy(status.meetsPlacementConstraint)
        else { return nil }
        guard !wasUsedOrHasLocalFiles(mount, of: spec) else { return here }
        guard group.meetsAllPlacementConstraints(status),
            homes.projectSnapshotGroup(of: spec.workload)?.meetsAllPlacementConstraints(status) != false
        else { return nil }
        let fixed: Set<String>? =
            homes.commonHomeHosts(of: group.volumes)
            ?? homes.hostWithMostProjectVolumes(of: spec.workload, in: view).map { [$0] }
        if !draft.exists(path), !path.isWithin(path: spec.directory) {
            guard let owners = queryOtherHosts(havingPath: path) else { return nil }
            guard owners.isEmpty else { return owners.first { fixed?.contains($0) == true } ?? owners[0] }
        }
        guard fixed?.contains(here) ?? !anyHostHasVolumeOrCopy(of: group.volumes),
            status.duty == .open || fixed != nil
        else {
            return nil
        }
        guard case .missing(let isCreatable) = draft.plannedPathState(of: path) else { return here }
        guard isCreatable else { return nil }
        draft.planDirectoryCreation(path)
        draft.plan.notes.append(
            "note: \(path) doesn't exist on any host, and is created as a new directory on \(here)")
        return here
    }
}
