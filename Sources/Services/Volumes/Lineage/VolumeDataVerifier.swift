// Checks whether the volumes that this host stores hold the expected data; `VolumeDirectoryVerifier` makes the decision. The
// results are saved in an extended attribute of each volume's directory, and in the volume's `VolumeIdentityRecord`.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeDataVerifier {
    private let requests: [VolumeCheckRequest]
    private let paths: MeshPaths
    private let records: VolumeLineageStore
    private let own: String
    private let epoch: UInt64

    private var volumes: [String] { Set(requests.flatMap(\.volumes)).sorted() }
    private var isStandaloneHost: Bool { requests[0].home.isEmpty }

    package init(_ group: VolumeGroup, _ paths: MeshPaths) {
        self.init(group.members.map { VolumeCheckRequest($0.spec) }, paths)
    }

    private init(_ requests: [VolumeCheckRequest], _ paths: MeshPaths) {
        self.requests = requests
        self.paths = paths
        records = VolumeLineageStore(paths: paths)
        own = ImageServerWorkload.localHostName(paths) ?? ""
        epoch = requests.map(\.epoch).max() ?? 0
    }

    // MARK: Checks requested by the runner

    /// Runs the hidden subcommand `VolumeCheckRequest.subcommand`.
    package static func runVolumeCheckSubcommand(arguments words: [String]) -> Never {
        guard let occasion = words.first.flatMap(VolumeCheckRequest.Trigger.init),
            let bytes = getenv(VolumeCheckRequest.variableName).flatMap({ [UInt8](hex: String(cString: $0)) }
            ),
            let request = try? VolumeCheckRequest(canonical: bytes)
        else { exit(2) }
        exit(runVolumeCheck(request, trigger: occasion, paths: .current()))
    }

    /// Checks or updates a workload's volumes, as `occasion` requires: before a start, during or after use, or on removal.
    /// Returns the exit code for the subcommand.
    package static func runVolumeCheck(
        _ request: VolumeCheckRequest, trigger occasion: VolumeCheckRequest.Trigger, paths: MeshPaths
    ) -> Int32 {
        let examiner = VolumeDataVerifier([request], paths)
        do {
            switch occasion {
            case .start, .firstStart:
                if !examiner.verifyVolumesForStart(isFirstStart: occasion == .firstStart) {
                    return VolumeCheckRequest.heldCode
                }
            case .use: examiner.updateRecordsOfUsedVolumes()
            case .removal: try ImageDeclaredVolumes.setAsideVolumesOfRemovedWorkload(request, paths)
            }
        } catch {
            AgentLog.write("the volumes of \(request.workload): \(CommandError(error))")
            return 1
        }
        return 0
    }

    private func verifyVolumesForStart(isFirstStart isFirst: Bool) -> Bool {
        let heard: [HostStatus]? = isStandaloneHost ? [] : otherHostStatuses()
        // Without status reports from the other hosts, start only if this host has recorded a version history for every volume.
        // Only such volumes are known to belong on this host.
        guard heard != nil || volumes.allSatisfy({ records.record(of: $0)?.lineage != nil }) else {
            return false
        }
        guard isStandaloneHost || mayCreateVolumes else { return false }
        guard !VolumeSyncFiles(paths: paths).hasDirectLaunch(on: volumes) else {
            AgentLog.write(
                "\(requests[0].workload) waits for a program that uses its volumes without sync; see mesh status"
            )
            return false
        }
        var hosts: [HostStatus] = heard ?? []
        let settled: [VolumeLineage] = volumes.compactMap(lineageNeedingConfirmation)
        let holders = Set(settled.flatMap(\.history.keys))
        // On the first start since the runner started, ask the other hosts directly which volumes they have. This host may have
        // booted from an older disk, so the status reports that it has stored may be outdated too.
        if isFirst, !isStandaloneHost, !settled.isEmpty, requests[0].isCopied || !holders.isEmpty {
            let answers: [String: HostStatus] = HostVolumeInventory.fetchInventoriesWithCache(
                of: hosts, retrying: holders, localHost: own, paths)
            // Read the other hosts' status reports again, because newer reports may have arrived while those hosts were being queried.
            hosts = (otherHostStatuses() ?? hosts).map { answers[$0.host] ?? $0 }
        }
        guard examineVolumes(hostStatuses: hosts, epoch: epoch, isAboutToStart: true).isEmpty else {
            return false
        }
        // Refuse to start if the volumes were handed over to another host. Each service's deployment is stored separately, so
        // this service's may still name this host after the services that share its data have moved.
        return isStandaloneHost
            || (try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView())?
                .hasAnyVolumeMovedToAnotherHost(
                    volumes, afterEpoch: epoch)
                != true
    }

    /// Returns the volume's version history if other hosts must confirm it. Returns nil if the volume has no history, is already
    /// in use, or holds data that was explicitly adopted, restored or accepted.
    private func lineageNeedingConfirmation(of volume: String) -> VolumeLineage? {
        guard let record = records.record(of: volume), record.chosenOver == nil,
            !HostVolumeInventory.wasRestoredVolumeJustStarted(volume, paths), !isInUse(volume)
        else { return nil }
        return record.lineage
    }

    private var mayCreateVolumes: Bool {
        let new: [String] = volumes.filter {
            records.record(of: $0)?.lineage == nil
                && FileStatus(ManagedVolume($0, in: paths).directory) == nil
        }
        guard !new.isEmpty else { return true }
        guard let view = try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView() else {
            return false
        }
        return new.allSatisfy { view.mayCreateVolume($0, atEpoch: epoch) }
    }

    /// Updates the `VolumeIdentityRecord` of each volume that a program is using or has used. Ignores the deployment's `epoch`,
    /// which counts changes of the host that stores the volumes, because the deployment may name another host by now.
    private func updateRecordsOfUsedVolumes() {
        for volume in volumes {
            // If no program is using the volume, skip it in three cases: the volume was removed, its data was explicitly
            // replaced, or an earlier check has forbidden programs to start on it.
            guard
                isInUse(volume)
                    || records.record(of: volume).map({ $0.chosenOver == nil && $0.hold == nil }) == true
            else { continue }
            _ = examineVolume(volume, hostStatuses: [], isInUse: true, epoch: nil, isAboutToStart: false)
        }
    }

    // MARK: Checks requested by the volume agent

    /// Verifies before a snapshot that the volumes' directories hold the expected data. In a domain, then raises each volume's
    /// `epoch` to the deployment's value. That counter increases each time the volume gets a new host.
    package func verifyDataBeforeSnapshot(of group: VolumeGroup) throws {
        let holds = examineVolumes(
            hostStatuses: isStandaloneHost ? [] : otherHostStatuses() ?? [], epoch: epoch,
            isAboutToStart: false)
        if let volume = holds.keys.min() {
            throw CommandError(
                "the directory of \(volume) does not hold the data that \(group.title) last used",
                fix: isInUse(volume) ? "mesh restart \(group.workloads[0]) shows the choices" : "see mesh ps")
        }
        guard !isStandaloneHost else { return }
        let stored = VolumeRecordStore(paths: paths)
        for volume in group.volumes where FileStatus(ManagedVolume(volume, in: paths).directory) != nil {
            guard stored.record(of: volume).map({ $0.epoch < epoch }) ?? true else { continue }
            try stored.update(volume) { $0.epoch = epoch }
        }
    }

    /// Accepts the volumes' directories in their current state, so that their programs can start.
    package func acceptCurrentVolumeContents(scope acceptance: HostMessage.VolumeAcceptanceScope) throws {
        for volume in volumes where acceptance != .held || records.record(of: volume)?.hold != nil {
            let managed = ManagedVolume(volume, in: paths)
            try records.withLock(volume) {
                let stored: VolumeIdentityRecord? = records.record(of: volume)
                let origin: String? =
                    acceptance == .empty ? nil : self.bindSourceDirectory(of: managed, record: stored)
                let gate = VolumeDirectoryVerifier(
                    sighting: try VolumeMarkerAttribute.inspectVolumeDirectory(
                        at: origin ?? managed.directory))
                var record: VolumeIdentityRecord = gate.makeRecordAcceptingDirectoryAsIs(
                    stored,
                    highestEpoch: max(
                        epoch, VolumeDataVerifier.highestKnownEpoch(ofVolume: volume, paths: paths)),
                    nonce: .random(in: 0 ... .max))
                record.location = origin ?? (stored?.location ?? "")
                unlink(VolumeServerPaths(of: volume, paths).status(of: volume))
                if let origin { try BindMountSourceDirectory.symlinkVolume(managed, to: origin, paths) }
                try records.write(record, of: volume)
            }
        }
    }

    /// Returns the highest known epoch of `volume`, a counter that increases each time the volume gets a new host. Searches this
    /// host's records, the deployed workloads and the other hosts' status reports.
    static func highestKnownEpoch(ofVolume volume: String, paths: MeshPaths) -> UInt64 {
        let stored: UInt64 = VolumeGroup.highestVolumeEpoch(
            of: [volume], among: [HostVolumeInventory.localInventory(paths)])
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let view = try? hosts.fetchDomainVolumeView()
        else {
            return stored
        }
        let ordered: [UInt64] = view.list.works.filter { $0.volumes.contains(volume) }.map(
            \.placement.data.epoch)
        let all: [HostStatus] = view.hosts.map(\.hostStatus) + view.list.formerStatuses
        return max(stored, ordered.max() ?? 0, VolumeGroup.highestVolumeEpoch(of: [volume], among: all))
    }

    // MARK: Examining a single volume

    private func isInUse(_ volume: String) -> Bool {
        !VolumeWriterProcesses(of: [volume], in: paths).launches.isEmpty
    }

    private func otherHostStatuses() -> [HostStatus]? {
        (try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts())?.map(\.hostStatus).filter {
            $0.host != own
        }
    }

    private func examineVolumes(
        hostStatuses hosts: [HostStatus], epoch: UInt64?, isAboutToStart prepares: Bool
    ) -> [String:
        VolumeIdentityRecord.StartBlocker]
    {
        var holds: [String: VolumeIdentityRecord.StartBlocker] = [:]
        let all: [HostStatus] = isStandaloneHost ? [] : hosts + [HostVolumeInventory.localInventory(paths)]
        for volume in volumes {
            holds[volume] = examineVolume(
                volume, hostStatuses: all, isInUse: isInUse(volume), epoch: epoch, isAboutToStart: prepares)
        }
        return holds
    }

    /// Checks that a volume holds the expected data, and updates its `VolumeIdentityRecord`. Returns the reason why no program
    /// may start on the volume, or nil if the volume may be used.
    ///
    /// - Parameter prepares: whether the program is about to start, so that a bind mount's directory must be set up.
    private func examineVolume(
        _ volume: String, hostStatuses hosts: [HostStatus], isInUse: Bool, epoch: UInt64?,
        isAboutToStart prepares: Bool
    )
        -> VolumeIdentityRecord.StartBlocker?
    {
        let managed = ManagedVolume(volume, in: paths)
        return records.withLock(volume) {
            let stored: VolumeIdentityRecord? = records.record(of: volume)
            var record: VolumeIdentityRecord
            do {
                if stored?.isMade != true { try convertImageVolumeToNamedVolume(managed, isInUse: isInUse) }
                let origin: String? = bindSourceDirectory(of: managed, record: stored)
                var gate = try makeStartCheck(for: managed, bindSource: origin, record: stored)
                gate.others = VolumeReplica.replicas(of: volume, on: hosts, excludingDirectoryOn: own)
                gate.isInUse = isInUse
                gate.epoch = epoch
                record = gate.verifyDirectory(against: stored, nonce: .random(in: 0 ... .max))
                if let origin,
                    isBlockedByDeliberateChange(
                        record: record, volume: managed, bindSource: origin, startCheck: gate,
                        isAboutToStart: prepares)
                {
                    let highest: UInt64 = max(
                        self.epoch, VolumeDataVerifier.highestKnownEpoch(ofVolume: volume, paths: paths))
                    let accepted: VolumeIdentityRecord = gate.makeRecordAcceptingDirectoryAsIs(
                        stored, highestEpoch: highest, nonce: .random(in: 0 ... .max))
                    record = gate.verifyDirectory(against: accepted, nonce: .random(in: 0 ... .max))
                }
                if let origin, var held = stored,
                    didMissingBindDirectoryAppear(at: origin, record: held, startCheck: gate)
                {
                    held.hold = VolumeIdentityRecord.StartBlocker(.foreign, host: held.hold?.host ?? "")
                    record = held
                }
                if VolumeSyncFiles(paths: paths).status(of: volume)?.phase == .failed {
                    record.hold = VolumeIdentityRecord.StartBlocker(.unreadable)
                }
                if record.hold == nil, gate.sighting == nil, !prepares { return nil }
                // mesh detects the user's edits to the directory by comparing it with a saved file listing. Delete the listing
                // before the program starts, so that the program's writes aren't mistaken for such edits.
                if record.hold == nil, origin != nil, prepares { BindMountListing.remove(for: volume, paths) }
                if record.hold == nil {
                    try setUpDirectoryLinkAndMarker(
                        of: managed, record: &record, bindSource: origin, exists: gate.sighting != nil)
                }
            } catch {
                AgentLog.write("\(volume): \(CommandError(error))")
                record = stored ?? VolumeIdentityRecord()
                record.hold = VolumeIdentityRecord.StartBlocker(.unreadable)
            }
            // If the check failed while a program is using the directory, and no program is about to start, report the failure
            // without saving it. The check at the program's next start decides whether the volume may be used.
            if let hold = record.hold, isInUse, !prepares { return hold }
            if stored?.chosenOver != nil, record.chosenOver == nil {
                HostVolumeInventory.markRestoredVolumeAsStarted(volume, paths)
            }
            // Ignore write errors, so that a full disk doesn't prevent a service from starting.
            if record != stored { try? records.write(record, of: volume) }
            return record.hold
        }
    }

    /// Returns whether a bind mount's directory was missing, and a new directory has now appeared in its place. Applies only to a
    /// volume with no recorded version history, as on a host that was restored from a backup.
    private func didMissingBindDirectoryAppear(
        at origin: String, record stored: VolumeIdentityRecord, startCheck gate: VolumeDirectoryVerifier
    )
        -> Bool
    {
        stored.lineage == nil && stored.hold != nil && gate.wasHere && gate.sighting?.marker == nil
            && FileStatus(origin)?.isDirectory == true
    }

    /// Returns whether a bind mount seems to have failed the data check because of a deliberate change: the user moved its path,
    /// or replaced its directory with `git checkout`.
    private func isBlockedByDeliberateChange(
        record: VolumeIdentityRecord, volume: ManagedVolume, bindSource origin: String,
        startCheck gate: VolumeDirectoryVerifier,
        isAboutToStart prepares: Bool
    ) -> Bool {
        guard let reason = record.hold?.reason, [.foreign, .missing].contains(reason) else { return false }
        if prepares || !gate.isInUse,
            BindMountMoveDetector(volume, paths).hasMoved(from: record.location, to: origin)
        {
            return true
        }
        return reason == .foreign && gate.sighting?.marker == nil
            && GitCheckout.containsOnlyTrackedFiles(origin)
    }

    private func firstMount(using volume: ManagedVolume) -> Mount? {
        requests.flatMap(\.mounts).first { $0.volume == volume.name }
    }

    private func makeStartCheck(
        for volume: ManagedVolume, bindSource origin: String?, record stored: VolumeIdentityRecord?
    )
        throws
        -> VolumeDirectoryVerifier
    {
        var gate = VolumeDirectoryVerifier(
            sighting: try VolumeMarkerAttribute.inspectVolumeDirectory(at: origin ?? volume.directory))
        let first: Mount.OriginalDataLocation? = firstMount(using: volume)?.origin
        gate.wasHere =
            VolumeRecordStore(paths: paths).record(of: volume.qualifiedName).map {
                !isStandaloneHost || $0.backups.time > 0
            }
            == true
            || origin == nil && FileStatus(volume.directory, followsLink: false) != nil
            || !isStandaloneHost && first != nil && first?.host != own
        let machine: UInt64? = FileBytes.readText(paths.machineIDFile).flatMap { UInt64($0) }
        gate.isOtherMachine =
            !isStandaloneHost && requests.contains { $0.homeMachine != 0 && $0.homeMachine != machine }
        return gate
    }

    /// Returns the user's directory (the bind mount's source) that the volume should be a symlink to, or nil if the volume uses
    /// its own directory.
    private func bindSourceDirectory(of volume: ManagedVolume, record stored: VolumeIdentityRecord?)
        -> String?
    {
        let entry: FileStatus? = FileStatus(volume.directory, followsLink: false)
        guard let origin = firstMount(using: volume)?.origin, isStandaloneHost || origin.host == own,
            entry?.isLink != false,
            stored?.lineage == nil || stored?.location.isEmpty == false,
            !origin.isOptional || entry != nil || FileStatus(origin.path) != nil
        else { return nil }
        return origin.path
    }

    private func convertImageVolumeToNamedVolume(_ volume: ManagedVolume, isInUse: Bool) throws {
        for request in requests {
            guard let mount = request.mounts.first(where: { $0.volume == volume.name && $0.source == .image })
            else { continue }
            try ImageDeclaredVolumes.convertAnonymousToNamedVolume(
                volume, at: mount.target, of: request.workload, program: mount.program, isInUse: isInUse,
                paths)
        }
    }

    /// Prepares a volume whose data has passed the check. As needed, symlinks the volume to the bind mount's source, creates a
    /// missing directory, and writes the extended attribute that identifies the volume.
    private func setUpDirectoryLinkAndMarker(
        of volume: ManagedVolume, record: inout VolumeIdentityRecord, bindSource origin: String?,
        exists isThere: Bool
    ) throws {
        if let origin {
            try BindMountSourceDirectory.symlinkVolume(volume, to: origin, paths)
            record.location = origin
            BindMountMoveDetector(volume, paths).recordResolvedParentDirectory(of: origin)
        }
        // Create a missing directory only for a bind mount. For any other new volume, the launcher creates the directory from the
        // image's files.
        if !isThere, firstMount(using: volume)?.path != nil {
            try BindMountSourceDirectory.createDirectory(origin ?? volume.directory, paths)
            record.isMade = true
        }
        if let marker = record.markerToWrite, VolumeMarkerAttribute.write(marker, at: volume.directory) {
            record.marked = marker.point
        }
    }
}
