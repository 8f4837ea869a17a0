// The journal of one session, on the host that stores the synchronous copy: a directory of segment files.
//
// Theory of operation
//
//   One process appends to the journal, while others read it under the copy's lock. The journal ends at the first entry with a bad
//   checksum, so a power cut needs no repair.
//
//   Before a copy is used or replaced, its journal is sealed by renaming the directory. The writer checks the name after each sync
//   and before it acknowledges, so nothing that the reader may have missed is ever acknowledged.

import Glibc
import HostClient
import HostSupport
import Placement
import SystemIO
import VolumeServerLogic
import Workloads

package final class StoredJournal {
    static let segmentBytes: Int = 16 << 20
    private static let prefix: String = "journal-"
    /// The names of folded segments that are kept for reuse. Overwriting a segment is faster than allocating a new one.
    private static let spareNames: [String] = (0..<4).map { "spare-\($0)" }
    /// No segment is kept for reuse on a disk with less free space than this.
    private static let spareRoomBytes: Int = 1 << 30

    let session: UInt64
    let directory: String
    private var reading: (number: Int, file: OpenSnapshotFile)?

    var sealedDirectory: String { directory + ".sealed" }

    init(session: UInt64, _ paths: MeshPaths) {
        self.session = session
        directory = "\(paths.snapshotsDirectory)/\(StoredJournal.prefix)\(session)"
    }

    // MARK: Reading

    /// Returns the entry at `position`, or nil if the journal ends there.
    func entry(at position: Int) throws -> JournalEntry? {
        guard let header = try read(JournalEntry.headerBytes, at: position),
            let length = JournalEntry.bodyLength(in: header),
            let body = try read(length, at: position + header.count)
        else { return nil }
        return JournalEntry(header: header, body: body, session: session, position: position)
    }

    /// Returns the position after the last whole entry.
    func end(from start: Int) throws -> Int {
        var position: Int = start
        while let entry = try entry(at: position) { position += JournalEntry.headerBytes + entry.body.count }
        return position
    }

    /// A read error is thrown, because taking it for the end would drop acknowledged writes.
    private func read(_ count: Int, at position: Int) throws -> [UInt8]? {
        var bytes: [UInt8] = []
        while bytes.count < count {
            let (number, offset) = (position + bytes.count).quotientAndRemainder(
                dividingBy: StoredJournal.segmentBytes)
            guard let file = try segment(number) else { return nil }
            let wanted: Int = min(count - bytes.count, StoredJournal.segmentBytes - offset)
            var result: Int = 0
            let part = [UInt8](unsafeUninitializedCapacity: wanted) { buffer, filled in
                result = pread(file.descriptor, buffer.baseAddress, wanted, offset)
                filled = max(0, result)
            }
            guard result >= 0 else {
                throw CommandError("cannot read \(directory): \(errorText(errno))", fix: "check the disk")
            }
            guard result > 0 else { return nil }
            if bytes.isEmpty { bytes = part } else { bytes += part }
        }
        return bytes
    }

    private func segment(_ number: Int) throws -> OpenSnapshotFile? {
        if let reading, reading.number == number { return reading.file }
        guard
            let path = [directory, sealedDirectory].map({ "\($0)/\(number)" }).first(where: {
                FileStatus($0) != nil
            })
        else { return nil }
        let file = try OpenSnapshotFile(path, O_RDONLY)
        reading = (number, file)
        return file
    }

    // MARK: Sealing and removing

    /// Ends the session on this host permanently.
    func seal() throws {
        guard FileStatus(sealedDirectory) == nil else { return }
        mkdir(directory, 0o700)
        guard DurableFileOperations.rename(directory, to: sealedDirectory) || errno == ENOENT else {
            throw DiskSpace.writeError(sealedDirectory)
        }
    }

    /// Removes the segments that have been folded into the copy, or keeps them for reuse.
    func removeSegments(before position: Int) {
        let names: [String] = FileBytes.entryNames(inDirectory: directory)
        let hasRoom: Bool = DiskSpace.availableBytes(at: directory) ?? 0 >= StoredJournal.spareRoomBytes
        var unused: [String] = hasRoom ? StoredJournal.spareNames.filter { !names.contains($0) } : []
        for name in names where Int(name) ?? .max < position / StoredJournal.segmentBytes {
            if let spare = unused.popLast(), rename("\(directory)/\(name)", "\(directory)/\(spare)") == 0 {
                continue
            }
            unlink("\(directory)/\(name)")
        }
    }

    /// Opens a segment for writing. A reused segment's former entries aren't valid in their new position.
    func openSegmentForWriting(_ number: Int) throws -> (file: OpenSnapshotFile, size: Int) {
        let path: String = "\(directory)/\(number)"
        if FileStatus(path) == nil {
            for spare in StoredJournal.spareNames where rename("\(directory)/\(spare)", path) == 0 { break }
        }
        let file = try OpenSnapshotFile(path, O_WRONLY | O_CREAT)
        try DiskSpace.syncFile(directory)
        return (file, FileStatus(path)?.size ?? 0)
    }

    /// Removes a sealed journal. No copy's record may refer to the journal any more.
    func remove() { _ = try? removeTree(sealedDirectory) }

    /// Returns the journals that no copy continues, and that haven't been written for a while.
    package static func abandonedDirectories(excluding copies: [VolumeRecord], _ paths: MeshPaths) -> [String]
    {
        let sessions = Set(copies.filter { $0.journalPosition != nil }.map { "\($0.session)" })
        return FileBytes.entryNames(inDirectory: paths.snapshotsDirectory).filter {
            $0.hasPrefix(prefix)
                && !sessions.contains(String($0.dropFirst(prefix.count).prefix { $0 != "." }))
        }.map { "\(paths.snapshotsDirectory)/\($0)" }.filter { !FileBytes.isLocked($0) }
    }

    /// Removes abandoned journals, unless a writer or a copy has taken them up meanwhile.
    package static func remove(abandoned directories: [String], _ paths: MeshPaths) {
        for directory in directories {
            guard let lock = try? OpenSnapshotFile(directory, O_RDONLY | O_DIRECTORY),
                flock(lock.descriptor, LOCK_EX | LOCK_NB) == 0,
                !VolumeRecordStore(paths: paths).all.contains(where: {
                    $0.journalPosition != nil
                        && directory.hasPrefix(StoredJournal(session: $0.session, paths).directory)
                })
            else { continue }
            withExtendedLifetime(lock) { _ = try? removeTree(directory) }
        }
    }
}
