// A consumer group of a stream: what is due, and what is pending at which consumer.
//
// Theory of operation
//
//   An entry is due if it lies behind the group's start and no record says that it was delivered. With one writer
//   (`strong`) a delivery moves the start, and that is all. Under `eventual` another replica's entry may arrive below ids
//   that were delivered long ago. So the start stays, and each entry gets records of its own: `delivery` while it is
//   pending, and `done` from its acknowledgement until it is deleted. These rules follow:
//
//   - A late entry has no record, and so is due.
//   - `done` hides a `delivery` that another replica wrote meanwhile: acknowledgements add up.
//   - Of two starts, from two XGROUP CREATE or SETID, the lower counts. Without a start there is no group, whatever
//     else is left of it.
//   - Records bear the entry's fingerprint. An entry that takes another's id in a merge is due, though that one was done.

/// Changed by `StreamObject.apply` alone.
final class StreamGroup {
    struct Position {
        var id: EntryID
        /// How many entries the stream had been given up to the id; `unknown`.
        var read: Int64

        static let unknown: Int64 = -1
    }

    struct Delivery {
        var consumer: ByteString
        /// Milliseconds since 1970.
        var time: Int64
        var count: Int64
        /// The entry's fingerprint; 0: the start alone says whether it is due.
        var fingerprint: UInt64
    }

    struct Consumer {
        /// Nil: it is known by its pending entries alone.
        fileprivate(set) var seen: Int64?
        fileprivate(set) var pending = EntryIDs()
    }

    let name: ByteString
    /// The lowest first.
    private(set) var starts: [Position] = []
    private(set) var progress: Position?
    private(set) var consumers: [ByteString: Consumer] = [:]
    private(set) var deliveries: [EntryID: Delivery] = [:]
    private(set) var done: [EntryID: UInt64] = [:]
    /// The deliveries that aren't done.
    private(set) var pending = EntryIDs()
    private var consumerBytes = 0

    /// Bounds of a search for due entries: none lies below the first, and none above the second has a record.
    var searchFrom = EntryID.least
    private(set) var highestRecorded = EntryID.least

    init(name: ByteString) { self.name = name }

    init(copying other: StreamGroup) {
        name = other.name
        starts = other.starts
        progress = other.progress
        consumers = other.consumers
        deliveries = other.deliveries
        done = other.done
        pending = other.pending
        consumerBytes = other.consumerBytes
        highestRecorded = other.highestRecorded
    }

    var exists: Bool { !starts.isEmpty }
    var isEmpty: Bool {
        starts.isEmpty && progress == nil && consumers.isEmpty && deliveries.isEmpty && done.isEmpty
    }
    var start: EntryID { starts.first?.id ?? .greatest }

    /// The last delivered id, as XINFO tells it.
    var position: Position {
        if let progress, progress.id > start { return progress }
        return starts.first ?? Position(id: .greatest, read: Position.unknown)
    }

    var footprint: Int {
        256 + consumerBytes + deliveries.count * (240 + name.count) + done.count * (48 + name.count)
    }

    func isDue(_ entry: StreamObject.Entry) -> Bool {
        guard entry.id > start else { return false }
        let delivered = deliveries[entry.id]?.fingerprint ?? 0
        let finished = done[entry.id] ?? 0
        guard delivered != 0 || finished != 0 else { return true }
        let fingerprint = entry.fingerprint
        return delivered != fingerprint && finished != fingerprint
    }

    /// Nil: the entry isn't pending.
    func delivery(of id: EntryID) -> Delivery? {
        guard let delivery = deliveries[id], done[id] != delivery.fingerprint else { return nil }
        return delivery
    }

    var sortedConsumers: [(name: ByteString, consumer: Consumer)] {
        consumers.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Each record, or each one's removal.
    func records(removing: Bool = false) -> [GroupRecord] {
        var all: [GroupRecord] = starts.map { .start($0.id, read: removing ? nil : $0.read) }
        if let progress { all.append(.progress(removing ? nil : progress)) }
        for (name, consumer) in sortedConsumers where consumer.seen != nil {
            all.append(.consumer(name, seen: removing ? nil : consumer.seen))
        }
        for id in deliveries.keys.sorted() { all.append(.delivery(id, removing ? nil : deliveries[id])) }
        for id in done.keys.sorted() { all.append(.done(id, fingerprint: removing ? nil : done[id])) }
        return all
    }

    // MARK: Changing

    func apply(_ record: GroupRecord) {
        switch record {
        case .start(let id, let read):
            if id < start { searchFrom = .least }
            starts.removeAll { $0.id == id }
            guard let read else { return }
            starts.insert(Position(id: id, read: read), at: starts.count { $0.id < id })
        case .progress(let position): progress = position
        case .consumer(let name, let seen): change(name) { $0.seen = seen }
        case .delivery(let id, let delivery): change(id) { deliveries[id] = delivery }
        case .done(let id, let fingerprint): change(id) { done[id] = fingerprint }
        }
    }

    /// Keeps the lists of pending entries as the records of this id have them.
    private func change(_ id: EntryID, _ body: () -> Void) {
        let before = delivery(of: id)?.consumer
        body()
        highestRecorded = max(highestRecorded, id)
        let after = delivery(of: id)?.consumer
        guard before != after else { return }
        if let before { change(before) { $0.pending.remove(id) } } else { pending.insert(id) }
        if let after { change(after) { $0.pending.insert(id) } } else { pending.remove(id) }
    }

    private func change(_ name: ByteString, _ body: (inout Consumer) -> Void) {
        let count = consumers.count
        // Taken out, so that its list isn't copied.
        var consumer = consumers.removeValue(forKey: name) ?? Consumer()
        body(&consumer)
        if consumer.seen != nil || consumer.pending.count > 0 { consumers[name] = consumer }
        consumerBytes += (consumers.count - count) * (name.count + self.name.count + 200)
    }
}

/// Ids in their order.
struct EntryIDs {
    private var tree = ScoreTree()

    var count: Int { tree.count }

    subscript(index: Int) -> EntryID { EntryID(tree[index].member) ?? .least }

    /// The indices of the ids from `start` to `end`.
    func positions(from start: EntryID, through end: EntryID = .greatest) -> Range<Int> {
        let first = position(of: start)
        return first..<max(end.next.map(position) ?? count, first)
    }

    private func position(of id: EntryID) -> Int { tree.rank(of: id.bytes, score: Double(id.milliseconds)) }

    fileprivate mutating func insert(_ id: EntryID) { tree.insert(id.bytes, score: Double(id.milliseconds)) }
    fileprivate mutating func remove(_ id: EntryID) { tree.remove(id.bytes, score: Double(id.milliseconds)) }
}

// MARK: - Groups and entries together

extension StreamObject {
    /// The indices of the group's first due entries.
    func due(for group: StreamGroup, atMost most: Int) -> [Int] {
        guard let behind = group.start.next else { return [] }
        var found: [Int] = []
        var position = position(of: max(behind, group.searchFrom))
        while position < count, found.count < most {
            if found.isEmpty { group.searchFrom = self[position].id }
            if group.isDue(self[position]) { found.append(position) }
            position += 1
        }
        return found
    }

    /// How many entries are due.
    func countDue(for group: StreamGroup) -> Int {
        guard let first = due(for: group, atMost: 1).first else { return 0 }
        let unrecorded = max(group.highestRecorded.next.map(position) ?? count, first)
        return (first..<unrecorded).count { group.isDue(self[$0]) } + count - unrecorded
    }

    /// How many entries the stream had been given up to this id, where deletions leave no doubt of it.
    func countAdded(through id: EntryID) -> Int64 {
        if added == 0 || id == last || count == 0 && id < last { return added }
        guard id < last, highestDeleted == .least || highestDeleted < self[0].id, id <= self[0].id else {
            return StreamGroup.Position.unknown
        }
        return removed &+ (id == self[0].id ? 1 : 0)
    }

    /// Whether XDEL may have left a gap at this id or behind it.
    func hasGap(from id: EntryID) -> Bool {
        count > 0 && highestDeleted != .least && highestDeleted >= max(id, self[0].id)
    }

    /// How many entries the group has yet to read, by the counters; nil: it can't be told.
    func lag(of group: StreamGroup) -> Int64? {
        guard added != 0 else { return 0 }
        let position = group.position
        let isCounted = position.read != StreamGroup.Position.unknown && !hasGap(from: position.id)
        let read = isCounted ? position.read : countAdded(through: position.id)
        return read == StreamGroup.Position.unknown ? nil : added &- read
    }
}
