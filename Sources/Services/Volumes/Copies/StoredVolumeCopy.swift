// This host's copy of another host's volumes. Updates use a journal. Once an interrupted update is replayed, the copy is either
// the older or the newer snapshot.

import AgentLogic
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct StoredVolumeCopy {
    private static let offerName = "/offer"

    let store: SnapshotStore
    private let volumes: [String]
    let paths: MeshPaths

    var indexFile: String { store.directory + "/index" }
    /// The file that temporarily holds the metadata (`VolumeRecord`) of an incoming snapshot. The file is written just before the
    /// snapshot is committed, and removed once the metadata is saved in its usual place.
    private var offerFile: String { store.directory + StoredVolumeCopy.offerName }
    var receiver: SnapshotCopyReceiver { SnapshotCopyReceiver(of: volumes, in: store) }

    /// Opens the copy, and blocks until no other process uses it.
    package init(of volumes: [String], _ paths: MeshPaths) throws {
        self.volumes = volumes
        self.paths = paths
        store = try SnapshotStore(.copy, of: volumes, in: paths)
        // Ignore errors, so that a damaged copy can still be opened and removed.
        try? finishTransfer()
    }

    package var record: VolumeRecord? {
        VolumeRecordStore(paths: paths).recordsOfCopies(containing: volumes).first { $0.volumes == volumes }
    }

    /// Updates this copy with a snapshot that another host sends over `link`. Returns once the copy matches `digest` and `record`
    /// is saved.
    package func receive(_ record: VolumeRecord, _ digest: [UInt8], over link: AuthenticatedHostConnection)
        throws
    {
        link.stream.setTimeout(seconds: 3 * AuthenticatedHostConnection.silenceSeconds)
        try finishTransfer()
        // The copy may have user or group IDs that this host can't map. Fail here only if the sender offers the same snapshot
        // again, because a newer snapshot may no longer have those IDs.
        if let failure = try checkAndRecordFileOwnerMapping(), matchesDigest(digest) { throw failure }
        guard try audit(against: record, digest, over: link) else { return }
        try commitSnapshot(record, digest, over: link)
    }

    func commitSnapshot(_ record: VolumeRecord, _ digest: [UInt8], over link: some SnapshotTransferConnection)
        throws
    {
        do {
            try receiver.receiveSnapshot(digest: digest, over: link) {
                try sealJournal(unlessContinuedBy: record)
                try stageOfferedRecord(record, digest: digest)
            }
        } catch let unusable
            as HighestSnapshotOwnerIDs.UnusableOwnersError
        {
            throw unusable.error
        }
        try commitOfferedRecord(record)
    }

    func matchesDigest(_ digest: [UInt8]) -> Bool {
        FileBytes.read(indexFile, limit: HostMessage.bytesMaximum).map { BLAKE2b.hash($0) } == digest
    }

    /// Returns an error if this host can't map the user and group IDs of the copy's files. Also saves the result in the copy's
    /// `VolumeRecord`, so that other hosts can see that the copy can't be unpacked.
    private func checkAndRecordFileOwnerMapping() throws -> CommandError? {
        guard var held = record else { return nil }
        var failure: CommandError?
        // Report only user and group IDs that can't be mapped. Other errors, such as a damaged snapshot index, are ignored
        // because the next transfer repairs the index.
        do { try receiver.requireUsableFileOwners() } catch {
            failure = (error as? HighestSnapshotOwnerIDs.UnusableOwnersError)?.error
        }
        if held.trouble != failure?.what ?? "" {
            held.trouble = failure?.what ?? ""
            try VolumeRecordStore(paths: paths).saveRecord(held)
        }
        return failure
    }

    /// Saves `offered` as the copy's metadata without a transfer, if the copy already matches `digest`, has the same version as
    /// `offered`, and is usable. Returns whether it was saved. `offered` may name an old version of the data, which is harmless
    /// because the copy's content doesn't change.
    package func storeRecordIfContentUnchanged(_ offered: VolumeRecord, digest: [UInt8]) throws -> Bool {
        try finishTransfer()
        guard let held = record, VolumeCopyRetentionRules.isSameDataVersion(offered, asStoredCopy: held),
            VolumeRecordStore(paths: paths).recordsOfCopies(containing: volumes).count == 1,
            matchesDigest(digest), try checkAndRecordFileOwnerMapping() == nil
        else { return false }
        try commitOfferedRecord(offered)
        return true
    }

    func stageOfferedRecord(_ record: VolumeRecord, digest: [UInt8]) throws {
        try KeyFiles.writeAtomically(offerFile, CBOR.array([.bytes(digest), record.item]).encoded())
    }

    func commitOfferedRecord(_ record: VolumeRecord) throws {
        let ended: StoredJournal? = try sealJournal(unlessContinuedBy: record)
        try StoredPostgresLog(of: volumes, paths).recordSnapshotAndTrimLog(record, in: store.directory)
        unlink(offerFile)
        ended?.remove()
    }

    /// Completes a transfer that a crash interrupted. Otherwise the copy's `VolumeRecord` could name an older version than the
    /// copy contains. If the host that stores the original has that older version, it could then overwrite the newer content.
    private func finishTransfer() throws {
        guard let bytes = FileBytes.read(offerFile) else { return }
        try receiver.replayJournal()
        let index: [UInt8] = FileBytes.read(indexFile, limit: HostMessage.bytesMaximum) ?? []
        if let offer = try? CBORFields(array: CBOR(canonical: bytes)),
            offer[0]?.asBytes == BLAKE2b.hash(index)
        {
            try commitOfferedRecord(VolumeRecord(offer.item(1)))
        }
        unlink(offerFile)
    }

    /// Returns whether a received snapshot is being committed to the copy, or its commit was interrupted. Opening the copy
    /// completes an interrupted commit.
    package static func hasUnfinishedTransferCommit(_ record: VolumeRecord, _ paths: MeshPaths) -> Bool {
        FileStatus(SnapshotStore.directoryPath(for: .copy, volumes: record.volumes, in: paths) + offerName)
            != nil
    }

    // MARK: Adopting and removing the copy

    /// Turns the copy into volumes that services on this host can use. An existing local volume of the same name is kept under
    /// another name.
    ///
    /// - Parameters:
    ///   - wanted: the copy's volumes to make usable.
    ///   - departed: the volumes to split off into a separate copy. Volumes in neither list are kept under other names.
    ///   - takeover: the failover details to store in each volume's `VolumeRecord`, if the host that stored the originals was lost.
    package func convertToLiveVolumes(
        _ record: VolumeRecord, only wanted: [String], splittingOff departed: [String] = [],
        takeover: VolumeRecord.TakeoverRecord? = nil
    ) throws {
        let kept = wanted.filter(volumes.contains).map { ManagedVolume($0, in: paths) }
        guard VolumeWriterProcesses(of: wanted, in: paths).launches.isEmpty else {
            throw CommandError(
                "a program on this host is using \(wanted.joined(separator: ", "))",
                fix: "stop the program first")
        }
        for volume in kept { try volume.requireNoMounts() }
        let session: UInt64 = takeover == nil ? 0 : self.record?.session ?? 0
        // Try to split the volumes in `departed` off into a separate copy, but ignore a failure. The services must start even if
        // the disk has no space for the separate copy's index.
        let isSplit: Bool =
            !departed.isEmpty && (try? createSeparateCopy(ofVolumes: departed, from: record)) != nil
        let needed: [String] = wanted + (isSplit ? departed : [])
        try unpackAndRemoveCopy(record, requiresSinglePointInTime: true) { tree in
            try moveToSetAsidePaths(
                volumes: volumes.filter { !needed.contains($0) }, in: tree, writtenBy: record.source)
            for volume in kept {
                try volume.replaceContent(
                    with: "\(tree)/\(volume.name)", lineage: record.lineages[volume.qualifiedName], paths)
            }
            // Save a `VolumeRecord` for each new volume before the copy's `VolumeRecord` is removed. If the request is repeated
            // after a crash, at least one of the two kinds is then on disk.
            for volume in kept {
                var own = VolumeRecord(volumes: [volume.qualifiedName], epoch: record.epoch)
                (own.backups, own.takeover, own.session) = (record.backups, takeover, session)
                try VolumeRecordStore(paths: paths).saveRecord(own)
            }
        }
    }

    /// Deletes a copy that the host with the original volumes no longer updates. If the deletion could lose writes, keeps the
    /// copy's volumes under other names instead.
    ///
    /// - Parameter departed: the volumes to split off into a separate copy before the deletion.
    package func removeOrSetAsideObsoleteCopy(
        homeLineages lineages: [String: VolumeLineage], home: String, splittingOff departed: [String]
    ) throws {
        guard let record, departed != volumes else { return }
        let mayDelete: Bool? = try? VolumeCopyRetentionRules.mayDeleteSupersededCopy(
            record, offeredLineages: lineages,
            localCopies: VolumeRecordStore(paths: paths).recordsOfCopies(containing: volumes)
        ) {
            try HostVolumeInventory.fetchUnblockedVolumeLineages(on: home, paths)
        }
        // `mayDelete` is nil if the host with the original volumes didn't respond. Keep the copy until the next attempt.
        guard let mayDelete else { return }
        guard mayDelete else { return try unpackAsSetAsideVolumes(record) }
        if !departed.isEmpty { try createSeparateCopy(ofVolumes: departed, from: record) }
        try removeCopyAndRecord(record)
    }

    /// Creates a new copy that contains only the volumes `titles`. The new copy's files are hard links to this copy's files, so
    /// this copy must be removed next.
    private func createSeparateCopy(ofVolumes titles: [String], from record: VolumeRecord) throws {
        try receiver.replayJournal()
        try sealAndFoldJournal()
        let names: [[UInt8]] = titles.map { Array(ManagedVolume($0, in: paths).name.utf8) }
        let index: SnapshotIndex = try SnapshotStore.readIndex(at: indexFile).subset(volumes: names)
        let target = try SnapshotStore(.copy, of: titles, in: paths)
        target.deleteStoreDirectory()
        try target.createDirectories()
        for (id, node) in index.nodes where node.isFile {
            let file: String = SnapshotStore.contentFilePath(ofNode: id, in: target.directory)
            guard link(SnapshotStore.contentFilePath(ofNode: id, in: store.directory), file) == 0 else {
                throw DiskSpace.writeError(file)
            }
        }
        let pages = try PagedIndex(index, in: target.directory)
        try DiskSpace.syncFileSystem(target.directory)
        try KeyFiles.writeAtomically(target.directory + "/index", pages.root.encoded())
        var part: VolumeRecord = record
        (part.volumes, part.lineages) = (titles, record.lineages.filter { titles.contains($0.key) })
        (part.session, part.journalPosition) = (0, nil)
        part.bytes = UInt64(index.nodes.values.filter(\.isFile).reduce(0) { $0 + $1.size })
        try VolumeRecordStore(paths: paths).saveRecord(part)
    }

    /// Unpacks the copy's volumes under different names, to preserve writes that the original volumes lack. The copy is then removed.
    package func unpackAsSetAsideVolumes(_ record: VolumeRecord) throws {
        try unpackAndRemoveCopy(record, requiresSinglePointInTime: false) { tree in
            try moveToSetAsidePaths(volumes: volumes, in: tree, writtenBy: record.source)
        }
        AgentLog.write(
            "setting aside the copy of \(volumes.joined(separator: ", ")): "
                + "it has writes that its home host lacks"
        )
    }

    private func moveToSetAsidePaths(volumes titles: [String], in tree: String, writtenBy source: String)
        throws
    {
        for volume in titles.map({ ManagedVolume($0, in: paths) })
        where FileStatus("\(tree)/\(volume.name)", followsLink: false) != nil {
            try volume.moveContent(
                "\(tree)/\(volume.name)", to: volume.unusedSetAsidePath(writtenBy: source, paths), paths)
        }
    }

    /// Unpacks the copy into plain directories, calls `take` to move them away, and removes the copy.
    ///
    /// - Parameters:
    ///   - keepsOnePoint: whether all volumes must be from the same moment, as is required if services will start on them.
    ///   - take: receives the path of a directory that contains each volume under its name.
    private func unpackAndRemoveCopy(
        _ record: VolumeRecord, requiresSinglePointInTime keepsOnePoint: Bool, _ take: (String) throws -> Void
    ) throws {
        try receiver.replayJournal()
        try sealAndFoldJournal()
        // Rename the copy's directory first, unless an interrupted attempt has already done so. The new volumes will share the
        // files in that directory, so later updates of the copy must not touch those files.
        let taken = try SnapshotStore(.taken, of: volumes, in: paths)
        if FileStatus(indexFile) != nil {
            taken.deleteStoreDirectory()
            guard DurableFileOperations.rename(store.directory, to: taken.directory) else {
                throw DiskSpace.writeError(taken.directory)
            }
        }
        if record.hasSeveralParts, keepsOnePoint {
            // The PostgreSQL log may hold writes that are newer than the snapshot. Save them in a volume with another name. Only
            // log a failure, because the services must start even if the disk has no space for a second version of the database.
            do {
                try StoredPostgresLog(of: volumes, paths).setAsideVolumeWithNewerWrites(
                    snapshotDirectory: taken.directory, sourceHost: record.source)
            } catch {
                AgentLog.write(
                    "cannot save the database writes newer than the snapshot: \(CommandError(error))")
            }
        } else {
            try StoredPostgresLog(of: volumes, paths).merge(intoSnapshotAt: taken.directory)
        }
        try take(try SnapshotUnpacker.unpack(taken.directory))
        try removeRecordAndJournal(record)
        taken.deleteStoreDirectory()
    }

    private func removeRecordAndJournal(_ record: VolumeRecord) throws {
        let ended: StoredJournal? = try sealJournal(unlessContinuedBy: nil)
        VolumeRecordStore(paths: paths).remove(record)
        ended?.remove()
    }

    package func removeCopyAndRecord(_ record: VolumeRecord) throws {
        try StoredPostgresLog(of: volumes, paths).remove()
        try removeRecordAndJournal(record)
        store.deleteStoreDirectory()
        try SnapshotStore(.taken, of: volumes, in: paths).deleteStoreDirectory()
    }

    /// Returns the leftover directories that haven't been modified for an hour. Such a directory remains when an initial copy, a
    /// move, or a copy's conversion to live volumes is interrupted.
    package static func abandonedDirectories(
        excluding copies: [VolumeRecord], _ paths: MeshPaths, at now: Int = WallTime.currentSeconds()
    )
        -> [String]
    {
        let known: [String] = copies.flatMap { copy in
            [.copy, .taken].map { SnapshotStore.directoryPath(for: $0, volumes: copy.volumes, in: paths) }
        }
        return FileBytes.entryNames(inDirectory: paths.snapshotsDirectory).filter {
            ($0.hasPrefix("copy-") || $0.hasPrefix("taken-")) && !$0.hasSuffix(".lock")
        }
        .map { "\(paths.snapshotsDirectory)/\($0)" }
        .filter { !known.contains($0) && FileStatus($0).map { $0.modified < now - 3_600 } == true }
    }

    /// Removes abandoned directories, except those that a transfer has locked.
    package static func remove(abandoned directories: [String]) {
        for directory in directories {
            let lock = open(directory + ".lock", O_RDWR | O_CLOEXEC)
            guard lock >= 0 else { continue }
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { _ = try? UserNamespaceRunner.removeTrees([directory]) }
            close(lock)
        }
    }
}
