// This host has a copy of another host's volume, made from a snapshot. This file stores the PostgreSQL write-ahead log that has
// arrived since that snapshot.
//
// Theory of operation
//
//   The log is stored next to the copy and has its own lock, so the log can grow while the next snapshot arrives. The log's
//   `state` file records the contiguous range of pages on disk. The copy's timestamp advances only after that file is written.
//   When the copy becomes the live volume, the pages are written into `pg_wal`, and PostgreSQL replays them as after a crash.
//
//   If the copy also has other services' data, the database must not get ahead of that data. The copy then keeps its snapshot's
//   timestamp. The log is applied to a duplicate of the database's volume, and the duplicate is kept under another name.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import Workloads

package struct StoredPostgresLog {
    private struct State {
        /// The position of the last stored log page.
        var end: PostgresLogPosition
        /// The position of the last log page in the snapshot.
        var start: Int
        var segmentBytes: Int
    }

    private let store: SnapshotStore
    private let volumes: [String]
    private let paths: MeshPaths

    private var stateFile: String { store.directory + "/state" }

    /// Opens the log, and blocks until no other process uses it. A caller that also needs to lock this host's copy of the volumes
    /// must take that lock first.
    init(of volumes: [String], _ paths: MeshPaths) throws {
        self.volumes = volumes
        self.paths = paths
        store = try SnapshotStore(.log, of: volumes, in: paths)
    }

    var position: PostgresLogPosition { state?.end ?? PostgresLogPosition() }

    private var record: VolumeRecord? {
        VolumeRecordStore(paths: paths).recordsOfCopies(containing: volumes).first { $0.volumes == volumes }
    }

    private var state: State? {
        guard let bytes = try? FileContent.read(stateFile, atMost: 1_024),
            let fields = try? CBORFields(array: CBOR(canonical: bytes)),
            let end = try? PostgresLogPosition(canonical: fields.bytes(0)),
            let start = try? fields.unsigned(1), start <= end.page,
            let size = try? fields.unsigned(2, in: 1...1 << 30)
        else { return nil }
        return State(end: end, start: Int(start), segmentBytes: Int(size))
    }

    private func save(_ state: State) throws {
        let parts: [CBOR] = [
            .bytes(state.end.encoded()), .unsigned(UInt64(state.start)),
            .unsigned(UInt64(state.segmentBytes)),
        ]
        try KeyFiles.writeAtomically(stateFile, CBOR.array(parts).encoded())
    }

    /// Returns the log's saved state if the log continues the snapshot, or nil otherwise. The log must come from the same run of
    /// the PostgreSQL server as the snapshot, and must include the snapshot's last log page.
    private func storedStateIfLogContinues(_ cluster: SnapshotPostgresCluster) -> State? {
        state.flatMap {
            $0.end.identity == cluster.control.identity && ($0.start...$0.end.page).contains(cluster.end)
                ? $0 : nil
        }
    }

    private func segmentFilePath(_ number: Int) -> String {
        SnapshotStore.contentFilePath(ofNode: UInt64(number), in: store.directory)
    }

    // MARK: Receiving

    /// Saves the metadata (`VolumeRecord`) of a newly received snapshot, and drops the log pages that the snapshot already includes.
    func recordSnapshotAndTrimLog(_ snapshot: VolumeRecord, in directory: String) throws {
        var record = snapshot
        record.lineages = VolumeCopyRetentionRules.latestLineages(
            offered: snapshot.lineages, stored: self.record?.lineages ?? [:])
        // The journal of a synchronous copy already includes the log.
        guard record.session == 0, let cluster = try SnapshotPostgresCluster(in: directory) else {
            remove()
            return try VolumeRecordStore(paths: paths).saveRecord(record)
        }
        var end = PostgresLogPosition(
            identity: cluster.control.identity, page: cluster.end, snapshotTime: snapshot.time)
        if let former = storedStateIfLogContinues(cluster) {
            end.page = former.end.page
            if !record.hasSeveralParts { record.time = max(record.time, self.record?.time ?? 0) }
        } else {
            remove()
        }
        try store.createDirectories()
        try save(State(end: end, start: cluster.end, segmentBytes: cluster.control.segmentBytes))
        SnapshotStore.removeContentFiles(store.directory) { $0 >= cluster.end / cluster.control.segmentBytes }
        try VolumeRecordStore(paths: paths).saveRecord(record)
    }

    /// Appends a batch of log pages. Ignores a batch that doesn't start where the stored log ends.
    ///
    /// - Parameter lineages: the version history of each volume on the host that sent the batch. Empty if the batch has nothing
    ///   new, or comes from an earlier release.
    func append(_ batch: PostgresWALPageBatch, lineages: [String: VolumeLineage] = [:]) throws {
        guard var state, var record else { return }
        if !lineages.isEmpty {
            // Reject the batch if the sending host's data was rolled back. The sender's log then doesn't continue from this
            // host's copy of the data.
            let continued: [String: VolumeLineage] = record.lineages.filter {
                !record.hasSeveralParts || lineages[$0.key] != nil
            }
            guard
                VolumeCopyRetentionRules.mayDeleteLocalData(withLineages: continued, remoteLineages: lineages)
            else { return }
            try DiskSpace.requireSpace(batch.pages.count * PostgresLog.pageBytes, at: store.directory)
            // Store the volumes' version histories even if the batch is ignored below, because the sender treats this host's next
            // response as an acknowledgment.
            record.lineages.merge(lineages) { $1 }
            try VolumeRecordStore(paths: paths).saveRecord(record)
        }
        guard batch.start.identity == state.end.identity, batch.start.page == state.end.page,
            !batch.pages.isEmpty
        else { return }
        var written: [Int: OpenSnapshotFile] = [:]
        for (number, page) in batch.pages.enumerated() {
            let last = state.end.page
            let next = [last + PostgresLog.pageBytes, (last / state.segmentBytes + 1) * state.segmentBytes]
            guard let position = PostgresLog.logPosition(ofPage: page),
                number == 0 ? position == last : next.contains(position)
            else { throw HostMessage.unexpected }
            let (segment, offset) = position.quotientAndRemainder(dividingBy: state.segmentBytes)
            let file =
                try written[segment] ?? OpenSnapshotFile(self.segmentFilePath(segment), O_RDWR | O_CREAT)
            state.end.page = position
            guard number > 0 || StoredPostgresLog.isPageFullerThanStored(page, in: file, at: offset) else {
                continue
            }
            if written.isEmpty {
                try DiskSpace.requireSpace(batch.pages.count * PostgresLog.pageBytes, at: store.directory)
            }
            written[segment] = file
            try file.write(page, at: offset)
        }
        for segment in written.keys { try DiskSpace.syncFile(segmentFilePath(segment)) }
        if !written.isEmpty {
            try DiskSpace.syncFile(store.directory + "/files")
            try save(state)
        }
        guard batch.outcome == .complete, batch.time > record.time, !record.hasSeveralParts else { return }
        record.time = batch.time
        try VolumeRecordStore(paths: paths).saveRecord(record)
    }

    /// Returns whether `page` has more data than the page stored at `offset`. A log page grows by overwriting its trailing zeros.
    private static func isPageFullerThanStored(_ page: [UInt8], in file: OpenSnapshotFile, at offset: Int)
        -> Bool
    {
        guard let held = try? file.read(page.count, at: offset), held.prefix(16) == page.prefix(16) else {
            return true
        }
        return held != page && (held.lastIndex { $0 != 0 } ?? 0) <= (page.lastIndex { $0 != 0 } ?? 0)
    }

    // MARK: Applying and removing the log

    /// Writes the log's pages into a snapshot that is about to become the live volume, if the log continues that snapshot. Then
    /// deletes the log. Safe to repeat after a crash.
    func merge(intoSnapshotAt directory: String) throws {
        if FileStatus(stateFile) != nil, let cluster = try SnapshotPostgresCluster(in: directory),
            let state = storedStateIfLogContinues(cluster)
        {
            try copyStoredWALPages(state, into: cluster)
        }
        remove()
    }

    /// Preserves any writes in the log that are newer than the snapshot. Duplicates the database's volume, applies the writes to
    /// the duplicate, and keeps the duplicate under another name.
    func setAsideVolumeWithNewerWrites(snapshotDirectory directory: String, sourceHost source: String) throws
    {
        defer { remove() }
        guard FileStatus(stateFile) != nil, let original = try SnapshotPostgresCluster(in: directory),
            let state = storedStateIfLogContinues(original),
            hasWritesNewerThanSnapshot(state, cluster: original),
            let volume = volumes.map({ ManagedVolume($0, in: paths) }).first(where: {
                $0.name == original.volume
            })
        else { return }
        let draft: String = store.directory + "/later"
        _ = try UserNamespaceRunner.removeTrees([draft])
        guard let cluster = try original.copyAsIndependentSnapshot(into: draft) else { return }
        try copyStoredWALPages(state, into: cluster)
        let place: String = volume.unusedSetAsidePath(
            writtenBy: source, suffix: ManagedVolume.laterWritesSuffix, paths)
        try volume.moveContent("\(try SnapshotUnpacker.unpack(draft))/\(volume.name)", to: place, paths)
    }

    private func hasWritesNewerThanSnapshot(_ state: State, cluster: SnapshotPostgresCluster) -> Bool {
        guard state.end.page == cluster.end else { return true }
        let (number, offset): (Int, Int) = cluster.end.quotientAndRemainder(dividingBy: state.segmentBytes)
        guard
            let page = try? OpenSnapshotFile(segmentFilePath(number), O_RDONLY).read(
                PostgresLog.pageBytes, at: offset),
            PostgresLog.logPosition(ofPage: page) == cluster.end, let held = cluster.openSegment(number)
        else { return false }
        return StoredPostgresLog.isPageFullerThanStored(page, in: held, at: offset)
    }

    private func copyStoredWALPages(_ state: State, into original: SnapshotPostgresCluster) throws {
        var cluster: SnapshotPostgresCluster = original
        let size = state.segmentBytes
        for number in state.start / size...state.end.page / size {
            guard let source = try? OpenSnapshotFile(segmentFilePath(number), O_RDONLY) else { continue }
            let path = cluster.ensureWALSegmentReturningPath(number)
            let target = try OpenSnapshotFile(path, O_RDWR | O_CREAT)
            try target.resize(size)
            let first = max(state.start, number * size)
            let last = min(state.end.page, (number + 1) * size - 1)
            for position in stride(from: first, through: last, by: PostgresLog.pageBytes) {
                guard let page = try? source.read(PostgresLog.pageBytes, at: position % size),
                    PostgresLog.logPosition(ofPage: page) == position,
                    position < state.end.page
                        || StoredPostgresLog.isPageFullerThanStored(page, in: target, at: position % size)
                else { continue }
                try target.write(page, at: position % size)
            }
            try DiskSpace.syncFile(path)
        }
        try cluster.saveIndex()
    }

    func remove() {
        if unlink(stateFile) == 0 { try? DiskSpace.syncFile(store.directory) }
        store.deleteStoreDirectory()
    }

    // MARK: Streaming from the host that runs the database

    /// Receives log batches from the copy's source host until that host disconnects.
    package static func receiveLogStream(
        _ volume: String, hasLineages: Bool, over link: AuthenticatedHostConnection, _ paths: MeshPaths
    )
        throws
    {
        var batch: PostgresWALPageBatch?
        var lineages: [String: VolumeLineage] = [:]
        while true {
            do {
                let volumes = VolumeRecordStore(paths: paths).recordsOfCopies(containing: [volume]).first?
                    .volumes
                let log = try volumes.map { try StoredPostgresLog(of: $0, paths) }
                guard let log, let record = log.record, record.source == link.peer.host,
                    link.peer.mayRunAll(record.workloads)
                else {
                    throw CommandError(
                        "no copy of \(volume) from \(link.peer.host) was found", fix: "see mesh volume list")
                }
                if let batch { try log.append(batch, lineages: lineages) }
                try link.send(.bytes(log.position.encoded()))
            }
            guard let bytes = try? link.receive(atMost: PostgresWALPageBatch.bytesMaximum) else { return }
            batch = try PostgresWALPageBatch(canonical: bytes)
            guard hasLineages else { continue }
            lineages = try [String: VolumeLineage](
                CBORFields(array: CBOR(canonical: try link.receive(atMost: 1 << 20))), 0)
        }
    }
}
