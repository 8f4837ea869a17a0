// Keeps a synchronous copy up to date by folding its journal into it, and compares the result with the home's snapshots.
//
// The copy's record has the position at which its index ends, and is committed with the index. Each entry is thus applied once.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import VolumeServerLogic

extension StoredVolumeCopy {
    /// How long an audit waits for the journal to reach the position of its snapshot.
    private static let auditWaitMilliseconds: Int = 5_000

    /// Folds the journal up to `limit`, or up to its end if that comes first.
    ///
    /// - Returns: false if the journal concerns files that the copy lacks.
    @discardableResult
    func foldJournal(upTo limit: Int) throws -> Bool {
        var isConsistent: Bool = true
        while var record, let start = record.journalPosition, start < limit, FileStatus(indexFile) != nil {
            try receiver.replayJournal()
            let root = try SnapshotIndexRoot(
                canonical: FileContent.read(indexFile, atMost: HostMessage.bytesMaximum))
            let (journal, fold) = (
                StoredJournal(session: record.session, paths),
                JournalFold(into: PagedIndex(root, in: store.directory))
            )
            var position: Int = start
            while position < limit, !fold.isFull, let entry = try journal.entry(at: position) {
                for change in try entry.records() { try fold.apply(change) }
                position += JournalEntry.headerBytes + entry.body.count
            }
            guard position > start else { break }
            try fold.finish()
            (record.journalPosition, record.bytes) = (position, fold.index.root.bytes)
            try commitSnapshot(record, fold.index.digest, over: fold)
            journal.removeSegments(before: position)
            isConsistent = isConsistent && !fold.hasUnknownFiles
        }
        return isConsistent
    }

    /// Ends the copy's session, and folds everything that this host may have acknowledged.
    func sealAndFoldJournal() throws {
        guard let record, record.journalPosition != nil else { return }
        try StoredJournal(session: record.session, paths).seal()
        try foldJournal(upTo: .max)
    }

    /// Seals the copy's journal unless the copy will still continue that journal once it has `next` as its record.
    ///
    /// - Returns: the sealed journal.
    @discardableResult
    func sealJournal(unlessContinuedBy next: VolumeRecord?) throws -> StoredJournal? {
        guard let record, record.journalPosition != nil,
            next?.session != record.session || next?.journalPosition == nil
        else { return nil }
        let journal = StoredJournal(session: record.session, paths)
        try journal.seal()
        return journal
    }

    /// Compares the copy with a snapshot from its own session, and tells the sender the result.
    ///
    /// - Returns: false if the copy is already newer than the snapshot, which must then not be received.
    func audit(against offered: VolumeRecord, _ digest: [UInt8], over link: some SnapshotTransferConnection)
        throws -> Bool
    {
        guard let position = offered.journalPosition, var held = record, held.session == offered.session,
            let folded = held.journalPosition
        else { return true }
        guard folded <= position else {
            held.lineages = VolumeCopyRetentionRules.latestLineages(
                offered: offered.lineages, stored: held.lineages)
            try VolumeRecordStore(paths: paths).saveRecord(held)
            return false
        }
        let deadline: Int =
            MonotonicTime.millisecondsExcludingSuspend() + StoredVolumeCopy.auditWaitMilliseconds
        while true {
            let isFolded: Bool = (try? foldJournal(upTo: position)) != nil
            if !isFolded || record?.journalPosition == position {
                let isIntact: Bool = try isFolded && receiver.verifyStoredFiles()
                try link.send(HostMessage.compared(isEqual: isIntact && matchesDigest(digest)).encoded())
                return true
            }
            // If the journal doesn't arrive, the snapshot replaces the copy without a comparison.
            guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return true }
            usleep(100_000)
        }
    }

    /// Handles `HostMessage.journalPoint`, and returns the response.
    package func acceptJournalPoint(_ point: VolumeRecord, foldLimit: Int) throws -> HostMessage {
        guard var record, record.session == point.session, record.journalPosition != nil,
            point.lineages.isEmpty
                || VolumeCopyRetentionRules.action(forOffer: point, storedCopy: record) == .replace
        else {
            throw CommandError("the host's copy doesn't continue the volumes", fix: "see mesh volume list")
        }
        record.lineages.merge(
            VolumeCopyRetentionRules.latestLineages(offered: point.lineages, stored: record.lineages)
        ) { $1 }
        (record.time, record.sourceClock, record.ownClock, record.backups) = (
            point.time, point.sourceClock, point.ownClock, point.backups
        )
        record.workloads = point.workloads
        try VolumeRecordStore(paths: paths).saveRecord(record)
        do {
            return try foldJournal(upTo: foldLimit) ? .done : .compared(isEqual: false)
        } catch {
            // A copy that can't be folded can't be put to use either, so it must stop acknowledging syncs.
            try StoredJournal(session: record.session, paths).seal()
            throw error
        }
    }
}
