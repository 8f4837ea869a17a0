/// The entries after a snapshot, in memory, and the memberships that they set.
struct RaftLog {
    /// The position just before the first entry in `entries`. The latest snapshot may include later entries too.
    private(set) var base: RaftLogPosition
    private(set) var entries: [RaftEntry]
    /// The entries' approximate size in memory.
    private(set) var byteCount = 0
    /// The history of the cluster's membership, in log order: first as of the snapshot (`base`), then as set by each later log entry.
    private var memberships: [(index: UInt64, members: RaftMembership)]

    init(base: RaftLogPosition, members: RaftMembership, entries: [RaftEntry] = []) {
        self.base = base
        self.entries = []
        memberships = [(base.index, members)]
        for entry in entries { append(entry) }
    }

    var last: RaftLogPosition {
        RaftLogPosition(index: base.index + UInt64(entries.count), term: entries.last?.term ?? base.term)
    }

    /// The latest membership in the log, which applies whether or not it is committed.
    var members: RaftMembership { memberships[memberships.count - 1].members }
    var membersIndex: UInt64 { memberships[memberships.count - 1].index }

    func members(at index: UInt64) -> RaftMembership {
        (memberships.last { $0.index <= index } ?? memberships[0]).members
    }

    /// Returns the term of the entry at `index`, or nil if `index` is before `base` or after the last entry.
    func term(at index: UInt64) -> UInt64? {
        if index == base.index { return base.term }
        return self[index]?.term
    }

    subscript(index: UInt64) -> RaftEntry? {
        guard index > base.index, index <= last.index else { return nil }
        return entries[Int(index - base.index - 1)]
    }

    mutating func append(_ entry: RaftEntry) {
        entries.append(entry)
        byteCount += RaftLog.estimatedMemorySize(of: entry)
        if case .members(let members) = entry.content { memberships.append((last.index, members)) }
    }

    private static func estimatedMemorySize(of entry: RaftEntry) -> Int { entry.approximateSize + 160 }

    /// Removes the entry at `index` and all later entries.
    mutating func truncate(from index: UInt64) {
        guard index > base.index, index <= last.index else { return }
        for entry in entries.suffix(Int(last.index - index + 1)) {
            byteCount -= RaftLog.estimatedMemorySize(of: entry)
        }
        entries.removeLast(Int(last.index - index + 1))
        while memberships.count > 1, memberships[memberships.count - 1].index >= index {
            memberships.removeLast()
        }
    }

    /// Drops the entries that a snapshot includes.
    mutating func compact(through index: UInt64) {
        guard index > base.index, let term = term(at: index) else { return }
        let members = members(at: index)
        for entry in entries.prefix(Int(index - base.index)) {
            byteCount -= RaftLog.estimatedMemorySize(of: entry)
        }
        entries.removeFirst(Int(index - base.index))
        base = RaftLogPosition(index: index, term: term)
        memberships = [(index, members)] + memberships.filter { $0.index > index }
    }

    /// Returns the latest position at which this log may agree with a log that contains `position`. That is the last position
    /// whose index and term don't exceed those of `position`.
    func lastPossiblyMatchingPosition(atOrBefore position: RaftLogPosition) -> RaftLogPosition {
        var index = min(position.index, last.index)
        while index > base.index, let term = term(at: index), term > position.term { index -= 1 }
        return RaftLogPosition(index: index, term: term(at: index) ?? 0)
    }

    /// Finds the longest run of entries that ends at `index` and fits in `bytes`. Returns the index just before that run.
    func indexBeforeEntries(fittingInBytes bytes: Int, endingAt index: UInt64) -> UInt64 {
        var (start, left) = (min(index, last.index), bytes)
        while let entry = self[start], entry.approximateSize <= left {
            start = start - 1
            left = left - entry.approximateSize
        }
        return start
    }

    /// Returns as many entries from `index` on as fit in `bytes`, but at least one if there are any.
    func entries(from index: UInt64, bytes: Int) -> [RaftEntry] {
        guard index > base.index, index <= last.index else { return [] }
        let start = Int(index - base.index - 1)
        var end = start
        var sum = 0
        while end < entries.count, end == start || sum + entries[end].approximateSize <= bytes {
            sum += entries[end].approximateSize
            end += 1
        }
        return Array(entries[start..<end])
    }
}
