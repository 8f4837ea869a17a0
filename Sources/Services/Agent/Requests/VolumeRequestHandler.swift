// Answers another host's requests about volumes. Requests are authorized against the peer's certificates, and most of them also
// against this host's deployment orders.

import AgentLogic
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

final class VolumeRequestHandler {
    private static let orderTimeoutMilliseconds: Int = 5_000

    private let link: AuthenticatedHostConnection
    private let paths: MeshPaths
    private let own: AuthenticatedHost
    let hosts: DomainHosts
    /// The connection to the host that the volumes are moving to. A move copies the data in passes, and the final pass reuses the
    /// connection of the first.
    private var target: AuthenticatedHostConnection?
    private let move = VolumeMoveSnapshotter()
    /// Signed orders to restart services that were stopped temporarily; see `TemporaryServiceStop`.
    private var resumptions: [[UInt8]] = []
    /// The lock file of the group that the peer is moving. The lock is held until the connection ends.
    private var moveLock: OpenSnapshotFile?

    init(_ link: AuthenticatedHostConnection, _ paths: MeshPaths) throws {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let own = AuthenticatedHost.localHost(paths)
        else {
            throw CommandError("the host is not connected to the other hosts yet", fix: "try again")
        }
        self.link = link
        self.paths = paths
        self.own = own
        self.hosts = hosts
    }

    func resumePausedServices() {
        TemporaryServiceStop.submitOrdersToResumeServices(resumptions, hosts: hosts)
        resumptions = []
    }

    /// Stores signed deployment orders that restart the volume's services. `resumePausedServices` submits them later.
    ///
    /// Throws if another command is moving the volume. The later move would replace the data under the restarted services.
    func storeOrdersToResumeServices(_ orders: [[UInt8]], for volume: String) throws {
        let group: VolumeGroup = try authorizePeerForVolumeGroup(containing: volume)
        moveLock = nil
        // A lock file that can't be created must not keep the data on this host.
        moveLock = try? OpenSnapshotFile(
            "\(paths.runtime)/move-\(VolumeRecord.shortHash(of: group.volumes)).lock", O_RDWR | O_CREAT)
        if let moveLock, flock(moveLock.descriptor, LOCK_EX | LOCK_NB) != 0, errno == EWOULDBLOCK {
            throw CommandError(
                "another command is moving \(group.title)",
                fix: "wait for that command, then see mesh ps --wide")
        }
        resumptions = orders
    }

    /// Returns the group of services that uses `volume`. Waits up to 5 s for the group to satisfy `isExpected`, because another
    /// host's request can arrive before this host has learned of the deployment change behind it.
    ///
    /// - Returns: the current group, even if it doesn't satisfy `isExpected`.
    private func waitForVolumeGroup(containing volume: String, until isExpected: (VolumeGroup) -> Bool) throws
        -> VolumeGroup
    {
        var found: VolumeGroup?
        hosts.runner.wait(
            deadline: MonotonicTime.millisecondsExcludingSuspend() + Self.orderTimeoutMilliseconds
        ) {
            found = try? hosts.volumeGroup(withVolume: volume)
            return found.map(isExpected) ?? false
        }
        return try found ?? hosts.volumeGroup(withVolume: volume)
    }

    /// Returns the group of services that uses `volume`. Throws unless the peer has an operator key for those services, or is
    /// this host.
    ///
    /// - Parameters:
    ///   - isHome: whether this host must be the volume's home host.
    ///   - workloads: the workloads that the peer expects in the group; empty to accept any.
    func authorizePeerForVolumeGroup(
        containing volume: String, mustBeHome isHome: Bool = false, expectedWorkloads workloads: [String] = []
    ) throws
        -> VolumeGroup
    {
        func hasExpectedWorkloads(_ group: VolumeGroup) -> Bool {
            workloads.isEmpty || group.workloads == workloads
        }
        let group: VolumeGroup = try waitForVolumeGroup(containing: volume) {
            (!isHome || $0.home == own.host) && hasExpectedWorkloads($0)
        }
        guard link.peer.mayOperateAll(group.workloads) || link.peer.host == own.host else {
            throw CommandError(
                "\(link.peer.host) has no operator key for \(group.title)",
                fix: "run this command on a manager (see mesh hosts)")
        }
        guard !isHome || group.home == own.host else {
            throw CommandError(
                "the hosts disagree on where the data is: "
                    + "that host expects \(group.title) on \(group.home)", fix: "try again")
        }
        guard hasExpectedWorkloads(group) else {
            throw CommandError(
                "the hosts disagree on which services move with \(volume): "
                    + "that host expects \(group.workloads.joined(separator: ", "))", fix: "try again")
        }
        return group
    }

    private func requireThisHostMayRun(_ group: VolumeGroup) throws {
        guard own.mayRunAll(group.workloads) else {
            throw CommandError(
                "the host wasn't invited to run \(group.title)", fix: "see mesh invite --may-run")
        }
    }

    // MARK: Requests to a host that stores a copy

    /// Returns whether this host's copy of the volumes already matches the snapshot with this digest. If not, the host that runs
    /// the service has to send the snapshot.
    func confirmStoredCopyIsCurrent(_ record: VolumeRecord, snapshotDigest digest: [UInt8]) throws -> Bool {
        let record: VolumeRecord = try validatedCopyRecordFromHome(record)
        return try StoredVolumeCopy(of: record.volumes, paths).storeRecordIfContentUnchanged(
            record, digest: digest)
    }

    /// Validates the metadata of a volume copy that the volume's home host has sent. Returns the metadata in the form in which
    /// this host stores it.
    private func validatedCopyRecordFromHome(_ record: VolumeRecord) throws -> VolumeRecord {
        var record = record
        record.ownClock = record.sourceClock == 0 ? 0 : VolumeRecordStore.currentMilliseconds
        let peer: AuthenticatedHost = link.peer
        func matches(_ group: VolumeGroup) -> Bool {
            group.home == peer.host && record.volumes.allSatisfy(group.volumes.contains)
                && record.workloads == group.workloads
        }
        let group: VolumeGroup = try waitForVolumeGroup(
            containing: record.volumes.first ?? "", until: matches)
        // Accept copies only from the current home host. A previous home host that doesn't know it was replaced must not
        // overwrite its successor's copies.
        guard matches(group), record.source == peer.host, peer.mayRunAll(group.workloads) else {
            throw CommandError(
                "the host rejected the copy, which doesn't match its deployment: "
                    + "it expects \(group.title) on \(group.home)",
                fix: "run mesh ps --wide on that host")
        }
        try requireThisHostMayRun(group)
        return record
    }

    func receiveVolumeCopy(
        _ offered: VolumeRecord, snapshotDigest digest: [UInt8], cpuArchitecture processor: String
    ) throws {
        let record: VolumeRecord = try validatedCopyRecordFromHome(offered)
        let peer: AuthenticatedHost = link.peer
        guard processor == VolumeCopySender.cpuArchitecture else {
            throw CommandError(
                "the host's architecture is \(VolumeCopySender.cpuArchitecture), but the data is from \(processor)",
                fix: "add a host with the same architecture")
        }
        let records = VolumeRecordStore(paths: paths)
        if records.recordsOfCopies(containing: record.volumes).isEmpty {
            fetchImagesAndProjectFiles(for: record)
            // Validate the offered copy again, because the volume may have moved to another host during a long fetch of images.
            _ = try validatedCopyRecordFromHome(offered)
        }
        if let newer = records.recordsOfCopies(containing: record.volumes).first(where: {
            VolumeCopyRetentionRules.action(forOffer: record, storedCopy: $0) == .refuse
        }) {
            throw CommandError(
                "the host has a copy of newer data, from \(newer.source)",
                fix: "if that copy isn't needed, run on that host: mesh volume remove \(newer.volumes[0])")
        }
        do {
            let copy = try StoredVolumeCopy(of: record.volumes, paths)
            // Check the stored copy's metadata again now that the copy is locked, because only the value read under the lock is
            // authoritative.
            if let held = copy.record,
                VolumeCopyRetentionRules.action(forOffer: record, storedCopy: held) != .replace
            {
                try copy.unpackAsSetAsideVolumes(held)
            }
            try copy.receive(record, digest, over: link)
        }
        // Older copies may date from when the service had a different set of volumes. If the new copy supersedes such a copy,
        // remove the older copy, or keep its data under another name.
        for older in records.recordsOfCopies(containing: record.volumes) where older.volumes != record.volumes
        {
            guard
                VolumeCopyRetentionRules.isCopySuperseded(
                    older, byOffer: record, localCopies: records.recordsOfCopies(containing: older.volumes),
                    groups: try hosts.volumeGroups())
            else { continue }
            try StoredVolumeCopy(of: older.volumes, paths).removeOrSetAsideObsoleteCopy(
                homeLineages: record.lineages, home: peer.host,
                splittingOff: try volumesNoLongerMounted(in: older))
        }
    }

    func receiveJournal(of volume: String, session: UInt64) throws {
        let group: VolumeGroup = try waitForVolumeGroup(containing: volume) { [link] in
            $0.home == link.peer.host
        }
        var record = VolumeRecord(volumes: [volume], epoch: group.epoch)
        (record.source, record.workloads) = (link.peer.host, group.workloads)
        _ = try validatedCopyRecordFromHome(record)
        guard
            VolumeRecordStore(paths: paths).all.allSatisfy({
                !$0.isCopy || $0.session != session
                    || $0.source == link.peer.host && $0.volumes.contains(where: group.volumes.contains)
            })
        else { throw HostMessage.unexpected }
        try VolumeJournalReceiver(session: session, paths).receive(over: link)
    }

    func acceptJournalPoint(_ point: VolumeRecord, foldLimit: Int) throws -> HostMessage {
        let record: VolumeRecord = try validatedCopyRecordFromHome(point)
        return try StoredVolumeCopy(of: record.volumes, paths).acceptJournalPoint(
            record, foldLimit: foldLimit)
    }

    private func volumesNoLongerMounted(in copy: VolumeRecord) throws -> [String] {
        VolumeCopyRetentionRules.retainedUnmountedVolumes(
            of: copy, localCopies: VolumeRecordStore(paths: paths).recordsOfCopies(containing: copy.volumes),
            try hosts.fetchDomainVolumeView())
    }

    /// Fetches the service's images and project files, which may exist only on the host that stores the original volume. Once
    /// this host's copy of the volume is listed, users expect the service to survive the loss of the original host.
    ///
    /// A failure is only logged, because the data must be copied anyway. Background jobs retry fetching the images and the files.
    private func fetchImagesAndProjectFiles(for record: VolumeRecord) {
        let namespaces: Set<String> = FailoverImagePrefetcher.namespaces(ofVolumeCopies: [record])
        var home: DomainHosts.Host?
        // If this host has just joined, it may still lack the sending host's status, or the encrypted parts of the services'
        // deployment orders. Wait for both, because the encrypted parts name the images and files to fetch.
        let group: VolumeGroup? = try? waitForVolumeGroup(containing: record.volumes[0]) { group in
            home = try? hosts.allHosts().first { $0.hostStatus.host == record.source }
            return home?.isAlive == true && !group.members.contains(where: \.spec.isOutline)
        }
        // Skip the fetch if the host that stores the volumes is drained. That host may be shutting down, and then has time only
        // to send the volumes' data.
        guard let group, home?.hostStatus.duty != .drained else { return }
        do {
            _ = try ProjectArchiveTransfer(paths).fetchArchives(
                Set(group.members.flatMap(\.spec.projectDirectories).map(\.digest)))
            try FailoverImagePrefetcher.fetchImages(.withoutRegistry, ofNamespaces: namespaces, paths)
        } catch {
            AgentLog.write("preparing for the first copy of \(group.title): \(CommandError(error))")
        }
    }

    func checkHostAndFetchImages(for group: VolumeGroup) throws {
        try requireThisHostMayRun(group)
        for member in group.members {
            let described = member.spec.paths.filter { !$0.hasPrefix("/") }
            let failure =
                described.isEmpty
                ? "" : CDIDeviceCatalog(paths.deviceDirectories).containerEdits(forDevices: described).failure
            guard failure.isEmpty else {
                throw CommandError(failure, fix: "\(member.spec.workload) needs this device")
            }
            if let path = member.spec.paths.first(where: {
                $0.hasPrefix("/") && member.spec.requiresHostPath($0) && FileStatus($0) == nil
            }) {
                throw CommandError(
                    "\(path) does not exist, but \(member.spec.workload) mounts it",
                    fix: "copy it to that host: mesh moves only the mounts that hold data")
            }
            try FailoverImagePrefetcher.fetchImages(for: member.spec, paths)
        }
    }

    func adoptCopyAsLiveVolumes(of group: VolumeGroup, notOlderThan time: UInt64, isHomeLost isLoss: Bool)
        throws
    {
        try requireThisHostMayRun(group)
        let records = VolumeRecordStore(paths: paths)
        guard let record = records.recordsOfCopies(containing: group.volumes).first, record.time >= time
        else {
            let lineages = VolumeLineageStore(paths: paths)
            // Several groups of services on the lost host may have shared one copy of their volumes. Succeed if a request for
            // another of these groups has already turned the copy into live volumes.
            if isLoss, group.dataVolumes.compactMap(lineages.record).allSatisfy({ $0.chosenOver != nil }),
                group.dataVolumes.contains(where: { records.record(of: $0)?.takeover?.source == group.home })
            {
                return
            }
            throw CommandError(
                "the host no longer has that copy of \(group.title)'s data", fix: "see mesh volume list")
        }
        // Check that no volume was restored here after the copy was made. Skip the check if the original volume is blocked
        // because it lacks the service's last data. In that case the user has chosen this copy, and no move is under way.
        if !isLoss, try BlockedVolumeDiagnosis(among: group.volumes, home: group.home, hosts) == nil {
            try requireNoVolumeRestored(since: record)
        }
        // If the host that stored the volumes was lost, turn all of its volumes in this copy into live ones, not just this
        // group's. This step removes the copy, and services that have just left this group may have no other copy.
        let wanted: [String] =
            isLoss
            ? try hosts.volumeGroups().filter { $0.home == group.home }.flatMap(\.volumes) : group.volumes
        try StoredVolumeCopy(of: record.volumes, paths).convertToLiveVolumes(
            record, only: wanted.filter(record.volumes.contains),
            splittingOff: isLoss ? try volumesNoLongerMounted(in: record) : [],
            takeover: isLoss ? record.makeTakeoverRecord(at: VolumeRecordStore.currentMilliseconds) : nil)
    }

    /// Throws if a volume was restored on this host after `copy` was made. A restore can finish during a move, and the move must
    /// not overwrite the restored data.
    private func requireNoVolumeRestored(since copy: VolumeRecord) throws {
        for volume in copy.volumes {
            guard let own = VolumeLineageStore(paths: paths).record(of: volume), own.chosenOver != nil,
                own.lineage?.id != copy.lineages[volume]?.id ?? own.lineage?.id,
                let status = FileStatus(ManagedVolume(volume, in: paths).directory, followsLink: false),
                status.changed >= copy.time / 1_000
            else { continue }
            throw CommandError(
                "\(volume) has been restored on this host since its copy was made",
                fix: "see mesh ps; to drop the restored data, run there: mesh volume remove \(volume)")
        }
    }

    /// Returns 1 for each path that exists, and 0 otherwise. Any operator may ask, because deploying a workload that mounts the
    /// paths would reveal the same.
    func checkWhichPathsExist(_ paths: [String]) throws -> [UInt8] {
        guard !link.peer.operates.isEmpty else {
            throw CommandError(
                "\(link.peer.host) has no operator key",
                fix: "run this command on a manager (see mesh hosts)")
        }
        return paths.map { FileStatus($0) == nil ? 0 : 1 }
    }

    func unblockVolumesWithCurrentData(
        of group: VolumeGroup, scope acceptance: HostMessage.VolumeAcceptanceScope
    ) throws {
        try requireThisHostMayRun(group)
        try VolumeDataVerifier(group, paths).acceptCurrentVolumeContents(scope: acceptance)
    }

    /// Deletes this host's copies of a volume, or keeps their data under another name.
    ///
    /// - Parameter lineages: the version history of each original volume. If it is empty, as when a user requested the deletion,
    ///   the copies are always deleted.
    func removeOrSetAsideCopies(of volume: String, homeLineages lineages: [String: VolumeLineage]) throws {
        let peer: AuthenticatedHost = link.peer
        let home = (try? hosts.volumeGroup(withVolume: volume))?.home
        for record in VolumeRecordStore(paths: paths).recordsOfCopies(containing: [volume]) {
            guard
                peer.mayOperateAll(record.workloads)
                    || peer.mayRunAll(record.workloads) && peer.host == home ?? record.source
            else {
                throw CommandError(
                    "the host's copy of \(volume) is not from \(peer.host)",
                    fix: "remove the copy on that host: mesh volume remove \(volume)")
            }
            let copy = try StoredVolumeCopy(of: record.volumes, paths)
            if lineages.isEmpty {
                try copy.removeCopyAndRecord(record)
            } else {
                try copy.removeOrSetAsideObsoleteCopy(
                    homeLineages: lineages, home: peer.host,
                    splittingOff: try volumesNoLongerMounted(in: record))
            }
        }
    }

    // MARK: Requests to a volume's home host

    func restoreSetAsideVolume(named title: String) throws -> [String] {
        let group: VolumeGroup = try authorizePeerForVolumeGroup(
            containing: String(title.prefix { $0 != "@" }), mustBeHome: true)
        try ManagedVolume(title, in: paths).restoreSetAsideVersion(paths)
        return BindMountSourceDirectory.moveDataBackToOriginalPaths(of: group, paths)
    }

    /// Applies file edits to a volume, even if the workload isn't deployed yet. This grants no extra access: the peer must be
    /// authorized to deploy the workload, so it could deploy one that mounts the volume and makes the same changes.
    func applyFileEdits(to volume: String, of workload: String, _ edits: [UInt8]) throws -> [UInt8] {
        let managed = ManagedVolume(volume, in: paths)
        guard link.peer.mayOperateAll([workload]), workload.hasPrefix(managed.namespace + "/"),
            (try? ConfigurationGrammar.parseVolumeName(managed.name)) != nil
        else {
            throw CommandError(
                "\(link.peer.host) has no operator key for \(workload)",
                fix: "run this command on a manager (see mesh hosts)")
        }
        return try VolumeEditWriter.applyEditsInWorker(edits, on: managed, paths)
    }

    func sendVolumeCopies(of group: VolumeGroup, toHost host: String, isFinalPass isLast: Bool) throws
        -> HostMessage
    {
        guard !host.isEmpty else {
            return try VolumeCopySender.updateCopiesAndRecordOutcome(
                group, in: try hosts.fetchDomainVolumeView(), tries: 5, paths)
        }
        if isLast, !VolumeWriterProcesses(of: group.volumes, in: paths).launches.isEmpty {
            throw CommandError(
                "a program is still writing to the volume",
                fix: "find it with mesh status on the volume's host, and stop it")
        }
        let paths = paths
        let link =
            try target.flatMap { $0.peer.host == host ? $0 : nil }
            ?? CommandError.withHostPrefix(host) { try AuthenticatedHostConnection(to: host, paths) }
        let sender = try VolumeCopySender(group, tries: 5, paths, move: move)
        target = sender.isDraft ? nil : link
        guard !isLast || !sender.isDraft else {
            throw CommandError("a program has started writing to the volume", fix: "try again")
        }
        try CommandError.withHostPrefix(host) { try sender.offerAndSendSnapshot(over: link) }
        if isLast {
            // Write a receipt file, which records that the destination has received all data. Ignore errors, because the disk may
            // be full. Without the receipt, this host removes a moved volume only if it is unchanged since the last acknowledged
            // snapshot, and otherwise keeps the volume under another name.
            try? KeyFiles.writeAtomically(
                VolumeCopySender.volumeMoveReceiptPath(group, paths),
                sender.volumeMoveReceiptContents(from: host))
            BindMountWithDataElsewhere.saveDirectoryListingsDuringMove(of: group, paths: paths)
            resumptions = []
        }
        return sender.copiesUpdatedResponse(hosts: [host])
    }
}
