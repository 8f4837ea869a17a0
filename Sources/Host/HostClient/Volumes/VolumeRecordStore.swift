// Reads and writes this host's `VolumeRecord` files, which the runner reports to the other hosts.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeRecordStore {
    package let paths: MeshPaths

    package init(paths: MeshPaths) {
        self.paths = paths
    }

    /// The current time in milliseconds since 1970.
    package static var currentMilliseconds: UInt64 { UInt64(clamping: WallTime.current().milliseconds) }

    package var all: [VolumeRecord] {
        FileBytes.entryNames(inDirectory: paths.volumeRecordsDirectory).filter { !$0.contains(".") }
            .compactMap { name in
                let bytes = try? FileContent.read("\(paths.volumeRecordsDirectory)/\(name)", atMost: 1 << 16)
                return bytes.flatMap { try? VolumeRecord(try CBOR(canonical: $0)) }
            }
    }

    package func record(of volume: String) -> VolumeRecord? {
        all.first { !$0.isCopy && $0.volumes == [volume] }
    }

    /// Returns the records of the copies that contain any of these volumes, newest first.
    package func recordsOfCopies(containing volumes: [String]) -> [VolumeRecord] {
        all.filter { $0.isCopy && $0.volumes.contains(where: volumes.contains) }
            .sorted { ($0.epoch, $0.time) > ($1.epoch, $1.time) }
    }

    package func saveRecord(_ record: VolumeRecord) throws {
        try PrivateDirectory.createWithParents(paths.volumeRecordsDirectory, inStateDirectoryOf: paths)
        let draft = "\(recordPath(record)).\(getpid())"
        try KeyFiles.writeAtomically(recordPath(record), record.item.encoded(), temporaryPath: draft)
    }

    /// Changes a volume's record under a lock, because several jobs may do so concurrently.
    package func update(_ volume: String, _ change: (inout VolumeRecord) -> Void) throws {
        try PrivateDirectory.createWithParents(paths.volumeRecordsDirectory, inStateDirectoryOf: paths)
        let lock = open(paths.volumeRecordsDirectory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        flock(lock, LOCK_EX)
        let former = record(of: volume)
        var record = former ?? VolumeRecord(volumes: [volume], epoch: 0)
        change(&record)
        if record != former { try saveRecord(record) }
    }

    package func remove(_ record: VolumeRecord) {
        if unlink(recordPath(record)) == 0 { DurableFileOperations.syncDirectoryEntry(recordPath(record)) }
    }

    /// Deletes the files that describe a volume: its `VolumeRecord`, its version history, and the marker of a frozen generated
    /// volume. The files that describe copies are unaffected.
    package func removeRecords(_ volume: String) {
        unlink(paths.frozenGeneratedVolumeMarkerFile(of: volume))
        unlink(VolumeServerPaths(of: volume, paths).status(of: volume))
        VolumeLineageStore(paths: paths).removeRecord(volume)
        remove(VolumeRecord(volumes: [volume], epoch: 0))
    }

    private func recordPath(_ record: VolumeRecord) -> String {
        "\(paths.volumeRecordsDirectory)/\(record.isCopy ? "copy" : "volume")-\(VolumeRecord.shortHash(of: record.volumes))"
    }
}

extension VolumeRecord {
    /// The record's age as text, such as `42s`.
    package var ageText: String {
        HumanReadable.duration(seconds: max(0, WallTime.currentSeconds() - Int(time / 1_000)))
    }
}
