// Appends the journal that a volume's home host streams to this host's disk, and acknowledges it.
//
// The home sends the journal's bytes in messages of any size. An empty message only asks for an acknowledgement.

import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

package final class VolumeJournalReceiver {
    /// Segments are filled with zeros this far ahead. Syncing an overwrite is faster than syncing an append, which changes metadata.
    private static let preparedBytes: Int = 512 << 10
    private static let pageBytes: Int = 4_096
    private static let batchBytesMaximum: Int = 2 << 20
    /// Either side closes a connection that has been silent for this long.
    static let silenceSeconds: Int = 8

    private let journal: StoredJournal
    private let paths: MeshPaths
    /// The journal's directory, which this object has locked.
    private let lock: OpenSnapshotFile
    private var segment: (number: Int, file: OpenSnapshotFile, size: Int)?
    private var isSynced: Bool = true
    private(set) var position: Int = 0
    private var hasSnapshot: Bool = false

    private static let ended = CommandError(
        "the copy has been replaced or put to use", fix: "see mesh volume list")

    /// Opens the journal, and finds its end.
    package init(session: UInt64, _ paths: MeshPaths) throws {
        self.paths = paths
        journal = StoredJournal(session: session, paths)
        try PrivateDirectory.createWithParents(paths.snapshotsDirectory, inStateDirectoryOf: paths)
        try DiskSpace.requireSpace(2 * VolumeJournalReceiver.preparedBytes, at: paths.snapshotsDirectory)
        mkdir(journal.directory, 0o700)
        lock = try OpenSnapshotFile(journal.directory, O_RDONLY | O_DIRECTORY)
        // The receiver of a broken connection holds the lock until its timeout.
        guard flock(lock.descriptor, LOCK_EX) == 0 else { throw DiskSpace.writeError(journal.directory) }
        // A sealed journal is answered as an empty one, which makes the home start a new session.
        guard FileStatus(journal.sealedDirectory) == nil else { return }
        // An earlier receiver may have been killed before it could sync.
        for name in FileBytes.entryNames(inDirectory: journal.directory) {
            try? DiskSpace.syncFile("\(journal.directory)/\(name)")
        }
        for directory in [journal.directory, paths.snapshotsDirectory] { try DiskSpace.syncFile(directory) }
        // A fold may remove segments during the search.
        var start: Int?
        repeat {
            start = foldedPosition
            position = try journal.end(from: start ?? 0)
        } while start != foldedPosition
        hasSnapshot = start != nil
    }

    private var foldedPosition: Int? {
        VolumeRecordStore(paths: paths).all.first { $0.isCopy && $0.session == journal.session }?
            .journalPosition
    }

    /// Receives the journal until the connection ends.
    package func receive(over link: AuthenticatedHostConnection) throws {
        link.disablePeerHeartbeatCheck()
        link.stream.setTimeout(seconds: VolumeJournalReceiver.silenceSeconds)
        var recordReadAt: Int = 0
        while true {
            try link.send(
                .bytes(JournalAcknowledgement(position: position, hasSnapshot: hasSnapshot).encoded()))
            let start: Int = position
            repeat {
                guard let bytes = try? link.receive(atMost: VolumeServerMessage.bytesMaximum) else { return }
                try append(bytes)
            } while position - start < VolumeJournalReceiver.batchBytesMaximum
                && Poll.hasInput(link.stream.descriptor)
            try sync()
            if !hasSnapshot, case let now = MonotonicTime.millisecondsExcludingSuspend(),
                now - recordReadAt >= 50
            {
                recordReadAt = now
                hasSnapshot = foldedPosition != nil
                guard FileStatus(journal.sealedDirectory) == nil else { throw VolumeJournalReceiver.ended }
            }
            guard FileBytes.isSameFile(lock.descriptor, as: journal.directory) else {
                throw VolumeJournalReceiver.ended
            }
        }
    }

    func append(_ bytes: [UInt8]) throws {
        var rest: ArraySlice<UInt8> = bytes[...]
        while !rest.isEmpty {
            let (number, offset) = position.quotientAndRemainder(dividingBy: StoredJournal.segmentBytes)
            let (file, size) = try openSegment(number)
            let count: Int = min(rest.count, StoredJournal.segmentBytes - offset)
            var part: [UInt8] = count == bytes.count ? bytes : Array(rest.prefix(count))
            if offset + count > size {
                let end: Int = min(
                    offset + count + VolumeJournalReceiver.preparedBytes, StoredJournal.segmentBytes)
                try DiskSpace.requireSpace(end - offset, at: paths.snapshotsDirectory)
                part += [UInt8](repeating: 0, count: end - offset - count)
                segment?.size = end
            } else {
                // A write that ends inside a page would first read that page, unless the page is cached.
                part += repeatElement(0, count: -(offset + count) & (VolumeJournalReceiver.pageBytes - 1))
            }
            isSynced = false
            try file.write(part, at: offset)
            (rest, position) = (rest.dropFirst(count), position + count)
        }
    }

    private func openSegment(_ number: Int) throws -> (file: OpenSnapshotFile, size: Int) {
        if let segment, segment.number == number { return (segment.file, segment.size) }
        try sync()
        let (file, size) = try journal.openSegmentForWriting(number)
        segment = (number, file, size)
        return (file, size)
    }

    private func sync() throws {
        guard !isSynced, let segment else { return }
        guard fdatasync(segment.file.descriptor) == 0 else {
            // The page cache may now hold bytes that aren't on the disk, so the journal must not be resumed.
            let error: CommandError = DiskSpace.writeError(journal.directory)
            try journal.seal()
            throw error
        }
        isSynced = true
    }
}
