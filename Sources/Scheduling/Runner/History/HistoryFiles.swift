// This host's journal on its disk and in the domain's store, and the pages of other hosts on this disk.
//
// Theory of operation
//
//   A host writes its own pages alone. Each one is a key of the store, where hosts of earlier releases keep it and pass it over.
//   Every runner copies the pages of the others to its disk, so `mesh history` reads files, and needs no other host.
//
//   No write waits for the disk, since a slow one would hold up heartbeats. On a full disk the pages stay in memory, and still
//   go to the other hosts.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class HistoryFiles {
    private let paths: MeshPaths
    private(set) var journal: Journal
    private let writer = UInt64(clamping: WallTime.current().milliseconds)
    private var unsaved: Set<Int> = []
    private var savesAt = MonotonicTime(nanoseconds: 0)
    /// Pages that the store may lack.
    private var unshared: Set<Int> = []
    /// The hash of the readers of each page that the store has.
    private var sealedFor: [Int: UInt64] = [:]
    private var sharesAt = MonotonicTime(nanoseconds: 0)
    private var absorbsUntil = MonotonicTime(nanoseconds: 0)

    init(_ paths: MeshPaths) {
        self.paths = paths
        var pages: [Int: [HistoryEntry]] = [:]
        for number in FileBytes.names(in: paths.ownHistoryDirectory).compactMap({ Int($0) }) {
            pages[number] =
                HistoryFiles.read("\(paths.ownHistoryDirectory)/\(number)")
                .flatMap(HistoryPage.init(canonical:))?.entries
        }
        journal = Journal(pages, seed: writer)
    }

    private static func read(_ path: String) -> [UInt8]? {
        FileBytes.read(path, limit: Limits.sharedPageBytesMaximum, followsLink: false)
    }

    func add(_ entry: HistoryEntry) { journal.add(entry) }

    /// - Parameter isShared: whether there is a store to write to.
    func next(isShared: Bool) -> MonotonicTime? {
        .earlier(unsaved.isEmpty ? nil : savesAt, unshared.isEmpty || !isShared ? nil : sharesAt)
    }

    func save(at now: MonotonicTime) {
        unsaved.formUnion(journal.changed)
        unshared.formUnion(journal.changed)
        journal.changed = []
        guard savesAt <= now else { return }
        for number in unsaved {
            let page = HistoryPage(journal.pages[number] ?? [])
            guard write(page.encoded(), as: number, in: paths.ownHistoryDirectory) else {
                savesAt = now + .seconds(5)
                return
            }
            unsaved.remove(number)
        }
    }

    private func write(_ bytes: [UInt8], as number: Int, in directory: String) -> Bool {
        do throws(RunnerFailure) {
            if !Directory.isPrivate(directory) {
                try makeOwnDirectory(paths.historyDirectory)
                try makeOwnDirectory(directory)
            }
            return FileBytes.replaceOrReuse("\(directory)/\(number)", with: bytes)
        } catch { return false }
    }

    // MARK: The store

    /// The whole store is about to be read.
    func enterStore(at now: MonotonicTime) {
        unshared = Set(journal.pages.keys)
        sealedFor = [:]
        absorbsUntil = now + .seconds(60)
    }

    func hear(
        _ key: String, _ value: [UInt8], as own: String, _ reader: SealKey?, at now: MonotonicTime
    ) {
        guard let (host, number) = HistoryPage.place(of: key), var page = HistoryPage(canonical: value) else {
            return
        }
        guard host == own else { return keep(value, as: number, of: host) }
        if page.entries == HistoryPage(journal.pages[number] ?? []).withoutOutputs {
            sealedFor[number] = page.readers
            unshared.remove(number)
        } else if page.writer != writer {
            // This host was installed again or restored from a copy, and the domain remembers more than its disk.
            page.open(by: reader)
            if now < absorbsUntil { journal.absorb(page.entries, of: number) }
            unshared.insert(number)
        }
    }

    private func keep(_ bytes: [UInt8], as number: Int, of host: String) {
        let directory = "\(paths.otherHistoriesDirectory)/\(host)"
        guard HistoryFiles.read("\(directory)/\(number)") != bytes,
            access(directory, F_OK) == 0
                || FileBytes.names(in: paths.otherHistoriesDirectory).count < Limits.historyHostsMaximum
        else { return }
        _ = write(bytes, as: number, in: directory)
    }

    /// Other managers are to read the outputs from now on.
    func reseal(for readers: [X25519PublicKey]) {
        let hash = HistoryPage.hash(of: readers)
        for (number, entries) in journal.pages
        where sealedFor[number] != hash && entries.contains(where: { !$0.output.isEmpty }) {
            unshared.insert(number)
        }
    }

    /// A few pages at a time, so that orders and heartbeats don't wait behind them.
    func share(by placing: Placing, for readers: [X25519PublicKey], at now: MonotonicTime) {
        guard !unshared.isEmpty, sharesAt <= now else { return }
        sharesAt = now + .milliseconds(250)
        for number in unshared.sorted().prefix(4) {
            let page = HistoryPage(journal.pages[number] ?? [])
                .shared(by: writer, for: readers, seed: Sealer.random())
            placing.store?.write(HistoryPage.key(of: placing.host, number), page.encoded())
            sealedFor[number] = page.readers
            unshared.remove(number)
        }
    }
}

extension Limits {
    /// Other hosts whose histories a host keeps. Any host of the domain could make up more.
    static let historyHostsMaximum = 256
}
