// Finds the host on which the data of each bind begins. The same path on any other host is never taken for it.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

struct BindOrigins {
    private let view: VolumeView
    private let standing: [WorkloadName: WorkloadSpec]

    /// A current mount of each volume that stands for a bind or for an image's volume.
    private var dataMounts: [String: Mount] = [:]
    private let draft: PlanDraft
    /// The origins that this host lacks. Other hosts are asked about all of them at once.
    private var absent: [String] = []
    /// Nil until the other hosts have been asked.
    private var owners: PathOwners?

    private var here: String { view.list.host }

    init(_ domain: ScopeFacts, applied: [WorkloadName], _ draft: PlanDraft) {
        self.draft = draft
        view = domain.view
        var standing: [WorkloadName: WorkloadSpec] = [:]
        for name in view.list.works.map(\.workload) + applied {
            standing[name] = draft.spec(of: name, in: .domain)
        }
        self.standing = standing
        for (_, spec) in standing.sorted(by: { $0.key > $1.key }) {
            for mount in spec.mounts.reversed() where mount.isRedirected {
                dataMounts[spec.title(ofVolume: mount.volume)] = mount
            }
        }
    }

    /// A wider bind begins with the user's directory, so the data of the narrower ones has to be in there.
    func refuse(absorbed: [String: String]) throws(PlanRefusal) {
        for (volume, path) in absorbed.sorted(by: { $0.key < $1.key }) {
            guard let spec = standing.values.first(where: { $0.volumes.contains(volume) }) else { continue }
            let home: String = spec.placement.home
            guard home != here || view.status(of: home)?.details.lineages?[volume]?.location.isEmpty == true
            else { continue }
            let origin: String =
                spec.mounts.first { spec.title(ofVolume: $0.volume) == volume }?.origin?.host ?? here
            throw .invalid(
                "\(path) would start without the data of \(volume), which is on \(home); nothing was changed",
                fix: "run mesh volume move \(volume) \(origin), then apply the file on \(origin)")
        }
    }

    /// Fills in the origins that are known before homes are chosen, and ties their volumes to them.
    mutating func settle(_ workloads: inout [AppliedWorkload], _ homes: inout VolumeHomes) {
        absent = Set(workloads.flatMap(\.spec.mounts).compactMap(\.origin?.path)).sorted().filter {
            !$0.isEmpty && !draft.exists($0)
        }
        guard draft.openQuestions.isEmpty else { return }
        var found: [String: Mount.Origin?] = [:]
        // A directory with files decides its group's home, and an empty one follows.
        // A reader may have run on another host than the writer, beside a stale directory.
        for (isReadOnly, isFilled) in [(false, true), (false, false), (true, true), (true, false)] {
            for (index, workload) in workloads.enumerated() {
                for (number, mount) in workload.spec.mounts.enumerated()
                where mount.isRedirected || mount.isFixed {
                    guard mount.isReadOnly == isReadOnly, hasContent(mount, of: workload.spec) == isFilled
                    else { continue }
                    let key: String =
                        mount.isFixed
                        ? "\(workload.spec.workload) \(number)" : workload.spec.title(ofVolume: mount.volume)
                    if found[key] == nil { found[key] = .some(origin(of: mount, in: workload, &homes)) }
                    workloads[index].spec.mounts[number].origin = found[key] ?? nil
                }
            }
        }
    }

    /// The origins that no rule has named are the home.
    static func complete(_ spec: inout WorkloadSpec, after former: String = "") {
        let home = spec.placement.home
        for index in spec.mounts.indices where spec.mounts[index].origin?.host == former {
            spec.mounts[index].origin?.host = home
        }
    }

    private func hasContent(_ mount: Mount, of spec: WorkloadSpec) -> Bool {
        runningHost(of: mount, in: spec) != nil || hasFilesHere(mount)
    }

    private func hasFilesHere(_ mount: Mount) -> Bool {
        mount.origin.map { !$0.path.isEmpty && draft.state(of: $0.path) == .filled } == true
    }

    /// The other hosts that have a path; nil if none that answers has it, and one doesn't answer.
    private mutating func hosts(with path: String) -> [String]? {
        if owners == nil, case .pathOwners(let found)? = draft.ask(.pathOwners(absent)) { owners = found }
        return owners?.hosts[path] ?? (owners?.hasUnknown == false ? [] : nil)
    }

    /// Whether all hosts were asked for the path, and none has it.
    private func isNowhere(_ path: String) -> Bool {
        owners?.hasUnknown == false && owners?.hosts[path] == nil
    }

    private mutating func origin(of mount: Mount, in workload: AppliedWorkload, _ homes: inout VolumeHomes)
        -> Mount
        .Origin?
    {
        let spec: WorkloadSpec = workload.spec
        let volume: String = spec.title(ofVolume: mount.volume)
        var origin: Mount.Origin? = mount.origin
        if let former = formerMount(like: mount, in: spec) {
            return former.origin?.host == here
                ? former.origin.map { known in
                    var moved: Mount.Origin = known
                    // A second checkout beside the first one has none of its data.
                    if hasFilesHere(mount) || !draft.exists(known.path) {
                        moved.path = mount.origin?.path ?? known.path
                    }
                    return moved
                } : former.origin
        }
        // The volume has outlived its orders.
        if mount.isRedirected, isStored([volume]) {
            let holder = view.hosts.map(\.hostStatus).first {
                $0.details.lineages?[volume]?.location.isEmpty == false
            }
            origin?.host = holder?.host ?? here
            if let holder, holder.host != here, let path = holder.details.lineages?[volume]?.location {
                origin?.path = path
            }
            return origin
        }
        let group: HomeGroup = homes.group(of: workload.specWithDataVolumes)
        var host: String? = runningHost(of: mount, in: spec)
        if host == nil { host = newHost(of: mount, in: spec, group, homes) }
        guard let host else {
            // An empty directory is no reason to refuse a home that lacks it, unless the file names that home for it.
            let isNamed: Bool =
                view.status(of: here).map { !spec.placement.conditions.allSatisfy($0.meets) } ?? true
            let isKnown: Bool =
                mount.path.map {
                    $0.isWithin(path: spec.directory)
                        || !isNamed && (draft.exists($0) || isNowhere($0))
                } ?? false
            origin?.isOptional = mount.isRedirected && isKnown && !hasContent(mount, of: spec)
            return origin
        }
        origin?.host = host
        let free: Bool = homes.hosts(of: group.volumes) == nil && !isStored(group.volumes)
        homes.note(mount.isRedirected ? [volume] : free ? group.volumes : [], on: host)
        return origin
    }

    /// A standing mount of the same data.
    private func formerMount(like mount: Mount, in spec: WorkloadSpec) -> Mount? {
        guard mount.isRedirected else {
            return standing[spec.workload]?.mounts.first {
                $0.isFixed && $0.target == mount.target && $0.program == mount.program
            }
        }
        return dataMounts[spec.title(ofVolume: mount.volume)]
    }

    private func isStored(_ volumes: [String]) -> Bool {
        (view.hosts.map(\.hostStatus) + view.list.formerStatuses).contains { status in
            volumes.contains(where: status.volumes.contains) || !status.details.copies(of: volumes).isEmpty
        }
    }

    /// The host on which a standing order has written to the mount before it had this role.
    private func runningHost(of mount: Mount, in spec: WorkloadSpec) -> String? {
        guard let former = standing[spec.workload],
            !former.mounts.contains(where: {
                $0.isRedirected && $0.target == mount.target && $0.source == mount.source && !mount.isFixed
            }),
            let image = former.typedWithoutPeers?.programImages.first(where: { $0.program == mount.program })?
                .image
        else { return nil }
        switch (mount.source, image.volumes.first { $0.target == mount.target }?.source) {
        case (.image, nil), (.named, .named?): break
        case (.path(let path), .path(let before)?):
            guard former.isSameBind(before, as: path, in: spec.sourceDirectory) else {
                return nil
            }
        default: return nil
        }
        guard former.placement.home.isEmpty else { return former.placement.home }
        let statuses: [HostStatus] = view.hosts.sorted { $0.isAlive && !$1.isAlive }.map(\.hostStatus)
        let running: HostStatus? = statuses.first {
            $0.assignments.keys.contains { $0.workload == spec.workload }
        }
        // A stopped instance stays in the list of its last host.
        return
            (running
            ?? statuses.first { $0.details.instances?.contains { $0.slot.workload == spec.workload } == true })?
            .host
    }

    /// The applying host, unless the file names others, another host alone has the path, or an empty one follows other data.
    private mutating func newHost(
        of mount: Mount, in spec: WorkloadSpec, _ group: HomeGroup, _ homes: VolumeHomes
    ) -> String? {
        guard let path = mount.origin?.path, !path.isEmpty, let status = view.status(of: here),
            spec.placement.conditions.allSatisfy(status.meets)
        else { return nil }
        guard !hasContent(mount, of: spec) else { return here }
        guard group.fits(status), homes.project(of: spec.workload)?.fits(status) != false else { return nil }
        let fixed: Set<String>? =
            homes.hosts(of: group.volumes) ?? homes.projectHome(of: spec.workload, view).map { [$0] }
        if !draft.exists(path), !path.isWithin(path: spec.directory) {
            guard let owners = hosts(with: path) else { return nil }
            guard owners.isEmpty else { return owners.first { fixed?.contains($0) == true } ?? owners[0] }
        }
        guard fixed?.contains(here) ?? !isStored(group.volumes), status.duty == .open || fixed != nil else {
            return nil
        }
        guard case .missing(let isCreatable) = draft.state(of: path) else { return here }
        guard isCreatable else { return nil }
        draft.makeDirectory(path)
        draft.plan.notes.append(
            "note: \(path) doesn't exist on any host, and is created as a new directory on \(here)")
        return here
    }
}
