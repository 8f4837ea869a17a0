// The event history of one host, within a fixed size. Performs no I/O.
//
// Theory of operation
//
//   Entries are stored in small pages, so that an event normally rewrites only one page on each disk of the domain. Entries are
//   ordered only by their times. If an event keeps repeating, its last entry counts the repetitions.
//
//   A new entry replaces an entry older than five weeks, or else starts a new page. Once all pages are full, entries are grouped
//   by workload and kind, and the largest group loses its oldest entry. So a noisy workload can't wipe out the history of other
//   workloads.

import Primitives

package struct HistoryJournal: Sendable {
    package private(set) var pages: [Int: [HistoryEntry]] = [:]
    /// The numbers of the journal pages that have changed since the journal's owner last cleared this set.
    package var changed: Set<Int> = []
    private var sizes: [Int: Int] = [:]
    /// The page into which the next entry is inserted, if it has room.
    private var current: Int
    private var lastTime: WallTime?

    /// Creates a journal from stored pages. If there are none, `seed` selects the first page, so that a reinstalled host is
    /// unlikely to overwrite a page from its previous installation.
    package init(_ pages: [Int: [HistoryEntry]] = [:], seed: UInt64 = 0) {
        self.pages = pages.filter { (0..<Limits.historyPagesMaximum).contains($0.key) }
        sizes = self.pages.mapValues { $0.reduce(0) { $0 + HistoryJournal.encodedSize(of: $1) } }
        current = sizes.min { $0.value < $1.value }?.key ?? Int(seed % UInt64(Limits.historyPagesMaximum))
    }

    package mutating func add(_ new: HistoryEntry) {
        var entry = new
        // Keep entries in time order: if the new entry isn't later than the previous entry, move it to just after that entry. If
        // the clock was set back by a second or more, leave the time unchanged.
        if let lastTime, entry.time <= lastTime, lastTime < entry.time + .seconds(1) {
            entry.time = lastTime + .milliseconds(1)
            entry.first = entry.time
        }
        lastTime = entry.time
        if let (number, earlier) = findEntryToCountRepetition(of: entry) {
            (entry.first, entry.count) = (earlier.first, earlier.count + entry.count)
            remove(earlier, fromPage: number)
            current = number
        }
        while !insertIntoPageWithRoom(entry, mayStartNewPage: false) {
            let old = oldestEntry { $0.time + Limits.historyDuration < entry.time }
            if old == nil, insertIntoPageWithRoom(entry, mayStartNewPage: true) { return }
            guard let (number, lost) = old ?? oldestEntryOfLargestGroup() else { return }
            remove(lost, fromPage: number)
            current = number
        }
    }

    /// Adds entries from an earlier installation of this host, as far as there is room.
    package mutating func importEntries(_ entries: [HistoryEntry], fromPage number: Int) {
        let known = Set(pages.values.joined().map(\.identity))
        let before = current
        for entry in entries where !known.contains(entry.identity) {
            current = number
            _ =
                insertIntoPageWithRoom(entry, mayStartNewPage: false)
                || insertIntoPageWithRoom(entry, mayStartNewPage: true)
        }
        current = before
    }

    /// Returns the newest entry that satisfies `isWanted`.
    package func last(where isWanted: (HistoryEntry) -> Bool) -> HistoryEntry? {
        pages.values.joined().filter(isWanted).max { $0.time < $1.time }
    }

    // MARK: Repetitions

    /// Returns the existing entry, with its page number, whose repetition count should grow instead of `entry` being added. That
    /// is the newest of three equal entries with short gaps and no config change between them. Returns nil if there are no such
    /// three.
    private func findEntryToCountRepetition(of entry: HistoryEntry) -> (Int, HistoryEntry)? {
        let change = HistoryEntry.Kind.change.rawValue
        var own: [(number: Int, entry: HistoryEntry)] = []
        for (number, entries) in pages {
            for other in entries where other.name == entry.name { own.append((number, other)) }
        }
        let changedAt = own.filter { $0.entry.kind == change }.map(\.entry.time).max()
        let like = own.filter {
            entry.isRepetition(of: $0.entry) && $0.entry.first > changedAt ?? WallTime(seconds: 0)
        }
        .sorted { $0.entry.time > $1.entry.time }.prefix(3)
        var next = entry.time
        for (_, other) in like {
            guard other.time <= next, next <= other.time + Limits.historyRepeatDuration else { return nil }
            next = other.first
        }
        return entry.kind != change && like.count == 3 ? like.first : nil
    }

    // MARK: Allocating and evicting entries

    private static func encodedSize(of entry: HistoryEntry) -> Int { entry.item.encoded().count }

    private mutating func insertIntoPageWithRoom(_ entry: HistoryEntry, mayStartNewPage opensPage: Bool)
        -> Bool
    {
        let size = HistoryJournal.encodedSize(of: entry)
        let numbers = (0..<Limits.historyPagesMaximum).lazy.map { [current] in
            (current + $0) % Limits.historyPagesMaximum
        }
        // Reserve 8 bytes for the page's own framing.
        let found = numbers.first { number in
            (opensPage || number == current || sizes[number] != nil)
                && sizes[number, default: 0] + size <= Limits.historyPageBytesMaximum - 8
        }
        guard let found else { return false }
        pages[found, default: []].append(entry)
        sizes[found, default: 0] += size
        changed.insert(found)
        current = found
        return true
    }

    private mutating func remove(_ entry: HistoryEntry, fromPage number: Int) {
        guard let index = pages[number]?.firstIndex(of: entry) else { return }
        pages[number]?.remove(at: index)
        sizes[number, default: 0] -= HistoryJournal.encodedSize(of: entry)
        changed.insert(number)
    }

    private func oldestEntry(where isWanted: (HistoryEntry) -> Bool) -> (Int, HistoryEntry)? {
        var found: (number: Int, entry: HistoryEntry)?
        for (number, entries) in pages {
            for entry in entries where found.map({ entry.time < $0.entry.time }) ?? true {
                if isWanted(entry) { found = (number, entry) }
            }
        }
        return found
    }

    private struct NameAndKindKey: Hashable {
        let name: String
        let kind: String

        init(_ entry: HistoryEntry) {
            name = entry.name
            kind = entry.kind
        }
    }

    private func oldestEntryOfLargestGroup() -> (Int, HistoryEntry)? {
        var counts: [NameAndKindKey: Int] = [:]
        for entry in pages.values.joined() { counts[NameAndKindKey(entry), default: 0] += 1 }
        let most = counts.values.max()
        return oldestEntry { counts[NameAndKindKey($0)] == most }
    }
}

extension Limits {
    package static let historyPagesMaximum = 128
    package static let historyPageBytesMaximum = 4 << 10
    /// Once an entry is this old, a new entry replaces it instead of making the journal grow.
    package static let historyDuration = MonotonicTime.Duration.seconds(35 * 86_400)
    /// The maximum gap between two equal events for the second to count as a repetition.
    package static let historyRepeatDuration = MonotonicTime.Duration.seconds(1_200)
}
