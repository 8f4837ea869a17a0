// Reads and writes the files that identify the data in each of this host's volumes (`VolumeIdentityRecord`). mesh-runner reports
// their contents to the other hosts.

import Glibc
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeLineageStore {
    private let paths: MeshPaths

    package init(paths: MeshPaths) { self.paths = paths }

    package var all: [String: VolumeIdentityRecord] {
        var records: [String: VolumeIdentityRecord] = [:]
        for namespace in FileBytes.entryNames(inDirectory: paths.lineageDirectory) {
            for name in FileBytes.entryNames(inDirectory: recordPath(namespace)) where !name.hasPrefix(".") {
                records["\(namespace)/\(name)"] = record(of: "\(namespace)/\(name)")
            }
        }
        return records
    }

    /// Returns this host's stored record of which data a volume holds, or nil if none can be read.
    ///
    /// - Parameter volume: the name as `NAMESPACE/NAME`.
    package func record(of volume: String) -> VolumeIdentityRecord? {
        FileBytes.read(recordPath(volume)).flatMap { try? VolumeIdentityRecord(try CBOR(canonical: $0)) }
    }

    /// Returns the data ID and version history of each of `volumes`. Omits a volume that has no stored record, or on which no
    /// program may start.
    package func lineages(of volumes: [String]) -> [String: VolumeLineage] {
        var lineages: [String: VolumeLineage] = [:]
        for volume in volumes {
            if let record = record(of: volume), record.hold == nil { lineages[volume] = record.lineage }
        }
        return lineages
    }

    /// Runs `body` under a lock on the files that identify the volumes' data (records and markers). The lock covers all volumes
    /// in the namespace of `volume`.
    package func withLock<Value>(_ volume: String, _ body: () throws -> Value) rethrows -> Value {
        let directory: String = FilePath.directory(of: recordPath(volume))
        try? PrivateDirectory.createWithParents(directory, inStateDirectoryOf: paths)
        let lock = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        flock(lock, LOCK_EX)
        return try body()
    }

    /// Writes the file that identifies a volume's data. If the file exists, this normally works even without free space, so that
    /// data can be moved off a full disk.
    package func write(_ record: VolumeIdentityRecord, of volume: String) throws(CommandError) {
        let path: String = recordPath(volume)
        let bytes: [UInt8] = record.item.encoded()
        let directory: String = FilePath.directory(of: path)
        try PrivateDirectory.createWithParents(directory, inStateDirectoryOf: paths)
        let draft = "\(directory)/.\(getpid())"
        do { try FileBytes.replace(path, with: bytes, draft: draft) } catch {
            guard FileBytes.replaceOrOverwrite(path, with: bytes), DurableFileOperations.sync(path) else {
                throw FileWriteErrors.unwritable(path, code: error.code)
            }
        }
    }

    func removeRecord(_ volume: String) {
        unlink(symlinkPathToBindMountParent(of: volume))
        if unlink(recordPath(volume)) == 0 {
            _ = DurableFileOperations.syncDirectoryEntry(recordPath(volume))
        }
    }

    /// Returns the path of a symlink that remembers where a bind mount's source was when its service last started. The symlink
    /// points to the real path of the source's parent directory.
    package func symlinkPathToBindMountParent(of volume: String) -> String {
        "\(FilePath.directory(of: recordPath(volume)))/.\(volume.drop { $0 != "/" }.dropFirst()).parent"
    }

    private func recordPath(_ volume: String) -> String { "\(paths.lineageDirectory)/\(volume)" }
}
