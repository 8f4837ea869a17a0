// Reads the write-ahead log of a running PostgreSQL cluster in a set of volumes.
//
// The server controls these volumes, so each file is opened relative to its directory, and no symbolic link is followed.

import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO

final class PostgresClusterLogReader {
    /// The maximum number of files that the volumes may have outside PostgreSQL's data directory. The limit is low because all
    /// these files are checked for each batch of the write-ahead log.
    private static let othersMaximum = 1_000
    private static let depthMaximum = 16

    private let volumes: [String]
    /// The open log segments, which stay readable after the server has removed or renamed them.
    private var segments: [String: OpenSnapshotFile] = [:]
    private var identity: [UInt8] = []

    // The clusters found by the current scan.
    private var clusters: [OpenSnapshotFile] = []
    private var others = 0
    /// The time of the last change to a file outside PostgreSQL's data directory, in milliseconds since 1970.
    private var changed = 0

    /// - Parameter volumes: the paths of the volumes' directories.
    init(in volumes: [String]) { self.volumes = volumes }

    func readWALBatch(from start: PostgresLogPosition) -> PostgresWALPageBatch {
        let time = VolumeRecordStore.currentMilliseconds
        scanVolumes()
        guard clusters.count == 1, others <= PostgresClusterLogReader.othersMaximum,
            let control = PostgresClusterLogReader.readControlData(of: clusters[0]),
            let directory = clusters[0].openChild("pg_wal")
        else { return PostgresWALPageBatch(outcome: .unusable) }
        if control.identity != identity {
            identity = control.identity
            segments = [:]
        }
        guard start.identity == identity else { return PostgresWALPageBatch(outcome: .gap) }
        segments = segments.filter {
            $0.key == control.walFileName(ofSegment: start.page / control.segmentBytes)
        }
        let log = PostgresLog(control: control) { [unowned self] number in
            let name = control.walFileName(ofSegment: number)
            if segments[name] == nil { segments[name] = directory.openChild(name) }
            return segments[name]
        }
        let found = log.pages(from: start.page, atMost: PostgresWALPageBatch.pagesMaximum)
        // Check that no checkpoint has completed meanwhile. A checkpoint may have removed a segment, which would look like the
        // end of the log.
        let isSure = PostgresClusterLogReader.readControlData(of: clusters[0]) == control
        // Send nothing if files outside the cluster's directory have changed since the snapshot, because database rows may refer
        // to those files. The 20 ms margin allows for file timestamps that lag by a clock tick.
        scanVolumes()
        guard changed + 20 < start.snapshotTime else { return PostgresWALPageBatch(outcome: .unusable) }
        guard let found else { return PostgresWALPageBatch(outcome: .gap) }
        return PostgresWALPageBatch(
            outcome: found.isComplete && isSure ? .complete : .partial, start: start, time: time,
            pages: found.pages)
    }

    private static func readControlData(of cluster: OpenSnapshotFile) -> PostgresControlData? {
        PostgresControlData(
            control: cluster.openChild("global")?.openChild("pg_control")?.readPrefix(
                PostgresControlData.bytesRead) ?? [],
            pidFile: cluster.openChild("postmaster.pid")?.readPrefix(8_192) ?? [])
    }

    private func scanVolumes() {
        clusters = []
        others = 0
        changed = 0
        for volume in volumes {
            if let top = try? OpenSnapshotFile(volume, O_RDONLY | O_NONBLOCK) {
                scanForClustersAndChanges(top, depth: 0)
            }
        }
    }

    private func scanForClustersAndChanges(_ file: OpenSnapshotFile, depth: Int) {
        if file.openChild("global")?.openChild("pg_control") != nil { return clusters.append(file) }
        var status = stat()
        fstat(file.descriptor, &status)
        // Use the mtime for a volume's root directory. The ctime would show false changes, because mesh writes a marker attribute
        // to that directory when it sends a snapshot.
        let time: timespec =
            depth == 0 && status.st_mode & S_IFMT == S_IFDIR ? status.st_mtim : status.st_ctim
        changed = max(changed, time.tv_sec * 1_000 + time.tv_nsec / 1_000_000)
        others += depth < PostgresClusterLogReader.depthMaximum ? 1 : PostgresClusterLogReader.othersMaximum
        guard status.st_mode & S_IFMT == S_IFDIR else { return }
        for name in (try? SnapshotScan.names(in: file.descriptor)) ?? []
        where others <= PostgresClusterLogReader.othersMaximum {
            if let child = file.openChild(name) { scanForClustersAndChanges(child, depth: depth + 1) }
        }
    }

    /// The entry point of the worker process that `SnapshotWorker` starts. Responds to each log position with a batch.
    static func runLogReaderWorker(volumes: [String]) throws {
        let cluster = PostgresClusterLogReader(in: volumes)
        let stream = FramedStream(descriptor: STDIN_FILENO)
        while let request = try? stream.receive(atMost: 1_024) {
            try stream.send(cluster.readWALBatch(from: try PostgresLogPosition(canonical: request)).encoded())
        }
    }
}
