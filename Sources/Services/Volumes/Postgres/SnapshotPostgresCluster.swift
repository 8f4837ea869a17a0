// The PostgreSQL cluster in a snapshot.

import Glibc
import HostClient
import HostSupport

struct SnapshotPostgresCluster {
    let control: PostgresControlData
    /// The position of the last page of the cluster's write-ahead log.
    let end: Int
    private let directory: String
    private var index: SnapshotIndex
    /// The index entry of `pg_wal`. `controlFile` is the entry of `pg_control`.
    private let logDirectory: Int
    private let controlFile: Int

    /// Returns nil unless the snapshot contains exactly one PostgreSQL cluster. The cluster's server must have been running, with
    /// a write-ahead log that can be streamed.
    init?(in directory: String) throws {
        guard SnapshotStore.mayContainPostgresCluster(directory) else { return nil }
        let index = try SnapshotStore.readIndex(at: directory + "/index")
        let entries = index.entries
        func childEntryIndex(_ name: String, of parent: Int?) -> Int? {
            let bytes = Array(name.utf8)
            return parent.flatMap { parent in entries.firstIndex { $0.parent == parent && $0.name == bytes } }
        }
        func openFile(_ entry: Int?) -> OpenSnapshotFile? {
            entry.flatMap {
                try? OpenSnapshotFile(
                    SnapshotStore.contentFilePath(ofNode: entries[$0].node, in: directory), O_RDONLY)
            }
        }
        let name = Array("pg_control".utf8)
        let found = entries.indices.filter { entries[$0].name == name }
        guard found.count == 1, let top = entries[found[0]].parent.flatMap({ entries[$0].parent }),
            let logDirectory = childEntryIndex("pg_wal", of: top),
            index.nodes[entries[logDirectory].node]?.type == S_IFDIR,
            let control = PostgresControlData(
                control: openFile(found[0])?.readPrefix(PostgresControlData.bytesRead) ?? [],
                pidFile: openFile(childEntryIndex("postmaster.pid", of: top))?.readPrefix(8_192) ?? [])
        else { return nil }
        var segments: [Int: OpenSnapshotFile?] = [:]
        let log = PostgresLog(control: control) { number in
            if let known = segments[number] { return known }
            segments = segments.filter { $0.key >= number - 1 }
            let file = openFile(childEntryIndex(control.walFileName(ofSegment: number), of: logDirectory))
            segments[number] = .some(file)
            return file
        }
        guard let end = log.lastPagePosition else { return nil }
        self.control = control
        self.end = end
        self.directory = directory
        self.index = index
        self.logDirectory = logDirectory
        controlFile = found[0]
    }

    /// The name of the volume that holds the cluster, without its namespace.
    var volume: String { String(decoding: index.volumeName(ofEntry: controlFile), as: UTF8.self) }

    /// Copies the cluster's volume into a separate snapshot at `target`, which shares no file with this snapshot.
    func copyAsIndependentSnapshot(into target: String) throws -> SnapshotPostgresCluster? {
        let part: SnapshotIndex = index.subset(volumes: [Array(volume.utf8)])
        let files: [String] = part.nodes.filter(\.value.isFile).keys.map {
            SnapshotStore.contentFilePath(ofNode: $0, in: directory)
        }
        try DiskSpace.requireSpace(part.nodes.values.reduce(0) { $0 + $1.size }, at: directory)
        for path in [target, target + "/files"] where mkdir(path, 0o700) < 0 {
            throw DiskSpace.writeError(path)
        }
        for start in stride(from: 0, to: files.count, by: 1_000) {
            let run = try ExternalToolResult.run(
                ["cp", "--reflink=auto", "-t", target + "/files", "--"] + files[start...].prefix(1_000))
            guard run.hasSucceeded else {
                throw CommandError(run.errorOutput, fix: "check free disk space")
            }
        }
        try KeyFiles.writeAtomically(target + "/index", part.encoded())
        return try SnapshotPostgresCluster(in: target)
    }

    func openSegment(_ number: Int) -> OpenSnapshotFile? {
        indexEntry(ofWALSegment: number).flatMap {
            try? OpenSnapshotFile(SnapshotStore.contentFilePath(ofNode: $0.node, in: directory), O_RDONLY)
        }
    }

    private func indexEntry(ofWALSegment number: Int) -> SnapshotIndex.DirectoryEntry? {
        let name = Array(control.walFileName(ofSegment: number).utf8)
        return index.entries.first { $0.parent == logDirectory && $0.name == name }
    }

    /// Returns the path of a write-ahead log segment, and adds the segment to the snapshot's index if necessary. A new segment
    /// gets the same owner as `pg_control`. The new segment's hashes are zeros; unpacking the snapshot doesn't read them.
    mutating func ensureWALSegmentReturningPath(_ number: Int) -> String {
        let name = Array(control.walFileName(ofSegment: number).utf8)
        if let entry = indexEntry(ofWALSegment: number) {
            return SnapshotStore.contentFilePath(ofNode: entry.node, in: directory)
        }
        var id: UInt64 = 1
        while index.nodes[id] != nil { id += 1 }
        var node = index.nodes[index.entries[controlFile].node] ?? SnapshotIndex.SnapshotInode()
        node.size = control.segmentBytes
        node.content = [UInt8](repeating: 0, count: node.blocks * SnapshotIndex.hashBytes)
        index.nodes[id] = node
        index.entries.append(SnapshotIndex.DirectoryEntry(parent: logDirectory, name: name, node: id))
        // Remove any file with this number that an interrupted transfer has left.
        unlink(SnapshotStore.contentFilePath(ofNode: id, in: directory))
        return SnapshotStore.contentFilePath(ofNode: id, in: directory)
    }

    func saveIndex() throws {
        try DiskSpace.syncFile(directory + "/files")
        try KeyFiles.writeAtomically(directory + "/index", index.encoded())
    }
}
