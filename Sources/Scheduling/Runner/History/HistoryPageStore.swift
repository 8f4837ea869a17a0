// Stores this host's history journal on disk and in the domain's shared store, and copies the other hosts' history pages to disk.
//
// Theory of operation
//
//   A host writes only its own pages. Each page is a key of the store, which hosts of earlier releases retain and ignore.
//   Every runner copies the other hosts' pages to its disk, so `mesh history` reads local files and needs no other host.
//
//   Writes aren't synced, because a slow disk would delay heartbeats. On a full disk the pages stay in memory, and are
//   still sent to the other hosts.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class HistoryPageStore {
    private let paths: MeshPaths
    private(set) var journal: HistoryJournal
    private let writer = UInt64(clamping: WallTime.current().milliseconds)
    private var unsaved: Set<Int> = []
    private var savesAt = MonotonicTime(nanoseconds: 0)
    /// The numbers of the pages that may be missing or outdated in the shared store.
    private var unshared: Set<Int> = []
    /// Maps the number of each history page in the shared store to a hash of the public keys that the page is encrypted for.
    private var sealedFor: [Int: UInt64] = [:]
    private var sharesAt = MonotonicTime(nanoseconds: 0)
    private var absorbsUntil = MonotonicTime(nanoseconds: 0)

    init(_ paths: MeshPaths) {
        self.paths = paths
        var pages: [Int: [HistoryEntry]] = [:]
        for number in FileBytes.entryNames(inDirectory: paths.ownHistoryDirectory).compactMap({ Int($0) }) {
            pages[number] =
                HistoryPageStore.readPageFile("\(paths.ownHistoryDirectory)/\(number)")
                .flatMap(HistoryJournalPage.init(canonical:))?.entries
        }
        journal = HistoryJournal(pages, seed: writer)
    }

    private static func readPageFile(_ path: String) -> [UInt8]? {
        FileBytes.read(path, limit: Limits.sharedPageBytesMaximum, followsLink: false)
    }

    func add(_ entry: HistoryEntry) { journal.add(entry) }

    /// Returns when pages next have to be saved or shared, or nil if none are pending.
    ///
    /// - Parameter isShared: whether there is a shared store to write to.
    func nextWriteDeadline(hasSharedStore isShared: Bool) -> MonotonicTime? {
        .earlier(unsaved.isEmpty ? nil : savesAt, unshared.isEmpty || !isShared ? nil : sharesAt)
    }

    func saveChangedPagesToDisk(at now: MonotonicTime) {
        unsaved.formUnion(journal.changed)
        unshared.formUnion(journal.changed)
        journal.changed = []
        guard savesAt <= now else { return }
        for number in unsaved {
            let page = HistoryJournalPage(journal.pages[number] ?? [])
            guard writePageFile(page.encoded(), number: number, in: paths.ownHistoryDirectory) else {
                savesAt = now + .seconds(5)
                return
            }
            unsaved.remove(number)
        }
    }

    private func writePageFile(_ bytes: [UInt8], number: Int, in directory: String) -> Bool {
        do throws(RunnerFailure) {
            if !Directory.isPrivate(directory) {
                try makePrivateDirectory(paths.historyDirectory)
                try makePrivateDirectory(directory)
            }
            return FileBytes.replaceOrOverwrite("\(directory)/\(number)", with: bytes)
        } catch { return false }
    }

    // MARK: Shared store

    /// Prepares for a full read of the shared store. Each of this host's history pages counts as missing from the store until
    /// that read finds it.
    func prepareForFullSharedStoreRead(at now: MonotonicTime) {
        unshared = Set(journal.pages.keys)
        sealedFor = [:]
        absorbsUntil = now + .seconds(60)
    }

    func handlePageFromSharedStore(
        key: String, value: [UInt8], localHostName own: String,
        decryptionKey reader: SealedDataDecryptionKey?, at now: MonotonicTime
    ) {
        guard let (host, number) = HistoryJournalPage.hostAndPageNumber(fromKey: key),
            var page = HistoryJournalPage(canonical: value)
        else {
            return
        }
        guard host == own else { return saveOtherHostsPage(value, number: number, host: host) }
        if page.entries == HistoryJournalPage(journal.pages[number] ?? []).withoutOutputs {
            sealedFor[number] = page.readers
            unshared.remove(number)
        } else if page.writer != writer {
            // An earlier runner wrote a version of this page that differs from the local one. That version may have entries that
            // the local disk lacks, for example if this host was reinstalled or restored from a copy.
            page.decryptEntryOutputs(with: reader)
            if now < absorbsUntil { journal.importEntries(page.entries, fromPage: number) }
            unshared.insert(number)
        }
    }

    private func saveOtherHostsPage(_ bytes: [UInt8], number: Int, host: String) {
        let directory = "\(paths.otherHistoriesDirectory)/\(host)"
        guard HistoryPageStore.readPageFile("\(directory)/\(number)") != bytes,
            access(directory, F_OK) == 0
                || FileBytes.entryNames(inDirectory: paths.otherHistoriesDirectory).count
                    < Limits.historyHostsMaximum
        else { return }
        _ = writePageFile(bytes, number: number, in: directory)
    }

    /// Marks history pages to be written to the shared store again, if they contain program output and weren't encrypted for
    /// exactly `readers`, the managers' keys.
    func markPagesForReencryption(readerKeys readers: [X25519PublicKey]) {
        let hash = HistoryJournalPage.hash(ofReaderKeys: readers)
        for (number, entries) in journal.pages
        where sealedFor[number] != hash && entries.contains(where: { !$0.output.isEmpty }) {
            unshared.insert(number)
        }
    }

    /// Writes the history pages that the shared store lacks or has in an old version. Only a few are written at a time, so that
    /// they don't delay deployments and heartbeats.
    func writePagesToSharedStore(
        using placing: PlacementContext, encryptingFor readers: [X25519PublicKey], at now: MonotonicTime
    ) {
        guard !unshared.isEmpty, sharesAt <= now else { return }
        sharesAt = now + .milliseconds(250)
        for number in unshared.sorted().prefix(4) {
            let page = HistoryJournalPage(journal.pages[number] ?? [])
                .encryptedForPublishing(by: writer, for: readers, seed: MultiRecipientEncryptor.randomSeed())
            placing.store?.enqueueWrite(
                HistoryJournalPage.storeKey(host: placing.host, page: number), page.encoded())
            sealedFor[number] = page.readers
            unshared.remove(number)
        }
    }
}

extension Limits {
    /// The maximum number of other hosts whose histories are stored. The limit is needed because any host of the domain could
    /// invent host names.
    static let historyHostsMaximum = 256
}
