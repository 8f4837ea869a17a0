// This host's copy of another host's volumes. It is whole at every moment, as the older snapshot or as the newer one.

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

package struct HeldCopy {
    private static let offerName = "/offer"

    private let store: SnapshotStore
    private let volumes: [String]
    private let paths: MeshPaths

    private var indexFile: String { store.directory + "/index" }
    /// Holds the record of a snapshot from just before the copy becomes that snapshot, until the record is written.
    private var offerFile: String { store.directory + HeldCopy.offerName }
    private var files: CopyReceiver { CopyReceiver(of: volumes, in: store) }

    /// Waits until no other process uses the copy.
    package init(of volumes: [String], _ paths: MeshPaths) throws {
        self.volumes = volumes
        self.paths = paths
        store = try SnapshotStore(.copy, of: volumes, in: paths)
        // A damaged copy can still be removed.
        try? finishTransfer()
    }

    package var record: VolumeRecord? {
        VolumeRecords(paths: paths).copies(of: volumes).first { $0.volumes == volumes }
    }

    /// Answers an offer, and returns once the copy is the snapshot with this digest, and has its record.
    package func receive(_ record: VolumeRecord, _ digest: [UInt8], over link: HostLink) throws {
        link.stream.setTimeout(seconds: 3 * HostLink.silenceSeconds)
        try finishTransfer()
        // A newer snapshot may have fewer owners than the one that is held.
        if let failure = try reviewOwners(), isSnapshot(digest) { throw failure }
        do { try files.receive(digest, over: link) { try announce(record, digest) } } catch let unusable
            as SnapshotOwners.Unusable
        {
            throw unusable.error
        }
        try publish(record)
    }

    private func isSnapshot(_ digest: [UInt8]) -> Bool {
        FileBytes.read(indexFile, limit: HostMessage.bytesMaximum).map { BLAKE2b.hash($0) } == digest
    }

    /// Notes in the copy's record whether this host could unpack it, so that other hosts don't count on one that it can't.
    private func reviewOwners() throws -> CommandError? {
        guard var held = record else { return nil }
        var failure: CommandError?
        // The next transfer repairs a damaged index.
        do { try files.requireOwners() } catch { failure = (error as? SnapshotOwners.Unusable)?.error }
        if held.trouble != failure?.what ?? "" {
            held.trouble = failure?.what ?? ""
            try VolumeRecords(paths: paths).write(held)
        }
        return failure
    }

    /// Takes the record if the copy is that very snapshot. No content changes, so an old point can do no harm here.
    package func confirm(_ offered: VolumeRecord, _ digest: [UInt8]) throws -> Bool {
        try finishTransfer()
        guard let held = record, CopyRules.isSame(offered, as: held),
            VolumeRecords(paths: paths).copies(of: volumes).count == 1,
            isSnapshot(digest), try reviewOwners() == nil
        else { return false }
        try publish(offered)
        return true
    }

    func announce(_ record: VolumeRecord, _ digest: [UInt8]) throws {
        try KeyFiles.replace(offerFile, CBOR.array([.bytes(digest), record.item]).encoded())
    }

    func publish(_ record: VolumeRecord) throws {
        try HeldLog(of: volumes, paths).begin(after: record, in: store.directory)
        unlink(offerFile)
    }

    /// After a crash the record may name an older point than the content has, and a home at that point could overwrite it.
    private func finishTransfer() throws {
        guard let bytes = FileBytes.read(offerFile) else { return }
        try files.replay()
        let index: [UInt8] = FileBytes.read(indexFile, limit: HostMessage.bytesMaximum) ?? []
        if let offer = try? CBORFields(array: CBOR(canonical: bytes)),
            offer[0]?.asBytes == BLAKE2b.hash(index)
        {
            try publish(VolumeRecord(offer.item(1)))
        }
        unlink(offerFile)
    }

    /// Whether a transfer is being committed, or has broken off in that. Opening the copy finishes it.
    package static func isUnfinished(_ record: VolumeRecord, _ paths: MeshPaths) -> Bool {
        FileStatus(SnapshotStore.directory(.copy, of: record.volumes, in: paths) + offerName) != nil
    }

    // MARK: Ending

    /// Turns the copy into volumes. A volume that lies here under the same name is kept aside.
    ///
    /// - Parameters:
    ///   - wanted: those of its volumes that are needed.
    ///   - departed: those that get a copy of their own. All others are set aside.
    ///   - takeover: the note for each volume's record, if the copy replaces a lost home.
    package func adopt(
        _ record: VolumeRecord, only wanted: [String], keeping departed: [String] = [],
        takeover: VolumeRecord.TakeoverNote? = nil
    ) throws {
        let kept = wanted.filter(volumes.contains).map { ManagedVolume($0, in: paths) }
        guard VolumeWriters(of: wanted, in: paths).launches.isEmpty else {
            throw CommandError(
                "a program on this host is using \(wanted.joined(separator: ", "))",
                fix: "stop the program first")
        }
        for volume in kept { try volume.refuseMounted() }
        // The services must start even if the disk has no room for that copy's index.
        let isSplit: Bool = !departed.isEmpty && (try? split(departed, from: record)) != nil
        let needed: [String] = wanted + (isSplit ? departed : [])
        try unpack(record, keepsOnePoint: true) { tree in
            try setAside(volumes.filter { !needed.contains($0) }, in: tree, of: record.source)
            for volume in kept {
                try volume.replace(
                    by: "\(tree)/\(volume.name)", lineage: record.lineages[volume.title], paths)
            }
            // These records precede the removal of the copy's record, so that a request that is repeated after a crash finds either.
            for volume in kept {
                var own = VolumeRecord(volumes: [volume.title], epoch: record.epoch)
                (own.backups, own.takeover) = (record.backups, takeover)
                try VolumeRecords(paths: paths).write(own)
            }
        }
    }

    /// Deletes a copy that its home no longer renews, or sets it aside.
    ///
    /// - Parameter departed: the volumes that get a copy of their own first.
    package func retire(after lineages: [String: Lineage], of home: String, keeping departed: [String]) throws
    {
        guard let record, departed != volumes else { return }
        let mayDelete: Bool? = try? CopyRules.mayDelete(
            record, after: lineages, among: VolumeRecords(paths: paths).copies(of: volumes)
        ) {
            try HostInventory.lineages(on: home, paths)
        }
        // Without the home's answer the copy stays until the next round.
        guard let mayDelete else { return }
        guard mayDelete else { return try setAside(record) }
        if !departed.isEmpty { try split(departed, from: record) }
        try remove(record)
    }

    /// Makes a separate copy of some volumes. It shares its files with this copy, which must be removed next.
    private func split(_ titles: [String], from record: VolumeRecord) throws {
        try files.replay()
        let names: [[UInt8]] = titles.map { Array(ManagedVolume($0, in: paths).name.utf8) }
        let index: SnapshotIndex = try SnapshotStore.index(indexFile).only(volumes: names)
        let target = try SnapshotStore(.copy, of: titles, in: paths)
        target.remove()
        try target.make()
        for (id, node) in index.nodes where node.isFile {
            let file: String = SnapshotStore.file(id, in: target.directory)
            guard link(SnapshotStore.file(id, in: store.directory), file) == 0 else {
                throw DiskSpace.failure(file)
            }
        }
        let pages = try PagedIndex(index, in: target.directory)
        try DiskSpace.sync(target.directory)
        try KeyFiles.replace(target.directory + "/index", pages.root.encoded())
        var part: VolumeRecord = record
        (part.volumes, part.lineages) = (titles, record.lineages.filter { titles.contains($0.key) })
        part.bytes = UInt64(index.nodes.values.filter(\.isFile).reduce(0) { $0 + $1.size })
        try VolumeRecords(paths: paths).write(part)
    }

    /// Keeps a copy whose writes its home lacks, as volumes that are set aside.
    package func setAside(_ record: VolumeRecord) throws {
        try unpack(record, keepsOnePoint: false) { tree in
            try setAside(volumes, in: tree, of: record.source)
        }
        AgentLog.write(
            "setting aside the copy of \(volumes.joined(separator: ", ")): "
                + "it has writes that its home host lacks"
        )
    }

    private func setAside(_ titles: [String], in tree: String, of source: String) throws {
        for volume in titles.map({ ManagedVolume($0, in: paths) })
        where FileStatus("\(tree)/\(volume.name)", followsLink: false) != nil {
            try volume.move("\(tree)/\(volume.name)", to: volume.placeAside(of: source, paths), paths)
        }
    }

    /// Ends the copy.
    ///
    /// - Parameters:
    ///   - keepsOnePoint: whether services are to start on the volumes.
    ///   - take: gets the directory that holds each volume under its name.
    private func unpack(_ record: VolumeRecord, keepsOnePoint: Bool, _ take: (String) throws -> Void) throws {
        try files.replay()
        // The volume will share its files, which no later update may touch. A try that broke off has left it there.
        let taken = try SnapshotStore(.taken, of: volumes, in: paths)
        if FileStatus(indexFile) != nil {
            taken.remove()
            guard Durable.rename(store.directory, to: taken.directory) else {
                throw DiskSpace.failure(taken.directory)
            }
        }
        if record.hasSeveralParts, keepsOnePoint {
            // The services must start even if the disk has no room for a second version of the database.
            do { try HeldLog(of: volumes, paths).setAside(besides: taken.directory, of: record.source) } catch
            {
                AgentLog.write(
                    "cannot save the database writes newer than the snapshot: \(CommandError(error))")
            }
        } else {
            try HeldLog(of: volumes, paths).merge(into: taken.directory)
        }
        try take(try SnapshotUnpacking.unpack(taken.directory))
        VolumeRecords(paths: paths).remove(record)
        taken.remove()
    }

    package func remove(_ record: VolumeRecord) throws {
        try HeldLog(of: volumes, paths).remove()
        VolumeRecords(paths: paths).remove(record)
        store.remove()
        try SnapshotStore(.taken, of: volumes, in: paths).remove()
    }

    /// The directories of first copies, moves and adoptions that broke off, and that nobody has gone on with for an hour.
    package static func abandoned(
        besides copies: [VolumeRecord], _ paths: MeshPaths, at now: Int = WallTime.currentSeconds()
    )
        -> [String]
    {
        let known: [String] = copies.flatMap { copy in
            [.copy, .taken].map { SnapshotStore.directory($0, of: copy.volumes, in: paths) }
        }
        return FileBytes.names(in: paths.snapshotsDirectory).filter {
            ($0.hasPrefix("copy-") || $0.hasPrefix("taken-")) && !$0.hasSuffix(".lock")
        }
        .map { "\(paths.snapshotsDirectory)/\($0)" }
        .filter { !known.contains($0) && FileStatus($0).map { $0.modified < now - 3_600 } == true }
    }

    /// Skips directories that a transfer is using.
    package static func remove(abandoned directories: [String]) {
        for directory in directories {
            let lock = open(directory + ".lock", O_RDWR | O_CLOEXEC)
            guard lock >= 0 else { continue }
            if flock(lock, LOCK_EX | LOCK_NB) == 0 { _ = try? UserNamespaceRun.removeTrees([directory]) }
            close(lock)
        }
    }
}
